//! The state host: the sans-IO policy between the core's state operations and a [`Replica`].
//!
//! The driver and the simulator both run a [`StateHost`], so the simulator tests the policy that
//! production uses. The host queues the core's operations, executes them in order, and asks its
//! caller for all I/O through [`HostEffect`]s. The caller reports the results back.
//!
//! The queue stops in these cases:
//!
//! | After | The queue waits for | Reported through |
//! |---|---|---|
//! | `Begin` | the latest checkpoint | [`StateHost::checkpoint_loaded`] |
//! | `Install` of an opaque state | its deserialization | [`StateHost::job_finished`] |
//! | `Install` | the snapshot's checkpoint | [`StateHost::checkpoint_written`] |
//!
//! With [workers](StateHost::with_workers), the work of a catch-up runs in jobs, which are answered
//! in any order. Chunks are verified in parallel, so a `Verify` waits for a free worker. A
//! comparison, and any other operation that changes the restore, waits until no job uses the
//! restore. Only `Begin` waits for the jobs that serve a snapshot.
//!
//! Invariant: with storage, the core receives `Installed` only after the snapshot is durable. On
//! that reply the core discards its log up to the snapshot and acknowledges later entries. A crash
//! before the checkpoint would leave a log that no local state leads up to.

use std::{collections::VecDeque, num::NonZero};

use bytes::Bytes;
use quorate_core::{
    Cursor, Digest, DivergenceState, GenesisId, GroupEvent, GroupView, Index, Reply, SessionId,
    StateDone, StateOp, Verdict,
};

use crate::{
    BlockingJob, Fork, Replica, limits,
    replica::{JobKind, is_comparison},
    tree::{Assembly, Tree, patch::has_items},
};

/// Executes one group's state operations and decides about checkpoints, staging and reads.
///
/// After every call that takes `&mut self`, the caller drains [`StateHost::pop_effect`].
#[derive(Debug)]
pub struct StateHost {
    replica: Replica,
    /// Whether the caller stores checkpoints and staged chunks.
    has_storage: bool,
    /// The newest machine version that this peer can read.
    max_version: u32,
    /// Operations that have not run yet. The core bounds their number.
    queue: VecDeque<StateOp>,
    wait: Option<Wait>,
    /// The most chunks that are verified at once, or 0 if each `Verify` does the work itself.
    workers: usize,
    running: Running,
    /// The bytes received since the last [`HostEffect::PrepareCheckpoint`].
    unprepared: u64,
    effects: VecDeque<HostEffect>,
    /// Whether a slice of long work has run in this turn.
    slice_used: bool,
    /// Whether staging files may exist.
    has_staged: bool,
    poisoned: bool,
    /// Whether a majority has reported another digest than this state's.
    outvoted: bool,
}

/// The number of running jobs of each [`JobKind`] that an operation may have to wait for.
#[derive(Clone, Copy, Debug, Default)]
struct Running {
    serving: usize,
    verifying: usize,
    comparing: usize,
}

impl Running {
    fn count_of(&mut self, job: &BlockingJob) -> Option<&mut usize> {
        match job.kind() {
            JobKind::Opaque => None,
            JobKind::Serving => Some(&mut self.serving),
            JobKind::Verifying => Some(&mut self.verifying),
            JobKind::Comparing => Some(&mut self.comparing),
        }
    }
}

/// The reason why the queue is stopped.
#[derive(Debug)]
enum Wait {
    Load,
    Job,
    /// The `Installed` reply is held until the checkpoint at `anchor` is durable.
    Checkpoint {
        anchor: Cursor,
        reply: StateDone,
    },
}

/// I/O that a [`StateHost`] asks of its caller. Effects are carried out in order.
#[derive(Debug)]
#[non_exhaustive]
pub enum HostEffect {
    /// Stop all checkpoint loads and writes that were requested so far. Each is still reported.
    CancelCheckpoints,
    /// Load the latest intact checkpoint and the staged chunks of a history, then call
    /// [`StateHost::checkpoint_loaded`].
    LoadCheckpoint {
        /// The history.
        genesis: GenesisId,
    },
    /// Write a checkpoint, then call [`StateHost::checkpoint_written`].
    WriteCheckpoint {
        /// The state to write.
        fork: Fork,
        /// True for an installed snapshot. A failed write is then retried every
        /// [`crate::limits::CHECKPOINT_RETRY`] until it succeeds or is cancelled.
        required: bool,
    },
    /// Run the job on another thread, then call [`StateHost::job_finished`].
    RunJob(BlockingJob),
    /// Start a staging file for a snapshot. See [`crate::staged`].
    BeginStaging {
        /// The snapshot's history.
        genesis: GenesisId,
        /// The catch-up that restores the snapshot.
        session: SessionId,
        /// The number of items in the snapshot.
        items: u64,
        /// The snapshot's root digest.
        digest: Digest,
    },
    /// Append a verified chunk to the latest staging file. The caller may drop the chunk.
    StageChunk(Bytes),
    /// Delete the staging files of the current history.
    ClearStaging,
    /// The leading items of the snapshot that is being restored. All sections of this tree but the
    /// last will be in the snapshot's checkpoint, so the caller may store them now. The caller may
    /// also ignore the effect, which only a host with workers has.
    PrepareCheckpoint(Tree),
}

