//! The peers that have not answered their last dials.
//!
//! QUIC repeats an unanswered first packet four to ten times within one dial. That suits a peer
//! that is probably there, and is wasted on one that has long been gone. A dial to such a peer
//! therefore sends its packet once, and one more when it gives up.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use quorate_core::{PeerId, limits::PEERS};
use quorate_env::unstable::Locked as _;
use tokio::time::Instant;

use crate::limits::DIAL_TIME;

/// The initial round-trip time with which QUIC repeats no packet within a dial. Its first timeout
/// is three times as long.
pub(crate) const SINGLE_PACKET_RTT: Duration =
    Duration::from_millis(DIAL_TIME.as_millis() as u64 / 3 + 50);

/// The time without an answer after which a peer counts as absent: more than one dial.
const ABSENCE: Duration = Duration::from_secs(8);

/// The number of silent peers in a row after which the next one is taken for absent at once.
const MANY: usize = 8;

/// The unanswered dials of a transport.
#[derive(Debug, Default)]
pub(crate) struct Unanswered(Mutex<Dials>);

#[derive(Debug, Default)]
struct Dials {
    /// The start of the first unanswered dial to each peer.
    first: BTreeMap<PeerId, Instant>,
    /// Those starts since the last connection with any peer, up to [`MANY`].
    streak: Vec<Instant>,
}

impl Unanswered {
    /// Records the start of a dial. Returns true if the peer is absent.
    pub(crate) fn dial(&self, peer: PeerId) -> bool {
        let Dials { first, streak } = &mut *self.0.locked();
        if first.len() > 2 * PEERS {
            first.clear();
        }
        let since = *first.entry(peer).or_insert_with(|| {
            streak.extend((streak.len() < MANY).then(Instant::now));
            Instant::now()
        });
        let since = streak.get(MANY - 1).map_or(since, |it| since.min(*it));
        since.elapsed() >= ABSENCE
    }

    /// Returns the time since the first unanswered dial to `peer`, or zero if there is none.
    pub(crate) fn silence(&self, peer: PeerId) -> Duration {
        let since = self.0.locked().first.get(&peer).copied();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns true if `peer` has not answered for the time of a whole dial.
    pub(crate) fn has_timed_out(&self, peer: PeerId) -> bool {
        self.silence(peer) >= DIAL_TIME
    }

    /// Records a connection to or from `peer`.
    pub(crate) fn connected(&self, peer: PeerId) {
        let mut dials = self.0.locked();
        dials.first.remove(&peer);
        dials.streak.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peer_is_absent_from_its_third_dial_until_it_connects() {
        let (unanswered, peer) = (Unanswered::default(), PeerId([1; 32]));
        for is_absent in [false, false, true, true] {
            assert_eq!(unanswered.dial(peer), is_absent);
            tokio::time::advance(DIAL_TIME).await;
        }
        unanswered.connected(peer);
        assert!(!unanswered.dial(peer));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_whole_dial_without_an_answer_is_a_timeout() {
        let (unanswered, peer) = (Unanswered::default(), PeerId([1; 32]));
        unanswered.dial(peer);
        assert!(!unanswered.has_timed_out(peer));
        tokio::time::advance(DIAL_TIME).await;
        assert!(unanswered.has_timed_out(peer));
        unanswered.connected(peer);
        assert!(!unanswered.has_timed_out(peer));
    }

    #[tokio::test(start_paused = true)]
    async fn after_many_silent_peers_the_next_is_absent_until_any_connects() {
        let unanswered = Unanswered::default();
        assert!((0..20).all(|peer| !unanswered.dial(PeerId([peer; 32]))));
        tokio::time::advance(ABSENCE).await;
        assert!(unanswered.dial(PeerId([20; 32])));
        unanswered.connected(PeerId([0; 32]));
        assert!(!unanswered.dial(PeerId([21; 32])));
    }
}
