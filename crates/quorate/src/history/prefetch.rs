//! Fetches a range of entries in parallel, and delivers them in order.
//!
//! Each fetch is a task, so it continues while the handler works. A fetch counts against the limits
//! until its entries are delivered.

use std::{collections::VecDeque, sync::Arc};

use quorate_backup::Span;
use quorate_core::{
    Index,
    limits::{APPEND_BYTES, APPEND_ENTRIES, ENTRIES_FRAME},
};

use super::{
    error::RecoveryError,
    limits::PEER_FETCHES,
    retry::Task,
    sources::{Batch, Fetch, Sources},
};

/// The entries that the first fetches from peers ask for, before their size is known.
const FIRST_STRIDE: u64 = 256;

/// The running fetches of one range.
pub(super) struct Prefetch {
    sources: Arc<Sources>,
    /// The backup's segments that are not being fetched yet.
    spans: VecDeque<Span>,
    /// The last index that a fetch was started for.
    started: Index,
    end: Index,
    /// The number of entries that are expected to fill a peer's reply.
    stride: u64,
    window: VecDeque<Running>,
}

struct Running {
    after: Index,
    last: Index,
    /// The most bytes that the result can have.
    bytes: u64,
    is_stored: bool,
    task: Task<Result<Batch, RecoveryError>>,
}

impl Prefetch {
    /// Starts to fetch the entries after `after` up to `end`.
    pub(super) async fn start(
        sources: &Arc<Sources>,
        after: Index,
        end: Index,
    ) -> Result<Self, RecoveryError> {
        let mut prefetch = Self {
            sources: Arc::clone(sources),
            spans: sources.list(after, end).await?.into(),
            started: after,
            end,
            stride: FIRST_STRIDE,
            window: VecDeque::new(),
        };
        prefetch.fill();
        Ok(prefetch)
    }

    /// Returns the next entries, or `None` at the end. Not cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Batch>, RecoveryError> {
        let Some(running) = self.window.pop_front() else {
            return Ok(None);
        };
        let batch = running.task.join().await??;
        let count = batch.entries.len() as u64;
        if !running.is_stored {
            // Aiming below a full reply makes a second request for the rest rare.
            let fitting = count * (APPEND_BYTES as u64 * 3 / 4) / batch.entries.bytes() as u64;
            self.stride = fitting.clamp(1, APPEND_ENTRIES as u64);
        }
        let (after, last) = (Index(running.after.0 + count), running.last);
        if after < last {
            let span = None;
            let rest = self.spawn(Fetch { after, last, span });
            self.window.push_front(rest);
        }
        self.fill();
        Ok(Some(batch))
    }

    fn fill(&mut self) {
        while self.started < self.end && self.window.len() < self.sources.options.prefetch {
            let fetch = self.plan();
            let bytes: u64 = self.window.iter().map(|running| running.bytes).sum();
            let from_peers = self.window.iter().filter(|it| !it.is_stored).count();
            let fits = bytes + size(&fetch) <= self.sources.options.prefetch_bytes
                && (fetch.span.is_some() || from_peers < PEER_FETCHES);
            if !fits && !self.window.is_empty() {
                return;
            }
            if fetch.span.is_some() {
                self.spans.pop_front();
            }
            self.started = fetch.last;
            self.window.push_back(self.spawn(fetch));
        }
    }

    /// Returns the next fetch: one segment of the backup, or entries up to the next segment.
    fn plan(&self) -> Fetch {
        let after = self.started;
        let stride = Index(after.0.saturating_add(self.stride));
        let (last, span) = match self.spans.front() {
            Some(span) if span.first.index <= after.next() => (span.last.index, Some(span.clone())),
            Some(span) => (stride.min(span.first.index.previous()), None),
            None => (stride, None),
        };
        let last = last.min(self.end);
        Fetch { after, last, span }
    }

    fn spawn(&self, fetch: Fetch) -> Running {
        let sources = Arc::clone(&self.sources);
        Running {
            after: fetch.after,
            last: fetch.last,
            bytes: size(&fetch),
            is_stored: fetch.span.is_some(),
            task: Task::spawn(async move { Box::pin(sources.fetch(&fetch)).await }),
        }
    }
}

fn size(fetch: &Fetch) -> u64 {
    let span = fetch.span.as_ref();
    span.map_or(ENTRIES_FRAME as u64, |span| span.raw_bytes)
}
