//! Tracks a group's last known state, and serves it without a quorum.
//!
//! The live state has only committed entries, but after a restart or a panic of the machine it is
//! back at a checkpoint until a leader reports the commit index. A [`Record`] names the entry that
//! this peer had applied. That entry is committed, and so is every entry before it in a log that
//! has it. The first reader therefore applies that part of the log to a fork of the live state.
//! The fork is freed once the live state has caught up with it.
//!
//! Invariant: a record exists only after the state has been ready in its history, so a peer never
//! serves the empty or partial state of its first catch-up.

use std::{future::ready, sync::Arc};

use futures::FutureExt as _;
use quorate_core::{
    Cursor, GenesisId, GroupId, GroupView, Member, MemberView, Now, Reply, Time, limits,
    unstable::{FILES_LOST, readable_base},
};
use quorate_state::{Fork, Machine};
use tokio::{sync::watch, task::spawn_blocking};

use super::Host;
use crate::{
    base::age::Age,
    data_dir::applied::{Record, Records},
    mailbox::last_known::{Known, KnownReply, Rebuild},
    model::{
        access::Contact,
        log_segment::Segment,
        query::ReadError,
        replay::{ReplayError, Replayer},
        snapshot::Snapshot,
    },
};

/// The state behind one group's last known state.
#[derive(Debug)]
pub(in crate::driver) struct LastKnownState {
    /// The records of all groups, whose changes are stored.
    stored: watch::Sender<Records>,
    record: Option<Record>,
    /// The previous observation, and whether this peer was in contact with a leader then.
    previous: (Now, bool),
    /// The time of the last message that has shown this peer to be current.
    heard: Time,
    rebuilt: Option<(Cursor, Rebuild)>,
    /// The readers of this turn, and those that wait for a checkpoint to be loaded.
    waiting: Vec<KnownReply>,
}

impl LastKnownState {
    pub(in crate::driver) fn new(
        stored: &watch::Sender<Records>,
        group: GroupId,
        now: Now,
    ) -> Self {
        Self {
            record: stored.borrow().get(&group).copied(),
            stored: stored.clone(),
            previous: (now, false),
            heard: Time(0),
            rebuilt: None,
            waiting: Vec::new(),
        }
    }

    /// Frees the rebuilt state on a blocking thread, because that is O(state size).
    fn free(&mut self) {
        if let Some(rebuilt) = self.rebuilt.take() {
            drop(spawn_blocking(move || drop(rebuilt)));
        }
    }
}

impl Host {
    /// Queues a request, which is answered at the end of a turn.
    pub(in crate::driver) fn ask_last_known(&mut self, reply: KnownReply) {
        if self.last_known.waiting.len() >= limits::WAITING {
            return drop(reply.send(Err(ReadError::Busy)));
        }
        self.last_known.waiting.push(reply);
    }

    /// Updates the record and answers the readers, at the end of a turn.
    pub(in crate::driver) fn show_last_known(
        &mut self,
        view: &GroupView<'_>,
        members: &[MemberView],
        now: Now,
    ) {
        let is_usable = !self.state.is_loading() && !self.replica().has_failed();
        self.update_record(view, members, now, is_usable);
        for reply in std::mem::take(&mut self.last_known.waiting) {
            if is_usable || view.poisoned.is_some() {
                drop(reply.send(self.known(view, now)));
            } else if !reply.is_closed() {
                self.last_known.waiting.push(reply);
            }
        }
    }

    fn update_record(
        &mut self,
        view: &GroupView<'_>,
        members: &[MemberView],
        now: Now,
        is_usable: bool,
    ) {
        let (applied, in_contact) = (self.replica().applied(), self.contact == Contact::Now);
        let state = &mut self.last_known;
        let (previous, was_in_contact) = std::mem::replace(&mut state.previous, (now, in_contact));
        if state
            .record
            .is_some_and(|it| Some(it.genesis) != view.genesis)
        {
            state.free();
        }
        let Some(genesis) = view.genesis.filter(|_| is_usable) else {
            return;
        };
        let before = state.record.filter(|it| it.genesis == genesis);
        let first = self.readiness.is_ready().then(|| Record {
            genesis,
            applied,
            durable: applied,
            age: Age::of_message(now.time, now, now),
        });
        let Some(mut record) = before.or(first) else {
            return;
        };
        if applied.index >= record.applied.index {
            record.applied = applied;
        }
        let index = view.applied.index.min(view.durable);
        if let Some(term) = view.term_at(index).filter(|_| index > record.durable.index) {
            record.durable = Cursor::new(term, index);
        }
        let heard = match view.configuration.is_voter(view.me) {
            true => heard(view, members, now.time),
            // A learner's state may be older than the leader's last message, if its parent lags.
            false => self.confirmations.reached,
        };
        let heard = (in_contact || was_in_contact).then_some(heard);
        if let Some(heard) = heard.filter(|it| *it > state.heard) {
            (state.heard, record.age) = (heard, Age::of_message(heard, previous, now));
        }
        state.record = Some(record);
        if state
            .rebuilt
            .as_ref()
            .is_some_and(|it| it.0.index <= applied.index)
        {
            state.free();
        }
        if before != Some(record) || in_contact != was_in_contact {
            // A newer age alone causes no write, so that an idle peer stays idle.
            let has_moved = before.is_none_or(|it| it.applied != record.applied);
            state.stored.send_if_modified(|all| {
                all.insert(self.group_shared.group, record);
                has_moved || in_contact != was_in_contact
            });
        }
    }