/// What the replica did in one call.
#[derive(Debug)]
#[must_use = "the core waits for the reply"]
pub struct HostStep {
    result: Option<StateDone>,
    held: bool,
}

impl HostStep {
    /// Returns the replica's result, even if the core must not see it yet.
    pub fn result(&self) -> Option<&StateDone> {
        self.result.as_ref()
    }

    /// Returns the reply that the core gets now, if any.
    pub fn into_reply(self) -> Option<StateDone> {
        self.result.filter(|_| !self.held)
    }
}

impl StateHost {
    /// Creates a host without storage, whose replica hands out its blocking jobs.
    pub fn new(replica: Replica) -> Self {
        Self {
            max_version: *replica.machine().versions().end(),
            replica: replica.with_blocking_jobs(),
            has_storage: false,
            queue: VecDeque::new(),
            wait: None,
            workers: 0,
            running: Running::default(),
            unprepared: 0,
            effects: VecDeque::new(),
            slice_used: false,
            has_staged: false,
            poisoned: false,
            outvoted: false,
        }
    }

    /// Sets whether the caller stores checkpoints and staged chunks. Without storage, the only
    /// effect is [`HostEffect::RunJob`], and the group's profile must not ask for checkpoints.
    #[must_use]
    pub fn with_storage(mut self, has_storage: bool) -> Self {
        self.has_storage = has_storage;
        self
    }

    /// Hashes, encodes, compares and verifies snapshots through [`HostEffect::RunJob`]. Up to
    /// `workers` chunks are verified at once.
    #[must_use]
    pub fn with_workers(mut self, workers: NonZero<usize>) -> Self {
        self.workers = workers.get();
        self.replica.use_workers();
        self
    }

    /// Overrides the newest machine version that this peer reads, to simulate an upgrade.
    #[must_use]
    pub fn with_max_version(mut self, version: u32) -> Self {
        self.max_version = version;
        self
    }

    /// Returns the replica.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the replica, to take its tree or its changes. Operations go through [`Self::push`].
    pub fn replica_mut(&mut self) -> &mut Replica {
        &mut self.replica
    }

    /// Takes the oldest effect that the caller has not carried out.
    pub fn pop_effect(&mut self) -> Option<HostEffect> {
        self.effects.pop_front()
    }

    /// Queues an operation of the core.
    pub fn push(&mut self, op: StateOp) {
        if self.has_storage && matches!(op, StateOp::Begin { .. }) {
            // The current state is obsolete, and a required write must not block its successor.
            self.effects.push_back(HostEffect::CancelCheckpoints);
        }
        self.queue.push_back(op);
    }

    /// Returns true if no operation can run until the caller pushes one or reports a result.
    pub fn is_idle(&self) -> bool {
        self.is_stopped() || (self.queue.is_empty() && !self.replica.needs_sweep())
    }

    /// Returns true while a `Begin` is queued or waits for its checkpoint.
    pub fn is_loading(&self) -> bool {
        let begins = |op: &StateOp| matches!(op, StateOp::Begin { .. });
        matches!(self.wait, Some(Wait::Load)) || self.queue.iter().any(begins)
    }

    /// Starts a turn. A turn runs at most one slice of long work, such as hashing a snapshot.
    pub fn begin_turn(&mut self) {
        self.slice_used = false;
    }

    /// Returns the operation that [`Self::step`] would run now. With an empty queue, that can be a
    /// sweep that frees a cleared collection.
    pub fn next_op(&self) -> Option<&StateOp> {
        let sweep = self.replica.needs_sweep().then_some(&StateOp::Sweep);
        let op = self
            .queue
            .front()
            .or(sweep)
            .filter(|_| !self.is_stopped())?;
        (!(self.slice_used && is_slice(op))).then_some(op)
    }

    /// Runs the next operation, if one can run. Costs as much as [`Replica::execute`].
    pub fn step(&mut self) -> Option<HostStep> {
        self.step_with(Replica::execute)
    }

