//! Quiescence: an idle group stops its own heartbeats and timers (as in CockroachDB).
//!
//! This module decides when a leader or a follower may quiesce. The link heartbeats that stand in
//! for the group's own are in `peer::quiescence`.
//!
//! A quiescent group takes no input. The peer first wakes it with the time of the last link
//! heartbeat or ack, which leaves the group in the state that its own heartbeats would have led to.
//! Link heartbeats only move timers. They never commit an entry or confirm a read.
//!
//! A leader's periodic work stops too. The leader therefore quiesces only if that work has nothing
//! to do, and if the passing of time alone cannot change that. The exception is a member that has
//! no link: the group quiesces without it, until that member is due to be replaced or removed.
//!
//! No election depends on a learner. In a large group, its link heartbeats are therefore further
//! apart by a *slack*, and both sides add the slack to their timeouts.

use std::time::Duration;

use super::{Raft, assessment::Contact, replication::progress::Progress};
use crate::{
    cursor::Index,
    event::Role,
    id::Member,
    limits,
    outbox::Outbox,
    time::Time,
    wire::{Capabilities, Message, Quiesce, Slot},
};

/// Heartbeats without any change after which a leader quiesces: 0.2 s with the default profile.
const IDLE_HEARTBEATS: u32 = 4;

/// The heartbeats that an idle learner goes without, up to [`limits::IDLE_SLACK`].
const SKIPPED_HEARTBEATS: u32 = 19;

/// Counts a leader's idle heartbeats.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct IdleCounter {
    /// The activity up to the last heartbeat.
    seen: Activity,
    heartbeats: u32,
}

/// The counters that a write, a read or a compaction raises.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Activity {
    base: Index,
    last: Index,
    read_sequence: u64,
}

/// Holds a record while link heartbeats stand in for the group's own.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Quiescence(Option<Quiescent>);

/// The record of a quiescent group.
#[derive(Clone, Copy, Hash, Debug)]
pub(crate) struct Quiescent {
    /// The group's slot on its leader.
    pub(crate) slot: Slot,
    /// Earlier link heartbeats and acks did not cover this group.
    pub(crate) since: Time,
    /// When a leader must wake for an absent member.
    pub(crate) until: Time,
    /// A follower's slack.
    slack: Duration,
}

impl Raft {
    /// Returns the group's record if it is quiescent.
    pub(crate) fn quiescent(&self) -> Option<Quiescent> {
        self.quiescence.0
    }

    /// Counts the heartbeat that a leader has just sent.
    pub(super) fn count_idle_heartbeat(&mut self, now: Time) {
        let seen = Activity {
            base: self.log.base().index,
            last: self.log.last().index,
            read_sequence: self.reads.sequence(),
        };
        let is_idle = self.is_idle_leader(now);
        if let Some(leader) = self.role.leader_mut() {
            let unchanged = std::mem::replace(&mut leader.idle.seen, seen) == seen;
            let count = leader.idle.heartbeats + 1;
            leader.idle.heartbeats = if is_idle && unchanged { count } else { 0 };
        }
    }

    /// Returns true if this peer leads and may quiesce now. The count then starts again, so a group
    /// that stays awake is not checked at every step.
    #[inline]
    pub(crate) fn take_quiesce_due(&mut self, now: Time) -> bool {
        match self.role.leader_mut() {
            Some(leader) if leader.idle.heartbeats >= IDLE_HEARTBEATS => {
                leader.idle.heartbeats = 0;
                self.is_idle_leader(now)
            }
            _ => false,
        }
    }

    /// Returns a leader's linked followers, each with the message that quiesces it.
    pub(crate) fn quiesce_messages(&self, slot: Slot) -> Vec<(Member, Quiesce)> {
        let Some(leader) = self.role.leader() else {
            return Vec::new();
        };
        let message = |to: Member, progress: &Progress| Quiesce {
            slot,
            term: self.hard_state.term(),
            stream_id: progress.stream_id(),
            commit: self.commit.index(),
            slack: self.slack(to),
        };
        let followers = leader.followers.iter();
        let followers = followers.filter(|(to, _)| self.peers.is_linked(**to));
        followers
            .map(|(to, progress)| (*to, message(*to, progress)))
            .collect()
    }

    /// Returns the slack of the link heartbeats between this peer and `member`.
    pub(crate) fn slack(&self, member: Member) -> Duration {
        let Some(leader) = self.role.leader() else {
            return self
                .quiescence
                .0
                .map_or(Duration::ZERO, |record| record.slack);
        };
        let is_idle = |progress: &Progress| progress.links.is_idle();
        let has_slack = self.is_sparse()
            && self.configurations.latest().1.is_learner(member)
            && self.peers.is_linked(member)
            && self.peers.has(member.peer, Capabilities::PLACEMENT)
            && leader.followers.get(&member).is_some_and(is_idle);
        let heartbeats = if has_slack { SKIPPED_HEARTBEATS } else { 0 };
        (self.profile.heartbeat.saturating_mul(heartbeats)).min(limits::IDLE_SLACK)
    }

