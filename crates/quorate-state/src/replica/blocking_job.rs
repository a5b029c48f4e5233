//! Blocking jobs: the work of a replica that is too long for the driver's task, or worth a core.
//!
//! A machine writes its opaque state in one call, which takes seconds for gigabytes and would delay
//! writes and heartbeats. So would the hashing, encoding and verifying of a catch-up. These
//! operations therefore have two halves. The replica hands out a [`BlockingJob`], and the caller
//! runs the job on any thread and returns it to get the reply.
//!
//! | Operation | The job |
//! |---|---|
//! | `Cut` | serializes an opaque state; later operations continue meanwhile |
//! | the first `Gather` | the same |
//! | `Install` | deserializes an opaque state; no other operation may run until it ends |
//! | `Verify` | verifies and decodes a chunk; the restore must not change until it ends |
//! | `Verify` of a difference | compares it with the local data, and owns the restore meanwhile |
//! | `Gather` | indexes the local data, and owns the index meanwhile |
//! | `Hash`, `Weigh`, `Read` | works on a clone of a snapshot; later operations continue |
//!
//! [`crate::StateHost`] turns jobs on. A bare replica runs each job inside its operation. The job
//! of an opaque state gets no reply if its snapshot, catch-up or history was dropped while it ran.

use std::{
    any::Any,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::Bytes;
use quorate_core::{Cursor, GenesisId, SessionId, StateDone, limits::FAILURE_TEXT};

use super::{
    Replica,
    restore::{ChunkJob, CompareJob, GatherJob},
    salt,
    snapshot::{ReadJob, ScanJob},
};
use crate::{
    limits,
    tree::{OpaqueKind, Tree},
};

/// Work to be run off the driver's task: the serialization or deserialization of an opaque state,
/// or a step in serving or restoring a snapshot.
#[derive(Clone, Debug)]
pub struct BlockingJob(Work);

#[derive(Clone, Debug)]
pub(super) enum Work {
    Opaque(Box<OpaqueJob>),
    Chunk(Box<ChunkJob>),
    Compare(Box<CompareJob>),
    Gather(Box<GatherJob>),
    Scan(Box<ScanJob>),
    Read(Box<ReadJob>),
}

/// What a job works on, which decides the operations that must wait for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum JobKind {
    Opaque,
    /// A clone of a snapshot.
    Serving,
    /// A chunk, which the restore then keeps.
    Verifying,
    /// The restore or its local data, which the replica lacks meanwhile.
    Comparing,
}

#[derive(Clone, Debug)]
pub(super) struct OpaqueJob {
    number: u64,
    purpose: Purpose,
    kind: OpaqueKind,
    tree: Tree,
    /// The result, once the job has run.
    done: Option<Result<Tree, String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Purpose {
    Cut { anchor: Cursor },
    Gather { session: SessionId },
    Install { session: SessionId, anchor: Cursor },
}

/// The jobs of one replica.
#[derive(Clone, Debug, Default)]
pub(super) struct BlockingJobs {
    /// Whether the caller runs the jobs, instead of the replica.
    external: bool,
    /// Whether the caller also runs the jobs of a catch-up.
    has_workers: bool,
    /// The job that the last operation created, until it is taken.
    next: Option<BlockingJob>,
    /// The number of jobs created so far, which numbers them.
    count: u64,
    /// The number and purpose of each job whose result is still needed.
    wanted: Vec<(u64, Purpose)>,
    /// The serialized size of the opaque state when it was last written or read.
    bytes: u64,
}

impl BlockingJob {
    /// Runs the job. Blocks for as long as the machine serializes or deserializes its state, or for
    /// some milliseconds for any other job.
    pub fn run(&mut self) {
        self.run_pausing(|| {});
    }

    /// As [`Self::run`], and calls `pause` between the slices of a provider's long work.
    pub(crate) fn run_pausing(&mut self, pause: fn()) {
        match &mut self.0 {
            Work::Opaque(job) => job.run(),
            Work::Chunk(job) => job.run(),
            Work::Compare(job) => job.run(),
            Work::Gather(job) => job.run(),
            Work::Scan(job) => job.run(pause),
            Work::Read(job) => job.run(),
        }
    }

    pub(crate) fn kind(&self) -> JobKind {
        match &self.0 {
            Work::Opaque(_) => JobKind::Opaque,
            Work::Chunk(_) => JobKind::Verifying,
            Work::Compare(_) | Work::Gather(_) => JobKind::Comparing,
            Work::Scan(_) | Work::Read(_) => JobKind::Serving,
        }
    }

    /// Returns true if no other operation may run until this job has finished.
    pub fn is_awaited(&self) -> bool {
        matches!(&self.0, Work::Opaque(job) if matches!(job.purpose, Purpose::Install { .. }))
    }

