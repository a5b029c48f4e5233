//! The generator of transactions and lock clients, and the families that concentrate on them.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, Versions};

use super::families::{add, add_named, bootstrap_together, millis};
use crate::{
    scenario::{
        Scenario, Storage,
        fault::{Fault, FaultKind},
        operation::Operation,
        task::{LockEnd, Task},
    },
    util::rng::Rng,
};

/// One general seed in this many has tasks.
const RARITY: u64 = 4;

/// Adds tasks to a general scenario, if its seed is one of those that have them.
pub(super) fn add_to_some(scenario: &mut Scenario) {
    let rng = &mut Rng::new(scenario.seed, "tasks", 0);
    if rng.below(RARITY) == 0 {
        add_both(scenario, rng);
    }
}

/// Adds transactions and lock clients. Peers that restart with other versions keep doing so.
pub(super) fn add_both(scenario: &mut Scenario, rng: &mut Rng) {
    add_transactions(scenario, rng);
    let (every, ttl) = (millis(rng, 200, 3_000), rng.scaled(100, 3_000));
    add_lock_clients(scenario, rng, every, ttl);
}

pub(super) fn add_transactions(scenario: &mut Scenario, rng: &mut Rng) {
    let (every, keys) = (millis(rng, 20, 500), rng.scaled(2, 16));
    add_tasks(scenario, rng, every, |rng| Task::Transact {
        keys: Vec::from_iter((0..rng.between(1, 3)).map(|_| rng.below(keys) as u32)),
        by_cursor: rng.coin(),
    });
}

/// Adds lock clients whose TTLs are between `ttl` milliseconds and twice that.
fn add_lock_clients(scenario: &mut Scenario, rng: &mut Rng, every: Duration, ttl: u64) {
    let locks = rng.scaled(1, 4);
    add_tasks(scenario, rng, every, |rng| Task::Lock {
        lock: rng.below(locks) as u32,
        wait: rng.below(3) > 0,
        ttl_ms: rng.between(ttl, ttl * 2) as u32,
        hold_ms: rng.scaled(10, ttl * 3) as u32,
        end: [LockEnd::Unlock, LockEnd::Revoke, LockEnd::Crash][rng.index(3)],
    });
}

fn add_tasks(
    scenario: &mut Scenario,
    rng: &mut Rng,
    every: Duration,
    mut draw: impl FnMut(&mut Rng) -> Task,
) {
    let every = u64::try_from(every.as_micros()).unwrap_or(u64::MAX / 2);
    let mut at = Duration::from_micros(rng.below(every));
    while at < scenario.safety {
        let client = rng.below(8) as u32;
        scenario.operations.push(Operation {
            at,
            peer: rng.index(scenario.peers.len()),
            action: draw(rng).into(),
            patience: millis(rng, 300, 3_000),
            client: (client < 3).then_some(client),
        });
        at += Duration::from_micros(rng.below(2 * every));
    }
    scenario.operations.sort_by_key(|operation| operation.at);
    // A quarter of the groups stay at version 2, and a quarter upgrade as their peers restart.
    let newest: &[u32] = match scenario.seed / 4 % 4 {
        0 => &[2],
        1 => &[2, 3],
        _ => &[3],
    };
    for plan in scenario.peers.iter_mut().filter(|it| it.reads.is_empty()) {
        plan.reads = Vec::from_iter(newest.iter().filter_map(|last| Versions::new(1..=*last)));
    }
}

/// Returns a group of up to five voters with disks on a good network.
fn calm(seed: u64, (nodes, seconds): (usize, u64)) -> Scenario {
    let mut scenario = Scenario::calm(seed, Storage::Disk, &vec![Bootstrap::Join; nodes.max(1)]);
    scenario.safety = Duration::from_secs(seconds);
    scenario.profile.checkpoints = Some(CheckpointPolicy::default());
    bootstrap_together(&mut scenario, 5);
    scenario
}

/// Draws long leases under frequent leadership transfers, paused peers or outages.
///
/// Commits are fast between the faults, so the checker can hold the expiry timer to tight bounds.
pub(super) fn leases(seed: u64, size: (usize, u64), rng: &mut Rng) -> Scenario {
    let mut scenario = calm(seed, size);
    let (every, ttl) = (millis(rng, 300, 2_000), rng.between(1_500, 3_000));
    add_lock_clients(&mut scenario, rng, every, ttl);
    let peers = scenario.peers.len();
    let long = |rng: &mut Rng| millis(rng, ttl, ttl * 3);
    match rng.below(4) {
        0 => {
            let every = Duration::from_millis(rng.between(ttl / 4, ttl / 2));
            add_named(&mut scenario, rng, "transfer", every);
        }
        1 => add(&mut scenario, rng, Duration::from_secs(4), |rng, at| {
            let (peer, lasts) = (rng.index(peers), long(rng));
            vec![(at, FaultKind::Pause { peer, lasts })]
        }),
        2 => add(&mut scenario, rng, Duration::from_secs(7), |rng, at| {
            let lasts = long(rng);
            let alone = |peer| FaultKind::Partition {
                side: vec![peer],
                lasts,
            };
            (1..peers).map(|peer| (at, alone(peer))).collect()
        }),
        _ => {
            for name in ["transfer", "pause", "partition", "crash"] {
                let every = millis(rng, 1_000, 8_000);
                add_named(&mut scenario, rng, name, every);
            }
        }
    }
    scenario
}

/// Draws a group that is recovered from one peer, which may have missed the latest entries.
pub(super) fn recovery(seed: u64, size: (usize, u64), rng: &mut Rng) -> Scenario {
    let mut scenario = calm(seed, size);
    add_transactions(&mut scenario, rng);
    let (every, ttl) = (millis(rng, 100, 500), rng.scaled(300, 2_000));
    add_lock_clients(&mut scenario, rng, every, ttl);
    for operation in &mut scenario.operations {
        // A recovery drops the client table.
        operation.client = None;
    }
    let at = scenario.safety * rng.between(40, 70) as u32 / 100;
    let (peer, lasts) = (rng.index(scenario.peers.len()), millis(rng, 10, 4_000));
    if scenario.peers.len() > 1 {
        let side = vec![peer];
        scenario.faults.push(Fault {
            at: at.saturating_sub(lasts),
            kind: FaultKind::Partition { side, lasts },
        });
    }
    scenario.operations.push(Operation {
        at,
        peer,
        action: Task::Recover.into(),
        patience: Duration::from_secs(1),
        client: None,
    });
    scenario.operations.sort_by_key(|operation| operation.at);
    scenario
}
