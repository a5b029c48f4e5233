//! The election timer, and the events that tell a peer whether it has a leader.

use crate::{
    event::GroupEvent, id::Member, outbox::Outbox, raft::Raft, random::Purpose, time::Time,
};

impl Raft {
    /// Returns the current leader, which may be this peer.
    pub(crate) fn leader(&self) -> Option<Member> {
        self.election.leader
    }

    pub(in crate::raft) fn set_leader(&mut self, leader: Option<Member>, out: &mut Outbox) {
        if self.election.leader != leader {
            self.election.leader = leader;
            self.forget_link_requests();
            if let Some(leader) = leader.filter(|leader| *leader != self.me) {
                self.tell_leader_of_leave(leader, out);
            }
            self.proposals.resend();
            self.reads.ask_again();
            out.event(GroupEvent::LeaderChanged {
                term: self.hard_state.term(),
                leader,
            });
        }
    }

    /// Handles a message from the leader of the current term.
    pub(in crate::raft) fn on_leader_heard(&mut self, now: Time, leader: Member, out: &mut Outbox) {
        self.set_leader(Some(leader), out);
        self.election.leader_contact = now;
        self.election.is_counted = false;
        self.election.lost = 0;
        self.election.early_until = Time(0);
        self.put_off_election(now);
    }

    /// Restarts the timer after quiescence. `heard` is the last link heartbeat of `leader`.
    pub(in crate::raft) fn resume_election_timer(&mut self, leader: Member, heard: Option<Time>) {
        self.election.leader_contact = heard.unwrap_or(self.election.leader_contact);
        self.put_off_election(self.last_leader_contact().after(self.slack(leader)));
    }

    /// Forgets the leader, because only a learner without one opens a new tunnel. The election
    /// timeout would do the same, but may outlast the link's next working period.
    pub(crate) fn on_tunnel_lost(&mut self, out: &mut Outbox) {
        out.mark("tunnel.lost");
        self.set_leader(None, out);
    }

    /// Schedules the next campaign for `at`, without waiting for an election timeout.
    pub(crate) fn campaign_at(&mut self, at: Time) {
        self.election.deadline = at;
    }

    /// Returns when [`Raft::tick_campaign`] is due.
    pub(in crate::raft) fn campaign_deadline(&self) -> Time {
        if let Some(campaign) = self.role.campaign() {
            campaign.ask_again_at.min(self.election.deadline)
        } else if self.election.leader.is_some() || self.may_campaign() {
            self.election.deadline
        } else {
            Time::NEVER
        }
    }

    /// Restarts the election timer with a new random timeout.
    pub(in crate::raft) fn reset_election(&mut self, now: Time) {
        self.draw_election_wait();
        self.put_off_election(now);
    }

    /// Restarts the election timer with the timeout that was drawn last.
    ///
    /// A new draw for each message from the leader is unnecessary. One draw per campaign is enough
    /// to keep two peers from campaigning in lockstep.
    pub(in crate::raft) fn put_off_election(&mut self, now: Time) {
        let start = if self.campaigns_late() {
            now.after(self.profile.election_max)
        } else {
            now
        };
        self.election.deadline =
            Time(start.0.saturating_add(self.election.timeout_nanos)).after(self.tree_slack());
    }

    /// Returns true if peers that can serve clients better should campaign before this one.
    pub(super) fn campaigns_late(&self) -> bool {
        self.is_too_old() || self.local_state.lacks_state() || self.is_poor_leader(self.me)
    }

    /// Makes a running timer expire within one timeout.
    pub(in crate::raft) fn advance_election(&mut self, now: Time) {
        if self.election.deadline != Time::NEVER {
            let soon = Time(now.0.saturating_add(self.election.timeout_nanos));
            self.election.deadline = self.election.deadline.min(soon);
        }
    }

    /// Draws the timeout from a changed range, and moves a running timer by the difference.
    pub(in crate::raft) fn redraw_election_wait(&mut self) {
        let before = self.election.timeout_nanos;
        self.draw_election_wait();
        if self.election.deadline != Time::NEVER {
            let later = self
                .election
                .deadline
                .0
                .saturating_add(self.election.timeout_nanos);
            self.election.deadline = Time(later.saturating_sub(before));
        }
    }

    /// Draws the randomized election timeout.
    fn draw_election_wait(&mut self) {
        let nanos =
            |duration: std::time::Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let wait = self.random.between(
            Purpose::Election,
            nanos(self.profile.election_min),
            nanos(self.profile.election_max),
        );
        self.election.timeout_nanos = wait;
    }
}
