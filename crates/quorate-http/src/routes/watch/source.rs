//! The subscription behind a watch: the keys of `kv`, or any one collection.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::StreamExt as _;
use quorate::{Batch, ChangesError, Cursor, Watch};

use super::event;
use crate::peer::{data_state::App, event_cache::EventCache};

/// A subscription, and the encoding of its changes.
pub(crate) trait Source: Send + 'static {
    type Change: Send;

    /// Waits for the next changes. Cancel-safe.
    fn next(&mut self) -> impl Future<Output = Option<Next<Self::Change>>> + Send;

    fn is_live(&self) -> bool;

    /// Returns the event for a change, without an `id` line.
    fn encode(&mut self, cache: &EventCache, cursor: Cursor, change: Self::Change) -> Bytes;

    /// Returns true if one of the changes is the event `delete_range`.
    fn has_key_range(_: &Changes<Self::Change>) -> bool {
        false
    }

    /// Returns true if the next changes need [`Self::prepare`].
    fn is_stale(&self) -> bool {
        false
    }

    fn prepare(&mut self, _: &App) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

/// The next changes, or what the subscription reports in their place.
pub(crate) type Next<C> = Result<Changes<C>, ChangesError>;

/// The unsent changes of one log entry, or of one slice of a snapshot's difference.
pub(crate) struct Changes<C> {
    pub(crate) cursor: Cursor,
    pub(crate) unsent: VecDeque<C>,
    /// Whether another slice follows.
    pub(crate) partial: bool,
}

/// The keys of `kv` with a prefix.
pub(super) struct Keys {
    pub(super) watch: Watch<Batch<event::Change>>,
    pub(super) window: event::Window,
}

impl Source for Keys {
    type Change = event::Change;

    async fn next(&mut self) -> Option<Next<Self::Change>> {
        Some(self.watch.next().await?.map(|batch| Changes {
            cursor: batch.cursor,
            unsent: batch.events.into_iter().filter(event::is_sent).collect(),
            partial: batch.partial,
        }))
    }

    fn is_live(&self) -> bool {
        self.watch.is_live()
    }

    fn encode(&mut self, cache: &EventCache, cursor: Cursor, change: Self::Change) -> Bytes {
        event::encode(cache, &self.window, cursor, change)
    }

    fn has_key_range(changes: &Changes<Self::Change>) -> bool {
        changes.unsent.iter().any(event::is_range)
    }
}
