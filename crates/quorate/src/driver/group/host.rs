//! One group at work: its state, and those who watch it.

mod readiness;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use chrono::{DateTime, Utc};
use quorate_core::{
    Bootstrap, Cursor, DivergenceState, Event, GroupEvent, GroupView, Index, MemberView, Now,
    OpenGroup, Reply, RequestId, StateDone, StateOp, Verdict,
};
use quorate_net::rendezvous::{BootstrapGuard, BootstrapLock};
use quorate_state::{BlockingJob, Fork, Machine, Replica, tree::Tree};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, watch},
    task::JoinHandle,
    time::Instant,
};

use self::readiness::Readiness;
use super::{
    change_log::{ChangeLog, Pending, Recovery, Replays},
    jobs::{BlockingJobs, judge_fork},
    staging::Staging,
};
use crate::{
    base::{
        broadcast::{Broadcast, Limit},
        clock::{self, Clock},
        replacement::Replacement,
    },
    data_dir::STAGING,
    driver::{
        checkpoint::task::{CheckpointTask, Counted, Outcome},
        trace,
    },
    limits::{SUBMITTED_COMMANDS, SUBSCRIBER_EVENTS},
    mailbox::{group_shared::GroupShared, shared::Shared},
    model::{
        changes::Subscription,
        checkpoints::CheckpointHandle,
        event::EventsSubscriber,
        meter::Meter,
        peers::PeerStatus,
        progress::Sessions,
        query::{Answer, Query},
        snapshot::{Published, Snapshot},
        status::{GroupStatus, Shown},
    },
};

/// One group at work.
#[derive(Debug)]
pub(in crate::driver) struct Host {
    group_shared: Arc<GroupShared>,
    status: watch::Sender<GroupStatus>,
    replica: Replica,
    jobs: BlockingJobs,
    /// Keeps its checkpoints, if there are any.
    checkpoint_task: Option<CheckpointTask>,
    /// Keeps what comes of a catch-up, if there is a disk.
    staging: Option<Staging>,
    /// What the keeper is to do before anything else happens to the state.
    waits: Option<Waits>,
    /// What the peer has asked of the state and is not done.
    asked: VecDeque<StateOp>,
    /// Whether this turn's slice of long work is done.
    sliced: bool,
    feed: Broadcast<Event, ()>,
    change_log: ChangeLog,
    /// Reproduces older changes than `history` has, if there is a disk.
    replays: Option<Replays>,
    readiness: Readiness,
    /// Local reads that wait in the core because the state was not ready; the core bounds them.
    deferred: BTreeSet<RequestId>,
    sessions: Sessions,
    meter: Meter,
    items: u64,
    bytes: u64,
    /// Commands that led to the state; nothing if it came from others, who do not tell.
    commands: Option<u64>,
    /// Whether this peer takes no part in the group any more.
    poisoned: bool,
    /// Whether the state is known to be the wrong one.
    outvoted: bool,
    /// Whether the log starts behind a state that only a checkpoint or the others have.
    pruned: bool,
    /// Held as long as this peer has the group open and its seat, if it may found it.
    founder: Option<BootstrapLock>,
}

/// What a group's state waits for.
#[derive(Debug)]
enum Waits {
    /// Where it begins.
    Found,
    /// That it is kept, before this is answered.
    Kept(StateDone),
    /// That it is read.
    Read,
}

