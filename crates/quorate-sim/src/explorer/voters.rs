//! An exhaustive search of the choice of voters, on a model that calls the real policy.
//!
//! Six real peers have too many states for the explorer, so this model leaves Raft out: a change of
//! the voters is one step. Each change that the policy approves, in any reachable state, must keep
//! [the rules](crate::check::voter_rules). A stop must also get an answer once no voter is behind
//! (`stop-is-answered`), and must not end the writes if all that are away have stopped in order
//! (`last-peer-goes-on`).
//!
//! A state is the condition of each voter, and the kinds of the other machines. The model keeps
//! it small by choosing the rest anew at every step: which of the other machines are ready
//! learners, and which options are in force. That covers every mix of options and every leader.
//!
//! **Simplifications, which may hide bugs.** All running machines reach each other, and have no
//! limits, priorities or holds. Equal machines are interchangeable, so ties are broken in one way.
//! No change happens without a quorum, so those states are left out; the states after an outage
//! are also reached in another order. What the status reports is left to the seeded runs.

mod model;

use quorate_core::{Bug, Planted};

use self::model::{Group, Kind};
use super::visited::Visited;
use crate::util::violation::Found;

/// The bounds of [`search_voters`].
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct VoterBounds {
    /// The number of machines, up to six. A machine need not ever start.
    pub machines: usize,
    /// The number of zones, up to three. A machine may also have none.
    pub zones: u8,
    /// The most voters that are stopping, away or behind at once.
    pub troubled: usize,
}

/// The result of [`search_voters`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct VoterSearch {
    /// The number of distinct states.
    pub states: u64,
    /// The number of changes of the voters that were checked.
    pub changes: u64,
    /// The first broken invariant, and a description of the change that breaks it.
    pub violation: Option<(&'static str, String)>,
}

/// Visits every state within `bounds`, with `bug` planted in the leader.
pub fn search_voters(bounds: VoterBounds, bug: Option<Bug>) -> VoterSearch {
    let planted = bug.map_or_else(Planted::default, Planted::from);
    let mut search = VoterSearch::default();
    for machines in machine_sets(bounds) {
        if let Err(found) = search.visit_all(&machines, bounds.troubled, planted) {
            search.violation = Some((found.invariant, found.detail));
            break;
        }
    }
    search
}

impl VoterSearch {
    fn visit_all(
        &mut self,
        machines: &[Kind],
        troubled: usize,
        planted: Planted,
    ) -> Result<(), Found> {
        let mut visited = Visited::new();
        let mut pending = Group::bootstrapped(machines);
        pending.retain(|group| visited.insert(group.key()));
        while let Some(group) = pending.pop() {
            self.states += 1;
            let mut next = group.after_events();
            next.extend(group.after_decisions(planted, &mut self.changes)?);
            next.retain(|group| {
                group.has_quorum() && group.troubled() <= troubled && visited.insert(group.key())
            });
            pending.append(&mut next);
        }
        Ok(())
    }
}

/// Returns every set of machines, apart from those that differ only in the names of the zones.
fn machine_sets(bounds: VoterBounds) -> Vec<Vec<Kind>> {
    let zones = || std::iter::once(None).chain((0..bounds.zones).map(Some));
    let kinds = zones().flat_map(|zone| [true, false].map(|is_durable| Kind { zone, is_durable }));
    let mut sets = vec![Vec::new()];
    for kind in kinds {
        let extended = |set: &Vec<Kind>| {
            let counts = 0..=bounds.machines - set.len();
            Vec::from_iter(counts.map(|count| [set.clone(), vec![kind; count]].concat()))
        };
        sets = sets.iter().flat_map(extended).collect();
    }
    sets.retain(|set| {
        let count = |zone, is_durable| {
            let kind = Kind { zone, is_durable };
            set.iter().filter(|other| **other == kind).count()
        };
        let sizes =
            (0..bounds.zones).map(|zone| (count(Some(zone), true), count(Some(zone), false)));
        set.len() == bounds.machines && sizes.rev().is_sorted()
    });
    sets
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stops and guests need no zones, and growth needs no trouble.
    const SMALL: [VoterBounds; 2] = [
        VoterBounds {
            machines: 5,
            zones: 0,
            troubled: 3,
        },
        VoterBounds {
            machines: 5,
            zones: 3,
            troubled: 0,
        },
    ];

    fn first_violation(bug: Option<Bug>) -> Option<(&'static str, String)> {
        SMALL.into_iter().find_map(|bounds| {
            let search = search_voters(bounds, bug);
            assert!(search.violation.is_some() || search.changes > 1_000);
            search.violation
        })
    }

    #[test]
    fn every_change_within_small_bounds_keeps_the_rules() {
        assert_eq!(first_violation(None), None);
    }

    #[test]
    fn each_planted_bug_of_the_policy_breaks_its_rule() {
        for (bug, invariant) in [
            (Bug::LastVoteToMemory, "disks-decide"),
            (Bug::ExpectIsConsent, "disks-decide"),
            (Bug::ShrinkWithoutWait, "writes-stay-safe"),
            (Bug::StopLeavesTwoVoters, "stop-leaves-no-pair"),
            (Bug::ReturnedVoterCounted, "change-needs-able-voters"),
            (Bug::GrowthIgnoresZones, "writes-stay-safe"),
        ] {
            let found = first_violation(Some(bug)).map(|(invariant, _)| invariant);
            assert_eq!(found, Some(invariant), "{}", bug.name());
        }
    }
}
