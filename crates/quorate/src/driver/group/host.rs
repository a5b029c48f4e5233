//! The driver's host of one group: it connects a [`StateHost`] to real I/O and to the group's
//! handles.
//!
//! The state host decides what is loaded, written, staged and held back. This module carries out
//! its effects, publishes snapshots and status, and feeds the change streams and the metrics.

mod access;
mod confirmation;
mod evicted;
pub(in crate::driver) mod last_known;
mod readiness;
mod simulated;
mod staleness;
#[cfg(feature = "backup")]
mod tap;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use futures::FutureExt as _;
use quorate_core::{
    Body, Bootstrap, Cursor, Event, GenesisId, GroupEvent, GroupId, GroupView, Index, MemberView,
    Now, OpenGroup, Reply, RequestId, StateDone, StateOp,
};
use quorate_env::unstable as env;
use quorate_net::rendezvous::{BootstrapGuard, BootstrapLock};
use quorate_state::{
    BlockingJob, HostEffect, Machine, Replica, StateHost,
    tree::{Assembly, Tree},
    unstable::{guard::ClientCommand, unflushed_tree},
};
use tokio::{runtime::Handle, sync::watch, task::JoinHandle, time::Instant};

use self::{evicted::EvictedReads, last_known::LastKnownState, readiness::Readiness};
use super::{
    change_log::{ChangeLog, Pending, RecoveryStage, Replays},
    idle_hashing::IdleHashing,
    jobs::{BlockingJobs, warn_of_slow_fork},
    staging::Staging,
};
use crate::{
    base::{
        broadcast::{Broadcast, Limit},
        clock::{self, Clock},
        replacement::Replacement,
        stored_tree,
    },
    data_dir::STAGING,
    driver::{
        checkpoint::{
            background,
            task::{CheckpointTask, Counted, Outcome},
        },
        trace,
    },
    limits::SUBSCRIBER_EVENTS,
    mailbox::{group_shared::GroupShared, shared::Shared},
    model::{
        access::{AccessView, Contact},
        alarm::RowAlarm,
        changes::Subscription,
        checkpoints::CheckpointHandle,
        event::EventsSubscriber,
        event::is_streamed,
        meter::Meter,
        peers::PeerStatus,
        progress::Sessions,
        query::{Answer, Query},
        snapshot::Snapshot,
        status::{GroupStatus, Shown},
        status_gauges::StatusGauges,
    },
};

/// The events that may wait for one subscriber.
const FEED_LIMIT: Limit = Limit {
    items: SUBSCRIBER_EVENTS,
    bytes: usize::MAX,
};

/// The driver's state for one group.
#[derive(Debug)]
pub(in crate::driver) struct Host {
    group_shared: Arc<GroupShared>,
    status: watch::Sender<GroupStatus>,
    access: watch::Sender<AccessView>,
    /// The revision and the readiness of the records that the core has last seen.
    access_seen: Option<(u64, bool)>,
    contact: Contact,
    confirmations: confirmation::Confirmations,
    /// The end of the last pause of the process. Contact needs a message from after it.
    resumed_at: quorate_core::Time,
    state: StateHost,
    jobs: BlockingJobs,
    idle_hashing: IdleHashing,
    /// Present if the peer has a data directory.
    checkpoint_task: Option<CheckpointTask>,
    /// Present if the peer has a data directory.
    staging: Option<Staging>,
    feed: Broadcast<Event, ()>,
    change_log: ChangeLog,
    /// Reproduces older changes than `change_log` has, if there is a disk.
    replays: Option<Replays>,
    evicted: EvictedReads,
    readiness: Readiness,
    last_known: LastKnownState,
    /// Local reads that wait in the core because the state was not ready; the core bounds them.
    deferred: BTreeSet<RequestId>,
    sessions: Sessions,
    meter: Meter,
    items: u64,
    bytes: u64,
    /// The limit on `data_bytes` as of the last turn.
    enforced_limit: Option<u64>,
    /// Whether a quorum would notice a crash of the leader at once.
    pub(in crate::driver) detects_leader_crash: Option<bool>,
    data_bytes: u64,
    /// The highest acknowledged index. A follower may learn a write's outcome before it applies it.
    pub(in crate::driver) acknowledged: Index,
    gauges: StatusGauges,
    /// The number of commands that led to the state. `None` after a snapshot from other peers,
    /// which does not carry the number.
    commands: Option<u64>,
    /// Whether the log is compacted, so that the state must come from a checkpoint or a peer.
    pruned: bool,
    /// Held while this peer has the group open and has not left, if it may bootstrap the group.
    bootstrap_lock: Option<BootstrapLock>,
    /// Present while a backup of the group runs on this peer.
    #[cfg(feature = "backup")]
    tap: Option<tap::Tap>,
}