    /// Like [`Self::step`], with `execute` in place of [`Replica::execute`], so that a test can
    /// inspect each command. `Begin` does not pass through `execute`.
    pub fn step_with(
        &mut self,
        execute: impl FnOnce(&mut Replica, StateOp) -> Option<StateDone>,
    ) -> Option<HostStep> {
        self.slice_used |= is_slice(self.next_op()?);
        let result = match self.queue.pop_front() {
            // The core did not ask for this sweep, so it gets no reply.
            None => self.replica.execute(StateOp::Sweep).and(None),
            Some(StateOp::Begin { genesis }) => self.begin(genesis),
            Some(op) => {
                let chunk = self.prepare_staging(&op);
                let result = execute(&mut self.replica, op);
                self.stage(chunk, result.as_ref());
                result
            }
        };
        Some(self.follow_up(result))
    }

    /// Completes [`HostEffect::LoadCheckpoint`]. `checkpoint` and `newest` are as in
    /// [`Replica::begin_from`], and `staged` holds what an interrupted catch-up had received.
    pub fn checkpoint_loaded(
        &mut self,
        genesis: GenesisId,
        checkpoint: Option<Fork>,
        newest: Index,
        staged: Vec<Assembly>,
    ) -> StateDone {
        self.wait = None;
        let begun = self.replica.begin_from(genesis, checkpoint, newest);
        self.has_staged = !staged.is_empty();
        for assembly in staged {
            self.replica.stage(assembly);
        }
        begun
    }

    /// Completes [`HostEffect::WriteCheckpoint`], and returns the reply for the core, if any.
    ///
    /// A cancelled install gets no reply, because a `Begin` follows it.
    pub fn checkpoint_written(&mut self, anchor: Cursor, durable: bool) -> Option<StateDone> {
        let is_awaited =
            |wait: &mut Wait| matches!(wait, Wait::Checkpoint { anchor: at, .. } if *at == anchor);
        match self.wait.take_if(is_awaited) {
            Some(Wait::Checkpoint { reply, .. }) => durable.then_some(reply),
            _ => Some(StateDone::Checkpointed {
                anchor,
                kept: durable,
            }),
        }
    }

    /// Completes [`HostEffect::RunJob`].
    pub fn job_finished(&mut self, job: BlockingJob) -> HostStep {
        if job.is_awaited() {
            self.wait = None;
        }
        let chunk = job.chunk().cloned();
        if let Some(count) = self.running.count_of(&job) {
            *count -= 1;
        }
        let result = self.replica.finish(job);
        self.stage(chunk, result.as_ref());
        self.follow_up(result)
    }

    /// Takes an event of the group. Reads are answered in the middle of a turn, so the host cannot
    /// wait for [`Self::end_turn`] to learn of these changes.
    pub fn on_event(&mut self, event: &GroupEvent) {
        self.outvoted &= !matches!(event, GroupEvent::DoubtLifted);
        self.poisoned |= matches!(event, GroupEvent::Poisoned { .. });
    }

    /// Takes the group's status at the end of a turn. Drops staged chunks once the peer has caught
    /// up, whether by a snapshot or by the log.
    pub fn end_turn(&mut self, view: &GroupView<'_>) {
        self.outvoted = matches!(view.divergence(), Some((DivergenceState::Outvoted, _)));
        if self.has_staged && is_caught_up(view) {
            self.has_staged = false;
            self.replica.unstage();
            self.effects.push_back(HostEffect::ClearStaging);
        }
    }

    /// Returns the reply that every read gets instead of an answer, if the state cannot be read:
    /// the group is poisoned, the state is lost or outvoted, or its version is too new.
    pub fn read_refusal(&self) -> Option<Reply> {
        if self.poisoned {
            Some(Reply::Closed)
        } else if self.replica.has_failed() || self.outvoted {
            Some(Reply::Unavailable)
        } else if self.replica.version() > self.max_version {
            Some(Reply::TooOld)
        } else {
            None
        }
    }

    /// Returns true if a majority has reported another digest than this state's.
    pub fn is_outvoted(&self) -> bool {
        self.outvoted
    }

    fn is_stopped(&self) -> bool {
        self.wait.is_some() || self.queue.front().is_some_and(|op| self.waits_for_job(op))
    }

