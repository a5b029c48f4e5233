//! The leader's state and its periodic work (Raft, section 5.3; figure 2, "Leaders").
//!
//! A leader only appends to its log, and never overwrites or truncates it. Its other duties are in
//! [`super::append_entries`], [`super::heartbeat`], [`super::commit`], [`crate::raft::read`],
//! [`crate::raft::membership::change`] and [`crate::raft::membership::transfer`].

use std::{collections::BTreeMap, ops::Deref};

use super::{
    backlog::WantedEstimate, disk_replay::ReadCache, heartbeat::aligned, progress::Progress,
};
use crate::{
    canary::{Canary, PartBug},
    cursor::Index,
    entries::Entries,
    entry::{Body, Entry},
    id::Member,
    invariant::{Checked, ensure},
    outbox::Outbox,
    raft::{
        Raft,
        judgement::{Judgement, LogTimes},
        membership::LeaderMembership,
        planted::PlantedProgress,
        quiescence::IdleCounter,
        read::ReadRounds,
        role::Cause,
        status::FollowerView,
    },
    random::Purpose,
    time::{Time, Wall},
};

/// The leader's volatile state.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Leader {
    /// The index of the first entry of this term.
    first: Index,
    /// The replication progress of every other member.
    pub(in crate::raft) followers: Followers,
    /// An upper bound on the followers' match indexes.
    pub(super) furthest: Index,
    /// The index of the configuration that `followers` reflects.
    tracked_configuration: Option<Index>,
    /// Whether a follower may be getting delegated appends.
    pub(super) delegates: bool,
    heartbeat_at: Time,
    /// When idle followers are sent the new commit index.
    notice_at: Time,
    /// Bytes of entries that are not committed.
    uncommitted: usize,
    // Each of these belongs to the module of its type.
    pub(super) read_cache: ReadCache,
    pub(super) estimate: WantedEstimate,
    pub(in crate::raft) membership: LeaderMembership,
    pub(in crate::raft) reads: ReadRounds,
    pub(in crate::raft) idle: IdleCounter,
    pub(in crate::raft) log_times: LogTimes,
    /// For a planted bug.
    pub(in crate::raft) planted_progress: PlantedProgress,
}

/// The progress of each follower. Only [`Raft::refresh_followers`] adds or removes one.
#[derive(Clone, Hash, Debug)]
pub(in crate::raft) struct Followers(BTreeMap<Member, Progress>);

impl Deref for Followers {
    type Target = BTreeMap<Member, Progress>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Followers {
    pub(in crate::raft) fn get_mut(&mut self, member: &Member) -> Option<&mut Progress> {
        self.0.get_mut(member)
    }

    pub(in crate::raft) fn iter_mut(&mut self) -> impl Iterator<Item = (&Member, &mut Progress)> {
        self.0.iter_mut()
    }
}

impl Leader {
    /// `is_transfer` is true if a leadership transfer has caused the election.
    pub(in crate::raft) fn new(first: Index, is_transfer: bool) -> Self {
        Self {
            first,
            followers: Followers(BTreeMap::new()),
            furthest: Index(0),
            tracked_configuration: None,
            delegates: false,
            heartbeat_at: Time(0),
            notice_at: Time::NEVER,
            uncommitted: 0,
            read_cache: ReadCache::default(),
            estimate: WantedEstimate::default(),
            membership: LeaderMembership::new(is_transfer),
            reads: ReadRounds::default(),
            idle: IdleCounter::default(),
            log_times: LogTimes::default(),
            planted_progress: PlantedProgress::default(),
        }
    }

    pub(in crate::raft) fn deadline(&self) -> Time {
        let transfer = self.membership.deadline();
        self.heartbeat_at.min(self.notice_at).min(transfer)
    }

    pub(in crate::raft) fn first(&self) -> Index {
        self.first
    }

    pub(in crate::raft) fn uncommitted(&self) -> usize {
        self.uncommitted
    }

    /// Records that `bytes` of entries are committed, which idle followers learn by `notice_at`.
    pub(super) fn on_commit(&mut self, bytes: usize, notice_at: Time) {
        self.uncommitted = self.uncommitted.saturating_sub(bytes);
        self.notice_at = self.notice_at.min(notice_at);
    }
}

impl Raft {
    /// Recounts the uncommitted bytes, including those of earlier terms.
    pub(in crate::raft) fn count_uncommitted(&mut self) {
        let bytes = self
            .log
            .bytes_between(self.commit.index(), self.log.last().index);
        if let Some(leader) = self.role.leader_mut() {
            leader.uncommitted = bytes;
        }
    }

    /// Starts a new stream with `member`, unless the current one has had no answer yet. On a long
    /// path, several requests to join arrive before the first answer.
    pub(crate) fn restart_answered_stream(&mut self, now: Time, member: Member) {
        let Some(leader) = self.role.leader() else {
            return;
        };
        if (leader.followers.get(&member)).is_some_and(|progress| progress.versions().is_some()) {
            self.on_link(now, member);
        }
    }

    /// Appends the first entry of this term.
    pub(in crate::raft) fn append_noop(&mut self, out: &mut Outbox) {
        let term = self.hard_state.term();
        let body = Body::Noop;
        self.append_own(vec![Entry { term, body }], out);
    }

