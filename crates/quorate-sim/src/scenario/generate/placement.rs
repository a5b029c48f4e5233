//! The generators of scenarios in which it matters which members vote.
//!
//! Both have more than five peers, so their groups keep only the links that they need.

use std::time::Duration;

use quorate_core::Bootstrap;

use super::{
    families::{add, add_named, bootstrap_together, brisk, millis},
    swarm::Features,
};
use crate::{
    limits,
    scenario::{
        Scenario, Storage,
        fault::{Fault, FaultKind},
        member_op::OperatorRequest,
        operation::{Operation, OperationPlan},
    },
    util::rng::Rng,
};

/// Draws a scenario whose peers start in any order in three or four zones, which fail as a whole.
pub(super) fn zone_outages(seed: u64, size: (usize, u64), rng: &mut Rng) -> Scenario {
    let mut scenario = cluster(seed, size, rng);
    let count = 3 + rng.index(2);
    let mut zones = Vec::from_iter((0..scenario.peers.len()).map(|peer| peer % count));
    rng.shuffle(&mut zones);
    let priorities = 1 + rng.below(3);
    for (peer, zone) in zones.iter().enumerate() {
        place(&mut scenario, peer, *zone as u32 + 1, rng.below(priorities));
    }
    let every = millis(rng, 1_500, 15_000);
    add(&mut scenario, rng, every, |rng, at| {
        let (zone, lasts) = (rng.index(count), millis(rng, 100, 8_000));
        let side = Vec::from_iter((0..zones.len()).filter(|peer| zones[*peer] == zone));
        if side.is_empty() || rng.coin() {
            let crash = |peer| (at, FaultKind::Crash { peer, away: lasts });
            return side.into_iter().map(crash).collect();
        }
        vec![(at, FaultKind::Partition { side, lasts })]
    });
    scenario
}

/// Draws a scenario in which some peers never reach each other, as behind NAT.
pub(super) fn partial_connectivity(seed: u64, size: (usize, u64), rng: &mut Rng) -> Scenario {
    let mut scenario = cluster(seed, size, rng);
    let (peers, lasts) = (scenario.peers.len(), scenario.safety);
    let hidden = Vec::from_iter((1..peers).filter(|_| rng.below(3) > 0));
    for (at, &one) in hidden.iter().enumerate() {
        let apart = hidden[..at].iter().map(|&other| Fault {
            at: Duration::ZERO,
            kind: FaultKind::Apart { one, other, lasts },
        });
        scenario.faults.extend(apart);
    }
    let priorities = 1 + rng.below(3);
    for peer in 0..peers {
        place(&mut scenario, peer, 0, rng.below(priorities));
    }
    scenario
}

/// Draws two to four peers more than `nodes`, at least six, with clients and a few faults.
fn cluster(seed: u64, (nodes, seconds): (usize, u64), rng: &mut Rng) -> Scenario {
    let nodes = (nodes.max(4) + 2 + rng.index(3)).min(limits::PEERS);
    let storage = [Storage::Memory, Storage::Disk, Storage::Disk][rng.index(3)];
    let mut scenario = Scenario::calm(seed, storage, &vec![Bootstrap::Join; nodes]);
    scenario.safety = Duration::from_secs(seconds);
    scenario.profile.voters = if rng.coin() { 3 } else { 5 };
    scenario.profile.reserve_entries = rng.scaled(8, 8_192);
    let initial = if rng.coin() { 1 } else { 3 };
    bootstrap_together(&mut scenario, initial);
    if initial == 1 {
        scenario.peers[0].again = Bootstrap::Join;
    }
    for plan in &mut scenario.peers[initial..] {
        plan.start = millis(rng, 1, 5_000).min(scenario.safety);
    }
    brisk(&mut scenario, rng);
    for name in ["crash", "stop", "pause", "reset", "transfer", "partition"] {
        if rng.coin() {
            let every = millis(rng, 2_000, 20_000);
            add_named(&mut scenario, rng, name, every);
        }
    }
    // A group without clients quiesces, which slows the heartbeats of its learners.
    let busy = scenario.safety / (1 + rng.below(3) as u32);
    let clients = OperationPlan::draw(&Features::all(), rng);
    scenario.operations = clients.operations(nodes, busy, seed);
    scenario
}

fn place(scenario: &mut Scenario, peer: usize, zone: u32, priority: u64) {
    let operation = Operation {
        at: Duration::ZERO,
        peer,
        action: OperatorRequest::Place(zone, priority as u32).encode(),
        patience: Duration::from_secs(1),
        client: None,
    };
    scenario.operations.insert(0, operation);
}
