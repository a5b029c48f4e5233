//! The planted bugs that the explorer finds, each with its exploration.
//!
//! Planted bugs measure the explorer as they measure the simulator: a missed bug shows that an
//! invariant or a bound is missing. Each bug is planted within bounds that have no violation
//! without it.
//!
//! The simulator covers the bugs that the explorer cannot reach. They need a frame that outlives
//! its link (`raft-rs-571`), a tree of many chunks (`mixed-anchors`), or several restoring peers
//! (`cockroach-87581`, `cut-past-the-marker`).

use quorate_core::canary::Canary;

use super::{
    action::Bounds,
    explorations::{ORDERLY, one_crash, wakes},
};

/// A planted bug, with the exploration that finds it.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Planting {
    /// The bug.
    pub bug: Canary,
    /// The name of the exploration.
    pub exploration: &'static str,
    /// The bounds within which it is found.
    pub bounds: Bounds,
    /// The first invariant that the bug violates there.
    pub invariant: &'static str,
}

const fn planting(
    bug: Canary,
    exploration: &'static str,
    bounds: Bounds,
    invariant: &'static str,
) -> Planting {
    Planting {
        bug,
        exploration,
        bounds,
        invariant,
    }
}

const WRITES: Bounds = Bounds {
    writes: 1,
    ..wakes([0, 0, 1])
};

const CRASHES: Bounds = one_crash([0, 0, 1]);

const LEADER_CRASHES: Bounds = one_crash([1, 0, 0]);

const WIPES: Bounds = Bounds {
    wipes: 1,
    ..ORDERLY
};

const TWO_INCARNATIONS_LOST: Bounds = Bounds {
    wipes: 1,
    ..wakes([1, 0, 0])
};

/// The planted bugs, ordered by protocol: bootstrap, joint consensus, voter replacement, leaving,
/// snapshot install and dissolve.
pub(super) const PLANTINGS: [Planting; 17] = {
    use Canary::*;
    let quorum = "committed-on-a-quorum";
    let ended = "dissolved-by-its-own-log";
    [
        planting(FounderBySight, "unasked", wakes([3, 3, 0]), "one-history"),
        planting(
            FollowedGenesisDropped,
            "replacement",
            TWO_INCARNATIONS_LOST,
            "followed-stays",
        ),
        planting(VoteBeforeSync, "formation", ORDERLY, "promise-after-sync"),
        planting(TermNotWritten, "rivals", ORDERLY, "promise-after-sync"),
        planting(JointAsUnion, "rivals", ORDERLY, quorum),
        planting(VisibleQuorum, "rivals", ORDERLY, quorum),
        planting(RaftSingleServer2015, "rivals", ORDERLY, "changes-overlap"),
        planting(ConfigurationCountsLate, "change", ORDERLY, quorum),
        planting(LearnersCount, "replacement", wakes([1, 0, 0]), quorum),
        planting(RemovedIsSilent, "departure", LEADER_CRASHES, "comes-back"),
        planting(KeyIsIdentity, "formation", WIPES, "comes-back"),
        planting(
            InstallKeepsConfiguration,
            "install",
            WIPES,
            "configuration-is-the-logs-latest",
        ),
        planting(StagedIsAcked, "install", WIPES, "promise-after-sync"),
        planting(ClientTableDropped, "install", ORDERLY, "state-machine"),
        planting(UsedDissolves, "refuge", WRITES, ended),
        planting(DissolvedWhenProposed, "refuge", WRITES, ended),
        planting(TombstoneForgotten, "refuge", CRASHES, "buried-for-good"),
    ]
};