/// The state before a step that may change it.
struct Before {
    applied: Cursor,
    /// The items, if the step may replace them and a change stream is open.
    watched: Option<(Tree, Cursor)>,
}

impl Host {
    pub(in crate::driver) fn new(
        shared: &Arc<Shared>,
        jobs: BlockingJobs,
        open: &OpenGroup,
        label: &str,
        machine: Arc<dyn Machine>,
        checkpoint_task: Option<(CheckpointTask, CheckpointHandle)>,
        last_known: LastKnownState,
    ) -> Self {
        let (checkpoint_task, checkpoints) = checkpoint_task.unzip();
        let group = jobs.group;
        let (sender, status) = watch::channel(first_status(shared, group, open.form));
        let shown = checkpoints.as_ref().map(|it| it.shown.clone());
        let evicted = EvictedReads::default();
        let replays = shared.disk.clone().zip(shown).map(|(vaults, shown)| {
            let log = evicted.log.clone();
            Replays::new(shared, group, Arc::clone(&machine), vaults, shown, log)
        });
        let access = watch::Sender::default();
        let group_shared = GroupShared::new(
            group,
            open.key.label(),
            label,
            status,
            access.subscribe(),
            checkpoints,
        );
        let mut replica = Replica::new(RowAlarm::new(&shared.meters, label).watching(machine));
        replica.watch(true);
        Self {
            group_shared: Arc::new(group_shared),
            status: sender,
            access,
            access_seen: None,
            contact: Contact::Never,
            confirmations: Default::default(),
            resumed_at: Default::default(),
            state: StateHost::new(replica)
                .with_storage(checkpoint_task.is_some())
                .with_workers(stored_tree::workers()),
            jobs,
            idle_hashing: IdleHashing::default(),
            checkpoint_task,
            staging: shared.data_dir().map(|dir| Staging::new(dir.join(STAGING))),
            feed: Broadcast::new(FEED_LIMIT),
            change_log: ChangeLog::within(&shared.memory),
            replays,
            evicted,
            readiness: Readiness::default(),
            last_known,
            deferred: BTreeSet::new(),
            sessions: Sessions::default(),
            meter: Meter::new(&shared.meters, label),
            items: 0,
            bytes: 0,
            enforced_limit: None,
            detects_leader_crash: None,
            data_bytes: 0,
            acknowledged: Index::default(),
            gauges: StatusGauges::new(&shared.meters, label),
            commands: Some(0),
            pruned: false,
            bootstrap_lock: None,
            #[cfg(feature = "backup")]
            tap: None,
        }
    }

    /// Holds the lock that allows this peer to bootstrap the group.
    pub(in crate::driver) fn hold_bootstrap_lock(&mut self, lock: BootstrapLock) {
        self.bootstrap_lock = Some(lock);
    }

    /// Records which other data directory has a history of the group, if any.
    pub(in crate::driver) fn set_existing_data_dir(&mut self, of: Option<BootstrapGuard>) {
        self.status.send_modify(|status| status.elsewhere = of);
    }

    pub(in crate::driver) fn group_shared(&self) -> Arc<GroupShared> {
        Arc::clone(&self.group_shared)
    }

    pub(in crate::driver) fn replica(&self) -> &Replica {
        self.state.replica()
    }

    /// Returns the enforced limit on the state's size, if there is one, and the size.
    pub(in crate::driver) fn enforced_quota(&self) -> Option<(u64, u64)> {
        Some((self.enforced_limit?, self.data_bytes))
    }

    /// Asks the checkpoint task to report its next progress.
    pub(in crate::driver) fn report_checkpoint_headway(&self) {
        if let Some(task) = &self.checkpoint_task {
            task.report_headway();
        }
    }

    /// Describes the voter whose limit is the quota.
    pub(in crate::driver) fn quota_voter(&self) -> String {
        self.status.borrow().describe_quota_voter()
    }

    /// Records whether the log is compacted. Called before each `Begin`.
    pub(in crate::driver) fn note_pruned(&mut self, pruned: bool) {
        self.pruned = pruned;
    }

    /// Queues an operation on the state.
    pub(in crate::driver) fn push(&mut self, op: StateOp) {
        if matches!(op, StateOp::Begin { .. }) {
            self.readiness.suspend();
            self.group_shared.published.take_back();
        }
        self.state.push(op);
        self.run_effects();
    }

