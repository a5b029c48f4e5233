//! The main scenario generator, which uses swarm testing.
//!
//! Each seed disables about half of the fault kinds and half of the features, and draws magnitudes
//! on a log scale. One kind of fault can hide the bugs that another would expose. Many runs with a
//! few frequent kinds therefore cover more than runs with a little of everything (Groce and others,
//! *Swarm Testing*, 2012).
//!
//! One seed in ten enables everything. One in ten has no faults, which exposes stalls that need no
//! fault. One in ten is *lite*: it has reliable links like QUIC's, production limits, and a single
//! kind of fault.
//!
//! Each purpose has its own RNG, and a value is drawn even if it is unused. Disabling a feature
//! therefore does not change any other draw.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{Bootstrap, Canary, CheckpointPolicy, GroupProfile, Versions};
use quorate_state::ClientLimits;

use super::{
    planted::{family_of, planted},
    split_bootstrap::Apart,
    tasks,
};
use crate::{
    scenario::{
        PeerPlan, Scenario, Storage, extra_groups,
        fault::{Fault, FaultKind},
        network_plan::NetworkPlan,
        operation::OperationPlan,
        packet_faults::PacketFaults,
        permanent::{self, PermanentFault},
        survivable,
    },
    util::rng::{DurationRange, Rng},
};

/// The options of the scenario generator.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct GenOptions {
    /// The number of peers.
    pub nodes: usize,
    /// The length of the safety phase, in simulated seconds.
    pub seconds: u64,
    /// The kinds of faults to inject.
    pub faults: Kinds,
    /// The bug to plant. It also selects the scenario family that exposes the bug.
    pub bug: Option<Canary>,
}

/// The kinds of faults that a generated scenario may contain.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Kinds {
    /// A subset of all kinds, chosen by the seed.
    #[default]
    Swarm,
    /// Exactly these kinds, each named as in [`FaultKind::DISPLAY_NAMES`] or [`FaultKind::NAMES`].
    /// A kind draws the same faults as it would among all kinds.
    Only(BTreeSet<&'static str>),
}

impl GenOptions {
    /// Returns options with all kinds of faults and no planted bug.
    pub fn new(nodes: usize, seconds: u64) -> Self {
        Self {
            nodes,
            seconds,
            faults: Kinds::Swarm,
            bug: None,
        }
    }
}

impl Kinds {
    /// Returns true if the kind with this stable name is listed, under either of its names.
    fn lists(&self, stable: &str) -> bool {
        let is_it = |name: &&str| FaultKind::stable_name(name) == Some(stable);
        matches!(self, Self::Only(names) if names.iter().any(is_it))
    }

    /// Removes the network's background packet faults, unless `packet-faults` may occur.
    fn restrict_network(&self, mut plan: NetworkPlan) -> NetworkPlan {
        if *self != Self::Swarm && !self.lists("storm") {
            plan.weather = PacketFaults::FAIR;
        }
        plan
    }

    /// Selects no faults.
    pub fn none() -> Self {
        Self::Only(BTreeSet::new())
    }

    /// Selects the kinds with these names. See [`Kinds::Only`].
    pub fn only(names: impl IntoIterator<Item = &'static str>) -> Self {
        Self::Only(names.into_iter().collect())
    }
}

/// How a seed selects its faults and features.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SwarmMode {
    Everything,
    NoFaults,
    Lite,
    Swarm,
}

impl SwarmMode {
    fn draw(rng: &mut Rng) -> Self {
        match rng.below(10) {
            0 => Self::Everything,
            1 => Self::NoFaults,
            2 => Self::Lite,
            _ => Self::Swarm,
        }
    }
}

/// The features, other than faults, that a seed enables or disables.
pub(crate) const FEATURES: [&str; 19] = [
    "named-clients",
    "linearizable-reads",
    "local-reads",
    "exchanges",
    "removes",
    "large-values",
    "bursts",
    "short-logs",
    "small-batches",
    "small-client-table",
    "weather",
    "clock-drift",
    "slow-disks",
    "late-joiners",
    "upgrades",
    "checkpoints",
    "far-apart",
    "slow-states",
    "readers",
];

/// The features of a lite run: reads, and clients that retry with idempotency keys.
const LITE: [&str; 3] = ["named-clients", "linearizable-reads", "local-reads"];

/// The latest start of a joining peer, unless `late-joiners` is enabled.
const EARLY: Duration = Duration::from_secs(1);

/// The enabled features.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Features(BTreeSet<&'static str>);