    fn known(&mut self, view: &GroupView<'_>, now: Now) -> Result<Known, ReadError> {
        let replica = self.replica();
        let is_intact = !replica.has_failed()
            && !self.state.is_outvoted()
            && replica.version() <= *replica.machine().versions().end();
        match self.state.read_refusal() {
            None => {}
            // This state may be the only copy, so the application must be able to save it.
            Some(_) if is_intact && view.poisoned == Some(FILES_LOST) => {}
            Some(Reply::Closed) => return Err(ReadError::Closed),
            Some(Reply::TooOld) => return Err(ReadError::TooOld),
            Some(_) => return Err(ReadError::Unavailable),
        }
        let record = self.last_known.record;
        let record = record.filter(|it| Some(it.genesis) == view.genesis);
        let record = record.ok_or(ReadError::NotCaughtUp)?;
        let replica = self.state.replica_mut();
        let (anchor, tree) = (replica.applied(), replica.tree().clone());
        let is_reachable = |it: &Cursor| {
            let is_in_log = view.term_at(it.index) == Some(it.term);
            it.index <= anchor.index || (is_in_log && readable_base(view).index <= anchor.index)
        };
        let target = [record.applied, record.durable]
            .into_iter()
            .find(is_reachable);
        let target = target.ok_or(ReadError::NotCaughtUp)?;
        let state = match &self.last_known.rebuilt {
            _ if target.index <= anchor.index => {
                ready(Ok(Snapshot::new(anchor, tree))).boxed().shared()
            }
            Some((cursor, rebuilt)) if *cursor == target => rebuilt.clone(),
            _ => {
                let machine = Arc::clone(replica.machine());
                let log = self.log_after(view, anchor.index).until(target);
                let rebuilt = rebuild(machine, record.genesis, Fork { anchor, tree }, log);
                self.last_known.free();
                let rebuilt = (target, rebuilt.boxed().shared());
                self.last_known.rebuilt.insert(rebuilt).1.clone()
            }
        };
        Ok(Known {
            genesis: record.genesis,
            age: record.age.get(now),
            state,
        })
    }
}

/// Returns when this peer last heard its leader, or as the leader a quorum.
pub(super) fn heard(view: &GroupView<'_>, members: &[MemberView], now: Time) -> Time {
    let heard = |member: Member| {
        let other = members.iter().find(|it| it.member == member);
        other.and_then(|it| it.heard).unwrap_or_default()
    };
    match view.leader {
        Some(leader) if leader != view.me => heard(leader),
        Some(me) => (view.configuration).quorum_value(|it| if it == me { now } else { heard(it) }),
        None => Time(0),
    }
}

/// Applies `log` to `start` on blocking threads, one slice at a time.
async fn rebuild(
    machine: Arc<dyn Machine>,
    genesis: GenesisId,
    start: Fork,
    mut log: Segment,
) -> Result<Snapshot, ReadError> {
    let newest = *machine.versions().end();
    let start = Some(start).filter(|it| it.anchor != Cursor::ZERO);
    let mut replayer = Replayer::new(machine, genesis, start).ok_or(ReadError::NotCaughtUp)?;
    while let Some(entries) = log.slice_after(replayer.applied().index).await {
        let applying = spawn_blocking(move || (replayer.apply(entries, false), replayer));
        replayer = match applying.await.map_err(|_| ReadError::Closed)? {
            (Ok(_), replayer) => replayer,
            (Err(ReplayError::Version { .. }), _) => return Err(ReadError::TooOld),
            (Err(ReplayError::Panicked(_)), _) => return Err(ReadError::NotCaughtUp),
        };
    }
    match replayer.applied() {
        cursor if cursor != log.end() => Err(ReadError::NotCaughtUp),
        _ if replayer.replica.version() > newest => Err(ReadError::TooOld),
        cursor => Ok(Snapshot::new(cursor, replayer.replica.tree().clone())),
    }
}
