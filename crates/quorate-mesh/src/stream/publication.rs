//! What a producer's handles and sessions share, and the task that maintains it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use quorate_core::PeerId;
use quorate_env::unstable::Locked as _;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{send_queue::SendQueue, serve::Registration, until};
use crate::{
    Catalog, PeerFilter, PeerInfo,
    limits::{DEPARTURE_TIME, STREAM_CONNECT_GRACE},
};

#[derive(Debug)]
pub(super) struct Publication {
    pub(super) name: String,
    pub(super) catalog: Catalog,
    pub(super) requirement: Option<PeerFilter>,
    pub(super) reconnect_timeout: Duration,
    pub(super) started: Instant,
    pub(super) queue: Mutex<SendQueue>,
    /// The listed consumers that did not connect within the last wait for them.
    pub(super) absent: Mutex<BTreeSet<PeerId>>,
    /// Wakes the sessions when they may have a frame to send.
    pub(super) sendable: Notify,
    /// Wakes the handles when consumers, their positions or their tags change.
    pub(super) changed: Notify,
    /// Wakes `maintain` when a session starts or ends, or the producer finishes.
    pub(super) sessions_changed: Notify,
    /// Cancelled when the producer accepts no more items.
    pub(super) closing: CancellationToken,
}

impl Publication {
    pub(super) fn lock(&self) -> MutexGuard<'_, SendQueue> {
        self.queue.locked()
    }

    /// Changes the queue and wakes the sessions and the handles.
    pub(super) fn update<R>(&self, change: impl FnOnce(&mut SendQueue) -> R) -> R {
        let result = change(&mut self.lock());
        self.sendable.notify_waiters();
        self.changed.notify_waiters();
        result
    }

    pub(super) fn admits(&self, peer: &PeerInfo) -> bool {
        self.requirement.as_ref().is_none_or(|it| it.matches(peer))
    }

    pub(super) fn excludes(&self, peer: &PeerInfo) -> bool {
        self.requirement
            .as_ref()
            .is_some_and(|it| it.excludes(peer))
    }

    /// Returns the peers whose records list a consumer of this stream, and that pass `keep`.
    fn subscribers(&self, keep: impl Fn(&PeerInfo) -> bool) -> BTreeSet<PeerId> {
        let snapshot = self.catalog.snapshot();
        let all = snapshot.iter();
        let listed = all.filter(|peer| peer.subscriptions().contains(&self.name));
        listed.filter(|peer| keep(peer)).map(PeerInfo::id).collect()
    }

    /// Returns the peers that the catalog lists as consumers, and that are not connected.
    pub(super) fn missing_consumers(&self) -> BTreeSet<PeerId> {
        let mut missing = self.subscribers(|peer| !peer.is_suspected() && !self.excludes(peer));
        for consumer in self.lock().consumers() {
            missing.remove(&consumer.peer);
        }
        missing
    }

    /// Waits for the consumers that the catalog lists. Their own requirements may keep them away,
    /// or they may be dead, so the wait is limited and is not repeated for the same peers.
    pub(super) async fn wait_for_listed_consumers(&self) {
        let connected = until(&self.changed, || {
            let is_complete = self.missing_consumers().is_subset(&self.absent.locked());
            (is_complete || self.lock().is_finished()).then_some(())
        });
        if timeout(STREAM_CONNECT_GRACE, connected).await.is_err() {
            *self.absent.locked() = self.missing_consumers();
        }
    }

    /// Waits until the consumers have acknowledged the items so far, or are lost.
    pub(super) async fn delivered(&self) {
        let end = self.lock().end();
        if end > 0 {
            self.wait_for_listed_consumers().await;
        }
        self.acknowledged(end).await;
    }

    async fn acknowledged(&self, end: u64) {
        until(&self.changed, || {
            self.lock().is_delivered(end).then_some(())
        })
        .await;
    }

    pub(super) fn finish(&self) {
        self.closing.cancel();
        self.update(SendQueue::finish);
        self.sessions_changed.notify_one();
    }

    /// Expires and excludes consumers until the producer finishes.
    ///
    /// The registration finishes the producer when this future ends or is dropped.
    pub(super) async fn maintain(
        self: Arc<Self>,
        _registration: Registration,
        handles_dropped: CancellationToken,
        mesh_closing: CancellationToken,
    ) {
        let drain = async {
            handles_dropped.cancelled().await;
            let limit = STREAM_CONNECT_GRACE.saturating_add(self.reconnect_timeout);
            timeout(limit, self.delivered()).await.unwrap_or_default();
        };
        // The other half of the time is for telling the consumers what they have missed.
        let last_items = async {
            mesh_closing.cancelled().await;
            let delivered = self.acknowledged(self.lock().end());
            drop(timeout(DEPARTURE_TIME / 2, delivered).await);
        };
        tokio::select! {
            () = drain => {}
            () = last_items => {}
            () = self.review_consumers() => {}
        }
    }

    async fn review_consumers(&self) {
        let mut catalog = self.catalog.watch();
        while !self.lock().is_finished() {
            let excluded = self.subscribers(|peer| self.excludes(peer));
            let now = self.started.elapsed();
            let next_expiry = self.update(|queue| {
                queue.exclude(|peer| excluded.contains(&peer));
                queue.expire(now, self.reconnect_timeout)
            });
            tokio::select! {
                Ok(()) = catalog.changed() => {}
                () = self.sessions_changed.notified() => {}
                () = sleep(next_expiry.unwrap_or(Duration::MAX).saturating_sub(now)) => {}
            }
        }
    }
}