impl Features {
    fn draw(mode: SwarmMode, seed: u64) -> Self {
        let on = |(number, name): (usize, &&'static str)| {
            let coin = Rng::new(seed, "features", number as u64).coin();
            match mode {
                SwarmMode::Everything => true,
                SwarmMode::Lite => LITE.contains(name),
                SwarmMode::NoFaults => coin && *name != "weather",
                SwarmMode::Swarm => coin,
            }
        };
        let names = FEATURES.iter().enumerate().filter(|one| on(*one));
        Self(names.map(|(_, name)| *name).collect())
    }

    /// Turns everything on.
    pub(crate) fn all() -> Self {
        Self(FEATURES.into_iter().collect())
    }

    /// Returns true if the feature is enabled.
    pub(crate) fn has(&self, name: &'static str) -> bool {
        self.0.contains(name)
    }
}

impl Scenario {
    /// Generates the scenario of `seed` for `nodes` peers and `seconds` simulated seconds.
    pub fn draw(seed: u64, nodes: usize, seconds: u64) -> Self {
        Self::draw_for(seed, &GenOptions::new(nodes, seconds))
    }

    /// Generates the scenario of `seed` with the given options.
    pub fn draw_for(seed: u64, drawing: &GenOptions) -> Self {
        if let Some(bug) = drawing.bug {
            let size = (drawing.nodes, drawing.seconds);
            let mut scenario = planted(bug, family_of(bug), seed, size);
            if drawing.faults != Kinds::Swarm {
                let listed = |fault: &Fault| drawing.faults.lists(fault.kind.name());
                scenario.faults.retain(listed);
            }
            return scenario;
        }
        let mut scenario = Self::draw_without_tasks(seed, drawing);
        tasks::add_to_some(&mut scenario);
        scenario
    }

    /// Generates a general scenario whose clients use only the map.
    pub(crate) fn draw_without_tasks(seed: u64, drawing: &GenOptions) -> Self {
        let mut rng = Rng::new(seed, "scenario", 0);
        let nodes = drawing.nodes.max(1);
        let safety = Duration::from_secs(drawing.seconds);
        let storage = if rng.coin() {
            Storage::Memory
        } else {
            Storage::Disk
        };
        let mode = SwarmMode::draw(&mut rng);
        let on = Features::draw(mode, seed);
        let (forms, again) = draw_forms(nodes, storage, &mut Rng::new(seed, "forms", 0));
        let parted = match &drawing.faults {
            Kinds::Only(names) => names.contains("partition"),
            Kinds::Swarm => matches!(mode, SwarmMode::Everything | SwarmMode::Swarm),
        };
        let apart = Apart::draw(nodes, storage, safety, &mut Rng::new(seed, "apart", 0));
        let apart = apart.filter(|_| parted);
        let (forms, again) = match &apart {
            Some(apart) => (apart.forms.clone(), apart.again.clone()),
            None => (forms, again),
        };
        let peers = forms
            .into_iter()
            .zip(again)
            .zip(0..)
            .map(|((form, again), number)| {
                let mut rng = Rng::new(seed, "peer", number);
                PeerPlan {
                    reader: draw_reader(form, again, seed, number, &on),
                    reads: draw_reads(seed, number, &on),
                    load_delay: draw_load_delay(seed, number, &on),
                    ..draw_peer(form, again, safety, &on, &mut rng)
                }
            })
            .collect();
        let mut scenario = Self {
            seed,
            storage,
            safety,
            peers,
            apart: apart.is_some(),
            profile: draw_profile(storage, nodes, &on, seed),
            client_limits: draw_client_limits(&on, &mut Rng::new(seed, "client limits", 0)),
            network: drawing.faults.restrict_network(draw_network(&on, seed)),
            faults: draw_faults(drawing, mode, safety, seed),
            operations: OperationPlan::draw(&on, &mut Rng::new(seed, "load", 0))
                .operations(nodes, safety, seed),
            beside: Vec::new(),
            broken: draw_broken(drawing, mode, seed),
            subject: None,
            bug: None,
        };
        if let Some(apart) = apart {
            apart.change(&mut scenario);
        } else if mode != SwarmMode::Lite {
            extra_groups::draw(&mut scenario, &on);
        }
        survivable::spare(&mut scenario);
        scenario
    }
}

