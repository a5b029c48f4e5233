//! One simulated machine: its disk and fault settings, and the peer process that runs on it.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use quorate_core::{
    Bootstrap, Cursor, GenesisId, Input, LinkId, Member, MemberError, Peer, PeerId, Reply,
    RequestId, Versions,
};
use quorate_state::{Replica, StateHost};

use super::{
    admission::{ProcessAdmission, StoredAdmission},
    checkpoints::CheckpointWrite,
    expiry::Expiry,
    faults::{atlas::Kept, hostile::Hostile},
};
use crate::{
    env::disk::{Disk, Loses},
    scenario::{PeerPlan, Scenario},
    util::{
        clock::Clock,
        rng::{DurationRange, Rng},
    },
    workload::machine::Failures,
};

/// A machine on which one peer may run.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) peer: PeerId,
    pub(crate) plan: PeerPlan,
    pub(crate) disk: Disk,
    pub(crate) kept: Kept,
    pub(crate) admission: StoredAdmission,
    /// How far the previous process had applied the log, until the next one is told.
    pub(crate) applied: Option<quorate_core::unstable::CatchUpInput>,
    /// The number of times that the peer has been started.
    pub(crate) starts: u64,
    /// The running process, if any.
    pub(crate) process: Option<Process>,
    /// The number of faults that currently pause the process.
    pub(crate) paused: u32,
    /// A planned crash: the effects that are still executed, and the downtime.
    pub(crate) doomed: Option<(u64, Duration)>,
    /// The time until which a leave request of this peer may still take effect.
    pub(crate) leaving_until: u64,
    /// The incarnation that was told that it has left.
    pub(crate) left: Option<Member>,
    pub(crate) slow_disk: Option<DurationRange>,
    /// The downtime after the state machine has failed often enough to poison the group.
    pub(crate) fails_for: Option<Duration>,
    /// After a disk failure: whether the power fails too, and the downtime.
    pub(crate) failing: Option<(bool, Duration)>,
    /// The unsynced data that the next crash loses.
    pub(crate) loses: Loses,
    pub(crate) slow_steps: Option<DurationRange>,
    pub(crate) late_reports: Option<DurationRange>,
    /// Whether every checkpoint write fails.
    pub(crate) checkpoints_fail: bool,
    /// How the peer corrupts the frames that it sends.
    pub(crate) hostile: Hostile,
    pub(crate) rng: NodeRng,
}

/// The machine's random streams, one per purpose.
#[derive(Debug)]
pub(crate) struct NodeRng {
    pub(crate) steps: Rng,
    pub(crate) disk: Rng,
    pub(crate) state: Rng,
    pub(crate) ties: Rng,
    pub(crate) starts: Rng,
    pub(crate) finding: Rng,
    pub(crate) crash: Rng,
    pub(crate) reports: Rng,
    pub(crate) operator: Rng,
    pub(crate) hostile: Rng,
    pub(crate) vault: Rng,
    pub(crate) staging: Rng,
    pub(crate) jobs: Rng,
    pub(crate) beside: Rng,
}

/// One run of a peer's process, from its start to its end.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) number: u64,
    pub(crate) member: Member,
    /// The versions that the process's state machine supports.
    pub(crate) versions: Versions,
    pub(crate) peer: Peer,
    pub(crate) clock: Clock,
    pub(crate) inbox: VecDeque<Input>,
    /// Replies to membership requests, which are delivered at the end of a turn.
    pub(crate) member_replies: Vec<(RequestId, Result<(), MemberError>)>,
    /// The settings that operators have given this process.
    pub(crate) profile: quorate_core::MemberProfile,
    /// Whether a turn is scheduled.
    pub(crate) awake: bool,
    /// The time of the next scheduled wake-up; `u64::MAX` if there is none.
    pub(crate) wake: u64,
    /// Consecutive turns that had no effect and left the peer's deadline in the past.
    pub(crate) idle_turns: u32,
    pub(crate) next_link: u64,
    /// Number and side of each link in the network.
    pub(crate) links: BTreeMap<LinkId, (u64, usize)>,
    /// The state of each group: the main group first, then the extra groups.
    pub(crate) hosted: Vec<Hosted>,
    /// Whether the end of a sync is scheduled.
    pub(crate) writing: bool,
    /// When the next [`super::SimEvent::StoreTimer`] is scheduled; `u64::MAX` if none is.
    pub(crate) store_timer_at: u64,
    /// The pending failures of the state machine.
    pub(crate) failures: Failures,
    pub(crate) expiry: Expiry,
    pub(crate) admission: ProcessAdmission,
}