impl Host {
    pub(in crate::driver) fn new(
        shared: &Arc<Shared>,
        jobs: BlockingJobs,
        open: &OpenGroup,
        machine: Arc<dyn Machine>,
        checkpoint_task: Option<(CheckpointTask, CheckpointHandle)>,
    ) -> Self {
        let (checkpoint_task, checkpoints) = checkpoint_task.unzip();
        let (label, form) = (open.key.label(), open.form);
        let group = jobs.group;
        let mut status = GroupStatus::new(shared.peer, group, form);
        if shared.succeeds {
            (status.form, status.succeeds) = (Bootstrap::Join, true);
        }
        let (sender, status) = watch::channel(status);
        let durable = shared.disk.clone().zip(checkpoints.as_ref());
        let replays = durable.map(|(vaults, checkpoint_handle)| {
            Replays::new(
                shared,
                group,
                Arc::clone(&machine),
                vaults,
                checkpoint_handle.shown.clone(),
            )
        });
        let group_shared = GroupShared {
            group,
            label: label.to_owned(),
            status,
            published: Published::default(),
            checkpoints,
            feeding: Arc::new(Semaphore::new(SUBMITTED_COMMANDS)),
        };
        let machine = crate::model::alarm::RowAlarm::new(&shared.meters, label).watching(machine);
        let mut replica = Replica::new(machine).with_blocking_jobs();
        replica.watch(true);
        Self {
            group_shared: Arc::new(group_shared),
            status: sender,
            replica,
            jobs,
            checkpoint_task,
            staging: shared.data_dir().map(|dir| Staging::new(dir.join(STAGING))),
            waits: None,
            asked: VecDeque::new(),
            sliced: false,
            feed: Broadcast::new(Limit {
                items: SUBSCRIBER_EVENTS,
                bytes: usize::MAX,
            }),
            change_log: ChangeLog::default(),
            replays,
            readiness: Readiness::default(),
            deferred: BTreeSet::new(),
            sessions: Sessions::default(),
            meter: Meter::new(&shared.meters, label),
            items: 0,
            bytes: 0,
            commands: Some(0),
            poisoned: false,
            outvoted: false,
            pruned: false,
            founder: None,
        }
    }

    /// Keeps the right to found the group.
    pub(in crate::driver) fn keep(&mut self, lock: BootstrapLock) {
        self.founder = Some(lock);
    }

    /// Takes note of which other data directory has a history of the group, if one has.
    pub(in crate::driver) fn reminded(&mut self, of: Option<BootstrapGuard>) {
        self.status.send_modify(|status| status.elsewhere = of);
    }

    pub(in crate::driver) fn group_shared(&self) -> Arc<GroupShared> {
        Arc::clone(&self.group_shared)
    }

    /// Takes note of whether the log starts behind a state, before that is begun.
    pub(in crate::driver) fn note_pruned(&mut self, pruned: bool) {
        self.pruned = pruned;
    }

    /// Queues an operation on the state.
    pub(in crate::driver) fn ask(&mut self, op: StateOp) {
        // What is being kept is of a history that is over, or of a state that is lost.
        if let (StateOp::Begin { .. }, Some(checkpoint_task)) = (&op, &self.checkpoint_task) {
            checkpoint_task.abandon();
        }
        if matches!(op, StateOp::Begin { .. }) {
            self.readiness.suspend();
            self.group_shared.published.take_back();
        }
        self.asked.push_back(op);
    }

    pub(in crate::driver) fn is_idle(&self) -> bool {
        self.waits.is_some() || self.asked.is_empty()
    }

    pub(in crate::driver) fn begin_turn(&mut self) {
        self.sliced = false;
    }

    /// Does the next operation; nothing if there is none to be done in this turn, else its answer.
    pub(in crate::driver) fn work(&mut self) -> Option<Option<StateDone>> {
        if self.waits.is_some() {
            return None;
        }
        let slice = matches!(
            self.asked.front()?,
            StateOp::Hash { .. } | StateOp::Weigh { .. } | StateOp::Gather { .. } | StateOp::Sweep
        );
        if slice && self.sliced {
            return None;
        }
        self.sliced |= slice;
        let op = self.asked.pop_front()?;
        if let (StateOp::Begin { genesis }, Some(checkpoint_task)) = (&op, &self.checkpoint_task)
            && checkpoint_task.begin(*genesis, self.pruned)
        {
            self.waits = Some(Waits::Found);
            return Some(None);
        }
        let done = self.run(op, None, Index(0));
        Some(self.see_to_checkpoint(done))
    }