    fn waits_for_job(&self, op: &StateOp) -> bool {
        let Running {
            serving,
            verifying,
            comparing,
        } = self.running;
        match op {
            StateOp::Begin { .. } => serving + verifying + comparing > 0,
            StateOp::Verify { part, .. } if !is_comparison(*part) => {
                comparing > 0 || verifying >= self.workers.max(1)
            }
            StateOp::Verify { .. }
            | StateOp::Gather { .. }
            | StateOp::Restore { .. }
            | StateOp::Install { .. }
            | StateOp::Abandon { .. } => verifying + comparing > 0,
            // A peer of a swarm reads from its restore.
            StateOp::Read { .. } => comparing > 0,
            _ => false,
        }
    }

    /// Stages a chunk if `result` says that it had new content.
    fn stage(&mut self, chunk: Option<Bytes>, result: Option<&StateDone>) {
        let is_new = |chunk: &Bytes| result.is_some_and(|result| is_new_chunk(chunk, result));
        let Some(chunk) = chunk.filter(|chunk| self.has_storage && is_new(chunk)) else {
            return;
        };
        self.unprepared += chunk.len() as u64;
        self.effects.push_back(HostEffect::StageChunk(chunk));
        if self.workers > 0
            && self.unprepared >= limits::PREPARED_BYTES
            && let Some(prefix) = self.replica.restored_prefix()
        {
            self.unprepared = 0;
            let prepare = HostEffect::PrepareCheckpoint(prefix);
            self.effects.push_back(prepare);
        }
    }

    fn begin(&mut self, genesis: GenesisId) -> Option<StateDone> {
        if !self.has_storage {
            return Some(self.replica.begin_from(genesis, None, Index(0)));
        }
        self.wait = Some(Wait::Load);
        let load = HostEffect::LoadCheckpoint { genesis };
        self.effects.extend([HostEffect::CancelCheckpoints, load]);
        None
    }

    /// Starts a staging file if `op` starts a restore. Returns the chunk that `op` verifies.
    fn prepare_staging(&mut self, op: &StateOp) -> Option<Bytes> {
        match *op {
            _ if !self.has_storage => None,
            StateOp::Restore {
                session,
                items,
                digest,
                genesis,
                ..
            } => {
                self.has_staged = true;
                self.effects.push_back(HostEffect::BeginStaging {
                    genesis,
                    session,
                    items,
                    digest,
                });
                None
            }
            StateOp::Verify { ref chunk, .. } => Some(chunk.clone()),
            _ => None,
        }
    }

    /// Starts any pending job or checkpoint, and holds an `Installed` reply back.
    fn follow_up(&mut self, result: Option<StateDone>) -> HostStep {
        if let Some(job) = self.replica.take_blocking_job() {
            if job.is_awaited() {
                self.wait = Some(Wait::Job);
            }
            if let Some(count) = self.running.count_of(&job) {
                *count += 1;
            }
            self.effects.push_back(HostEffect::RunJob(job));
        }
        let held = self.has_storage && self.request_checkpoint(result.as_ref());
        HostStep { result, held }
    }

    /// Requests the checkpoint that the last operation needs. Returns true if `result` waits for
    /// it.
    fn request_checkpoint(&mut self, result: Option<&StateDone>) -> bool {
        if let Some(fork) = self.replica.take_fork() {
            let required = false;
            self.effects
                .push_back(HostEffect::WriteCheckpoint { fork, required });
        }
        let Some(
            reply @ StateDone::Installed {
                restored: Some(restored),
                ..
            },
        ) = result
        else {
            return false;
        };
        let (anchor, tree) = (restored.anchor, self.replica.tree().clone());
        let write = HostEffect::WriteCheckpoint {
            fork: Fork { anchor, tree },
            required: true,
        };
        self.effects.extend([HostEffect::CancelCheckpoints, write]);
        let reply = reply.clone();
        self.wait = Some(Wait::Checkpoint { anchor, reply });
        true
    }
}

fn is_slice(op: &StateOp) -> bool {
    matches!(
        op,
        StateOp::Hash { .. } | StateOp::Weigh { .. } | StateOp::Gather { .. } | StateOp::Sweep
    )
}

fn is_new_chunk(chunk: &[u8], result: &StateDone) -> bool {
    match result {
        StateDone::Verified { verdict, .. } => match verdict {
            Verdict::Kept { .. } => true,
            Verdict::Outlined { .. } => has_items(chunk),
            Verdict::Known | Verdict::Wrong { .. } => false,
        },
        _ => false,
    }
}

/// Returns true if the peer is a member that follows a leader's log and has applied all of it.
fn is_caught_up(view: &GroupView<'_>) -> bool {
    (view.configuration.is_voter(view.me) || view.configuration.is_learner(view.me))
        && view.is_log_caught_up()
        && view.divergence().is_none()
        && view.leader.is_some()
        && view.session().is_none()
        && view.applied.index >= view.commit
}
