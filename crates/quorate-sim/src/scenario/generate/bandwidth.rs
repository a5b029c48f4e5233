//! The generators of scenarios in which peers join over uplinks and downlinks of limited bandwidth.
//!
//! The members first store a state that is larger than their logs. Half of the seeds have no fault,
//! so that the bytes of each restore are checked too.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, GroupProfile, limits::VOTERS};

use super::families::{add_named, bootstrap_together, brisk, millis};
use crate::{
    scenario::{
        Scenario, Storage,
        loaded_join::{KEY_BYTES, LoadedJoin, Outage},
        member_op::OperatorRequest,
        operation::{Action, Operation},
    },
    util::rng::{DurationRange, Rng},
};

/// When the members are given the state.
const FILLED: Duration = Duration::from_secs(3);

/// When the first joiner starts.
const JOINED: Duration = Duration::from_secs(6);

/// 256 kbit/s and 1 Gbit/s, in bytes per second.
const RATES: (u64, u64) = (32_000, 125_000_000);

/// The most keys of a loaded join. Each takes a simulated write.
const MOST_KEYS: u64 = 60_000;

const FAULTS: [&str; 6] = [
    "crash",
    "pause",
    "reset",
    "transfer",
    "wrong-chunks",
    "partition",
];

/// Draws a scenario in which one more peer joins over a thin downlink. The rate may drop tenfold.
pub(super) fn thin_joiner(seed: u64, (nodes, seconds): (usize, u64), rng: &mut Rng) -> Scenario {
    let members = nodes.min(VOTERS - 1);
    let rate = rng.scaled(RATES.0, RATES.1);
    let mut scenario = members_with_state(seed, (members, 1, seconds), rate * 8, rng);
    scenario.peers[members].start = JOINED;
    limit(&mut scenario, FILLED, members, (rate, rate));
    if rng.coin() {
        let (at, rate) = (JOINED + millis(rng, 500, 5_000), (rate / 10).max(RATES.0));
        limit(&mut scenario, at, members, (rate, rate));
    }
    finish(scenario, rng)
}

/// Draws a scenario in which up to twelve more peers join one after another. All uplinks are equal.
pub(super) fn crowd(seed: u64, (nodes, seconds): (usize, u64), rng: &mut Rng) -> Scenario {
    let members = nodes.min(3);
    let joiners = rng.between(3, (VOTERS - members) as u64) as usize;
    let rate = rng.scaled(250_000, 5_000_000);
    let mut scenario = members_with_state(seed, (members, joiners, seconds), rate * 4, rng);
    let gap = millis(rng, 1, 1_000);
    for (turn, plan) in (0..).zip(&mut scenario.peers[members..]) {
        (plan.start, plan.reader) = (JOINED + gap * turn, rng.coin());
    }
    for peer in 0..members + joiners {
        limit(&mut scenario, JOINED, peer, (rate, 0));
    }
    finish(scenario, rng)
}

