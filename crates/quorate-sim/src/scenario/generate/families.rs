//! Scenario families: named generators that turn a seed into a scenario.
//!
//! The general generator, [`Scenario::draw`], finds most bugs. A few bugs need a sequence of events
//! that it produces once in many thousand seeds. A family narrows the generator to such conditions
//! and leaves the rest to the seed. A family knows nothing about any bug, and every invariant holds
//! in it.
//!
//! A family's name seeds its random numbers, so renaming a family changes its scenarios.

use std::time::Duration;

use quorate_core::{
    Bootstrap, GroupProfile,
    MemberChange::{Demote, Promote, Remove},
};

use super::{
    access, bandwidth, members, placement,
    split_bootstrap::Apart,
    swarm::{Features, GenOptions},
    tasks,
};
use crate::{
    scenario::{
        Scenario, Storage,
        fault::{Fault, FaultKind},
        member_op::OperatorRequest,
        operation::OperationPlan,
        packet_faults::PacketFaults,
        survivable,
    },
    util::rng::{DurationRange, Rng},
};

/// A scenario generator. [`AnyFamily`] also covers newer ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Family {
    /// All faults, as [`Scenario::draw`] generates them.
    General,
    /// In-memory peers crash and restart at once as new incarnations, while partitions still hold
    /// frames of the old ones.
    Rejoin,
    /// Peers pause for about an election timeout, under many reads and delayed replies.
    PauseReads,
    /// Voters leave and rejoin during partitions, so the membership changes under changing leaders.
    Churn,
    /// A single voter, which is replaced repeatedly during partitions.
    OneSeat,
    /// Followers repeatedly lag beyond a short log retention, and restore while leaders change.
    Lagging,
    /// Crashes, and disks that report completions late and out of order.
    LossyDisk,
    /// Two sets of peers bootstrap separately and connect about when clients start.
    Meeting,
    /// Followers lag within a long log retention, and other members serve them wrong entries.
    Replaying,
}

impl Family {
    /// Every variant.
    pub const ALL: [Self; 9] = [
        Self::General,
        Self::Rejoin,
        Self::PauseReads,
        Self::Churn,
        Self::OneSeat,
        Self::Lagging,
        Self::LossyDisk,
        Self::Meeting,
        Self::Replaying,
    ];

    /// Returns the family's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::General => "general",
            Self::Rejoin => "rejoin",
            Self::PauseReads => "pause-reads",
            Self::Churn => "churn",
            Self::OneSeat => "one-seat",
            Self::Lagging => "lagging",
            Self::LossyDisk => "lossy-disk",
            Self::Meeting => "meeting",
            Self::Replaying => "replaying",
        }
    }

    /// Draws the scenario of `seed` for `nodes` peers and `seconds` simulated seconds.
    pub fn draw(self, seed: u64, nodes: usize, seconds: u64) -> Scenario {
        if self == Self::General {
            return Scenario::draw(seed, nodes, seconds);
        }
        let mut scenario = Scenario::draw_without_tasks(seed, &GenOptions::new(nodes, seconds));
        let mut rng = Rng::new(seed, self.name(), 0);
        scenario.beside.clear();
        match self {
            Self::General => {}
            Self::Rejoin => rejoin(&mut scenario, &mut rng),
            Self::PauseReads => pause_reads(&mut scenario, &mut rng),
            Self::Churn => churn(&mut scenario, &mut rng),
            Self::OneSeat => one_seat(&mut scenario, &mut rng),
            Self::Lagging => lagging(&mut scenario, &mut rng),
            Self::LossyDisk => lossy_disk(&mut scenario, &mut rng),
            Self::Replaying => replaying(&mut scenario, &mut rng),
            Self::Meeting => meeting(&mut scenario, &mut rng),
        }
        finish(scenario)
    }
}