fn draw_profile(storage: Storage, nodes: usize, on: &Features, seed: u64) -> GroupProfile {
    let rng = &mut Rng::new(seed, "profile", 0);
    let millis = |rng: &mut Rng, low, high| Duration::from_millis(rng.scaled(low, high));
    let voters = [1, 3, 5, 5];
    let mut profile = GroupProfile {
        voters: voters[rng.index(voters.len())],
        replace_after: millis(rng, 1_000, 10_000),
        reserve_entries: rng.scaled(8, 8_192),
        reserve_bytes: rng.scaled(4 << 10, 8 << 20),
        snapshot_ttl: millis(rng, 300, 10_000),
        batch_items: rng.scaled(4, 2_000),
        batch_bytes: rng.scaled(1 << 10, 1 << 20),
        request_timeout: millis(rng, 1_000, 5_000),
        fetch_timeout: millis(rng, 200, 2_000),
        keep_log: storage == Storage::Disk,
        checkpoints: draw_checkpoints(storage, on, &mut Rng::new(seed, "checkpoints", 0)),
        ..GroupProfile::lan()
    };
    if are_far_apart(on, seed) {
        // Over a satellite link the peers keep the default timeouts and must adapt them.
        let timing = match has_satellite_links(on, seed) {
            true => GroupProfile::lan(),
            false => GroupProfile::wan(),
        };
        let GroupProfile {
            heartbeat,
            election_min,
            election_max,
            ..
        } = timing;
        profile = GroupProfile {
            heartbeat,
            election_min,
            election_max,
            replace_after: profile.replace_after * FAR,
            snapshot_ttl: profile.snapshot_ttl * FAR,
            request_timeout: profile.request_timeout * FAR,
            fetch_timeout: profile.fetch_timeout * FAR,
            ..profile
        };
    }
    let calm = GroupProfile::lan();
    if !on.has("short-logs") {
        profile.reserve_entries = calm.reserve_entries;
        profile.reserve_bytes = calm.reserve_bytes;
    }
    if !on.has("small-batches") {
        profile.batch_items = calm.batch_items;
        profile.batch_bytes = calm.batch_bytes;
    }
    if nodes > 2 && profile.voters == 1 && rng.coin() {
        profile.voters = 3;
    }
    let rng = &mut Rng::new(seed, "pinned", 0);
    if rng.below(4) == 0 {
        profile.pinned_bytes = rng.scaled(1 << 10, 1 << 20);
    }
    let rng = &mut Rng::new(seed, "pace", 0);
    for (rate, wait) in [
        (&mut profile.catch_up_rate, profile.snapshot_ttl),
        (&mut profile.serve_rate, profile.fetch_timeout),
    ] {
        let (limited, slowest) = (rng.below(4) == 0, GroupProfile::slowest_rate(wait));
        *rate = limited.then(|| rng.scaled(256 << 10, 64 << 20).max(slowest));
    }
    profile
}

/// The factor by which timeouts grow on a WAN.
const FAR: u32 = 12;

/// Returns true if the peers of a seed are on a WAN. Few seeds are, because such a run has fewer
/// events.
fn are_far_apart(on: &Features, seed: u64) -> bool {
    on.has("far-apart") && Rng::new(seed, "far apart", 0).below(4) == 0
}

/// Returns true if a round trip between the peers of a seed takes 150 to 900 ms.
fn has_satellite_links(on: &Features, seed: u64) -> bool {
    are_far_apart(on, seed) && Rng::new(seed, "satellite", 0).coin()
}

/// Draws the checkpoint policy, or `None` for peers without disks.
fn draw_checkpoints(storage: Storage, on: &Features, rng: &mut Rng) -> Option<CheckpointPolicy> {
    let policy = CheckpointPolicy {
        entries: rng.coin().then(|| rng.scaled(4, 4_000)),
        bytes: rng.coin().then(|| rng.scaled(1 << 10, 1 << 20)),
        interval: rng
            .coin()
            .then(|| rng.span(DurationRange::micros(20_000, 20_000_000))),
        only_restored: false,
    };
    let policy = match on.has("checkpoints") {
        true => policy,
        false => CheckpointPolicy::ONLY_RESTORED,
    };
    (storage == Storage::Disk).then_some(policy)
}

/// Draws the limits of the client table: small limits, or the defaults, which a short run rarely
/// reaches.
fn draw_client_limits(on: &Features, rng: &mut Rng) -> ClientLimits {
    if !on.has("small-client-table") {
        return ClientLimits::default();
    }
    let window = rng.scaled(1, 64);
    let bytes = rng.scaled(32, 16 << 10);
    let idle_time = rng.scaled(50, 5_000);
    ClientLimits {
        clients: rng.scaled(1, 8),
        window,
        numbers: window * rng.between(1, 4),
        bytes,
        client_bytes: bytes / rng.between(1, 3),
        idle_entries: rng.scaled(4, 400),
        idle_time,
        step: (idle_time / rng.between(2, 16)).max(1),
        sweep: rng.scaled(1, 64),
    }
}