    /// Appends entries of this term; returns the index of the first.
    pub(in crate::raft) fn append_own(&mut self, entries: Vec<Entry>, out: &mut Outbox) -> Index {
        let entries = Entries::from(entries);
        let first = self.log.last().index.next();
        if let Some(leader) = self.role.leader_mut() {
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
        let last = self.log.last().index;
        let me = self.me;
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        if leader.tracked_configuration == Some(index) {
            return;
        }
        // A probe further back could match, and hide that the member has later entries too.
        let first = match leader.tracked_configuration.replace(index) {
            None => leader.first.min(last.next()),
            Some(_) => last,
        };
        let members = configuration.members();
        if !self.planted.has_part_bug(PartBug::FormerMemberFollowed) {
            let followers = &mut leader.followers.0;
            followers.retain(|member, _| members.binary_search(member).is_ok());
        }
        for member in members {
            if member != me && !leader.followers.contains_key(&member) {
                let stream_id = self.random.draw(Purpose::Run) | 1;
                let mut progress = Progress::new(stream_id, first, now);
                progress.judgement = Judgement::new(self.commit.index());
                leader.followers.0.insert(member, progress);
            }
        }
    }

    /// Runs the leader's timers: commit notices, check-quorum, heartbeats and membership changes.
    pub(in crate::raft) fn tick_leader(&mut self, now: Time, out: &mut Outbox) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        if now >= leader.notice_at {
            leader.notice_at = Time::NEVER;
            self.tell_commit(out);
        }
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        if now < leader.heartbeat_at {
            return;
        }
        leader.heartbeat_at = aligned(now, self.profile.heartbeat);
        if !self.quorum_active(now) {
            out.mark("raft.leader_without_quorum");
            self.become_follower(now, Cause::NoQuorum, self.hard_state.term(), None, out);
            return;
        }
        self.judge_disk(now, out);
        self.judge_state(now, out);
        if !self.is_leader() {
            return;
        }
        self.check_for_loss(now, out);
        self.tick_disk_replay(now, out);
        self.broadcast_heartbeat(now, out);
        self.judge_members(now, out);
        self.report_slow_commits(now, out);
        self.tick_connectivity(now, out);
        self.tick_tree(now, out);
        self.tick_membership(now, out);
        self.tick_upgrade(now, out);
        self.tick_priority(now, out);
        self.announce_tolerance(now, out);
        self.share_directory(out);
        self.count_idle_heartbeat(now);
    }

    /// Appends the waiting proposals, starts a read round, and sends what the windows allow.
    pub(in crate::raft) fn settle_leader(&mut self, now: Time, wall: Wall, out: &mut Outbox) {
        self.pursue_leave(now, out);
        self.admit_first_joiner(now, out);
        if !self.is_leader() {
            return;
        }
        let transferring = self.drive_transfer(now, out);
        if !transferring && !self.upgrade_new_group(now, out) && self.serves_clients() {
            self.append_proposals(wall, out);
        }
        let own_entry =
            self.is_established_leader() || self.planted.has(Canary::ReadBeforeOwnEntry);
        let established = own_entry && !transferring;
        if let Some(leader) = self.role.leader_mut()
            && self
                .reads
                .start_round(&mut leader.reads, established, self.commit.index())
        {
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
        self.proposals.flush_outcomes(self.hard_state.term(), out);
        self.retire(now, out);
    }

    /// On the leader: returns the progress of another member.
    pub(crate) fn followed(&self, member: Member) -> Option<FollowerView> {
        let leader = self.role.leader()?;
        let progress = leader.followers.get(&member)?;
        Some(FollowerView {
            matched: progress.matched(),
            restoring: progress.is_restoring(),
            learner: leader.membership.learner_reason(member),
        })
    }

    /// Returns the highest number of appends, and of bytes, in flight to any one member.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        let Some(leader) = self.role.leader() else {
            return (0, 0);
        };
        let each = leader.followers.values().map(|progress| {
            let (appends, bytes) = progress.in_flight();
            // Such a follower gets only hashes, and fetches their entries in its own window.
            (appends, if progress.fetches_entries() { 0 } else { bytes })
        });
        each.fold((0, 0), |most, one| (most.0.max(one.0), most.1.max(one.1)))
    }

    /// Returns when `member` was last heard. The leader knows that for every follower, and a
    /// follower only for the leader.
    pub(crate) fn last_contact(&self, member: Member) -> Option<Time> {
        if self.is_leader() {
            self.role.progress(member).map(Progress::last_contact)
        } else {
            (self.leader() == Some(member)).then_some(self.election.leader_contact())
        }
    }

    pub(in crate::raft) fn check_leader(&self) -> Checked {
        let Some(leader) = self.role.leader() else {
            return Ok(());
        };
        let last = self.log.last();
        ensure(
            last.term == self.hard_state.term() && last.index >= leader.first,
            "a leader's log ends with an entry of its term",
        )?;
        ensure(
            (leader.uncommitted == 0) == (self.commit.index() == last.index),
            "bytes are uncommitted exactly while entries are",
        )?;
        let (index, configuration) = self.configurations.latest();
        ensure(
            leader.tracked_configuration == Some(index),
            "the followers are those of the latest configuration",
        )?;
        for (member, progress) in leader.followers.iter() {
            ensure(
                *member != self.me && configuration.contains(*member),
                "each follower is another member",
            )?;
            ensure(
                progress.matched() <= leader.furthest,
                "no match index is above its upper bound",
            )?;
            ensure(
                leader.delegates || !progress.is_delegating(),
                "no delegation is overlooked",
            )?;
        }
        Ok(())
    }

    pub(in crate::raft) fn check_progress(&self) -> Checked {
        let Some(leader) = self.role.leader() else {
            return Ok(());
        };
        let mut followers = leader.followers.values();
        followers.try_for_each(|progress| progress.check_invariants(self.log.last().index))
    }
}
