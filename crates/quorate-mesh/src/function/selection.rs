//! The order in which a caller tries handlers. Sans-IO.
//!
//! A handler's cost is its round trip times its load, which estimates the time until a reply.
//! Round trips are rounded down to [`RTT_STEP`], so that jitter on a LAN does not outweigh load.

use std::time::Duration;

use quorate_core::PeerId;
use tokio::time::Instant;

use crate::limits::RTT_STEP;

/// A peer that offers the function and meets the caller's requirements.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) peer: PeerId,
    /// An unmeasured peer counts as near, so it is tried and thereby measured.
    pub(super) rtt: Option<Duration>,
    /// The number of calls that the peer is believed to be running.
    pub(super) load: u32,
    /// Rotates calls among equal candidates: the smallest value goes first.
    pub(super) turn: u64,
    /// True if the catalog suspects that the peer has failed.
    pub(super) suspected: bool,
    pub(super) link: Link,
}

/// The state of the connection to a candidate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Link {
    /// The candidate is the caller's own peer.
    Local,
    Connected,
    Unconnected,
    /// A dial is under way. Calls wait for it until the given time, and then try other handlers.
    Dialing(Instant),
    /// The last dial failed. The next one may start at the given time.
    Failed(Instant),
}

/// Sorts candidates, best first.
pub(super) fn rank(candidates: &mut [Candidate]) {
    candidates.sort_unstable_by_key(|candidate| {
        let steps = candidate.rtt.unwrap_or_default().as_micros() / RTT_STEP.as_micros();
        let cost = (steps + 1) * (u128::from(candidate.load) + 1);
        let setup = match candidate.link {
            Link::Local => 0,
            Link::Connected => 1,
            Link::Dialing(_) => 2,
            Link::Unconnected | Link::Failed(_) => 3,
        };
        (candidate.suspected, cost, setup, candidate.turn)
    });
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::function) fn candidate(id: u8, link: Link) -> Candidate {
        Candidate {
            peer: PeerId([id; 32]),
            rtt: None,
            load: 0,
            turn: id.into(),
            suspected: false,
            link,
        }
    }

    fn best(rtt_and_load: [(u64, u32); 2]) -> u8 {
        let mut candidates = [0, 1].map(|id| Candidate {
            rtt: Some(Duration::from_millis(rtt_and_load[usize::from(id)].0)),
            load: rtt_and_load[usize::from(id)].1,
            ..candidate(id, Link::Connected)
        });
        rank(&mut candidates);
        candidates[0].peer.0[0]
    }

    #[test]
    fn a_near_handler_wins_until_it_is_loaded() {
        assert_eq!(best([(40, 0), (1, 0)]), 1);
        assert_eq!(best([(40, 0), (1, 3)]), 1);
        assert_eq!(best([(40, 0), (1, 20)]), 0);
    }

    #[test]
    fn a_suspected_handler_goes_last() {
        let mut candidates = [0, 1].map(|id| candidate(id, Link::Connected));
        (candidates[0].suspected, candidates[1].load) = (true, 100);
        rank(&mut candidates);
        assert!(!candidates[0].suspected);
    }

    #[test]
    fn load_outweighs_jitter() {
        assert_eq!(best([(0, 1), (3, 0)]), 1);
    }

    #[test]
    fn ties_prefer_the_own_peer_then_open_connections_then_the_turn() {
        let links = [
            Link::Unconnected,
            Link::Connected,
            Link::Connected,
            Link::Local,
        ];
        let mut candidates = [2, 0, 3, 1].map(|id| candidate(id, links[usize::from(id)]));
        rank(&mut candidates);
        assert_eq!(candidates.map(|it| it.peer.0[0]), [3, 1, 2, 0]);
    }
}
