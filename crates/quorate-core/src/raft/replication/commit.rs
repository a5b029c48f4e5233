//! The commit rule: the leader counts durable replicas (Raft, sections 5.3 and 5.4.2).
//!
//! Only an entry of the leader's own term is committed by counting, and it commits all entries
//! before it. The leader's own copy counts once it is durable, and only in a half of the
//! configuration in which the leader is a voter.

use crate::{
    canary::Canary, cursor::Index, event::GroupEvent, id::Member, outbox::Outbox, raft::Raft,
    time::Time,
};

/// The commit index, which can only rise.
#[derive(Clone, Hash, Debug)]
pub(in crate::raft) struct Commit {
    index: Index,
    /// The highest commit index that a leader has reported, even beyond this log.
    reported: Index,
}

impl Commit {
    pub(in crate::raft) fn at(index: Index) -> Self {
        Self {
            index,
            reported: Index(0),
        }
    }

    pub(in crate::raft) fn index(&self) -> Index {
        self.index
    }

    pub(in crate::raft) fn reported(&self) -> Index {
        self.reported
    }

    /// Records that the local entries up to `index` are committed.
    pub(in crate::raft) fn raise(&mut self, index: Index) {
        self.index = self.index.max(index);
    }

    pub(in crate::raft) fn note_reported(&mut self, index: Index) {
        self.reported = self.reported.max(index);
    }
}

impl Raft {
    /// Raises the commit index to the last entry of this term that a quorum holds durably.
    pub(in crate::raft) fn advance_commit(&mut self, now: Time, out: &mut Outbox) {
        let in_order = self.commit_in_order();
        let Some(leader) = self.role.leader() else {
            return;
        };
        if self.commit.index() >= self.log.last().index {
            return;
        }
        let (changed_at, configuration) = self.configurations.latest();
        let own = self.log.durable();
        let matched = |voter| {
            if voter == self.me {
                own.index()
            } else {
                leader
                    .followers
                    .get(&voter)
                    .map_or(Index(0), |other| other.matched())
            }
        };
        if leader.furthest <= self.commit.index()
            && configuration.voters.len() > 1
            && !self.misjudges()
        {
            // A majority of several voters includes a follower, and no follower has more.
            debug_assert!(configuration.quorum_value(matched) <= self.commit.index());
            return;
        }
        let reached = self
            .misjudged_commit(now, matched)
            .unwrap_or_else(|| configuration.quorum_value(matched));
        let reached = in_order.unwrap_or(reached);
        if reached <= self.commit.index() {
            return;
        }
        let own_term = self.log.term_at(reached) == Some(self.hard_state.term())
            || self.planted.has(Canary::FigureEight);
        if !own_term {
            // Figure 8: an entry of an earlier term can be overwritten although a quorum has it.
            out.mark("raft.earlier_term_waits_for_own");
            return;
        }
        let bytes = self.log.bytes_between(self.commit.index(), reached);
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        leader.on_commit(bytes, now.after(self.profile.heartbeat / 10));
        let was = self.commit.index();
        self.commit.raise(reached);
        if was < changed_at && reached >= changed_at {
            out.event(GroupEvent::ConfigurationChanged {
                configuration: configuration.clone(),
                committed: true,
            });
            self.mark_committed(now, out);
            self.release(out);
            self.confirm_operator_change(now, out);
        }
    }

    /// Emits the coverage marks for a committed joint configuration.
    fn mark_committed(&self, now: Time, out: &mut Outbox) {
        let (_, configuration) = self.configurations.latest();
        let Some(leader) = self.role.leader() else {
            return;
        };
        if !configuration.is_joint() {
            return;
        }
        out.mark("raft.joint_committed");
        let voters = configuration.all_voters();
        let silent = |voter: &Member| {
            let other = leader.followers.get(voter);
            other.is_some_and(|other| now.since(other.last_contact()) >= self.profile.election_min)
        };
        if voters.iter().any(silent) {
            out.mark("raft.joint_across_partition");
        }
        let reached = self.commit.index();
        let lags = |voter: &Member| {
            let other = leader.followers.get(voter);
            other.is_some_and(|other| other.matched() < reached)
                && configuration.outgoing.binary_search(voter).is_err()
        };
        if configuration.voters.iter().any(lags) {
            out.mark("raft.new_voter_lags");
        }
    }
}