    /// Does an operation; a state that begins does so from `kept`, though `newest` may be newer.
    fn run(&mut self, op: StateOp, kept: Option<Counted>, newest: Index) -> Option<StateDone> {
        if matches!(
            op,
            StateOp::Begin { .. } | StateOp::Apply { .. } | StateOp::Install { .. }
        ) {
            self.group_shared.published.take_back();
        }
        let before = self.keep_what_is_replaced(&op);
        let begun = match &op {
            StateOp::Begin { genesis } => Some(*genesis),
            _ => None,
        };
        let chunk = self.note_restore(&op);
        let began = Instant::now();
        let applies = matches!(op, StateOp::Apply { .. });
        let forks = matches!(op, StateOp::Cut { .. } | StateOp::Checkpoint { .. });
        let known = self.replica.applied();
        let (kept, led) = kept.map(|it| (it.fork, it.commands)).unzip();
        let commands = commands_of(&op);
        let done = match begun {
            Some(genesis) => Some(self.replica.begin_from(genesis, kept, newest)),
            None => self.replica.execute(op),
        };
        if applies {
            self.meter.applied(began.elapsed());
        }
        if forks {
            judge_fork(&self.group_shared.label, began.elapsed());
        }
        if let Some(job) = self.replica.take_blocking_job() {
            if job.is_awaited() {
                self.waits = Some(Waits::Read);
            }
            self.jobs.start(job);
            return done;
        }
        if let Some(genesis) = begun {
            let restored = match &done {
                Some(StateDone::Begun { restored, .. }) => restored.as_deref(),
                _ => None,
            };
            (self.items, self.bytes) = restored.map_or((0, 0), |it| (it.items, it.bytes));
            self.commands = restored.map_or(Some(0), |_| led.flatten());
            let anchor = restored.map_or(Cursor::ZERO, |it| it.anchor);
            let replaced = self.replaced(before);
            self.change_log.begin(genesis, anchor, replaced);
            return done;
        }
        let is_new = matches!(
            &done,
            Some(StateDone::Verified {
                verdict: Verdict::Kept { .. },
                ..
            })
        );
        if let Some((staging, chunk)) = self.staging.as_mut().zip(chunk.filter(|_| is_new)) {
            staging.keep(chunk);
        }
        self.note(done.as_ref(), known, before, commands);
        done
    }

    /// Takes an errand back that was run; returns what the peer is told.
    fn finish(&mut self, job: BlockingJob) -> Option<StateDone> {
        let (known, mut before) = (self.replica.applied(), None);
        if job.is_awaited() {
            self.waits = None;
            self.group_shared.published.take_back();
            before = self.watched_state();
        }
        let done = self.replica.finish(job);
        self.note(done.as_ref(), known, before, 0);
        self.see_to_checkpoint(done)
    }

    /// Takes note of what has become of the state, which was at `known`.
    fn note(
        &mut self,
        done: Option<&StateDone>,
        known: Cursor,
        before: Option<(Tree, Cursor)>,
        commands: u64,
    ) {
        match done {
            Some(StateDone::Applied { items, bytes, .. }) => {
                if let Some(checkpoint_task) = &self.checkpoint_task {
                    checkpoint_task.note_writes();
                }
                (self.items, self.bytes) = (*items, *bytes);
                self.commands = self.commands.map(|before| before + commands);
                self.change_log.record(self.replica.take_changes());
            }
            Some(StateDone::Failed { .. }) => {
                self.readiness.lost_state(known.index);
                self.change_log.lost_state(known);
            }
            Some(StateDone::Read {
                chunk: Some(chunk), ..
            }) => self.meter.served(chunk.len()),
            Some(StateDone::Installed {
                restored: Some(restored),
                ..
            }) => {
                (self.items, self.bytes) = (restored.items, restored.bytes);
                self.commands = None;
                let replaced = self.replaced(before);
                self.change_log.replace(restored.anchor, replaced);
            }
            _ => {}
        }
    }

    /// Takes note of a snapshot that is to be restored; returns the chunk that comes for it.
    fn note_restore(&mut self, op: &StateOp) -> Option<Bytes> {
        let staging = self.staging.as_mut()?;
        match op {
            StateOp::Restore {
                session,
                items,
                digest,
                genesis,
                ..
            } => {
                staging.begin((*genesis, *session), (*items, *digest));
                None
            }
            StateOp::Verify { chunk, .. } => Some(chunk.clone()),
            _ => None,
        }
    }

    /// Has the keeper keep what is to be kept; holds an answer back that rests on that.
    fn see_to_checkpoint(&mut self, done: Option<StateDone>) -> Option<StateDone> {
        let Some(checkpoint_task) = &self.checkpoint_task else {
            return done;
        };
        if let Some(fork) = self.replica.take_fork() {
            let (anchor, kept) = (fork.anchor, false);
            let commands = self.commands;
            let asked = checkpoint_task.keep(Counted { fork, commands }, false);
            return (!asked).then_some(StateDone::Checkpointed { anchor, kept });
        }
        let installed = match &done {
            Some(StateDone::Installed { restored, .. }) => restored.as_ref(),
            _ => None,
        };
        let Some(anchor) = installed.map(|restored| restored.anchor) else {
            return done;
        };
        let tree = self.replica.tree().clone();
        // A keeper that is gone keeps nothing, and then this is never answered.
        let state = Counted {
            fork: Fork { anchor, tree },
            commands: None,
        };
        checkpoint_task.keep(state, true);
        self.waits = done.map(Waits::Kept);
        None
    }