fn draw_network(on: &Features, seed: u64) -> NetworkPlan {
    let rng = &mut Rng::new(seed, "network", 0);
    let quickest = rng.scaled(20, 5_000) * if are_far_apart(on, seed) { 8 } else { 1 };
    let idle = rng.scaled(300_000, 3_000_000);
    let dial = rng.scaled(50_000, 2_000_000);
    let found = rng.scaled(1_000, 1_000_000);
    // Links are either reliable, like QUIC's, or have packet faults for the whole run.
    let weather = if !on.has("weather") {
        PacketFaults::FAIR
    } else {
        let mild = PacketFaults::draw(rng);
        PacketFaults {
            loss: mild.loss / 4,
            duplication: mild.duplication / 4,
            reordering: mild.reordering / 4,
            lateness: DurationRange {
                low: mild.lateness.low,
                high: mild.lateness.high.min(500_000_000),
            },
        }
    };
    let mut delay = DurationRange::micros(quickest, quickest * rng.between(1, 5));
    let mut rate = rng.scaled(1 << 20, 1 << 30);
    let links = &mut Rng::new(seed, "slow links", 0);
    if has_satellite_links(on, seed) {
        let one_way = links.between(75_000, 400_000);
        delay = DurationRange::micros(one_way, one_way + one_way / 8);
    }
    if links.below(8) == 0 {
        // 4 to 10 Mbit/s.
        rate = links.between(500_000, 1_250_000);
    }
    NetworkPlan {
        delay,
        rate,
        idle: DurationRange::micros(idle, idle + idle / 2),
        dial_timeout: DurationRange::micros(dial / 2, dial),
        discovery: DurationRange::micros(found / 10, found),
        weather,
    }
}

/// Draws each peer's bootstrap mode for its first start, and for its restarts.
fn draw_forms(nodes: usize, storage: Storage, rng: &mut Rng) -> (Vec<Bootstrap>, Vec<Bootstrap>) {
    let founders = [1, 2, 3, 5][rng.index(4)].min(nodes);
    let alone = founders == 1 || rng.below(4) == 0;
    if rng.below(5) == 0 {
        // No peer is configured: a lock picks the peer that bootstraps, at every start.
        let forms = vec![Bootstrap::Auto { locked: true }; nodes];
        return (forms.clone(), forms);
    }
    let first: Vec<Bootstrap> = (0..nodes)
        .map(|number| match number {
            0 if alone => Bootstrap::Alone,
            number if !alone && number < founders => Bootstrap::Expect(founders),
            _ => Bootstrap::Join,
        })
        .collect();
    // A restarted in-memory peer has forgotten that it bootstrapped the group. With `Alone`, it
    // would bootstrap a second one.
    let again = first
        .iter()
        .map(|form| match form {
            Bootstrap::Alone if storage == Storage::Memory => Bootstrap::Join,
            form => *form,
        })
        .collect();
    (first, again)
}

fn draw_peer(
    form: Bootstrap,
    again: Bootstrap,
    safety: Duration,
    on: &Features,
    rng: &mut Rng,
) -> PeerPlan {
    let latest = match form {
        // Initial voters start early, in any order. Joining peers may also start mid-run.
        Bootstrap::Alone => 0,
        Bootstrap::Expect(_) | Bootstrap::Auto { .. } => 2_000,
        Bootstrap::Join => u64::try_from(safety.as_millis() / 2).unwrap_or(u64::MAX),
    };
    let slowest = rng.scaled(10, 500);
    let sync = rng.scaled(20, 20_000);
    let mut plan = PeerPlan {
        machine: None,
        start: Duration::from_millis(rng.below(latest + 1)),
        form,
        again,
        reader: false,
        reads: Vec::new(),
        drift: rng.scaled(0, 50_000) as i32 * if rng.coin() { 1 } else { -1 },
        skew: rng.scaled(0, 100_000_000) as i64 * if rng.coin() { 1 } else { -1 },
        step_delay: DurationRange::micros(1, slowest),
        disk_delay: DurationRange::micros(sync / 4, sync),
        state_delay: DurationRange::micros(1, rng.scaled(2, 2_000)),
        load_delay: Duration::ZERO,
        segment_bytes: rng.scaled(4 << 10, 1 << 20),
    };
    if !on.has("clock-drift") {
        (plan.drift, plan.skew) = (0, 0);
    }
    if !on.has("slow-disks") {
        plan.disk_delay = PeerPlan::calm(form).disk_delay;
    }
    if !on.has("late-joiners") && form == Bootstrap::Join {
        plan.start = plan.start.min(EARLY);
    }
    plan
}

