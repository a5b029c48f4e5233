//! The generator of scenarios in which operators remove, promote and demote members under faults.
//!
//! The operators also list members, set priorities, compare digests, hold logs and limit volumes.
//!
//! The peers have disks and no fault destroys data. An operator may shrink the group to one voter,
//! and no group survives the loss of that voter's log.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, MemberChange};

use super::{
    families::{add_named, bootstrap_together, brisk, late_frames, millis},
    swarm::Features,
};
use crate::{
    scenario::{
        Scenario, Storage,
        member_op::OperatorRequest,
        operation::{Action, Operation, OperationPlan},
    },
    util::rng::Rng,
};

const FAULTS: [&str; 10] = [
    "crash",
    "crash-within",
    "pause",
    "partition",
    "deaf",
    "reset",
    "storm",
    "slow-disk",
    "transfer",
    "stop",
];

/// Draws the peers, the faults and the clients of a scenario.
pub(super) fn under_faults(seed: u64, (nodes, seconds): (usize, u64), rng: &mut Rng) -> Scenario {
    let mut scenario = Scenario::calm(seed, Storage::Disk, &vec![Bootstrap::Join; nodes]);
    scenario.safety = Duration::from_secs(seconds);
    scenario.profile.voters = if rng.coin() { 3 } else { 5 };
    bootstrap_together(&mut scenario, 3);
    brisk(&mut scenario, rng);
    if rng.coin() {
        late_frames(&mut scenario, rng);
    }
    // A short log makes the holds pass through compaction, checkpoints and snapshots.
    scenario.profile.reserve_entries = rng.scaled(8, 200);
    scenario.profile.checkpoints = Some(CheckpointPolicy {
        entries: Some(rng.scaled(8, 200)),
        ..CheckpointPolicy::default()
    });
    for name in FAULTS {
        if rng.coin() {
            let every = millis(rng, 2_000, 20_000);
            add_named(&mut scenario, rng, name, every);
        }
    }
    let clients = OperationPlan::draw(&Features::all(), rng);
    scenario.operations = clients.operations(nodes, scenario.safety, seed);
    scenario
}

/// Draws a scenario whose operators pick uniformly from `changes`.
pub(super) fn draw(
    seed: u64,
    (nodes, seconds): (usize, u64),
    changes: &[MemberChange],
    rng: &mut Rng,
) -> Scenario {
    let mut scenario = under_faults(seed, (nodes, seconds), rng);
    let mut at = millis(rng, 100, 2_000);
    while at < scenario.safety {
        let change = changes[rng.index(changes.len())];
        scenario.operations.push(Operation {
            at,
            peer: rng.index(nodes),
            action: Action::change_member(change, rng.index(nodes) as u64),
            patience: millis(rng, 300, 5_000),
            client: None,
        });
        at += millis(rng, 20, 3_000);
    }
    add_other_requests(&mut scenario);
    scenario.operations.sort_by_key(|operation| operation.at);
    scenario
}

/// Adds the requests that change no member. They have their own random stream, so they do not
/// change the rest of the scenario.
fn add_other_requests(scenario: &mut Scenario) {
    let rng = &mut Rng::new(scenario.seed, "operator requests", 0);
    let mut at = millis(rng, 100, 2_000);
    while at < scenario.safety {
        let request = match rng.below(8) {
            0 => OperatorRequest::Priority(rng.below(3) as u32),
            1 => OperatorRequest::HoldLog(rng.scaled(1 << 10, 4 << 20)),
            2 => OperatorRequest::HoldLog(0),
            // A volume stays limited in the liveness phase, so it must have room for the state.
            3 => OperatorRequest::Volume(rng.scaled(64 << 20, 1 << 30)),
            4 | 5 => OperatorRequest::CompareDigests(rng.scaled(100, 3_000)),
            _ => OperatorRequest::ListMembers,
        };
        scenario.operations.push(Operation {
            at,
            peer: rng.index(scenario.peers.len()),
            action: request.encode(),
            patience: Duration::from_secs(1),
            client: None,
        });
        at += millis(rng, 20, 3_000);
    }
}
