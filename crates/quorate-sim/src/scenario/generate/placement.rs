//! The generators of scenarios in which it matters which members vote or relay.
//!
//! Most have more than five peers, so their groups keep only the links that they need.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, GroupProfile};

use super::{
    families::{add, add_named, bootstrap_together, brisk, millis},
    swarm::Features,
};
use crate::{
    limits,
    scenario::{
        Scenario, Storage,
        fault::{Fault, FaultKind},
        lasting_fault::{KINDS, LastingFault, LastingKind, Victim},
        machine_plan::{MachineKind, MachinePlan},
        member_op::OperatorRequest,
        operation::{Operation, OperationPlan},
        visit::{EXITS, Exit, VISITORS, Visit, Visitor},
    },
    util::rng::{DurationRange, Rng},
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

/// Draws a scenario with a replication tree, whose members die, pause and lose paths. Some peers
/// get a higher voter priority later, so that children are promoted.
pub(super) fn dying_parents(seed: u64, (nodes, seconds): (usize, u64), rng: &mut Rng) -> Scenario {
    let mut scenario = cluster(seed, (nodes + 6, seconds), rng);
    let (peers, zones) = (scenario.peers.len(), rng.below(3) as u32);
    for peer in 0..peers {
        let zone = peer as u32 % (zones + 1) + zones.min(1);
        if peer >= 7 && rng.below(4) == 0 {
            scenario.peers[peer].reader = true;
            request(
                &mut scenario,
                Duration::ZERO,
                peer,
                OperatorRequest::Uninvited,
            );
        } else if rng.below(4) == 0 {
            let at = millis(rng, 5_000, 15_000).min(scenario.safety);
            request(&mut scenario, at, peer, OperatorRequest::Place(zone, 1));
        }
        place(&mut scenario, peer, zone, 0);
    }
    let every = millis(rng, 300, 3_000);
    add(&mut scenario, rng, every, |rng, at| {
        let (peer, lasts) = (3 + rng.index(peers - 3), millis(rng, 100, 10_000));
        let apart = |other| {
            (
                at,
                FaultKind::Apart {
                    one: peer,
                    other,
                    lasts,
                },
            )
        };
        match rng.below(4) {
            0 => vec![(at, FaultKind::Crash { peer, away: lasts })],
            1 => vec![(at, FaultKind::Pause { peer, lasts })],
            2 => vec![apart(rng.index(3))],
            _ => (0..peers)
                .filter(|it| *it != peer && rng.coin())
                .map(apart)
                .collect(),
        }
    });
    for name in ["storm", "narrow"] {
        if rng.below(3) == 0 {
            let every = millis(rng, 2_000, 20_000);
            add_named(&mut scenario, rng, name, every);
        }
    }
    scenario
}

/// Draws a group of one, three or five voters and up to eight learners, in which one member gets a
/// lasting fault.
pub(super) fn lasting_faults(seed: u64, seconds: u64, rng: &mut Rng) -> Scenario {
    let voters = [1, 3, 5][rng.index(3)];
    let has_tree = voters == 1 || rng.coin();
    let learners = rng.index(4) + if has_tree { 5 } else { 0 };
    let modes = vec![Bootstrap::Join; voters + learners];
    let mut scenario = Scenario::calm(seed, Storage::Disk, &modes);
    scenario.safety = Duration::from_secs(seconds);
    scenario.profile.voters = voters;
    scenario.profile.reserve_entries = rng.scaled(8, 8_192);
    if rng.coin() {
        // The claims must also hold while a stuck voter keeps its vote.
        scenario.profile.replace_after = Duration::from_secs(120);
    }
    bootstrap_together(&mut scenario, voters);
    let one_way = rng.scaled(100, 20_000);
    scenario.network.delay = DurationRange::micros(one_way, one_way + one_way / 16);
    let has_zones = rng.coin();
    for peer in 0..modes.len() {
        scenario.peers[peer].reader = peer >= voters && rng.coin();
        if has_zones {
            place(&mut scenario, peer, peer as u32 % 3 + 1, rng.below(2));
        }
    }
    let kinds = Vec::from_iter(
        KINDS
            .iter()
            .filter(|(kind, _)| *kind != LastingKind::Starved),
    );
    let (kind, _) = *kinds[rng.index(kinds.len())];
    let victims = [
        (Victim::Leader, voters > 1),
        (Victim::Follower, voters > 1),
        (Victim::Parent, has_tree),
        (Victim::Learner, learners > 0),
    ];
    let victims = Vec::from_iter(victims.iter().filter(|(_, exists)| *exists));
    let (victim, _) = *victims[rng.index(victims.len())];
    let fault = OperatorRequest::Lasting(LastingFault { kind, victim });
    request(&mut scenario, Duration::ZERO, 0, fault);
    scenario
}

/// Draws a group whose leader becomes slow, or whose members all do.
pub(super) fn slow_leaders(seed: u64, seconds: u64, rng: &mut Rng) -> Scenario {
    let voters = [3, 3, 5][rng.index(3)];
    let mut scenario = steady(seed, seconds, voters, rng.index(2), rng);
    if rng.coin() {
        let wan = GroupProfile::wan();
        scenario.profile.heartbeat = wan.heartbeat;
        scenario.profile.election_min = wan.election_min;
        scenario.profile.election_max = wan.election_max;
    }
    scenario.profile.replace_after = Duration::from_secs([10, 120][rng.index(2)]);
    let (victim, third) = match rng.below(3) {
        0 => (Victim::Everyone, LastingKind::SlowDisk),
        _ => (Victim::Leader, LastingKind::Starved),
    };
    let kind = [LastingKind::ThinUplink, LastingKind::ThinDownlink, third][rng.index(3)];
    let fault = OperatorRequest::Lasting(LastingFault { kind, victim });
    request(&mut scenario, Duration::ZERO, 0, fault);
    scenario
}

/// Draws a durable group, and two to five peers of any kind that visit it.
pub(super) fn visitors(seed: u64, seconds: u64, rng: &mut Rng) -> Scenario {
    let voters = [1, 3, 3, 5][rng.index(4)];
    let mut scenario = steady(seed, seconds, voters, 2 + rng.index(4), rng);
    scenario.profile.voters = [3, 5, 5, 7][rng.index(4)].max(voters);
    // A lone peer that has grown to three voters needs two of them, unless the others leave.
    let all_leave = rng.below(3) == 0;
    let has_zones = rng.below(3) == 0;
    for peer in 0..scenario.peers.len() {
        if peer < voters {
            place(
                &mut scenario,
                peer,
                u32::from(has_zones) * (peer as u32 % 3 + 1),
                0,
            );
            continue;
        }
        let (mut visitor, _) = VISITORS[rng.index(VISITORS.len())];
        let (mut exit, _) = EXITS[rng.index(EXITS.len())];
        if all_leave {
            exit = Exit::Leaves;
        } else if voters == 1 && visitor != Visitor::TooSmall {
            visitor = Visitor::InMemory;
        }
        if has_zones {
            place(&mut scenario, peer, rng.below(4) as u32, rng.below(2));
        }
        scenario.peers[peer].reader = rng.below(8) == 0;
        let visit = OperatorRequest::Visit(Visit { visitor, exit });
        request(&mut scenario, Duration::ZERO, peer, visit);
    }
    scenario
}

/// Draws three to six machines with any mix of options. The first one or three bootstrap the group.
pub(super) fn mixed_machines(seed: u64, seconds: u64, rng: &mut Rng) -> Scenario {
    let initial = [1, 3][rng.index(2)];
    let machines = [3, 4, 5, 5, 6, 6][rng.index(6)];
    let mut scenario = steady(seed, seconds, initial, machines - initial, rng);
    let asked_voters = [0, 0, 0, 0, 3, 5][rng.index(6)];
    scenario.profile.voters = if asked_voters == 3 { 3 } else { 5 };
    if rng.coin() {
        scenario.profile.reserve_entries = rng.scaled(8, 200);
        scenario.profile.checkpoints = Some(CheckpointPolicy {
            entries: Some(rng.scaled(50, 500)),
            ..CheckpointPolicy::default()
        });
    }
    let first_guest = [0, 1, 3, machines][rng.index(4)];
    let leaving = rng.below(3);
    let has_zones = rng.coin();
    for peer in 0..machines {
        let kind = if peer >= first_guest && rng.below(3) > 0 {
            MachineKind::InMemory
        } else if rng.below(2) < leaving {
            MachineKind::LeavesOnStop
        } else {
            MachineKind::Durable
        };
        let asked_voters = if rng.coin() { asked_voters } else { 0 };
        let plan = OperatorRequest::Machine(MachinePlan { kind, asked_voters });
        request(&mut scenario, Duration::ZERO, peer, plan);
        if has_zones {
            let zone = if peer < 3 { peer + 1 } else { rng.index(3) };
            place(&mut scenario, peer, zone as u32, 0);
        }
    }
    scenario
}

/// Draws durable peers without faults, of which `voters` bootstrap the group.
fn steady(seed: u64, seconds: u64, voters: usize, others: usize, rng: &mut Rng) -> Scenario {
    let modes = vec![Bootstrap::Join; voters + others];
    let mut scenario = Scenario::calm(seed, Storage::Disk, &modes);
    scenario.safety = Duration::from_secs(seconds);
    scenario.profile.voters = voters;
    bootstrap_together(&mut scenario, voters);
    let one_way = rng.scaled(100, 20_000);
    scenario.network.delay = DurationRange::micros(one_way, one_way + one_way / 16);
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
    let place = OperatorRequest::Place(zone, priority as u32);
    request(scenario, Duration::ZERO, peer, place);
}

pub(super) fn request(
    scenario: &mut Scenario,
    at: Duration,
    peer: usize,
    request: OperatorRequest,
) {
    let operation = Operation {
        at,
        peer,
        action: request.encode(),
        patience: Duration::from_secs(1),
        client: None,
    };
    let place = scenario.operations.partition_point(|it| it.at < at);
    scenario.operations.insert(place, operation);
}