    /// Returns the chunk that the job verifies, if it is such a job.
    pub fn chunk(&self) -> Option<&Bytes> {
        match &self.0 {
            Work::Chunk(job) => Some(&job.chunk),
            Work::Compare(job) => Some(&job.chunk),
            _ => None,
        }
    }

    /// Returns the machine's error or panic message, if the job has failed.
    pub fn failure(&self) -> Option<&str> {
        match &self.0 {
            Work::Opaque(job) => Some(job.done.as_ref()?.as_ref().err()?),
            _ => None,
        }
    }
}

impl OpaqueJob {
    fn run(&mut self) {
        let work = || match self.purpose {
            Purpose::Install { .. } => self.kind.wake(&self.tree),
            Purpose::Cut { .. } | Purpose::Gather { .. } => self.tree.written(),
        };
        self.done = Some(caught(work));
        // The job's clone of the state may be large, so free it here and not on the driver's task.
        self.tree.set_opaque(None);
    }
}

impl BlockingJobs {
    /// Returns the number of slices that one operation runs of its long work.
    pub(super) fn slices(&self) -> usize {
        if self.has_workers {
            limits::JOB_SLICES
        } else {
            1
        }
    }

    /// Discards the pending job of a snapshot that has been dropped.
    pub(super) fn forget(&mut self, forgotten: Cursor) {
        let is_of = |it: &Purpose| matches!(it, Purpose::Cut { anchor } if *anchor == forgotten);
        self.wanted.retain(|(_, purpose)| !is_of(purpose));
    }

    /// Discards the pending job of a catch-up that has ended.
    pub(super) fn abandon(&mut self, over: SessionId) {
        let is_of = |it: &Purpose| matches!(it, Purpose::Gather { session } if *session == over);
        self.wanted.retain(|(_, purpose)| !is_of(purpose));
    }

    /// Discards all pending jobs, because another history begins.
    pub(super) fn begin(&mut self) {
        self.wanted.clear();
        (self.next, self.bytes) = (None, 0);
    }

    /// Returns the approximate serialized size of the opaque state.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Replica {
    /// Makes the caller run blocking jobs. By default, each operation runs its own.
    #[must_use]
    pub fn with_blocking_jobs(mut self) -> Self {
        self.jobs.external = true;
        self
    }

    /// Makes the caller run the jobs of a catch-up too.
    pub(crate) fn use_workers(&mut self) {
        self.jobs.has_workers = true;
    }

    /// Takes the job that the last operation created. Call this after every operation.
    ///
    /// Run the job, and pass it to [`Replica::finish`] to get the operation's reply.
    pub fn take_blocking_job(&mut self) -> Option<BlockingJob> {
        self.jobs.next.take()
    }

    /// Takes back a finished job, and returns its operation's reply if that is still wanted.
    pub fn finish(&mut self, job: BlockingJob) -> Option<StateDone> {
        let reply = match job.0 {
            Work::Opaque(job) => return self.finish_opaque(*job),
            Work::Chunk(job) => self.finish_chunk(*job),
            Work::Compare(job) => Some(self.finish_compare(*job)),
            Work::Gather(job) => Some(self.finish_gather(*job)),
            Work::Scan(job) => Some(self.finish_scan(*job)),
            Work::Read(job) => self.finish_read(*job),
        };
        reply.filter(|_| !self.failed)
    }

    /// Hands out `work` as a job if there are workers. Otherwise runs it and returns its reply.
    pub(super) fn start(&mut self, work: Work) -> Option<StateDone> {
        let mut job = BlockingJob(work);
        if self.jobs.has_workers {
            self.jobs.next = Some(job);
            return None;
        }
        job.run();
        self.finish(job)
    }

    fn finish_opaque(&mut self, job: OpaqueJob) -> Option<StateDone> {
        let OpaqueJob {
            number,
            purpose,
            tree,
            done,
            ..
        } = job;
        let wanted = &mut self.jobs.wanted;
        let place = wanted.iter().position(|(other, _)| *other == number);
        let done = place.map(|place| wanted.remove(place)).and(done);
        let answer = done.map(|done| match purpose {
            Purpose::Cut { anchor } => {
                let Ok(written) = done else {
                    return StateDone::NotCut { anchor };
                };
                self.jobs.bytes = written.bytes().saturating_sub(tree.bytes());
                self.keep_snapshot(anchor, written)
            }
            Purpose::Gather { session } => {
                self.drop_local_index();
                let local_index = self.new_local_index(done.as_ref().unwrap_or(&tree));
                self.local_index = Some((session, local_index));
                StateDone::Gathered {
                    session,
                    more: true,
                    any: true,
                }
            }
            Purpose::Install { session, anchor } => match done {
                Ok(awake) => {
                    let restored = self.replace_state_at(anchor, awake).map(Box::new);
                    self.jobs.bytes = tree.bytes().saturating_sub(self.state.bytes());
                    StateDone::Installed { session, restored }
                }
                Err(text) => self.fail(text),
            },
        });
        self.drop_queue.defer_drop(tree);
        answer
    }

