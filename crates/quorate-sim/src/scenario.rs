//! Scenarios: the complete description of a run, as plain data generated beforehand.
//!
//! A run depends only on its scenario and on the seeded draws of [`crate::util::rng`]. An edited
//! scenario, for example with fewer peers or faults, therefore still runs deterministically.
//! [`crate::scenario::generate::swarm`] generates scenarios.

pub(crate) mod access_op;
mod describe;
pub(crate) mod extra_groups;
pub(crate) mod fault;
pub(crate) mod file;
pub(crate) mod generate;
pub(crate) mod lasting_fault;
pub(crate) mod loaded_join;
pub(crate) mod machine_plan;
pub(crate) mod member_op;
pub(crate) mod network_plan;
pub(crate) mod operation;
pub(crate) mod operation_kind;
pub(crate) mod packet_faults;
pub(crate) mod permanent;
pub(crate) mod survivable;
pub(crate) mod task;
pub(crate) mod visit;

use std::time::Duration;

use quorate_core::{Bootstrap, Canary, GroupProfile, Versions};
use quorate_state::ClientLimits;
use serde::{Deserialize, Serialize};

use self::{
    extra_groups::ExtraGroup, fault::Fault, network_plan::NetworkPlan, operation::Operation,
    permanent::PermanentFault,
};
use crate::util::rng::DurationRange;

/// Where the peers keep their logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Storage {
    /// In memory. A peer restarts as a new incarnation, with nothing.
    Memory,
    /// On a disk. Synced writes survive a crash, and others may survive, be torn or be lost.
    Disk,
}

/// The configuration of one peer in a scenario.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct PeerPlan {
    /// The number from which the peer's key and random draws derive. Defaults to the peer's
    /// position. Shrinking sets it, so that removing other peers does not change this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<u64>,
    /// The time of the first start, since the start of the run.
    pub start: Duration,
    /// The bootstrap mode at the first start. A file may call it `bootstrap`.
    #[serde(alias = "bootstrap")]
    pub form: Bootstrap,
    /// The bootstrap mode at each restart.
    pub again: Bootstrap,
    /// Whether the peer stays a learner and never votes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reader: bool,
    /// The state machine versions that the peer's binary supports, one range per start. Later
    /// starts use the last range. An empty list means the first version only.
    ///
    /// With a user's machine, an empty list means all of its versions. So does a list of exactly
    /// six ranges, because older scenario files have such lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reads: Vec<Versions>,
    /// How much faster the monotonic clock runs, in parts per million.
    pub drift: i32,
    /// How far the wall clock is ahead, in milliseconds.
    pub skew: i64,
    /// The scheduling delay before each step.
    pub step_delay: DurationRange,
    /// The latency of a disk operation.
    pub disk_delay: DurationRange,
    /// The latency of an operation on the state.
    pub state_delay: DurationRange,
    /// The extra time to load a stored state or to install a snapshot.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub load_delay: Duration,
    /// The size of a log segment, in bytes.
    pub segment_bytes: u64,
}

/// The complete description of a run: peers, network, faults and client operations.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Scenario {
    /// The seed of all random draws during the run.
    pub seed: u64,
    /// Where the peers keep their logs.
    pub storage: Storage,
    /// The length of the safety phase, in which faults and operations happen.
    pub safety: Duration,
    /// The peers. A peer's number is its position in this list.
    pub peers: Vec<PeerPlan>,
    /// Whether partitioned peers may each bootstrap the group, which causes a split brain. A file
    /// may call it `split_bootstrap`.
    #[serde(alias = "split_bootstrap", default)]
    pub apart: bool,
    /// The timeouts and limits of every peer.
    pub profile: GroupProfile,
    /// The limits of the client table, equal at all peers.
    pub client_limits: ClientLimits,
    /// The network.
    pub network: NetworkPlan,
    /// The faults, sorted by time.
    pub faults: Vec<Fault>,
    /// The client operations, sorted by time.
    pub operations: Vec<Operation>,
    /// Extra groups on the same peers. A file may call it `extra_groups`.
    #[serde(alias = "extra_groups", default, skip_serializing_if = "Vec::is_empty")]
    pub beside: Vec<ExtraGroup>,
    /// Faults that persist in the first part of the liveness phase, as long as a quorum remains. A
    /// file may call it `permanent_faults`.
    #[serde(
        alias = "permanent_faults",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub broken: Vec<PermanentFault>,
    /// The name of the state machine under test, or `None` for the built-in map.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The bug that is planted in every peer, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bug: Option<Canary>,
}

/// The number of the extra machine that runs a copied data directory.
const BESIDE: u64 = 1 << 32;

