//! The explorer: a bounded explicit-state model checker that steps the real peer.
//!
//! The simulator samples long runs at random. The protocols that no paper covers deserve an
//! exhaustive check: bootstrap, split-brain resolution, the replacement of a voter by its new
//! incarnation, and the effect of a snapshot install on the log. The explorer uses three peers and
//! few faults, and tries every order in which peers take their inputs, writes finish and timers
//! fire. The number of queues that may be delayed while others overtake them is bounded too.
//!
//! A state has three hosts (the real `Peer`, the real `Replica`, a logical disk and a clock), the
//! frames in flight, the remaining budget of spontaneous events, and the ghost state of the
//! invariants. From each state the explorer takes every enabled action. [`Bounds`] limits the
//! spontaneous events, but not their consequences. The state space is therefore finite, and a
//! complete exploration has visited all of it.
//!
//! **Time.** Each host has its own clock. A clock advances only to the peer's deadline when its
//! timer fires, or by an election timeout at all hosts at once. The clocks are independent, so a
//! safety result holds under any drift and any pause. No time passes between two deadlines of a
//! peer, which omits only finer timings.
//!
//! **State equality.** Two states are equal if a 128-bit hash of their hosts, frames, bounds and
//! ghost state is equal, including clocks and random counters. Nothing is abstracted, so only a
//! hash collision can hide a state. The cost is more states: paths that differ only in irrelevant
//! details are not merged.
//!
//! **Simplifications, which may hide bugs.** A peer settles after each input. Both ends notice the
//! loss of a link at once, and all its frames in flight are lost. The handshake of a new link is
//! one action. A process crashes between steps, never within one. A disk operation is atomic; the
//! simulator covers torn records. Some explorations make disk or state operations instant. There is
//! no partial-order reduction, but commuting actions lead to the same state.
//!
//! **Liveness.** From a sample of the states with no enabled action, the cluster runs without
//! faults and must reach the exploration's goal.
//!
//! The explorer runs the real code, because a model in another language would be a second protocol
//! to keep in step with it. [`voters`] searches the choice of voters for larger groups.

mod action;
mod bugs;
mod cluster;
mod describe;
mod explorations;
mod fault_free;
mod ghost_state;
mod host;
mod model_disk;
mod search;
mod split_bootstrap;
mod stable;
mod visited;
pub(crate) mod voters;

pub use action::Bounds;
pub use bugs::Planting;
pub use search::{Counterexample, Explored};

use quorate_core::canary::Canary;

use explorations::{ALL, Exploration};

/// The limit on states in one exploration. That many fit in 2 GB.
const STATES: usize = 6_000_000;

/// Returns the names of the explorations.
pub fn explorations() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|exploration| exploration.name)
}

/// Returns the full bounds and the quick bounds of an exploration, or `None` for an unknown name.
pub fn bounds(name: &str) -> Option<(Bounds, Bounds)> {
    let exploration = named(name)?;
    Some((exploration.bounds, exploration.small))
}

/// Returns the two crash-free bounds of an exploration. In the first, one queue (a lane, a disk or
/// a state) is delayed arbitrarily. In the second, one link is lost with its frames.
pub fn other_bounds(name: &str) -> Option<[Bounds; 2]> {
    let bounds = Bounds {
        crashes: 0,
        ..named(name)?.bounds
    };
    let held = Bounds {
        holds: Some(1),
        ..bounds
    };
    let cut = Bounds { cuts: 1, ..bounds };
    Some([held, cut])
}

/// Runs an exploration, with `bug` planted in every peer. Returns `None` for an unknown name.
///
/// With its full bounds, an exploration takes up to a minute and 2 GB. Its counts are the same on
/// every machine.
pub fn explore(name: &str, bounds: Bounds, bug: Option<Canary>) -> Option<Explored> {
    Some(search::explore(named(name)?, bounds, bug.into(), STATES))
}

/// Returns the planted bugs that the explorer finds, each with its exploration.
pub fn plantings() -> impl Iterator<Item = Planting> {
    bugs::PLANTINGS.into_iter()
}

fn named(name: &str) -> Option<&'static Exploration> {
    ALL.iter().find(|exploration| exploration.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn within_small_bounds_every_way_is_safe_and_leads_back() {
        for name in explorations() {
            let (_, small) = bounds(name).unwrap();
            let explored = explore(name, small, None).unwrap();
            assert!(explored.violation.is_none(), "{explored}");
            assert!(explored.complete && explored.came_back > 0, "{explored}");
        }
    }

    #[test]
    fn one_start_within_one_bound_is_one_exploration() {
        let (_, small) = bounds("install").unwrap();
        let figures = || {
            let explored = explore("install", small, None).unwrap();
            (explored.states, explored.transitions, explored.depth)
        };
        assert_eq!(figures(), figures());
    }

    #[test]
    fn each_planted_bug_of_the_explored_parts_is_found_and_nothing_without_it() {
        for planting in plantings() {
            let explored = |bug| explore(planting.exploration, planting.bounds, bug).unwrap();
            let with = explored(Some(planting.bug));
            let found = with.violation.map(|lapse| lapse.invariant);
            assert_eq!(found, Some(planting.invariant), "{planting:?}");
            let without = explored(None);
            assert!(without.violation.is_none(), "{planting:?}: {without}");
            assert!(without.complete, "{planting:?}: {without}");
        }
    }

    #[test]
    fn an_ack_before_its_sync_is_found() {
        let (_, small) = bounds("change").unwrap();
        let explored = explore("change", small, Some(Canary::AckBeforeSync)).unwrap();
        let lapse = explored.violation.expect("the planted bug is not found");
        assert_eq!(lapse.invariant, "committed-on-a-quorum");
        assert!(!lapse.way.is_empty());
    }
}
