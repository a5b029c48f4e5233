//! [`Batches`], the raw change stream with one item per log entry.
//!
//! The driver's queues, its buffer and its replays all hold whole entries, so an entry is never
//! split here either. Only the differences after a snapshot install arrive in slices.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::Stream;
use quorate_core::Cursor;
use quorate_state::Change;

use super::changes::{ChangesError, Feed};

/// A stream of the changes of one entry, or of one snapshot install, at a time.
pub(crate) struct Batches {
    pub(crate) feed: Feed,
    /// Whether differences are yielded slice by slice instead of all together.
    sliced: bool,
    /// The cursor of differences whose last slice is still to come, and those not yet yielded.
    open: Option<(Cursor, Vec<Change>)>,
}

impl Batches {
    pub(crate) fn new(feed: Feed) -> Self {
        Self {
            feed,
            sliced: false,
            open: None,
        }
    }

    pub(crate) fn in_slices(mut self) -> Self {
        self.sliced = true;
        self
    }

    /// Returns true if the next item has the same cursor as the last one.
    pub(crate) fn is_partial(&self) -> bool {
        self.open.is_some()
    }
}

impl Stream for Batches {
    type Item = Result<(Cursor, Vec<Change>), ChangesError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        loop {
            let entry = this.feed.take_entry();
            if let Some(first) = entry.first() {
                let (_, changes) = this.open.get_or_insert_with(|| (first.cursor, Vec::new()));
                changes.extend_from_slice(entry);
                this.feed.release_taken();
            }
            match &mut this.open {
                Some(_) if !this.feed.is_comparing() => {
                    return Poll::Ready(this.open.take().map(Ok));
                }
                Some((cursor, slice)) if this.sliced && !slice.is_empty() => {
                    return Poll::Ready(Some(Ok((*cursor, std::mem::take(slice)))));
                }
                _ => {}
            }
            match ready!(this.feed.poll_refill(cx)) {
                Some(Ok(())) => {}
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => {
                    // An incomplete set of differences is not a consistent state, so it is dropped.
                    this.open = None;
                    return Poll::Ready(None);
                }
            }
        }
    }
}