    /// Takes what the keeper has done; returns what the peer is told.
    pub(in crate::driver) fn kept(&mut self, outcome: Outcome) -> Option<StateDone> {
        let (anchor, kept) = match outcome {
            Outcome::Found {
                genesis,
                state,
                newest,
                staged,
            } => {
                self.waits = None;
                let done = self.run(StateOp::Begin { genesis }, state, newest);
                let (files, begun): (Vec<_>, Vec<_>) = staged.into_iter().unzip();
                begun.into_iter().for_each(|one| self.replica.stage(one));
                if let Some(staging) = &mut self.staging {
                    staging.take_over(files);
                }
                return done;
            }
            Outcome::Written { anchor, kept } => (anchor, kept),
            Outcome::Ran(job) => return self.finish(job),
        };
        let is_this = |waits: &mut Waits| match waits {
            Waits::Kept(StateDone::Installed { restored, .. }) => {
                restored.as_ref().is_some_and(|it| it.anchor == anchor)
            }
            _ => false,
        };
        match self.waits.take_if(is_this) {
            Some(Waits::Kept(done)) => kept.then_some(done),
            _ => Some(StateDone::Checkpointed { anchor, kept }),
        }
    }

    /// Keeps the state that an operation may replace, if anybody watches it; O(1).
    fn keep_what_is_replaced(&mut self, op: &StateOp) -> Option<(Tree, Cursor)> {
        let replaces = matches!(op, StateOp::Begin { .. } | StateOp::Install { .. });
        replaces.then(|| self.watched_state()).flatten()
    }

    /// Returns the state's items, if anybody watches them; O(1).
    fn watched_state(&mut self) -> Option<(Tree, Cursor)> {
        let watched = self.change_log.is_watched();
        watched.then(|| (self.replica.tree().without_opaque(), self.replica.applied()))
    }

    /// What those who watch are told of a state that was replaced by the present one.
    fn replaced(&mut self, before: Option<(Tree, Cursor)>) -> Option<Replacement> {
        let now = (self.replica.tree().without_opaque(), self.replica.applied());
        before.map(|before| Replacement::new(before, now, Handle::current()))
    }

    /// Answers a query from the state as it is, and publishes it for the next ones; not if it is
    /// the state of a newer machine than this one, which would read it wrongly, or if it is lost.
    pub(in crate::driver) fn answer(&mut self, query: &Query) -> Result<Answer, Reply> {
        if let Some(refusal) = self.refusal() {
            return Err(refusal);
        }
        let snapshot = Snapshot::new(self.replica.applied(), self.replica.tree().clone());
        let answer = snapshot.answer(query);
        // Local reads take the published snapshot without asking the driver.
        if self.readiness.is_ready() {
            self.group_shared.published.put(snapshot);
        }
        Ok(answer)
    }

    /// Returns true if a local read must wait, because the state is not ready for it yet.
    pub(in crate::driver) fn defers_local_reads(&self) -> bool {
        !self.readiness.is_ready() && self.refusal().is_none()
    }

    /// Records that `request` is a local read that the core handles as a linearizable one.
    pub(in crate::driver) fn defer(&mut self, request: RequestId) {
        self.deferred.insert(request);
    }

    /// Turns the core's reply to a read into the reader's answer. [`Reply::Unknown`] stands for
    /// [`crate::ReadError::NotCaughtUp`].
    pub(in crate::driver) fn finish_read(
        &mut self,
        request: RequestId,
        reply: Reply,
        query: &Query,
    ) -> Result<Answer, Reply> {
        let is_local = self.deferred.remove(&request);
        match reply {
            Reply::Fresh { .. } => self.answer(query),
            Reply::Unavailable if is_local && self.defers_local_reads() => Err(Reply::Unknown),
            Reply::Unavailable if is_local => self.answer(query),
            refused => Err(refused),
        }
    }

    /// Returns the reason why the state answers no read at all, if there is one.
    fn refusal(&self) -> Option<Reply> {
        if self.poisoned {
            Some(Reply::Closed)
        } else if self.replica.has_failed() || self.outvoted {
            Some(Reply::Unavailable)
        } else if self.replica.version() > *self.replica.machine().versions().end() {
            Some(Reply::TooOld)
        } else {
            None
        }
    }