/// Any scenario family.
///
/// [`Family`] is exhaustive and cannot gain variants, so newer families are listed here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AnyFamily {
    /// One of the families in [`Family`].
    Family(Family),
    /// Frequent contested elections, and frames that are duplicated and delayed by several terms.
    LateTerms,
    /// Operators remove running and stopped members, and promote some again, under faults.
    RemoveMembers,
    /// Operators promote, demote and remove members under faults.
    ChangeVoters,
    /// All faults, with transactions and lock clients in every seed.
    Tasks,
    /// Long leases on a good network, under leadership transfers, paused peers or outages.
    Leases,
    /// Transactions and lock clients, and a recovery from one peer that may lag.
    Recovery,
    /// Operators close admission, invite and revoke peers, and rotate the secret under faults. The
    /// scenario has at least two more peers than were asked for.
    Access,
    /// One more peer joins over a link of 256 kbit/s to 1 Gbit/s, with a round trip of up to
    /// 600 ms. The rate may drop tenfold meanwhile.
    ThinJoiner,
    /// Up to twelve peers join at most three members, one after another, over equal uplinks.
    Crowd,
    /// Clients reuse idempotency keys and fill a small client table, under tokens that operators
    /// revoke during faults.
    Tokens,
    /// Peers start in any order in three or four zones, which fail as a whole. The scenario has two
    /// to four more peers than were asked for, and at least six.
    ZoneOutages,
    /// As many peers, some of which never reach each other, as behind NAT.
    PartialConnectivity,
    /// Learners that feed each other die, pause and lose their paths. The scenario has eight to ten
    /// more peers than were asked for.
    DyingParents,
    /// A learner catches up with three members over a thin link that fails periodically, while
    /// writes take up to four fifths of it, or more than all of it.
    LoadedJoiner,
    /// One member has a full or slow disk, or a thin or one-sided link, while writes go on and
    /// voters stop.
    LastingFaults,
    /// Durable, small and in-memory peers join a group, and then crash, stop or leave one by one.
    Visitors,
    /// The leader has a thin link or a starved CPU under writes, or all members are equally slow.
    SlowLeaders,
    /// Up to six machines, durable or in memory and with any options, start, stop, crash, sleep and
    /// lose their disks under writes.
    MixedMachines,
    /// All faults and frequent crashes, with hints of crashes that are true, late, missing or
    /// false.
    CrashHints,
}

impl AnyFamily {
    /// Returns every family, starting with [`Family::ALL`].
    pub fn all() -> impl Iterator<Item = Self> {
        let families = Family::ALL.into_iter().map(Self::Family);
        families.chain([
            Self::LateTerms,
            Self::RemoveMembers,
            Self::ChangeVoters,
            Self::Tasks,
            Self::Leases,
            Self::Recovery,
            Self::Access,
            Self::ThinJoiner,
            Self::Crowd,
            Self::Tokens,
            Self::ZoneOutages,
            Self::PartialConnectivity,
            Self::DyingParents,
            Self::LoadedJoiner,
            Self::LastingFaults,
            Self::Visitors,
            Self::SlowLeaders,
            Self::MixedMachines,
            Self::CrashHints,
        ])
    }