    /// Returns true if this peer follows `from` and is in the state that `quiesce` describes.
    pub(crate) fn accepts_quiesce(
        &mut self,
        from: Member,
        quiesce: Quiesce,
        out: &mut Outbox,
    ) -> bool {
        // The link takes over the election timeout, so it must be current.
        self.adapt_timeouts(out);
        self.role() == Role::Follower
            && self.leader() == Some(from)
            && (self.hard_state.term(), self.stream.id()) == (quiesce.term, quiesce.stream_id)
            && (self.stream.matched(), self.commit.index()) == (quiesce.commit, quiesce.commit)
            && self.is_at_rest()
    }

    /// Stops the group's heartbeat and election timers. `slack` is a follower's.
    pub(crate) fn quiesce(&mut self, now: Time, slot: Slot, slack: Duration) {
        let mut until = Time::NEVER;
        if let Some(leader) = self.role.leader() {
            let followers = leader.followers.iter();
            let absent = followers.filter(|(member, _)| !self.peers.is_linked(**member));
            let deadlines =
                absent.map(|(member, progress)| self.absence_deadline(now, *member, progress));
            until = deadlines.filter(|at| *at > now).min().unwrap_or(until);
        }
        self.quiescence.0 = Some(Quiescent {
            slot,
            since: now,
            until,
            slack,
        });
    }

    /// Restarts the timers. `heard` returns when a link last stood in for a member, if it has.
    ///
    /// A leader's heartbeat is usually overdue then, and is sent at once.
    pub(crate) fn wake(&mut self, now: Time, mut heard: impl FnMut(Member) -> Option<Time>) {
        if let Some(leader) = self.role.leader() {
            let slacks = Vec::from_iter(leader.followers.keys().map(|member| self.slack(*member)));
            if let Some(leader) = self.role.leader_mut() {
                for ((member, progress), slack) in leader.followers.iter_mut().zip(slacks) {
                    let at = heard(*member).unwrap_or_default();
                    let contact = progress.last_contact().max(at).after(slack);
                    progress.assume_contact(contact.min(now));
                }
            }
        } else if let Some(leader) = self.leader() {
            self.resume_election_timer(leader, heard(leader));
        }
        self.quiescence.0 = None;
    }

    /// Absorbs an ack that tells a quiescent leader nothing new. Returns false for any other
    /// message.
    ///
    /// The acks to the last ordinary heartbeats arrive after the leader has quiesced, and must not
    /// wake it.
    pub(crate) fn absorb_ack(&mut self, now: Time, from: Member, message: &Message) -> bool {
        if self.quiescence.0.is_none() {
            return false;
        }
        let Some(progress) = self.role.progress_mut(from) else {
            return false;
        };
        let expected = progress.versions().map(|versions| Message::Ack {
            term: self.hard_state.term(),
            run: progress.stream_id(),
            matched: progress.matched(),
            read: progress.read(),
            reader: progress.reader(),
            stateless: progress.stateless(),
            versions,
        });
        let is_expected = expected.as_ref() == Some(message);
        if is_expected {
            progress.assume_contact(now);
        }
        is_expected
    }

    /// Returns true if the whole log is durable, committed and applied, and no request waits.
    fn is_at_rest(&self) -> bool {
        let last = self.log.last().index;
        self.commit.index() == last
            && self.log.durable().index() == last
            && self.active_version.upto() == last
            && !self.hard_state.is_writing()
            && !self.has_requests()
            && !self.restore.is_staging()
            && self.disk.lets_campaign()
            && !self.local_state.is_poisoned()
            && !self.has_left()
            && !self.local_state.lacks_state()
            && self.serves_clients()
    }

    fn is_idle_leader(&self, now: Time) -> bool {
        let Some(leader) = self.role.leader() else {
            return false;
        };
        let is_level = |(member, progress): (&Member, &Progress)| {
            if !self.peers.is_linked(*member) {
                // The leader's timers stop the log from being kept for an absent member.
                return now.since(progress.last_contact()) >= self.profile.election_max
                    && progress
                        .needs()
                        .is_none_or(|index| index > self.commit.index());
            }
            let assessment = self.assess(now, *member);
            progress.is_replicating()
                && progress.matched() == self.commit.index()
                && (progress.read() == self.reads.sequence() || progress.is_relayed())
                && !progress.branch.is_pending()
                && !assessment.has_symptom
                && assessment.has_state
                && !assessment.is_stopping
                // Promotions and transfers by priority wait until a member has been stable.
                && assessment.contact == Contact::Steady
                && !self.has_higher_priority(*member)
        };
        self.is_at_rest()
            && self.is_established_leader()
            && !self.configurations.latest().1.is_joint()
            && !self.is_transferring()
            && leader.membership.is_idle()
            && (self.configurations.latest().1)
                .quorum(|voter| voter == self.me || self.peers.is_linked(voter))
            && leader.followers.iter().all(is_level)
    }
}
