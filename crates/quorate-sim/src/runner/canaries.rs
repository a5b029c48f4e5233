//! The hunt for planted bugs: which family of scenarios leads to each, and what it cost to find.
//!
//! This measures the simulator, not the code under test. A canary that is not caught within its
//! budget says that a checker, a fault or a draw is missing; the bug is never made cruder for it.
//! A seed in which something is wrong without the bug too shows nothing of it, and does not count.

use quorate_core::Canary;

use super::run::{Report, run_scenario};
use crate::{
    scenario::generate::{families::Family, planted::planted},
    trace::Keep,
};

/// What became of the hunt for one canary from one starting seed.
#[derive(Clone, Debug)]
pub struct Hunt {
    /// The canary.
    pub canary: Canary,
    /// How the scenarios were drawn.
    pub family: Family,
    /// How many seeds were run.
    pub seeds: u64,
    /// The run that found it; nothing if the budget was spent.
    pub caught: Option<Report>,
}

/// Peers and simulated seconds of a short seed.
pub const SHORT: (usize, u64) = (5, 20);

/// Short seeds that a hunt may take.
pub const BUDGET: u64 = 2_000;

/// Runs seeds from `from` on with `canary` planted, at most `budget`, until one finds it.
///
/// `size` is the number of peers, and of simulated seconds of each seed.
pub fn hunt(canary: Canary, family: Family, from: u64, budget: u64, size: (usize, u64)) -> Hunt {
    let mut hunt = Hunt {
        canary,
        family,
        seeds: 0,
        caught: None,
    };
    while hunt.seeds < budget && hunt.caught.is_none() {
        let seed = from + hunt.seeds;
        let report = run_scenario(planted(canary, family, seed, size), size.1, Keep::Nothing);
        hunt.seeds += 1;
        let first = report.violations.first();
        let shown = first.is_some_and(|violation| is_of(canary, violation.invariant));
        let shows = shown && is_clean(family, seed, size);
        hunt.caught = Some(report).filter(|_| shows);
    }
    hunt
}

/// Tells whether a violation shows what the story of a canary tells.
///
/// One change at a time costs a group its progress long before two majorities of it miss each
/// other, and the story is about these.
fn is_of(canary: Canary, invariant: &str) -> bool {
    canary != Canary::RaftSingleServer2015 || invariant != "liveness"
}

/// Tells whether nothing is wrong in a scenario with nothing planted.
fn is_clean(family: Family, seed: u64, (nodes, seconds): (usize, u64)) -> bool {
    let report = run_scenario(family.draw(seed, nodes, seconds), seconds, Keep::Nothing);
    report.violations.is_empty()
}