    /// Returns the family's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Family(family) => family.name(),
            Self::LateTerms => "late-terms",
            Self::RemoveMembers => "remove-members",
            Self::ChangeVoters => "change-voters",
            Self::Tasks => "tasks",
            Self::Leases => "leases",
            Self::Recovery => "recovery",
            Self::Access => "access",
            Self::ThinJoiner => "thin-joiner",
            Self::Crowd => "crowd",
            Self::Tokens => "tokens",
            Self::ZoneOutages => "zone-outages",
            Self::PartialConnectivity => "partial-connectivity",
            Self::DyingParents => "dying-parents",
            Self::LoadedJoiner => "loaded-joiner",
            Self::LastingFaults => "lasting-faults",
            Self::Visitors => "visitors",
            Self::SlowLeaders => "slow-leaders",
            Self::MixedMachines => "mixed-machines",
            Self::CrashHints => "crash-hints",
        }
    }

    /// Draws the scenario of `seed` for `nodes` peers and `seconds` simulated seconds.
    pub fn draw(self, seed: u64, nodes: usize, seconds: u64) -> Scenario {
        let rng = &mut Rng::new(seed, self.name(), 0);
        let general = || Scenario::draw_without_tasks(seed, &GenOptions::new(nodes, seconds));
        match self {
            Self::Family(family) => family.draw(seed, nodes, seconds),
            Self::LateTerms => {
                let mut scenario = general();
                late_terms(&mut scenario, rng);
                finish(scenario)
            }
            Self::RemoveMembers | Self::ChangeVoters => {
                let changes: &[_] = match self {
                    Self::RemoveMembers => &[Remove, Promote],
                    _ => &[Promote, Promote, Promote, Demote, Demote, Remove],
                };
                finish(members::draw(seed, (nodes, seconds), changes, rng))
            }
            Self::Tasks => {
                let mut scenario = general();
                tasks::add_both(&mut scenario, rng);
                scenario
            }
            Self::Leases => finish(tasks::leases(seed, (nodes, seconds), rng)),
            Self::Recovery => finish(tasks::recovery(seed, (nodes, seconds), rng)),
            Self::Access => finish(access::draw(seed, (nodes, seconds), rng)),
            Self::ThinJoiner => finish(bandwidth::thin_joiner(seed, (nodes, seconds), rng)),
            Self::Tokens => finish(super::tokens::draw(seed, (nodes, seconds), rng)),
            Self::ZoneOutages => finish(placement::zone_outages(seed, (nodes, seconds), rng)),
            Self::PartialConnectivity => {
                finish(placement::partial_connectivity(seed, (nodes, seconds), rng))
            }
            Self::DyingParents => finish(placement::dying_parents(seed, (nodes, seconds), rng)),
            Self::LastingFaults => finish(placement::lasting_faults(seed, seconds, rng)),
            Self::Visitors => finish(placement::visitors(seed, seconds, rng)),
            Self::SlowLeaders => finish(placement::slow_leaders(seed, seconds, rng)),
            Self::MixedMachines => finish(placement::mixed_machines(seed, seconds, rng)),
            Self::CrashHints => {
                let mut scenario = general();
                crash_hints(&mut scenario, rng);
                finish(scenario)
            }
            Self::LoadedJoiner => finish(bandwidth::loaded_joiner(seed, seconds, rng)),
            Self::Crowd => finish(bandwidth::crowd(seed, (nodes, seconds), rng)),
        }
    }
}

/// Adds crashes, and hints of them. Some hints are late, missing or false.
fn crash_hints(scenario: &mut Scenario, rng: &mut Rng) {
    let unreliable = [0, 10, 50][rng.index(3)];
    let hints = OperatorRequest::CrashHints(unreliable);
    placement::request(scenario, Duration::ZERO, 0, hints);
    add_named(scenario, rng, "crash", Duration::from_secs(3));
    let mut at = millis(rng, 10, 3_000);
    while at < scenario.safety {
        let hint = [OperatorRequest::FalseHint, OperatorRequest::FalseHints][rng.index(2)];
        let peer = rng.index(scenario.peers.len());
        placement::request(scenario, at, peer, hint);
        at += millis(rng, 10, 3_000);
    }
}

/// Makes a narrowed scenario valid again.
fn finish(mut scenario: Scenario) -> Scenario {
    for plan in &mut scenario.peers {
        // A peer that bootstraps the group is a voter.
        plan.reader &= (plan.form, plan.again) == (Bootstrap::Join, Bootstrap::Join);
    }
    scenario.faults.sort_by_key(|fault| fault.at);
    survivable::spare(&mut scenario);
    scenario
}

pub(super) fn millis(rng: &mut Rng, low: u64, high: u64) -> Duration {
    Duration::from_millis(rng.scaled(low, high))
}