impl Scenario {
    /// Returns the longest election timeout once peers have scaled it to the network's delay.
    pub(crate) fn election_timeout(&self) -> Duration {
        let DurationRange { low, high } = self.network.delay;
        let round_trip = Duration::from_nanos(low.saturating_add(high));
        let scaled = round_trip.min(quorate_core::limits::ROUND_TRIP) * 8;
        self.profile.election_max.max(scaled)
    }

    /// Returns true if nothing gives a peer a reason to send data twice. Links may be slow.
    pub(crate) fn is_reliable(&self) -> bool {
        let mut faults = self.faults.iter();
        self.network.weather == packet_faults::PacketFaults::FAIR
            && !self.apart
            && self.broken.is_empty()
            && faults.all(|it| matches!(it.kind, fault::FaultKind::Narrow { .. }))
    }

    /// Returns a client's timeout, lengthened by the round trips that a request through a follower
    /// needs.
    pub(crate) fn client_timeout(&self, base: Duration) -> Duration {
        base + Duration::from_nanos(self.network.delay.high) * 6
    }

    /// Returns the number of a peer's machine. A position after the last peer is the extra machine.
    pub(crate) fn machine(&self, peer: usize) -> u64 {
        let plan = self.peers.get(peer);
        plan.map_or(BESIDE, |plan| plan.machine.unwrap_or(peer as u64))
    }

    /// Returns the versions that a peer's binary supports at its `start`th start, counted from 1.
    /// Once the faults have ended (`healed`), every peer supports all versions.
    pub(crate) fn versions(&self, peer: usize, start: u64, healed: bool) -> Versions {
        if healed {
            return self.all_versions();
        }
        let reads = self.peers.get(peer).map_or(&[][..], |plan| &plan.reads);
        let place = usize::try_from(start.saturating_sub(1)).unwrap_or(usize::MAX);
        let reads = reads.get(place.min(reads.len().saturating_sub(1)));
        reads.copied().unwrap_or(Versions::ONLY_THE_FIRST)
    }

    /// Returns the range from the lowest to the highest version that any binary reads.
    pub(crate) fn all_versions(&self) -> Versions {
        let all = self.peers.iter().flat_map(|plan| &plan.reads);
        all.fold(Versions::ONLY_THE_FIRST, |all, one| {
            let widest = all.first().min(one.first())..=all.last().max(one.last());
            Versions::new(widest).unwrap_or(all)
        })
    }

    /// Returns a scenario without faults or operations, for tests that script a run. It has one
    /// peer per bootstrap mode in `forms`, and all peers start at once on a good network.
    pub fn calm(seed: u64, storage: Storage, forms: &[Bootstrap]) -> Self {
        let peers = forms.iter().map(|form| PeerPlan::calm(*form)).collect();
        Self {
            seed,
            storage,
            safety: Duration::ZERO,
            peers,
            apart: false,
            profile: GroupProfile {
                keep_log: storage == Storage::Disk,
                ..quick_profile()
            },
            client_limits: ClientLimits::default(),
            network: NetworkPlan::calm(),
            faults: Vec::new(),
            operations: Vec::new(),
            beside: Vec::new(),
            broken: Vec::new(),
            subject: None,
            bug: None,
        }
    }
}

impl PeerPlan {
    /// Returns a peer that starts at once, with exact clocks and a fast disk.
    pub fn calm(form: Bootstrap) -> Self {
        Self {
            machine: None,
            start: Duration::ZERO,
            form,
            again: if form == Bootstrap::Alone {
                Bootstrap::Join
            } else {
                form
            },
            reader: false,
            reads: Vec::new(),
            drift: 0,
            skew: 0,
            step_delay: DurationRange::micros(1, 20),
            disk_delay: DurationRange::micros(50, 500),
            state_delay: DurationRange::micros(1, 50),
            load_delay: Duration::ZERO,
            segment_bytes: 4 << 20,
        }
    }

    /// Returns the newest version of a user's machine at each start, if the plan limits it.
    ///
    /// Releases up to 0.1.2 stored the six ranges of the built-in machine even for a user's
    /// machine, and ignored them. Their files must replay unchanged.
    pub(crate) fn newest_subject_versions(&self) -> Option<Vec<u32>> {
        const BUILT_IN_RANGES: usize = 6;
        match self.reads.len() {
            0 | BUILT_IN_RANGES => None,
            _ => Some(self.reads.iter().map(|versions| versions.last()).collect()),
        }
    }
}

/// Returns the LAN profile with shorter timeouts, because simulated time costs CPU time.
fn quick_profile() -> GroupProfile {
    GroupProfile {
        replace_after: Duration::from_secs(3),
        snapshot_ttl: Duration::from_secs(3),
        request_timeout: Duration::from_secs(3),
        fetch_timeout: Duration::from_secs(1),
        ..GroupProfile::lan()
    }
}

/// A client's timeout in the liveness phase.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);
