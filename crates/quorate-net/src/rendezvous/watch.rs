//! Watches a rendezvous directory for peers that appear and disappear.
//!
//! The directory is polled, more often after a change. File notifications would report new and
//! removed records, but not the lock that a dying process releases, so polling would be needed
//! anyway.
//!
//! Every peer reads every record, so the pause between two scans grows with the number of records.
//! A hundred peers would otherwise keep two cores busy with that alone.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_core::PeerId;
use tokio::{
    sync::mpsc,
    task::{AbortHandle, spawn_blocking},
    time::{Instant, sleep},
};
use tracing::warn;

use super::{
    Found, PeerRecord,
    registration::{Look, Own, Registration},
};
use crate::limits::SIGHTINGS;

/// The polling intervals after a change, and while nothing changes.
const OFTEN: Duration = Duration::from_millis(100);
const SELDOM: Duration = Duration::from_millis(500);

/// The least pause between two scans, for each record: about a thousand times the cost of its read.
const PAUSE_PER_RECORD: Duration = Duration::from_millis(20);

/// The number of polls without a change after which the longer interval applies.
const QUIET_LOOKS: u32 = 50;

/// A change in the directory.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum DiscoveryEvent {
    /// A peer has appeared, or its record has changed.
    Found(Found),
    /// A peer is gone.
    Lost(PeerId),
}

/// The directory's changes, in order. Dropping it stops the watcher.
#[derive(Debug)]
pub struct DiscoveryEvents {
    queue: mpsc::Receiver<DiscoveryEvent>,
    task: AbortHandle,
}

impl DiscoveryEvents {
    /// Wraps the queue into which `task` sends events.
    pub(crate) fn new(queue: mpsc::Receiver<DiscoveryEvent>, task: AbortHandle) -> Self {
        Self { queue, task }
    }

    /// Waits for the next change; `None` once the runtime ends. Cancel-safe.
    pub async fn recv(&mut self) -> Option<DiscoveryEvent> {
        self.queue.recv().await
    }
}

impl Drop for DiscoveryEvents {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Registration {
    /// Starts to watch for other peers, beginning with those that are already running. While the
    /// watch lasts, this peer's record is restored if it vanishes.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn watch(&self) -> DiscoveryEvents {
        let (tell, queue) = mpsc::channel(SIGHTINGS);
        let task = tokio::spawn(watch(self.own(), tell)).abort_handle();
        DiscoveryEvents::new(queue, task)
    }
}

async fn watch(own: Arc<Own>, tell: mpsc::Sender<DiscoveryEvent>) {
    let mut known: BTreeMap<PeerId, PeerRecord> = BTreeMap::new();
    let (mut quiet, mut fails) = (0, false);
    let mut scan_at = Instant::now();
    loop {
        let scans = Instant::now() >= scan_at;
        let looking = Arc::clone(&own);
        let looked = spawn_blocking(move || looking.look(scans)).await;
        // The runtime is shutting down.
        let Ok(looked) = looked else { return };
        let failed = looked.as_ref().err();
        if let Some(error) = failed.filter(|_| !fails) {
            warn!(%error, "cannot read the rendezvous directory: keeping the known peers");
        }
        fails = failed.is_some();
        let news = match looked {
            Ok(Look::Scanned(seen)) => {
                scan_at = Instant::now() + PAUSE_PER_RECORD * seen.len() as u32;
                compare(&mut known, seen, own.peer)
            }
            Ok(Look::Skipped) => Vec::new(),
            Ok(Look::Restored) | Err(_) => {
                // Keep the known peers: an unreadable or recreated directory says nothing about
                // them. Poll often, because a peer that starts once the directory is usable again
                // must find this record before it concludes that it is alone.
                quiet = 0;
                sleep(OFTEN).await;
                continue;
            }
        };
        quiet = if news.is_empty() { quiet + 1 } else { 0 };
        for event in news {
            if tell.send(event).await.is_err() {
                return;
            }
        }
        let least = if quiet < QUIET_LOOKS { OFTEN } else { SELDOM };
        let until_scan = scan_at.saturating_duration_since(Instant::now());
        sleep(until_scan.clamp(least, SELDOM)).await;
    }
}

/// Updates `known`, and returns the changes. The peers that have run longest come first, because
/// they are the most likely to have a group.
pub(crate) fn compare(
    known: &mut BTreeMap<PeerId, PeerRecord>,
    seen: Vec<Found>,
    me: PeerId,
) -> Vec<DiscoveryEvent> {
    let seen: BTreeMap<PeerId, PeerRecord> = seen
        .into_iter()
        .filter(|found| found.peer != me)
        .map(|found| (found.peer, found.card))
        .collect();
    let lost = known
        .keys()
        .filter(|peer| !seen.contains_key(peer))
        .map(|peer| DiscoveryEvent::Lost(*peer));
    let mut changed = Vec::from_iter(&seen);
    changed.retain(|(peer, record)| known.get(peer) != Some(record));
    changed.sort_by_key(|(_, record)| (record.started, record.pid));
    let found = changed.into_iter().map(|(peer, record)| {
        DiscoveryEvent::Found(Found {
            peer: *peer,
            card: record.clone(),
        })
    });
    let news = lost.chain(found).collect();
    *known = seen;
    news
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(peer: u8, pid: u32) -> Found {
        Found {
            peer: PeerId([peer; 32]),
            card: PeerRecord {
                pid,
                ..PeerRecord::default()
            },
        }
    }

    #[test]
    fn the_oldest_peers_are_reported_first() {
        let mut newest = found(1, 1);
        newest.card.started = 1;
        let seen = vec![newest.clone(), found(2, 8), found(3, 7)];
        assert_eq!(
            compare(&mut BTreeMap::new(), seen, PeerId([9; 32])),
            [found(3, 7), found(2, 8), newest].map(DiscoveryEvent::Found)
        );
    }

    #[test]
    fn only_changes_are_reported() {
        let (mut known, me) = (BTreeMap::new(), PeerId([9; 32]));
        let first = vec![found(1, 1), found(2, 1), found(9, 1)];
        assert_eq!(
            compare(&mut known, first.clone(), me),
            [
                DiscoveryEvent::Found(found(1, 1)),
                DiscoveryEvent::Found(found(2, 1))
            ]
        );
        assert_eq!(compare(&mut known, first, me), []);
        assert_eq!(
            compare(&mut known, vec![found(2, 5)], me),
            [
                DiscoveryEvent::Lost(PeerId([1; 32])),
                DiscoveryEvent::Found(found(2, 5))
            ]
        );
    }
}