/// Adds faults throughout the safety phase, by calling `draw` at a mean interval of `every`.
pub(super) fn add(
    scenario: &mut Scenario,
    rng: &mut Rng,
    every: Duration,
    mut draw: impl FnMut(&mut Rng, Duration) -> Vec<(Duration, FaultKind)>,
) {
    let every = u64::try_from(every.as_millis()).unwrap_or(u64::MAX).max(1);
    let mut at = Duration::from_millis(rng.below(2 * every));
    while at < scenario.safety {
        let drawn = draw(rng, at).into_iter();
        let within = drawn.filter(|(at, _)| *at < scenario.safety);
        scenario
            .faults
            .extend(within.map(|(at, kind)| Fault { at, kind }));
        at += Duration::from_millis(rng.between(1, 2 * every));
    }
}

/// Adds faults of the kind `name`, with the usual magnitudes, at a mean interval of `every`.
pub(super) fn add_named(scenario: &mut Scenario, rng: &mut Rng, name: &str, every: Duration) {
    let peers = scenario.peers.len();
    add(scenario, rng, every, |rng, at| {
        vec![(at, FaultKind::draw(name, peers, rng))]
    });
}

/// Makes discovery and dials fast, and lets links outlast a short partition.
pub(super) fn brisk(scenario: &mut Scenario, rng: &mut Rng) {
    let network = &mut scenario.network;
    network.discovery = DurationRange::micros(500, rng.scaled(1_000, 20_000));
    network.dial_timeout = DurationRange::micros(20_000, 100_000);
    network.idle = DurationRange::micros(1_500_000, 3_000_000);
}

/// Makes the network duplicate and reorder frames, with delays of up to 1.5 seconds.
pub(super) fn late_frames(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.network.weather = PacketFaults {
        loss: 0,
        duplication: rng.scaled(10_000, 400_000) as u32,
        reordering: rng.scaled(50_000, 500_000) as u32,
        lateness: DurationRange::micros(20_000, rng.scaled(100_000, 1_500_000)),
    };
}

/// Starts all peers at once. The first `initial` bootstrap the group, and the others join.
pub(super) fn bootstrap_together(scenario: &mut Scenario, initial: usize) {
    let initial = initial.min(scenario.peers.len());
    for (number, peer) in scenario.peers.iter_mut().enumerate() {
        let form = match number {
            number if number < initial => Bootstrap::Expect(initial),
            _ => Bootstrap::Join,
        };
        (peer.form, peer.again) = (form, form);
        peer.start = Duration::from_millis(number as u64);
    }
    scenario.profile.voters = scenario.profile.voters.max(initial);
}

fn rejoin(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.storage = Storage::Memory;
    scenario.profile.keep_log = false;
    scenario.faults.clear();
    brisk(scenario, rng);
    bootstrap_together(scenario, 3);
    scenario.profile.voters = 3;
    late_frames(scenario, rng);
    let peers = scenario.peers.len();
    let every = millis(rng, 200, 1_000);
    add(scenario, rng, every, |rng, at| {
        let one = rng.index(peers);
        let other = (one + 1 + rng.index(peers.saturating_sub(1).max(1))) % peers;
        let lasts = millis(rng, 200, 1_200);
        let dies = at + millis(rng, 1, 20);
        let away = millis(rng, 1, 50);
        vec![
            (at, FaultKind::Apart { one, other, lasts }),
            (dies, FaultKind::Crash { peer: one, away }),
        ]
    });
}

fn pause_reads(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.faults.clear();
    brisk(scenario, rng);
    let initial = if rng.coin() { 3 } else { 5 };
    bootstrap_together(scenario, initial);
    late_frames(scenario, rng);
    let peers = scenario.peers.len();
    scenario.operations =
        OperationPlan::reading(rng).operations(peers, scenario.safety, scenario.seed);
    let every = millis(rng, 500, 2_000);
    add(scenario, rng, every, |rng, at| {
        let (peer, lasts) = (rng.index(peers), millis(rng, 100, 1_000));
        vec![(at, FaultKind::Pause { peer, lasts })]
    });
    let every = millis(rng, 500, 1_500);
    add(scenario, rng, every, |rng, at| {
        let (side, lasts) = (vec![rng.index(peers)], millis(rng, 300, 1_500));
        vec![(at, FaultKind::Partition { side, lasts })]
    });
}