/// Draws whether a peer is a permanent learner. One in four joining peers is.
fn draw_reader(form: Bootstrap, again: Bootstrap, seed: u64, peer: u64, on: &Features) -> bool {
    let joins = form == Bootstrap::Join && again == Bootstrap::Join;
    joins && on.has("readers") && Rng::new(seed, "readers", peer).below(4) == 0
}

/// Draws a peer's time to load a state. Half of the peers need none, as if the state were small.
fn draw_load_delay(seed: u64, peer: u64, on: &Features) -> Duration {
    let mut rng = Rng::new(seed, "slow states", peer);
    let slow = on.has("slow-states") && rng.coin();
    Duration::from_millis(if slow { rng.scaled(10, 8_000) } else { 0 })
}

/// Draws the versions that a peer's binary supports at each of its first starts. All peers begin
/// with the same newest version. A restart often upgrades the binary, and sometimes downgrades it.
///
/// Most binaries also support version 1, in which a log's first commands are written. A peer
/// without version 1 needs a snapshot from another peer. In such a seed, every binary supports
/// version 2. Binaries with no common version are more than one upgrade apart, and their group
/// could not accept any command.
fn draw_reads(seed: u64, peer: u64, on: &Features) -> Vec<Versions> {
    let mut rng = Rng::new(seed, "first binary", 0);
    let least = if rng.below(3) == 0 { 2 } else { 1 };
    let mut last = rng.between(least, 2);
    let mut rng = Rng::new(seed, "binaries", peer);
    let mut forgets = Rng::new(seed, "versions no longer read", peer);
    let mut reads = Vec::new();
    for _ in 0..6 {
        let first = if forgets.coin() { least } else { 1 };
        let range = Versions::new(first as u32..=last as u32);
        reads.extend(range.filter(|_| on.has("upgrades")));
        last = match rng.below(6) {
            0 => last.saturating_sub(1).max(least),
            1 | 2 => last,
            _ => (last + 1).min(4),
        };
    }
    reads
}

/// Draws the permanent faults. A run with no faults or with only listed kinds has none.
fn draw_broken(drawing: &GenOptions, mode: SwarmMode, seed: u64) -> Vec<PermanentFault> {
    match &drawing.faults {
        Kinds::Swarm if mode != SwarmMode::NoFaults => permanent::draw(seed, drawing.nodes.max(1)),
        _ => Vec::new(),
    }
}

/// Draws the faults of the safety phase.
///
/// Each kind has its own RNG, so its faults do not depend on which other kinds are enabled.
fn draw_faults(drawing: &GenOptions, mode: SwarmMode, safety: Duration, seed: u64) -> Vec<Fault> {
    let mut which = Rng::new(seed, "fault kinds", 0);
    let mut lite = Rng::new(seed, "lite", 0);
    let only = lite.index(FaultKind::NAMES.len());
    let mut faults = Vec::new();
    for (number, name) in FaultKind::NAMES.into_iter().enumerate() {
        // Drawn whether used or not, so that the kinds do not depend on each other.
        let coin = which.coin();
        let mut rng = Rng::new(seed, "faults", number as u64);
        // The mean interval between faults of this kind is 0.7 to 60 seconds.
        let every = rng.scaled(700, 60_000);
        let on = match &drawing.faults {
            listed @ Kinds::Only(_) => listed.lists(name),
            Kinds::Swarm => match mode {
                SwarmMode::Everything => true,
                SwarmMode::NoFaults => false,
                SwarmMode::Lite => number == only,
                SwarmMode::Swarm => coin,
            },
        };
        if !on {
            continue;
        }
        let whole = u64::try_from(safety.as_millis()).unwrap_or(u64::MAX);
        let mut at = rng.below(2 * every);
        while at < whole {
            faults.push(Fault {
                at: Duration::from_millis(at),
                kind: FaultKind::draw(name, drawing.nodes.max(1), &mut rng),
            });
            at += rng.between(1, 2 * every);
        }
    }
    faults.sort_by_key(|fault| fault.at);
    faults
}

#[cfg(test)]
mod tests;