    pub(in crate::driver) fn is_idle(&self) -> bool {
        self.state.is_idle() && !self.has_access_change()
    }

    pub(in crate::driver) fn begin_turn(&mut self) {
        self.state.begin_turn();
    }

    /// Runs the next operation and returns its reply, if it has one yet. Returns `None` if no
    /// operation can run in this turn.
    pub(in crate::driver) fn work(&mut self) -> Option<Option<StateDone>> {
        let op = self.state.next_op()?;
        let applies = matches!(op, StateOp::Apply { .. });
        let replaces = matches!(op, StateOp::Begin { .. } | StateOp::Install { .. });
        let forks = matches!(op, StateOp::Cut { .. } | StateOp::Checkpoint { .. });
        let commands = commands_of(op);
        if applies && self.contact == Contact::Now {
            let (term, confirmed) = (self.status.borrow().term, self.access.borrow().confirmation);
            self.group_shared.leader_clock.observe(op, term, confirmed);
        }
        if applies {
            self.group_shared.published.take_back();
        }
        let before = self.prepare(replaces);
        let began = Instant::now();
        #[cfg(feature = "backup")]
        let step = self.step_tapped()?;
        #[cfg(not(feature = "backup"))]
        let step = self.state.step()?;
        if applies {
            self.meter.applied(began.elapsed());
        }
        if forks {
            warn_of_slow_fork(&self.group_shared.log_label, began.elapsed());
        }
        self.record(step.result(), before, Some(commands));
        if applies {
            self.compare_simulated_state();
        }
        let failure = self.run_effects();
        Some(step.into_reply().or(failure))
    }

    /// Takes the result of background work, and returns the reply for the core, if any.
    pub(in crate::driver) fn complete(&mut self, outcome: Outcome) -> Option<StateDone> {
        match outcome {
            Outcome::Found {
                genesis,
                state,
                newest,
                staged,
            } => {
                let (files, staged): (_, Vec<_>) = staged.into_iter().unzip();
                if let Some(staging) = &mut self.staging {
                    staging.take_over(files, &staged);
                }
                Some(self.finish_load(genesis, state, newest, staged))
            }
            Outcome::Written { anchor, kept } => self.state.checkpoint_written(anchor, kept),
            Outcome::Ran(job) => self.finish_job(job),
            Outcome::Cost { .. } | Outcome::Served(_) | Outcome::Scrub(_) => None,
            Outcome::Read(_) => {
                self.evicted.is_reading = false;
                None
            }
            Outcome::NeedsSpace => {
                self.staging.iter_mut().for_each(Staging::clear);
                None
            }
            Outcome::Quiet => {
                let (items, _) = self.current_items();
                let hashing = self.idle_hashing.hash(items.digesting());
                if let Some(thread) = background::handle() {
                    thread.spawn(hashing);
                }
                None
            }
        }
    }

    fn finish_load(
        &mut self,
        genesis: GenesisId,
        checkpoint: Option<Counted>,
        newest: Index,
        staged: Vec<Assembly>,
    ) -> StateDone {
        let before = self.prepare(true);
        let (fork, commands) = checkpoint.map(|it| (it.fork, it.commands)).unzip();
        let begun = self.state.checkpoint_loaded(genesis, fork, newest, staged);
        self.record(Some(&begun), before, commands.flatten());
        begun
    }

    fn finish_job(&mut self, job: BlockingJob) -> Option<StateDone> {
        let before = self.prepare(job.is_awaited());
        let step = self.state.job_finished(job);
        self.record(step.result(), before, None);
        let failure = self.run_effects();
        step.into_reply().or(failure)
    }

    /// Carries out the state host's effects. If the checkpoint task does not accept the request of
    /// an operation, returns the reply to that operation.
    fn run_effects(&mut self) -> Option<StateDone> {
        let mut failure = None;
        while let Some(effect) = self.state.pop_effect() {
            match (effect, &self.checkpoint_task, &mut self.staging) {
                (HostEffect::RunJob(job), ..) => self.jobs.start(job),
                (HostEffect::CancelCheckpoints, Some(task), _) => task.cancel(),
                (HostEffect::LoadCheckpoint { genesis }, Some(task), _) => {
                    if !task.load(genesis, self.pruned) {
                        failure = Some(self.finish_load(genesis, None, Index(0), Vec::new()));
                    }
                }
                (HostEffect::WriteCheckpoint { fork, required }, Some(task), _) => {
                    let (anchor, commands) = (fork.anchor, self.commands);
                    // Without the task, an installed snapshot is never acknowledged.
                    if !task.write(Counted { fork, commands }, required) && !required {
                        failure = self.state.checkpoint_written(anchor, false);
                    }
                }
                (
                    HostEffect::BeginStaging {
                        genesis,
                        session,
                        items,
                        digest,
                    },
                    Some(task),
                    Some(staging),
                ) => {
                    task.discard_prepared();
                    staging.begin(genesis, session, items, digest);
                }
                (HostEffect::StageChunk(chunk), _, Some(staging)) => staging.append(chunk),
                (HostEffect::PrepareCheckpoint(prefix), Some(task), Some(staging)) => {
                    task.prepare(prefix, staging.queue());
                }
                (HostEffect::ClearStaging, Some(task), Some(staging)) => {
                    task.discard_prepared();
                    staging.clear();
                }
                _ => {
                    unreachable!("a state host asks for storage only if there is a data directory")
                }
            }
        }
        failure
    }

