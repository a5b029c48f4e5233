//! Blocking jobs: serialization and deserialization of opaque state, which are O(state size).
//!
//! All other work of a replica is bounded or sliced. A machine writes its state in one call, which
//! takes seconds for gigabytes and would delay writes and heartbeats. Three operations therefore
//! have two halves for an opaque state. The replica forks or assembles the state and hands out a
//! [`BlockingJob`]. The caller runs the job on any thread and returns it to get the reply.
//!
//! | Operation | The job |
//! |---|---|
//! | `Cut` | serializes the state; later operations continue meanwhile |
//! | the first `Gather` | the same |
//! | `Install` | deserializes the state; no other operation may run until it ends |
//!
//! [`crate::StateHost`] turns jobs on. A bare replica runs each job inside its operation. A job
//! gets no reply if its snapshot, catch-up or history was dropped while it ran.

use std::{
    any::Any,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
};

use quorate_core::{Cursor, GenesisId, SessionId, StateDone, limits::FAILURE_TEXT};

use super::{Replica, Snapshot, salt};
use crate::tree::{OpaqueKind, Tree};

/// Work on an opaque state that is to be done beside whatever else a driver does.
#[derive(Clone, Debug)]
pub struct BlockingJob {
    number: u64,
    purpose: Purpose,
    kind: OpaqueKind,
    tree: Tree,
    /// What came of it.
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
    /// Whether whoever drives the replica runs them.
    external: bool,
    /// What is to be run next.
    next: Option<BlockingJob>,
    /// How many there were.
    count: u64,
    /// What is still wanted, by number.
    wanted: Vec<(u64, Purpose)>,
    /// How many bytes the opaque state had when it was last written or read.
    bytes: u64,
}

impl BlockingJob {
    /// Does the work; blocks for as long as the machine takes to write or read its state.
    pub fn run(&mut self) {
        let work = || match self.purpose {
            Purpose::Install { .. } => self.kind.wake(&self.tree),
            Purpose::Cut { .. } | Purpose::Gather { .. } => self.tree.written(),
        };
        self.done = Some(caught(work));
        // It may be large, too, and was cloned for this alone.
        self.tree.set_opaque(None);
    }

    /// Tells whether nothing else may be done to the state before this is.
    pub fn is_awaited(&self) -> bool {
        matches!(self.purpose, Purpose::Install { .. })
    }

    /// Returns what the machine said that could not do it.
    pub fn failure(&self) -> Option<&str> {
        let failed = self.done.as_ref()?.as_ref().err()?;
        Some(failed)
    }
}

impl BlockingJobs {
    /// Drops what is under way for a snapshot that is forgotten.
    pub(super) fn forget(&mut self, forgotten: Cursor) {
        let is_of = |it: &Purpose| matches!(it, Purpose::Cut { anchor } if *anchor == forgotten);
        self.wanted.retain(|(_, purpose)| !is_of(purpose));
    }

    /// Drops what is under way for a catch-up that is over.
    pub(super) fn abandon(&mut self, over: SessionId) {
        let is_of = |it: &Purpose| matches!(it, Purpose::Gather { session } if *session == over);
        self.wanted.retain(|(_, purpose)| !is_of(purpose));
    }

    /// Drops all that is under way: the state is of another history.
    pub(super) fn begin(&mut self) {
        self.wanted.clear();
        (self.next, self.bytes) = (None, 0);
    }

    /// Returns how many bytes the opaque state has, about.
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

    /// Takes the job that the last operation created. Call this after every operation.
    ///
    /// [`Replica::finish`] has the operation's answer once it was run.
    pub fn take_blocking_job(&mut self) -> Option<BlockingJob> {
        self.jobs.next.take()
    }