    /// Runs the job that the last operation created, unless the caller runs jobs.
    pub(super) fn run_job(&mut self, done: Option<StateDone>) -> Option<StateDone> {
        if self.jobs.external {
            return done;
        }
        match self.take_blocking_job() {
            Some(mut job) => {
                job.run();
                self.finish(job)
            }
            None => done,
        }
    }

    /// Takes a snapshot of the current state, to serve to other peers.
    pub(super) fn cut(&mut self, anchor: Cursor) -> Option<StateDone> {
        debug_assert_eq!(anchor, self.applied, "a snapshot is of the present state");
        let tree = self.tree().fork();
        match self.machine.opaque() {
            Some(kind) => self.queue_job(Purpose::Cut { anchor }, kind, tree),
            None => Some(self.keep_snapshot(anchor, tree)),
        }
    }

    /// Continues to build the local node index. An opaque state is serialized first.
    pub(super) fn gather_written(&mut self, session: SessionId) -> Option<StateDone> {
        let begun = self
            .local_index
            .as_ref()
            .is_some_and(|(of, _)| *of == session);
        let kind = self.machine.opaque().filter(|_| !begun);
        let Some(kind) = kind else {
            return self.gather(session);
        };
        let purpose = Purpose::Gather { session };
        if self.jobs.wanted.iter().any(|(_, it)| *it == purpose) {
            // The core has repeated its request while the job is still running.
            return None;
        }
        let tree = self.tree().fork();
        self.queue_job(purpose, kind, tree)
    }

    /// Replaces the state with the restored one. An opaque state is deserialized first.
    pub(super) fn install_read(&mut self, session: SessionId) -> Option<StateDone> {
        let assembled = self.install(session);
        let restored = match (self.machine.opaque(), assembled) {
            (Some(kind), Some((anchor, tree))) if tree.has_opaque() => {
                return self.queue_job(Purpose::Install { session, anchor }, kind, tree);
            }
            (None, Some((anchor, tree))) => self.replace_state_at(anchor, tree),
            _ => None,
        };
        Some(StateDone::Installed {
            session,
            restored: restored.map(Box::new),
        })
    }

    /// Returns `tree` with its opaque state deserialized, or `None` if that fails.
    pub(super) fn awake(&mut self, tree: Tree) -> Option<Tree> {
        let Some(kind) = self.machine.opaque().filter(|_| !tree.is_awake()) else {
            return Some(tree);
        };
        let awake = caught(|| kind.wake(&tree)).ok();
        let left = awake.as_ref().map_or(tree.bytes(), Tree::bytes);
        self.jobs.bytes = tree.bytes() - left;
        self.drop_queue.defer_drop(tree);
        awake
    }

    /// Returns the initial state of a history.
    pub(super) fn beginning(&self, genesis: GenesisId) -> Tree {
        let tree = Tree::new(salt(genesis));
        match self.machine.opaque() {
            Some(kind) => kind.begin(tree),
            None => tree,
        }
    }

    /// Returns the part of a state that is equal on every peer. An opaque state is serialized if
    /// its bytes are canonical, and is dropped otherwise.
    pub(super) fn comparable(&self, tree: Tree) -> Tree {
        match self.machine.opaque() {
            Some(kind) if kind.is_canonical() => {
                tree.written().unwrap_or_else(|_| tree.without_opaque())
            }
            Some(_) => tree.without_opaque(),
            None => tree,
        }
    }

    /// Discards the state after the machine has failed.
    pub(super) fn fail(&mut self, text: String) -> StateDone {
        let at = self.applied;
        // No reader may see a partly applied entry.
        self.begin(GenesisId([0; 16]));
        self.take_changes();
        self.failed = true;
        StateDone::Failed { at, text }
    }

    fn queue_job(&mut self, purpose: Purpose, kind: OpaqueKind, tree: Tree) -> Option<StateDone> {
        let jobs = &mut self.jobs;
        jobs.count += 1;
        jobs.wanted.push((jobs.count, purpose));
        jobs.next = Some(BlockingJob(Work::Opaque(Box::new(OpaqueJob {
            number: jobs.count,
            purpose,
            kind,
            tree,
            done: None,
        }))));
        None
    }
}

/// Runs a machine's serialization code, and converts an error or a panic into its message.
fn caught(work: impl FnOnce() -> io::Result<Tree>) -> Result<Tree, String> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(done) => done.map_err(|error| cut_text(&error.to_string())),
        Err(panic) => Err(panic_message(panic.as_ref())),
    }
}

/// Returns a panic's message, truncated to `FAILURE_TEXT` bytes.
pub(super) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied());
    cut_text(text.unwrap_or("a panic without a message"))
}

fn cut_text(text: &str) -> String {
    let mut end = text.len().min(FAILURE_TEXT);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}