    pub(in crate::driver) fn subscribe(&mut self) -> EventsSubscriber {
        self.feed.subscribe()
    }

    /// Answers a request for changes, now or at the end of a later turn.
    pub(in crate::driver) fn changes(&mut self, pending: Pending, view: &GroupView<'_>) {
        let recovery = self.recovery();
        if let Some(replays) = &mut self.replays {
            replays.serve(pending, &mut self.change_log, view, recovery);
        } else if let Pending::Subscribe {
            prefix,
            since,
            reply,
        } = pending
        {
            let subscribed = self.change_log.subscribe(prefix, since);
            // A subscriber that has gone needs no answer.
            drop(reply.send(subscribed.map(Subscription::Live)));
        }
    }

    fn recovery(&self) -> Recovery {
        let begins = |op: &StateOp| matches!(op, StateOp::Begin { .. });
        Recovery {
            loading: matches!(self.waits, Some(Waits::Found)) || self.asked.iter().any(begins),
            caught_up: self.readiness.is_ready(),
        }
    }

    pub(in crate::driver) fn tell(&mut self, event: &Event, now: Now) {
        self.feed.push(event, 0, &());
        if let Event::Group { event, .. } = event {
            self.sessions.on_event(event, now.time, Clock::date(now));
            self.meter.on_event(event);
            trace::group(&self.group_shared.label, event);
            // Reads that have waited for this are answered before the turn is shown.
            self.outvoted &= !matches!(event, GroupEvent::DoubtLifted);
            if matches!(event, GroupEvent::Left) {
                // Whoever comes next may found the group anew, should it have ended.
                self.founder = None;
            }
            if matches!(event, GroupEvent::Poisoned { .. }) {
                // It serves nobody any more, not even from memory.
                self.poisoned = true;
                self.group_shared.published.take_back();
            }
        }
        match event {
            Event::PeerRefused { peer, code } => {
                let refused = Some((*peer, *code));
                self.status.send_modify(|status| status.refused = refused);
            }
            Event::Group {
                event: GroupEvent::Diverged { anchor, peer },
                ..
            } => {
                let diverged = Some((*peer, *anchor));
                self.status.send_modify(|status| status.diverged = diverged);
            }
            _ => {}
        }
    }

    /// Takes note of how long a write took that came in here.
    pub(in crate::driver) fn committed(&mut self, after: Duration) {
        self.meter.committed(after);
    }

    /// Shows how the group stands.
    pub(in crate::driver) fn show(
        &mut self,
        view: &GroupView<'_>,
        members: &[MemberView],
        peers: &Arc<[PeerStatus]>,
        now: DateTime<Utc>,
    ) {
        self.outvoted = matches!(view.divergence(), Some((DivergenceState::Outvoted, _)));
        self.readiness.observe(view);
        if self.outvoted || !self.readiness.is_ready() {
            self.group_shared.published.take_back();
        }
        let recovery = self.recovery();
        if let Some(replays) = &mut self.replays {
            replays.retry(&mut self.change_log, view, recovery);
        }
        if view.session().is_none() {
            self.sessions.none_under_way();
        }
        self.meter.show(view, members, self.items, self.bytes);
        let shown = Shown {
            items: self.items,
            bytes: self.bytes,
            progress: self.sessions.progress(),
            members,
            peers,
            now,
        };
        self.status
            .send_if_modified(|status| status.refresh(view, &shown));
        if let Some(staging) = self.staging.as_mut().filter(|it| it.is_used())
            && self.status.borrow().is_caught_up()
        {
            staging.clear();
            self.replica.unstage();
        }
    }

    /// Tells everybody that there will be no more; returns what still ends.
    pub(in crate::driver) fn close(self) -> Option<JoinHandle<()>> {
        self.group_shared.published.take_back();
        self.status
            .send_modify(|status| status.close(clock::today()));
        self.checkpoint_task.map(CheckpointTask::close)
    }
}

/// Returns how many commands an operation has the state apply.
fn commands_of(op: &StateOp) -> u64 {
    match op {
        StateOp::Apply { entries, .. } => {
            let commands = entries.iter().filter(|entry| entry.body.is_command());
            commands.count() as u64
        }
        _ => 0,
    }
}
