//! The leader's state and its periodic work (Raft, section 5.3; figure 2, "Leaders").
//!
//! A leader only appends to its log, and never overwrites or truncates it. Its other duties are in
//! [`super::append_entries`], [`super::heartbeat`], [`super::commit`], [`crate::raft::read`],
//! [`crate::raft::membership::change`] and [`crate::raft::membership::transfer`].

use std::collections::BTreeMap;

use super::{
    heartbeat::aligned,
    progress::{Mode, Progress},
};
use crate::{
    canary::Canary,
    cursor::Index,
    entries::Entries,
    entry::{Body, Entry},
    id::Member,
    outbox::Outbox,
    raft::{
        Raft,
        membership::{
            connectivity::Connectivity, directory::SharedDirectory, operator::OperatorQueue,
            priority::PriorityTimers, transfer::LeaderTransfer,
        },
        planted::PlantedProgress,
        quiescence::IdleCounter,
        role::{Cause, RoleState},
        status::{FollowerView, LearnerReason},
        tree::assignment::CommitTimes,
    },
    random::Purpose,
    time::Time,
};

/// The leader's volatile state.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Leader {
    /// The index of the first entry of this term.
    pub(crate) first: Index,
    /// The replication progress of every other member.
    pub(crate) followers: BTreeMap<Member, Progress>,
    /// An upper bound on the followers' match indexes.
    pub(in crate::raft) furthest: Index,
    /// The index of the configuration that `followers` reflects.
    tracked_configuration: Option<Index>,
    /// Whether a follower may be in [`Mode::Delegate`].
    pub(in crate::raft) delegates: bool,
    heartbeat_at: Time,
    /// Whether a join request has arrived since the last membership check.
    pub(in crate::raft) asked_to_join: bool,
    /// The earliest time at which a joiner is admitted without waiting for a heartbeat.
    admits_at: Time,
    /// When idle followers are sent the new commit index.
    pub(in crate::raft) notice_at: Time,
    /// Bytes of entries that are not committed.
    pub(crate) uncommitted: usize,
    /// The leadership transfer in progress.
    pub(in crate::raft) leader_transfer: Option<LeaderTransfer>,
    /// When the next transfer may start.
    pub(in crate::raft) transfer_after: Time,
    /// The target of the last transfer that failed.
    pub(in crate::raft) failed_transferee: Option<Member>,
    /// Why each learner is not a voter, as of the last membership check. `None` stands for missing
    /// links.
    pub(in crate::raft) learners: BTreeMap<Member, Option<LearnerReason>>,
    pub(in crate::raft) connectivity: Connectivity,
    pub(in crate::raft) directory: SharedDirectory,
    pub(in crate::raft) operator: OperatorQueue,
    pub(in crate::raft) priority: PriorityTimers,
    pub(in crate::raft) idle: IdleCounter,
    pub(in crate::raft) commit_times: CommitTimes,
    /// For a planted bug.
    pub(in crate::raft) planted_progress: PlantedProgress,
}

impl Leader {
    pub(in crate::raft) fn new(first: Index) -> Self {
        Self {
            first,
            followers: BTreeMap::new(),
            furthest: Index(0),
            tracked_configuration: None,
            delegates: false,
            heartbeat_at: Time(0),
            asked_to_join: false,
            admits_at: Time(0),
            notice_at: Time::NEVER,
            uncommitted: 0,
            leader_transfer: None,
            transfer_after: Time(0),
            failed_transferee: None,
            learners: BTreeMap::new(),
            connectivity: Connectivity::default(),
            directory: SharedDirectory::default(),
            operator: OperatorQueue::default(),
            priority: PriorityTimers::default(),
            idle: IdleCounter::default(),
            commit_times: CommitTimes::default(),
            planted_progress: PlantedProgress::default(),
        }
    }

    pub(in crate::raft) fn deadline(&self) -> Time {
        let leader_transfer = self.leader_transfer.as_ref();
        self.heartbeat_at
            .min(self.notice_at)
            .min(leader_transfer.map_or(Time::NEVER, LeaderTransfer::deadline))
    }

    /// Probes `member` again, because appends on its previous link may be lost.
    ///
    /// The stream restarts as `stream_id` with no match, because the follower may have restarted
    /// from a disk that lost acknowledged entries.
    pub(in crate::raft) fn relink(
        &mut self,
        now: Time,
        member: Member,
        next: Index,
        stream_id: u64,
    ) {
        let Some(progress) = self.followers.get_mut(&member) else {
            return;
        };
        let matched = std::mem::take(&mut progress.matched);
        progress.relink(stream_id, now);
        if !matches!(progress.mode, Mode::Stage(_)) {
            let next = if matched == Index(0) {
                next
            } else {
                matched.next()
            };
            progress.restart(Mode::Probe, next);
            progress.last_contact = progress.last_contact.max(now);
        }
    }
}

impl Raft {
    /// Recounts the uncommitted bytes, including those of earlier terms.
    pub(in crate::raft) fn count_uncommitted(&mut self) {
        let bytes = self.log.bytes_between(self.commit, self.log.last().index);
        if let RoleState::Leader(leader) = &mut self.role {
            leader.uncommitted = bytes;
        }
    }

    /// Starts a new stream with `member`, unless the current one has had no answer yet. On a long
    /// path, several requests to join arrive before the first answer.
    pub(crate) fn restart_answered_stream(&mut self, now: Time, member: Member) {
        let RoleState::Leader(leader) = &self.role else {
            return;
        };
        if (leader.followers.get(&member)).is_some_and(|it| it.versions.is_some()) {
            self.on_link(now, member);
        }
    }