/// Draws a scenario in which a learner catches up with three members under load.
pub(super) fn loaded_joiner(seed: u64, seconds: u64, rng: &mut Rng) -> Scenario {
    let mut scenario = members_with_state(seed, (3, 1, 0), 0, rng);
    scenario.safety = Duration::from_secs(seconds);
    scenario.peers[3].reader = true;
    let one_way = rng.scaled(100, 50_000);
    scenario.network.delay = DurationRange::micros(one_way, one_way + one_way / 16);
    let outages = [
        Outage::Cut,
        Outage::Tunnel,
        Outage::Transfer,
        Outage::Restart,
    ];
    let outage = match (outages[rng.index(outages.len())], scenario.storage) {
        // A peer without a disk restarts with nothing.
        (Outage::Restart, Storage::Memory) => Outage::Cut,
        (outage, _) => outage,
    };
    // An entry that is still arriving is lost with the process, and with its leader's term.
    let has_large_values = matches!(outage, Outage::Cut | Outage::Tunnel) && rng.below(2) == 0;
    let (rate, value) = if has_large_values {
        (rng.scaled(32_000, 300_000), rng.between(100_000, 1_000_000))
    } else {
        let value = rng.scaled(1, 100_000);
        // A thinner link keeps the number of small items affordable. A change of the leader wastes
        // more than such a link carries.
        let is_thin = value < 100 && outage != Outage::Transfer;
        let (least, most) = if is_thin {
            (32_000, 64_000)
        } else {
            (100_000, 300_000)
        };
        (rng.scaled(least, most), value)
    };
    let keys = (rate * rng.between(8, 32)).div_ceil(value + KEY_BYTES);
    let mut plan = LoadedJoin {
        rate,
        up: Duration::ZERO,
        down: Duration::ZERO,
        keys: keys.clamp(4, MOST_KEYS) as u32,
        value: value as u32,
        writes: 0,
        outage,
        missed: None,
    };
    if rng.below(3) == 0 {
        // The log still has the missed entries, so the catch-up is a replay.
        plan.missed = Some(plan.keys / 2);
        scenario.profile.reserve_entries = 100_000;
        if let Some(policy) = scenario.profile.checkpoints.as_mut().filter(|_| rng.coin()) {
            // The leader reads them from its disk.
            policy.entries = Some(plan.keys.into());
            scenario.profile.reserve_bytes = 64 << 10;
            plan.missed = Some(plan.keys / 3);
        }
    }
    let setup = plan.setup_time(&scenario);
    plan.up = Duration::from_millis(setup.as_millis() as u64) + millis(rng, 4_000, 12_000);
    if rng.below(4) > 0 {
        plan.down = millis(rng, 1_000, 30_000);
    }
    plan.writes = match rng.below(8) {
        // A process that restarts forgets its measurements.
        0 if outage != Outage::Restart => plan.average_rate(Duration::ZERO) * 3 / 2,
        1 | 2 => plan.average_rate(setup) * 4 / 5,
        _ => plan.average_rate(setup) * rng.between(1, 80) / 100,
    };
    scenario.operations.push(Operation {
        at: Duration::ZERO,
        peer: 3,
        action: OperatorRequest::Join(plan).encode(),
        patience: Duration::from_secs(1),
        client: None,
    });
    scenario
}

/// Draws members that store at most `bytes`, and joiners that have no start time yet.
fn members_with_state(
    seed: u64,
    (members, joiners, seconds): (usize, usize, u64),
    bytes: u64,
    rng: &mut Rng,
) -> Scenario {
    let storage = [Storage::Memory, Storage::Disk][rng.index(2)];
    let mut scenario = Scenario::calm(seed, storage, &vec![Bootstrap::Join; members + joiners]);
    scenario.safety = Duration::from_secs(seconds);
    scenario.profile = GroupProfile {
        reserve_entries: 8,
        keep_log: storage == Storage::Disk,
        checkpoints: (storage == Storage::Disk).then_some(CheckpointPolicy {
            entries: Some(64),
            ..CheckpointPolicy::default()
        }),
        ..GroupProfile::lan()
    };
    bootstrap_together(&mut scenario, members.min(3));
    brisk(&mut scenario, rng);
    let one_way = rng.scaled(100, 300_000);
    scenario.network.delay = DurationRange::micros(one_way, one_way + one_way / 16);
    let (bytes, size) = (bytes.min(3 << 20), rng.scaled(2_000, 100_000));
    let keys = bytes.div_ceil(size);
    let insert = |at, key: u64, size: u64| Operation {
        at,
        peer: 0,
        action: Action::Insert {
            key: key as u32,
            size: size as u32,
        },
        patience: Duration::from_secs(5),
        client: None,
    };
    let filling = (0..keys).map(|key| insert(FILLED + Duration::from_millis(key), key, size));
    scenario.operations.extend(filling);
    // Small writes move the log's base past the state, and go on during the restores.
    let mut at = FILLED;
    while at < scenario.safety {
        scenario
            .operations
            .push(insert(at, keys + rng.below(20), 64));
        at += millis(rng, 10, 100);
    }
    scenario
}

/// Sets a peer's uplink and downlink at `at`. A rate of 0 is no limit.
fn limit(scenario: &mut Scenario, at: Duration, peer: usize, (up, down): (u64, u64)) {
    scenario.operations.push(Operation {
        at,
        peer,
        action: OperatorRequest::Bandwidth(up, down).encode(),
        patience: Duration::from_secs(1),
        client: None,
    });
}

fn finish(mut scenario: Scenario, rng: &mut Rng) -> Scenario {
    if rng.coin() {
        for name in FAULTS {
            let every = millis(rng, 5_000, 60_000);
            add_named(&mut scenario, rng, name, every);
        }
    }
    let safety = scenario.safety;
    scenario.operations.retain(|it| it.at < safety);
    scenario.operations.sort_by_key(|it| it.at);
    for plan in &mut scenario.peers {
        plan.start = plan.start.min(safety);
    }
    scenario
}
