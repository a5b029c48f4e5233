//! Early elections, which follow evidence that the leader is gone instead of a timeout.
//!
//! All voters get that evidence at about the same time, and random delays would sometimes split the
//! vote. The voters therefore take turns in the order of their ids. The next voter's turn comes if
//! a log cannot win.
//!
//! After a crash hint the turns are a few round trips long, so two pre-votes can overlap. These
//! rules then leave one candidate, which can win:
//!
//! - No refusal is final, because the voter may not have had its own hint yet.
//! - A voter that grants a pre-vote gives up its own turn.
//! - A pre-candidate refuses a rival that it *outranks*, by a longer log or else by an earlier
//!   turn. It also repeats its requests at once, so that the rival gives up.
//!
//! An early campaign is safe, because a peer that still hears a leader refuses the pre-vote.

use std::{cmp::Reverse, time::Duration};

use crate::{
    cursor::Cursor,
    id::Member,
    outbox::Outbox,
    raft::{Raft, role::Cause},
    time::Time,
};

/// The length of a turn after a crash hint, apart from its round trips.
const SHORTEST_TURN: Duration = Duration::from_millis(2);

/// The time since a hint, divided by this, is added to the pause before a repeated pre-vote.
const RETRY_SHARE: u32 = 4;

impl Raft {
    /// Handles a graceful shutdown of `member`.
    pub(crate) fn on_goodbye(&mut self, now: Time, member: Member, out: &mut Outbox) {
        self.note_stop(member);
        if self.election.leader != Some(member) || self.is_leader() {
            return;
        }
        out.mark("raft.leader_said_goodbye");
        self.election.deadline = now.after(self.profile.heartbeat * self.earlier_turns());
        self.set_leader(None, out);
    }

    /// Handles a confirmed hint that the leader, at a distance of `round_trip`, has crashed.
    ///
    /// The next message from that leader undoes a false hint.
    pub(crate) fn on_leader_crashed(&mut self, now: Time, round_trip: Duration, out: &mut Outbox) {
        if !self.configurations.votes() {
            return;
        }
        out.mark("raft.leader_crashed");
        if !self.campaigns_late() {
            // The first turn waits for the hints of the other voters.
            let turn = SHORTEST_TURN + round_trip * 2;
            let own_turn = now.after(turn / 2 + turn * self.earlier_turns());
            self.election.deadline = self.election.deadline.min(own_turn);
        }
        self.election.early_until = now.after(self.profile.election_min);
        self.set_leader(None, out);
    }

    /// Returns the number of voters, apart from the leader, whose turns precede this peer's.
    fn earlier_turns(&self) -> u32 {
        let voters = self.configurations.latest().1.all_voters().into_iter();
        let earlier = voters.filter(|voter| *voter < self.me && Some(*voter) != self.leader());
        u32::try_from(earlier.count()).unwrap_or(u32::MAX)
    }

    /// Returns true if this peer's early pre-vote takes precedence over that of `rival`, whose log
    /// ends at `last`.
    pub(super) fn outranks(&self, now: Time, rival: Member, last: Cursor) -> bool {
        now < self.election.early_until
            && self.role() == crate::event::Role::PreCandidate
            && (self.log.last(), Reverse(self.me)) > (last, Reverse(rival))
    }

    /// Returns when a refused pre-vote is repeated, during an early election. The pause grows with
    /// the time since the hint, because the other voter may never get one.
    pub(super) fn early_retry(&self, now: Time) -> Option<Time> {
        let left = self.election.early_until.since(now);
        let waited = self.profile.election_min.saturating_sub(left);
        (!left.is_zero()).then(|| now.after(SHORTEST_TURN + waited / RETRY_SHARE))
    }

    /// Falls back to the election timeout, because this peer has granted a pre-vote.
    pub(super) fn give_up_turn(&mut self, now: Time, out: &mut Outbox) {
        if now < self.election.early_until && self.role.candidate_mut().is_none() {
            self.change_role(Cause::VoteGiven, out);
            self.put_off_election(self.election.leader_contact);
        }
    }
}