    /// Takes back a finished job, and returns its operation's reply if that is still wanted.
    pub fn finish(&mut self, job: BlockingJob) -> Option<StateDone> {
        let BlockingJob {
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
                    let restored = self.stand_at(anchor, awake).map(Box::new);
                    self.jobs.bytes = tree.bytes().saturating_sub(self.state.bytes());
                    StateDone::Installed { session, restored }
                }
                Err(text) => self.fail(text),
            },
        });
        self.drop_queue.defer_drop(tree);
        answer
    }

    /// Runs what an operation has left, unless whoever drives this replica does.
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

    /// Keeps the present state to be served.
    pub(super) fn cut(&mut self, anchor: Cursor) -> Option<StateDone> {
        debug_assert_eq!(anchor, self.applied, "a snapshot is of the present state");
        let tree = self.tree().fork();
        match self.machine.opaque() {
            Some(kind) => self.queue_job(Purpose::Cut { anchor }, kind, tree),
            None => Some(self.keep_snapshot(anchor, tree)),
        }
    }

    fn keep_snapshot(&mut self, anchor: Cursor, tree: Tree) -> StateDone {
        let (items, bytes) = (tree.len(), tree.bytes());
        let digesting = Some(tree.digesting());
        let snapshot = Snapshot {
            tree,
            digesting,
            weighing: None,
        };
        if let Some(before) = self.snapshots.insert(anchor, snapshot) {
            self.drop_queue.defer_drop(before.tree);
        }
        StateDone::Cut {
            anchor,
            items,
            bytes,
        }
    }

    /// Makes a slice of the state ready to be found again, or has it written first.
    pub(super) fn gather_written(&mut self, session: SessionId) -> Option<StateDone> {
        let begun = self
            .local_index
            .as_ref()
            .is_some_and(|(of, _)| *of == session);
        let kind = self.machine.opaque().filter(|_| !begun);
        let Some(kind) = kind else {
            return Some(self.gather(session));
        };
        let purpose = Purpose::Gather { session };
        if self.jobs.wanted.iter().any(|(_, it)| *it == purpose) {
            // Asked again, because it takes long.
            return None;
        }
        let tree = self.tree().fork();
        self.queue_job(purpose, kind, tree)
    }

    /// Puts the restored state in the place of this one, or has it read first.
    pub(super) fn install_read(&mut self, session: SessionId) -> Option<StateDone> {
        let assembled = self.install(session);
        let restored = match (self.machine.opaque(), assembled) {
            (Some(kind), Some((anchor, tree))) if tree.has_opaque() => {
                return self.queue_job(Purpose::Install { session, anchor }, kind, tree);
            }
            (None, Some((anchor, tree))) => self.stand_at(anchor, tree),
            _ => None,
        };
        Some(StateDone::Installed {
            session,
            restored: restored.map(Box::new),
        })
    }

    /// Returns a tree with its opaque state awake; nothing if that cannot be read.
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

    /// Returns the state with which a history begins.
    pub(super) fn beginning(&self, genesis: GenesisId) -> Tree {
        let tree = Tree::new(salt(genesis));
        match self.machine.opaque() {
            Some(kind) => kind.begin(tree),
            None => tree,
        }
    }

    /// Returns what of a tree is the same on every peer, without anything that is not written.
    pub(super) fn comparable(&self, tree: Tree) -> Tree {
        match self.machine.opaque() {
            Some(kind) if kind.is_canonical() => {
                tree.written().unwrap_or_else(|_| tree.without_opaque())
            }
            Some(_) => tree.without_opaque(),
            None => tree,
        }
    }

    /// Loses the state: the machine has failed with it.
    pub(super) fn fail(&mut self, text: String) -> StateDone {
        let at = self.applied;
        // Half an entry must not be seen by anybody.
        self.begin(GenesisId([0; 16]));
        self.take_changes();
        self.failed = true;
        StateDone::Failed { at, text }
    }

    fn queue_job(&mut self, purpose: Purpose, kind: OpaqueKind, tree: Tree) -> Option<StateDone> {
        let jobs = &mut self.jobs;
        jobs.count += 1;
        jobs.wanted.push((jobs.count, purpose));
        jobs.next = Some(BlockingJob {
            number: jobs.count,
            purpose,
            kind,
            tree,
            done: None,
        });
        None
    }
}

/// Has a machine write or read; returns what it said if it could not.
fn caught(work: impl FnOnce() -> io::Result<Tree>) -> Result<Tree, String> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(done) => done.map_err(|error| cut_text(&error.to_string())),
        Err(panic) => Err(said(panic.as_ref())),
    }
}

/// Returns what a panic said, as far as it is text, cut to its limit.
pub(super) fn said(panic: &(dyn Any + Send)) -> String {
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
