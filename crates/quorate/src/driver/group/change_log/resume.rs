//! Routing of subscriptions on a durable peer: to the live feed, to a replay, or to a wait.
//!
//! [`ChangeLog`] buffers only recent changes, and none from before the checkpoint that the peer
//! started from. An older cursor is reproducible if the log reaches back to a checkpoint at or
//! before that cursor, or to the first entry. The driver only selects the starting point and
//! shares its log; a task in `replay` does the work.
//!
//! A subscription waits while the peer recovers. Before the checkpoint is loaded the driver cannot
//! tell what is reproducible, and re-applying the log could overflow a live subscriber's queue.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};

use quorate_core::{Cursor, GroupId, GroupView, unstable::readable_base};
use quorate_state::Machine;
use quorate_vault::CheckpointId;
use tokio::sync::{Semaphore, oneshot, watch};

use super::{
    ChangeLog,
    replay::{Reader, ReplayContext},
};
use crate::{
    base::position::Position,
    base::prefixes::Prefixes,
    base::stored_tree,
    limits::{QUEUED_REPLAYS, RUNNING_REPLAYS},
    mailbox::{
        replay::{Resume, Resumed, Start},
        shared::Shared,
    },
    model::{
        changes::{ChangesError, Since, Subscribed, Subscription},
        checkpoints::Checkpoints,
        evicted_log::EvictedLog,
        log_segment::Segment,
    },
};

/// A request for changes that the driver has not answered yet.
#[derive(Debug)]
pub(crate) enum Pending {
    /// A new subscriber.
    Subscribe {
        prefixes: Prefixes,
        since: Since,
        reply: oneshot::Sender<Subscribed>,
    },
    /// A replay that is ready for its next step.
    Resume(Box<Resume>),
}

/// How far the peer's recovery has come.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecoveryStage {
    /// The latest checkpoint is still being loaded.
    pub(crate) loading: bool,
    /// The state has caught up with a leader since the peer started.
    pub(crate) caught_up: bool,
}

enum Route {
    /// [`ChangeLog`] serves the request from memory, or refuses it.
    Memory,
    Wait,
    Replay(Position, Start),
    Refuse(ChangesError),
}

/// The replays of one group on a durable peer.
#[derive(Debug)]
pub(crate) struct Replays {
    context: Arc<ReplayContext>,
    checkpoints: watch::Receiver<Checkpoints>,
    /// Identifies the checkpoints that this machine can load.
    fingerprints: [String; 2],
    /// Checkpoints that a replay could not load; no later replay tries them.
    unusable: BTreeSet<CheckpointId>,
    /// One permit for each subscriber that is in a replay or waits for one.
    admitted: Arc<Semaphore>,
    waiting: Vec<Pending>,
    evicted: EvictedLog,
}