fn churn(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.faults.clear();
    brisk(scenario, rng);
    let initial = [3, 4, 5][rng.index(3)];
    bootstrap_together(scenario, initial);
    scenario.profile.voters = 5;
    scenario.profile.replace_after = millis(rng, 300, 2_000);
    let peers = scenario.peers.len();
    let every = millis(rng, 300, 2_000);
    add(scenario, rng, every, |rng, at| {
        let (peer, away) = (rng.index(peers), millis(rng, 1, 300));
        let patience = millis(rng, 200, 2_000);
        vec![(
            at,
            FaultKind::Leave {
                peer,
                away,
                patience,
            },
        )]
    });
    for name in ["partition", "apart", "deaf"] {
        let every = millis(rng, 200, 2_000);
        add(scenario, rng, every, |rng, at| {
            let mut kind = FaultKind::draw(name, peers, rng);
            if let FaultKind::Partition { lasts, .. }
            | FaultKind::Apart { lasts, .. }
            | FaultKind::Deaf { lasts, .. } = &mut kind
            {
                *lasts = millis(rng, 50, 2_000);
            }
            vec![(at, kind)]
        });
    }
    if rng.coin() {
        let every = millis(rng, 500, 3_000);
        add(scenario, rng, every, |rng, at| {
            let (peer, away) = (rng.index(peers), millis(rng, 1, 500));
            vec![(at, FaultKind::Crash { peer, away })]
        });
    }
}

fn one_seat(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.faults.clear();
    brisk(scenario, rng);
    bootstrap_together(scenario, 1);
    scenario.profile.voters = 1;
    let peers = scenario.peers.len();
    let every = millis(rng, 1_000, 3_000);
    add(scenario, rng, every, |rng, at| {
        let leave = |rng: &mut Rng, at, peer| {
            let (away, patience) = (millis(rng, 1, 300), millis(rng, 500, 4_000));
            let kind = FaultKind::Leave {
                peer,
                away,
                patience,
            };
            (at, kind)
        };
        let first = rng.index(peers);
        let mut faults = vec![leave(rng, at, first)];
        // The possible successors also ask to leave, a little later.
        let then = at + millis(rng, 20, 500);
        let others = (0..peers).filter(|peer| *peer != first);
        faults.extend(others.map(|peer| leave(rng, then, peer)));
        let cut = then + millis(rng, 200, 1_600);
        let (side, lasts) = (vec![first], millis(rng, 300, 2_000));
        faults.push((cut, FaultKind::Partition { side, lasts }));
        faults
    });
}

fn lagging(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.storage = Storage::Memory;
    scenario.faults.clear();
    brisk(scenario, rng);
    bootstrap_together(scenario, 3);
    let profile = &mut scenario.profile;
    profile.keep_log = false;
    profile.reserve_entries = rng.scaled(4, 32);
    profile.reserve_bytes = rng.scaled(1 << 10, 16 << 10);
    profile.replace_after = Duration::from_secs(10);
    let peers = scenario.peers.len();
    let every = millis(rng, 200, 1_500);
    add(scenario, rng, every, |rng, at| {
        let side = vec![rng.index(peers)];
        let lasts = millis(rng, 100, 1_500);
        vec![(at, FaultKind::Partition { side, lasts })]
    });
    for name in ["transfer", "apart"] {
        let every = millis(rng, 300, 3_000);
        add_named(scenario, rng, name, every);
    }
    if rng.coin() {
        let every = millis(rng, 500, 5_000);
        add_named(scenario, rng, "narrow", every);
    }
}

fn replaying(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.faults.clear();
    brisk(scenario, rng);
    let (profile, long) = (&mut scenario.profile, GroupProfile::lan());
    (profile.reserve_entries, profile.reserve_bytes) = (long.reserve_entries, long.reserve_bytes);
    profile.batch_bytes = rng.scaled(1 << 10, 4 << 10);
    for name in ["crash", "partition", "wrong-chunks", "transfer"] {
        let every = millis(rng, 300, 3_000);
        add_named(scenario, rng, name, every);
    }
}