/// The state of one group in a running peer.
#[derive(Debug)]
pub(crate) struct Hosted {
    pub(crate) state: StateHost,
    /// The history whose checkpoints were loaded last.
    pub(crate) genesis: Option<GenesisId>,
    /// The cursor of the last snapshot or checkpoint that was reported to the core as restored.
    pub(crate) restored: Cursor,
    pub(crate) checkpoint: Option<CheckpointWrite>,
    /// Whether a [`super::SimEvent::State`] is scheduled.
    pub(crate) op_scheduled: bool,
}

impl Hosted {
    pub(crate) fn new(state: StateHost) -> Self {
        Self {
            state,
            genesis: None,
            restored: Cursor::ZERO,
            checkpoint: None,
            op_scheduled: false,
        }
    }

    /// Returns the group's replica.
    pub(crate) fn replica(&self) -> &Replica {
        self.state.replica()
    }

    /// Returns what a client gets for the core's `reply`: the host may refuse a granted read.
    pub(crate) fn client_reply(&self, reply: &Reply) -> Reply {
        let is_read = matches!(reply, Reply::Fresh { .. });
        let refusal = self.state.read_refusal().filter(|_| is_read);
        refusal.unwrap_or_else(|| reply.clone())
    }
}

impl Process {
    /// Returns the replica of the main group.
    pub(crate) fn replica(&self) -> &Replica {
        self.hosted[0].replica()
    }
}

impl Node {
    /// Creates a machine whose peer has not started yet.
    pub(crate) fn new(seed: u64, machine: u64, plan: PeerPlan, disk: Disk) -> Self {
        let rng = |purpose| Rng::new(seed, purpose, machine);
        Self {
            peer: peer_id(seed, machine),
            plan,
            disk,
            kept: Kept::default(),
            admission: StoredAdmission::default(),
            applied: None,
            starts: 0,
            process: None,
            paused: 0,
            doomed: None,
            leaving_until: 0,
            left: None,
            slow_disk: None,
            fails_for: None,
            failing: None,
            loses: Loses::default(),
            slow_steps: None,
            late_reports: None,
            checkpoints_fail: false,
            hostile: Hostile::default(),
            rng: NodeRng {
                steps: rng("steps"),
                disk: rng("disk"),
                state: rng("state"),
                ties: rng("ties"),
                starts: rng("lives"),
                finding: rng("finding"),
                crash: rng("crash"),
                reports: rng("reports"),
                operator: rng("operator"),
                hostile: rng("hostile"),
                vault: rng("vault"),
                staging: rng("staging"),
                jobs: rng("jobs"),
                beside: rng("groups beside"),
            },
        }
    }

    /// Creates the spare machine, on which a copied directory is started.
    pub(crate) fn twin(scenario: &Scenario) -> Self {
        let plan = PeerPlan::calm(Bootstrap::Join);
        let disk = Disk::new(scenario.storage, plan.segment_bytes, scenario.bug.into());
        Self::new(
            scenario.seed,
            scenario.machine(scenario.peers.len()),
            plan,
            disk,
        )
    }

    /// Returns the process with this number, if it is still running.
    pub(crate) fn living(&mut self, process: u64) -> Option<&mut Process> {
        self.process.as_mut().filter(|one| one.number == process)
    }

    /// Draws how long the next turn waits for the processor, in nanoseconds.
    pub(crate) fn step_delay(&mut self) -> impl FnOnce() -> u64 + use<> {
        let span = self.slow_steps.unwrap_or(self.plan.step_delay);
        self.rng.steps.nanos_if_needed(span)
    }

    /// Draws the duration of the next fsync, in nanoseconds.
    pub(crate) fn disk_delay(&mut self) -> impl FnOnce() -> u64 + use<> {
        let span = self.slow_disk.unwrap_or(self.plan.disk_delay);
        self.rng.disk.nanos_if_needed(span)
    }

    /// Draws how long the replica's next operation takes, in nanoseconds.
    pub(crate) fn state_delay(&mut self) -> u64 {
        self.rng.state.nanos(self.plan.state_delay)
    }
}

/// Derives a peer's key from the seed, so that the order of the keys differs between runs.
pub(crate) fn peer_id(seed: u64, machine: u64) -> PeerId {
    let mut rng = Rng::new(seed, "key", machine);
    let mut key = [0; 32];
    for word in key.as_chunks_mut().0 {
        *word = rng.draw().to_le_bytes();
    }
    PeerId(key)
}