    /// Appends the first entry of this term.
    pub(in crate::raft) fn append_noop(&mut self, out: &mut Outbox) {
        let term = self.hard_state.term;
        let body = Body::Noop;
        self.append_own(vec![Entry { term, body }], out);
    }

    /// Appends entries of this term; returns the index of the first.
    pub(in crate::raft) fn append_own(&mut self, entries: Vec<Entry>, out: &mut Outbox) -> Index {
        let entries = Entries::from(entries);
        let first = self.log.last().index.next();
        if let RoleState::Leader(leader) = &mut self.role {
            leader.uncommitted += entries.bytes();
        }
        let changed = self.configurations.note(first, &entries);
        self.log.append(entries, out);
        if changed {
            self.configuration_changed(out);
        }
        first
    }

    /// Starts streams with new members and ends those with former ones.
    pub(in crate::raft) fn refresh_followers(&mut self, now: Time) {
        let (index, configuration) = self.configurations.latest();
        let next = self.log.last().index.next();
        let me = self.me;
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.tracked_configuration == Some(index) {
            return;
        }
        leader.tracked_configuration = Some(index);
        let members = configuration.members();
        leader
            .followers
            .retain(|member, _| members.binary_search(member).is_ok());
        for member in members {
            if member != me && !leader.followers.contains_key(&member) {
                let stream_id = self.random.draw(Purpose::Run) | 1;
                let first = next.min(leader.first);
                leader
                    .followers
                    .insert(member, Progress::new(stream_id, first, now));
            }
        }
    }

    /// Runs the leader's timers: commit notices, check-quorum, heartbeats and membership changes.
    pub(in crate::raft) fn tick_leader(&mut self, now: Time, out: &mut Outbox) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        if now >= leader.notice_at {
            leader.notice_at = Time::NEVER;
            self.tell_commit(out);
        }
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        if now < leader.heartbeat_at {
            return;
        }
        leader.heartbeat_at = aligned(now, self.profile.heartbeat);
        if !self.quorum_active(now) {
            out.mark("raft.leader_without_quorum");
            self.become_follower(now, Cause::NoQuorum, self.hard_state.term, None, out);
            return;
        }
        self.judge_disk(now, out);
        self.judge_state(now, out);
        if !self.is_leader() {
            return;
        }
        self.check_for_loss(now, out);
        self.broadcast_heartbeat(now, out);
        self.tick_connectivity(now, out);
        self.tick_tree(now, out);
        self.tick_membership(now, out);
        self.tick_upgrade(now, out);
        self.tick_priority(now, out);
        self.announce_tolerance(now, out);
        self.share_directory(out);
        self.count_idle_heartbeat(now);
    }

    /// Admits the first joiner at once. Joiners that follow within a heartbeat are admitted
    /// together, at the next one.
    fn admit(&mut self, now: Time, out: &mut Outbox) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        if std::mem::take(&mut leader.asked_to_join) && now >= leader.admits_at {
            leader.admits_at = now.after(self.profile.heartbeat);
            self.tick_membership(now, out);
        }
    }

    /// Appends the waiting proposals, starts a read round, and sends what the windows allow.
    pub(in crate::raft) fn settle_leader(&mut self, now: Time, out: &mut Outbox) {
        self.pursue_leave(now, out);
        self.admit(now, out);
        if !self.is_leader() {
            return;
        }
        let transferring = self.drive_transfer(now, out);
        if !transferring && !self.upgrade_new_group(now, out) && self.serves_clients() {
            self.append_proposals(out);
        }
        self.adopt_reads();
        let own_entry =
            self.is_established_leader() || self.planted.has(Canary::ReadBeforeOwnEntry);
        let established = own_entry && !transferring;
        if self.reads.start_round(established, self.commit) {
            self.forget_confirmations();
            self.broadcast_heartbeat(now, out);
            self.confirm_reads(out);
        }
        self.advance_commit(now, out);
        // A quorum that has become smaller may have confirmed a round already.
        self.confirm_reads(out);
        self.refresh_followers(now);
        self.delegate_all(now, out);
        self.send_appends(now, out);
        self.proposals.flush_outcomes(self.hard_state.term, out);
        self.retire(now, out);
    }

    /// On the leader: returns the progress of another member.
    pub(crate) fn followed(&self, member: Member) -> Option<FollowerView> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let progress = leader.followers.get(&member)?;
        Some(FollowerView {
            matched: progress.matched,
            restoring: matches!(progress.mode, Mode::Behind | Mode::Stage(_)),
            learner: leader.learners.get(&member).copied().flatten(),
        })
    }

    /// Returns the highest number of appends, and of bytes, in flight to any one member.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        let RoleState::Leader(leader) = &self.role else {
            return (0, 0);
        };
        let each = leader.followers.values().map(Progress::in_flight);
        each.fold((0, 0), |most, one| (most.0.max(one.0), most.1.max(one.1)))
    }

    /// Returns when `member` was last heard. The leader knows that for every follower, and a
    /// follower only for the leader.
    pub(crate) fn last_contact(&self, member: Member) -> Option<Time> {
        match &self.role {
            RoleState::Leader(leader) => leader.followers.get(&member).map(|one| one.last_contact),
            _ => (self.leader == Some(member)).then_some(self.leader_contact),
        }
    }
}