fn lossy_disk(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.storage = Storage::Disk;
    scenario.profile.keep_log = true;
    let peers = scenario.peers.len();
    let every = millis(rng, 300, 3_000);
    add(scenario, rng, every, |rng, at| {
        vec![(at, FaultKind::draw("late-reports", peers, rng))]
    });
    let every = millis(rng, 1_000, 5_000);
    add_named(scenario, rng, "crash", every);
}

fn meeting(scenario: &mut Scenario, rng: &mut Rng) {
    let nodes = scenario.peers.len();
    if nodes < 2 {
        return;
    }
    scenario.faults.clear();
    scenario.apart = true;
    brisk(scenario, rng);
    let apart = Apart::draw_meeting(nodes, scenario.storage, scenario.safety, rng);
    let forms = apart.forms.iter().zip(&apart.again);
    for (peer, (form, again)) in scenario.peers.iter_mut().zip(forms) {
        (peer.form, peer.again) = (*form, *again);
        peer.start = millis(rng, 1, 300);
    }
    scenario.operations = OperationPlan::draw(&Features::all(), rng).operations(
        nodes,
        scenario.safety,
        scenario.seed,
    );
    apart.change(scenario);
    for name in ["apart", "crash"] {
        let every = millis(rng, 1_000, 10_000);
        add_named(scenario, rng, name, every);
    }
}

fn late_terms(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.faults.clear();
    scenario.beside.clear();
    brisk(scenario, rng);
    bootstrap_together(scenario, 3);
    let lan = GroupProfile::lan();
    let profile = &mut scenario.profile;
    // With three fixed voters, one stale vote completes a quorum.
    (profile.voters, profile.replace_after) = (3, lan.replace_after);
    // A narrow range of timeouts makes candidates compete.
    (profile.heartbeat, profile.election_min) = (lan.heartbeat, lan.election_min);
    profile.election_max = lan.election_min + millis(rng, 10, 50);
    scenario.network.delay = DurationRange::micros(10_000, 40_000);
    // The first copy of a frame keeps the group working, and the second arrives terms later.
    scenario.network.weather = PacketFaults {
        duplication: rng.between(500_000, 1_000_000) as u32,
        lateness: DurationRange::micros(100_000, 2_000_000),
        ..PacketFaults::FAIR
    };
    let peers = scenario.peers.len();
    let every = millis(rng, 400, 800);
    add(scenario, rng, every, |rng, at| {
        // Isolating two of the voters leaves no quorum, so all three start an election.
        let lasts = millis(rng, 300, 400);
        let isolate = |peer| {
            let side = vec![peer];
            (at, FaultKind::Partition { side, lasts })
        };
        (0..2)
            .filter(|peer| peer + 1 < peers)
            .map(isolate)
            .collect()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_generated_scenario_is_valid_in_a_file() {
        for family in AnyFamily::all() {
            for seed in 0..70 {
                let scenario = family.draw(seed, 1 + seed as usize % 7, 2);
                let checked = crate::scenario::file::check(&scenario);
                assert_eq!(checked, Ok(()), "{}, seed {seed}", family.name());
            }
        }
    }

    #[test]
    fn a_family_draws_one_scenario_of_a_seed_and_faults_within_it_in_order() {
        for family in AnyFamily::all() {
            for seed in 0..20 {
                let scenario = family.draw(seed, 5, 20);
                assert_eq!(scenario, family.draw(seed, 5, 20));
                assert!(scenario.faults.is_sorted_by_key(|fault| fault.at));
                let within = |fault: &Fault| fault.at < scenario.safety;
                assert!(scenario.faults.iter().all(within), "{}", family.name());
                assert_eq!(scenario.safety, Duration::from_secs(20));
                assert_eq!(scenario.bug, None);
            }
        }
    }
}