impl Replays {
    /// Prepares replays from the vaults under `vaults`, whose contents `checkpoints` lists.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        group: GroupId,
        machine: Arc<dyn Machine>,
        vaults: PathBuf,
        checkpoints: watch::Receiver<Checkpoints>,
        evicted: EvictedLog,
    ) -> Self {
        Self {
            fingerprints: stored_tree::fingerprints(machine.name()),
            context: Arc::new(ReplayContext {
                shared: Arc::clone(shared),
                group,
                machine,
                vaults,
                slots: Arc::new(Semaphore::new(RUNNING_REPLAYS)),
                is_large: false.into(),
                retained: Default::default(),
                queued: Default::default(),
            }),
            checkpoints,
            unusable: BTreeSet::new(),
            admitted: Arc::new(Semaphore::new(QUEUED_REPLAYS)),
            waiting: Vec::new(),
            evicted,
        }
    }

    /// Lets replays run one at a time while the state is above a quarter of its quota. A quota that
    /// fits the memory leaves room for only one more copy of a large state.
    pub(crate) fn fit(&self, state_bytes: u64, quota: Option<u64>) {
        let is_large = quota.is_some_and(|quota| state_bytes > quota / 4);
        self.context.is_large.store(is_large, Ordering::Relaxed);
    }

    /// Answers the waiting requests that can be answered now.
    pub(crate) fn retry(
        &mut self,
        history: &mut ChangeLog,
        view: &GroupView<'_>,
        at: RecoveryStage,
    ) {
        for pending in std::mem::take(&mut self.waiting) {
            self.serve(pending, history, view, at);
        }
    }

    /// Answers a request, or keeps it for [`Self::retry`].
    pub(crate) fn serve(
        &mut self,
        pending: Pending,
        history: &mut ChangeLog,
        view: &GroupView<'_>,
        at: RecoveryStage,
    ) {
        match pending {
            Pending::Subscribe { reply, .. } if reply.is_closed() => {}
            Pending::Subscribe {
                prefixes,
                since,
                reply,
            } => {
                let answer = match self.route(since, false, history, view, at) {
                    Route::Memory => history.subscribe(prefixes, since).map(Subscription::Live),
                    Route::Replay(after, _) => self.spawn(prefixes, after),
                    Route::Refuse(error) => Err(error),
                    Route::Wait if self.waiting.len() >= QUEUED_REPLAYS => Err(TOO_MANY),
                    Route::Wait => {
                        return self.waiting.push(Pending::Subscribe {
                            prefixes,
                            since,
                            reply,
                        });
                    }
                };
                // A subscriber that has gone needs no answer.
                drop(reply.send(answer));
            }
            Pending::Resume(resume) if resume.reply.is_closed() => {}
            Pending::Resume(mut resume) => {
                if let Some(id) = resume.unusable.take() {
                    self.exclude(id);
                }
                let since = Since::Position(resume.after);
                let answer = match self.route(since, resume.has_state, history, view, at) {
                    Route::Memory => {
                        (history.subscribe_all(&resume.prefixes, since)).map(Resumed::Live)
                    }
                    Route::Replay(after, start) => {
                        let from = match &start {
                            Start::Held => after.cursor,
                            Start::Empty => Cursor::ZERO,
                            Start::Checkpoint(checkpoint) => checkpoint.about.cursor,
                        };
                        Ok(Resumed::Log(
                            start,
                            Segment::of(view, &self.evicted, from.index),
                        ))
                    }
                    Route::Refuse(error) => Err(error),
                    // `admitted` bounds the number of these requests.
                    Route::Wait => return self.waiting.push(Pending::Resume(resume)),
                };
                drop(resume.reply.send(answer));
            }
        }
    }

    fn route(
        &self,
        since: Since,
        has_state: bool,
        history: &ChangeLog,
        view: &GroupView<'_>,
        at: RecoveryStage,
    ) -> Route {
        if since == Since::Now || view.poisoned.is_some() {
            return Route::Memory;
        }
        if at.loading {
            return Route::Wait;
        }
        // A subscriber must be live before a snapshot is installed, to get the differences.
        let reapplies =
            !at.caught_up && view.applied.index < view.last.index && view.session().is_none();
        match (history.begins(since), history.genesis) {
            (Ok(_), _) if reapplies => Route::Wait,
            (Err(ChangesError::Forgotten { asked, first }), Some(genesis)) => {
                // The core has yet to learn how far the state is, so its log may not match.
                if view.applied.index < first.index {
                    return Route::Wait;
                }
                let after = Position::new(genesis, asked);
                let base = readable_base(view);
                if has_state && base.index <= asked.index {
                    return Route::Replay(after, Start::Held);
                }
                match self.start(asked, base) {
                    Ok(start) => Route::Replay(after, start),
                    Err(oldest) => {
                        let first = oldest.map_or(first, |oldest| oldest.min(first));
                        Route::Refuse(ChangesError::Forgotten { asked, first })
                    }
                }
            }
            _ => Route::Memory,
        }
    }

    /// Returns the newest state at or before `asked` that a log starting after `base` continues.
    /// If there is none, the error holds the oldest cursor that has such a state.
    fn start(&self, asked: Cursor, base: Cursor) -> Result<Start, Option<Cursor>> {
        let kept = Arc::clone(&self.checkpoints.borrow().kept);
        let usable = kept.iter().filter(|checkpoint| {
            checkpoint.about.cursor.index >= base.index
                && self.fingerprints.contains(&checkpoint.about.fingerprint)
                && !self.unusable.contains(&checkpoint.id)
        });
        let earlier = usable
            .clone()
            .filter(|checkpoint| checkpoint.about.cursor.index <= asked.index);
        match earlier.max_by_key(|checkpoint| checkpoint.about.cursor.index) {
            Some(checkpoint) => Ok(Start::Checkpoint(Box::new(checkpoint.clone()))),
            None if base == Cursor::ZERO => Ok(Start::Empty),
            None => Err(usable.map(|checkpoint| checkpoint.about.cursor).min()),
        }
    }

    /// Excludes a checkpoint from replays, and forgets excluded checkpoints that were deleted.
    fn exclude(&mut self, id: CheckpointId) {
        let kept = Arc::clone(&self.checkpoints.borrow().kept);
        let is_listed = |id: &CheckpointId| kept.iter().any(|checkpoint| checkpoint.id == *id);
        self.unusable.retain(is_listed);
        self.unusable.insert(id);
    }

    fn spawn(&self, prefixes: Prefixes, after: Position) -> Subscribed {
        if self.admitted.available_permits() == 0 {
            self.context.prune();
        }
        let admitted = Arc::clone(&self.admitted).try_acquire_owned();
        let (reader, replayed) = Reader::new(prefixes, after, admitted.map_err(|_| TOO_MANY)?);
        self.context.enqueue(reader);
        Ok(Subscription::Replay(replayed))
    }
}

const TOO_MANY: ChangesError = ChangesError::TooManyReplays {
    limit: QUEUED_REPLAYS,
};