    /// Prepares for a step, which may replace the whole state if `replaces` is true. O(1).
    fn prepare(&mut self, replaces: bool) -> Before {
        if replaces {
            self.group_shared.published.take_back();
        }
        let watched = replaces && self.change_log.is_watched();
        Before {
            applied: self.state.replica().applied(),
            watched: watched.then(|| self.current_items()),
        }
    }

    /// Updates counters and change streams after a step. `commands` is the number of commands in
    /// the applied batch or in the loaded checkpoint.
    fn record(&mut self, done: Option<&StateDone>, before: Before, commands: Option<u64>) {
        self.data_bytes = self.state.replica().data_bytes();
        match done {
            Some(StateDone::Begun {
                genesis, restored, ..
            }) => {
                let restored = restored.as_deref();
                (self.items, self.bytes) = restored.map_or((0, 0), |it| (it.items, it.bytes));
                self.commands = restored.map_or(Some(0), |_| commands);
                let anchor = restored.map_or(Cursor::ZERO, |it| it.anchor);
                let replaced = self.replaced(before.watched);
                self.change_log.begin(*genesis, anchor, replaced);
            }
            Some(StateDone::Applied { items, bytes, .. }) => {
                if let Some(checkpoint_task) = &self.checkpoint_task {
                    checkpoint_task.note_writes();
                }
                if let Some(burst) = self.idle_hashing.on_applied(commands.unwrap_or(0)) {
                    self.jobs.report(burst.map(|()| Outcome::Quiet));
                }
                (self.items, self.bytes) = (*items, *bytes);
                self.commands = self.commands.zip(commands).map(|(sum, more)| sum + more);
                let changes = self.state.replica_mut().take_packed_changes();
                self.change_log.record(changes);
            }
            Some(StateDone::Failed { .. }) => {
                self.readiness.lost_state(before.applied.index);
                self.change_log.lost_state(before.applied);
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
                let replaced = self.replaced(before.watched);
                self.change_log.replace(restored.anchor, replaced);
            }
            _ => {}
        }
    }

    /// Returns the state's items and its cursor. O(1).
    fn current_items(&mut self) -> (Tree, Cursor) {
        let replica = self.state.replica_mut();
        (replica.tree().without_opaque(), replica.applied())
    }

    /// Describes for subscribers that the current state has replaced `before`.
    fn replaced(&mut self, before: Option<(Tree, Cursor)>) -> Option<Replacement> {
        let now = self.current_items();
        before.map(|before| Replacement::new(before, now, Handle::current()))
    }

    /// Answers a query from the current state, and publishes a snapshot for later local reads.
    ///
    /// Refuses if the state is lost, or if it belongs to a newer machine version, which this peer
    /// would misread.
    pub(in crate::driver) fn answer(&mut self, query: &Query) -> Result<Answer, Reply> {
        if let Some(refusal) = self.state.read_refusal() {
            return Err(refusal);
        }
        let replica = self.state.replica_mut();
        let tree = if query.needs_client_table() {
            replica.tree().clone()
        } else {
            unflushed_tree(replica).clone()
        };
        let snapshot = Snapshot::new(replica.applied(), tree);
        let answer = snapshot.answer(query);
        // Local reads take the published snapshot without asking the driver.
        if self.readiness.is_ready() {
            self.group_shared.published.put(snapshot, query);
        }
        Ok(answer)
    }

