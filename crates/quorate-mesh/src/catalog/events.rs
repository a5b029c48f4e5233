//! [`CatalogEvents`], the stream of changes to the catalog.
//!
//! Each stream compares the latest snapshot with the one that it saw last. There is thus no queue
//! that could overflow: a slow reader gets the net change, and ends with the right set of peers.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::sync::watch;

use super::{CatalogSnapshot, PeerInfo};

/// A change to the entry of another peer.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum CatalogEvent {
    /// The peer is new in the catalog.
    Joined(PeerInfo),
    /// The peer has changed its record, or has restarted. A new RTT or suspicion is no event.
    Updated(PeerInfo),
    /// The peer has announced its departure. This is its last entry.
    Departed(PeerInfo),
    /// The peer has crashed or is unreachable. This is its last entry.
    Expired(PeerInfo),
}

/// The stream that [`crate::Catalog::events`] returns. Polling it is cancel-safe.
#[must_use = "a stream does nothing until it is polled"]
pub struct CatalogEvents(BoxStream<'static, CatalogEvent>);

impl CatalogEvent {
    /// Returns the entry that the event is about.
    pub fn peer(&self) -> &PeerInfo {
        match self {
            Self::Joined(it) | Self::Updated(it) | Self::Departed(it) | Self::Expired(it) => it,
        }
    }
}

impl CatalogEvents {
    pub(super) fn new(
        mut snapshots: watch::Receiver<CatalogSnapshot>,
        closed: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let seen = snapshots.borrow_and_update().clone();
        let first: Vec<_> = seen.others().cloned().map(CatalogEvent::Joined).collect();
        let changes = stream::unfold((snapshots, seen), async |(mut snapshots, seen)| {
            snapshots.changed().await.ok()?;
            let latest = snapshots.borrow_and_update().clone();
            Some((stream::iter(diff(&seen, &latest)), (snapshots, latest)))
        });
        let events = stream::iter(first).chain(changes.flatten());
        Self(events.take_until(closed.boxed()).boxed())
    }

    /// Returns the next event, or `None` once the mesh is closed. Cancel-safe.
    pub async fn recv(&mut self) -> Option<CatalogEvent> {
        self.0.next().await
    }
}

fn diff(old: &CatalogSnapshot, new: &CatalogSnapshot) -> Vec<CatalogEvent> {
    let gone = old.others().filter(|info| new.get(info.id()).is_none());
    let gone = gone.cloned().map(|info| match new.has_departed(info.id()) {
        true => CatalogEvent::Departed(info),
        false => CatalogEvent::Expired(info),
    });
    let changed = new.others().filter_map(|info| match old.get(info.id()) {
        None => Some(CatalogEvent::Joined(info.clone())),
        Some(known) if known.has_record_of(info) => None,
        Some(_) => Some(CatalogEvent::Updated(info.clone())),
    });
    gone.chain(changed).collect()
}

impl Stream for CatalogEvents {
    type Item = CatalogEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<CatalogEvent>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for CatalogEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CatalogEvents").finish_non_exhaustive()
    }
}
