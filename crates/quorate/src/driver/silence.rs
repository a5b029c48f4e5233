//! Finds the peers whose links are still open but carry nothing.
//!
//! The link to a crashed or frozen peer stays open until the idle timeout. Without this check, the
//! status would count that peer as reachable and report an election instead of a lost quorum. Only
//! the status uses the result.

use std::collections::BTreeMap;

use quorate_core::{PeerId, Time};
use quorate_net::AnyTransport;

/// The links that are watched while a group has no leader.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// The bytes received from each peer, and when that count last changed.
    received: BTreeMap<PeerId, (u64, Time)>,
    silent: Vec<PeerId>,
}

impl Silence {
    /// Samples the links if some group is `leaderless`, and otherwise forgets them.
    pub(super) fn observe(&mut self, now: Time, transport: &AnyTransport, leaderless: bool) {
        let before = std::mem::take(self).received;
        // Links within the process have no packets to count, and close at once.
        let Some(quic) = transport.transport().filter(|_| leaderless) else {
            return;
        };
        for stats in transport.link_stats() {
            let unchanged = before.get(&stats.peer).filter(|it| it.0 == stats.received);
            let since = unchanged.map_or(now, |it| it.1);
            self.received.insert(stats.peer, (stats.received, since));
            // A live peer answers a keep-alive within a round trip.
            let limit = quic.keep_alive() * 5 / 4 + stats.round_trip.unwrap_or_default() * 2;
            if now.since(since) > limit {
                self.silent.push(stats.peer);
            }
        }
    }

    /// Returns the peers that have missed a keep-alive.
    pub(super) fn peers(&self) -> &[PeerId] {
        &self.silent
    }
}