    /// Returns true if a local read must wait, because the state is not ready for it yet.
    pub(in crate::driver) fn defers_local_reads(&self) -> bool {
        !self.readiness.is_ready() && self.state.read_refusal().is_none()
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

    pub(in crate::driver) fn subscribe(&mut self) -> EventsSubscriber {
        self.feed.subscribe()
    }

    /// Answers a request for changes, now or at the end of a later turn.
    pub(in crate::driver) fn changes(&mut self, pending: Pending, view: &GroupView<'_>) {
        let recovery = self.recovery();
        if let Some(replays) = &mut self.replays {
            replays.serve(pending, &mut self.change_log, view, recovery);
        } else if let Pending::Subscribe {
            prefixes,
            since,
            reply,
        } = pending
        {
            let subscribed = self.change_log.subscribe(prefixes, since);
            // A subscriber that has gone needs no answer.
            drop(reply.send(subscribed.map(Subscription::Live)));
        }
    }

    fn recovery(&self) -> RecoveryStage {
        RecoveryStage {
            loading: self.state.is_loading(),
            caught_up: self.readiness.is_ready(),
        }
    }

    pub(in crate::driver) fn tell(&mut self, event: &Event, now: Now) {
        if is_streamed(event) {
            self.feed.push(event, 0, &());
        }
        if let Event::Group { event, .. } = event {
            self.sessions.on_event(event, now.time, Clock::date(now));
            self.meter.on_event(event);
            trace::group(&self.group_shared.log_label, event);
            self.state.on_event(event);
            if let Some(staging) = &mut self.staging {
                staging.on_event(event);
            }
            if matches!(event, GroupEvent::Left) {
                // The next peer may bootstrap the group again if it has ended.
                self.bootstrap_lock = None;
            }
            if matches!(event, GroupEvent::Poisoned { .. }) {
                // A poisoned group serves no reads, not even from the published snapshot.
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

    /// Records the latency of a write that was submitted on this peer.
    pub(in crate::driver) fn committed(&mut self, after: Duration) {
        self.meter.committed(after);
    }

    /// Publishes the group's status and metrics at the end of a turn.
    pub(in crate::driver) fn show(
        &mut self,
        view: &GroupView<'_>,
        members: &[MemberView],
        peers: &Arc<[PeerStatus]>,
        silent: &[quorate_core::PeerId],
        roster: &crate::data_dir::Roster,
        (time, now): (quorate_core::Time, DateTime<Utc>),
    ) {
        self.state.end_turn(view);
        self.run_effects();
        self.readiness.observe(view);
        self.observe_contact(view, members, time);
        if self.state.is_outvoted() || !self.readiness.is_ready() {
            self.group_shared.published.take_back();
        }
        let recovery = self.recovery();
        if let Some(replays) = &mut self.replays {
            replays.retry(&mut self.change_log, view, recovery);
        }
        if view.session().is_none() {
            let replay = quorate_core::unstable::replay(view);
            self.sessions.follow_replay(replay, time, now);
        }
        let shown = Shown {
            items: self.items,
            bytes: self.bytes,
            data_bytes: self.data_bytes,
            epoch: self.state.replica().epoch(),
            progress: self.sessions.progress(),
            last_catch_up: self.sessions.last(),
            members,
            peers,
            silent,
            roster,
            detects_leader_crash: self.detects_leader_crash,
            now,
        };
        self.meter.show(view, members, self.items, self.bytes);
        self.meter.show_full_disk(view.lacks_space());
        self.status.send_if_modified(|status| {
            let has_changed = status.refresh(view, &shown);
            self.enforced_limit = status.max_state_bytes.filter(|_| status.enforces_quota);
            if let Some(replays) = &self.replays {
                replays.fit(self.data_bytes, status.max_state_bytes);
            }
            self.gauges.observe(status);
            if let Some(host) = env::host().filter(|_| has_changed) {
                host.report(status.summary());
            }
            has_changed
        });
    }

    /// Marks the group as closed for its handles. Returns the checkpoint task, which may still be
    /// running.
    pub(in crate::driver) fn close(self) -> Option<JoinHandle<()>> {
        self.group_shared.published.take_back();
        self.status
            .send_modify(|status| status.close(clock::today()));
        self.checkpoint_task.map(CheckpointTask::close)
    }
}

fn first_status(shared: &Shared, group: GroupId, form: Bootstrap) -> GroupStatus {
    let mut status = GroupStatus::new(shared.peer, group, form);
    if shared.succeeds {
        (status.form, status.succeeds) = (Bootstrap::Join, true);
    }
    status
}

/// Returns the number of commands that `op` applies, without those that only manage clients.
fn commands_of(op: &StateOp) -> u64 {
    match op {
        StateOp::Apply { entries, .. } => {
            let commands = entries.iter().filter(|entry| match &entry.body {
                Body::Named(named) => ClientCommand::decode(named).is_none(),
                body => body.is_command(),
            });
            commands.count() as u64
        }
        _ => 0,
    }
}
