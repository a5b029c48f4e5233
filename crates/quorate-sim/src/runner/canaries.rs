//! The search for planted bugs, and the number of seeds that it takes.
//!
//! The search measures the simulator, not the code under test. A bug that is not found within the
//! budget shows that a checker, a fault or a scenario family is missing. The bug is never made
//! cruder to compensate. A seed that also fails without the bug does not count.

use std::ops::Range;

use quorate_core::{Bug, Canary};

use super::run::{Report, run_scenario, run_world};
use crate::{
    scenario::{
        Scenario,
        generate::families::{AnyFamily, Family},
    },
    trace::Keep,
    world::World,
};

/// The result of [`hunt`].
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Hunt {
    /// The planted bug.
    pub canary: Canary,
    /// The family that generated the scenarios.
    pub family: Family,
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The run that found the bug, or `None` if the budget ran out.
    pub caught: Option<Report>,
}

/// The peers and simulated seconds of a short seed.
pub const SHORT: (usize, u64) = (5, 20);

/// The number of short seeds that a search may use.
pub const BUDGET: u64 = 2_000;

/// Runs up to `budget` seeds, starting at `from`, until one exposes `canary`.
///
/// `size` is the number of peers and the simulated seconds of each seed.
pub fn hunt(canary: Canary, family: Family, from: u64, budget: u64, size: (usize, u64)) -> Hunt {
    let seeds = from..from.saturating_add(budget);
    let caught = find_bug(Bug::Canary(canary), AnyFamily::Family(family), seeds, size);
    Hunt {
        canary,
        family,
        seeds: caught.as_ref().map_or(budget, |run| run.seed - from + 1),
        caught,
    }
}

/// Runs `seeds` in order with `bug` planted, and returns the first run that exposes the bug.
///
/// `size` is the number of peers and the simulated seconds of each seed. A failing seed is run a
/// second time without the bug, and counts only if that run is clean.
pub fn find_bug(
    bug: Bug,
    family: AnyFamily,
    mut seeds: Range<u64>,
    size: (usize, u64),
) -> Option<Report> {
    let (nodes, seconds) = size;
    seeds.find_map(|seed| {
        let draw = || family.draw(seed, nodes, seconds);
        let report = run_with_bug(draw(), bug, Keep::Nothing);
        let exposed = is_symptom(bug, report.violations.first()?.invariant)
            && run_scenario(draw(), seconds, Keep::Nothing)
                .violations
                .is_empty();
        exposed.then_some(report)
    })
}

/// Runs `scenario` once with `bug` planted in every peer, in place of [`Scenario::bug`].
///
/// For a bug that is not a [`Canary`], [`Report::bug`] is `None`, and [`Report::replay`] is the
/// command that searches for the bug.
pub fn run_with_bug(mut scenario: Scenario, bug: Bug, keep: Keep) -> Report {
    let seconds = scenario.safety.as_secs();
    if let Bug::Canary(canary) = bug {
        scenario.bug = Some(canary);
        return run_scenario(scenario, seconds, keep);
    }
    scenario.bug = None;
    let mut world = World::new(scenario, keep);
    world.plant(bug.into());
    run_world(&mut world);
    Report {
        replay: format!("just canaries {}", bug.name()),
        ..world.report(seconds)
    }
}

/// Returns true if a violation of `invariant` is the failure that the bug's story describes.
///
/// Single-server changes stall a group long before two of its majorities fail to overlap, and that
/// story is about the majorities.
fn is_symptom(bug: Bug, invariant: &str) -> bool {
    bug != Bug::Canary(Canary::RaftSingleServer2015) || invariant != "liveness"
}

#[cfg(test)]
mod tests {
    use quorate_core::unstable::{PartBug, plant_part_bug};

    use super::*;

    /// Returns the first invariant that `bug` violates in the first seeds of `family`.
    fn first_violation(bug: PartBug, family: AnyFamily) -> Option<&'static str> {
        let (nodes, seconds) = SHORT;
        (0..36).find_map(|seed| {
            let mut world = World::new(family.draw(seed, nodes, seconds), Keep::Nothing);
            world.plant(plant_part_bug(bug));
            run_world(&mut world);
            Some(world.report(seconds).violations.first()?.invariant)
        })
    }

    #[test]
    fn the_check_of_each_part_finds_a_bug_in_its_state() {
        let general = AnyFamily::Family(Family::General);
        let pauses = AnyFamily::Family(Family::PauseReads);
        let removals = AnyFamily::RemoveMembers;
        for (bug, family, check) in [
            (PartBug::CampaignKeepsLeader, general, "election-state"),
            (PartBug::HeartbeatMatches, general, "stream-state"),
            (PartBug::FormerMemberFollowed, removals, "leader-state"),
            (PartBug::ProbesPipelined, general, "progress-state"),
            (PartBug::DeposedDropsReads, pauses, "read-state"),
            (PartBug::ProposedChangeWaits, removals, "membership-state"),
            (
                PartBug::ParentResends,
                AnyFamily::DyingParents,
                "tree-state",
            ),
            (PartBug::PoisonedKeepsLeader, general, "health-state"),
            (PartBug::ChunkForgotten, AnyFamily::Crowd, "restore-state"),
        ] {
            assert_eq!(first_violation(bug, family), Some(check), "{bug:?}");
        }
    }
}
