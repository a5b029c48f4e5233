//! A member without a state: what it may still do in its group.
//!
//! Consensus is about the log, and a log that is whole is worth as much without a state: such a
//! member acknowledges and votes as ever, and may win an election that nobody else could win, if
//! its log is the longest. But it can answer nobody, and it cannot restore, since a snapshot is
//! asked for from a leader: a group led by it would stand still for good. So a leader that lost its
//! state steps down, and one whose log cannot bring its state on hands over as soon
//! as somebody has its entries, again and again until somebody leads who has a state. Every ack
//! says whether the member that sends it has one: nobody is handed to who has none, nobody becomes
//! a voter without, and no leader lets the last voter go that has it.
//!
//! Before an entry of its term is committed it cannot hand over. If a follower needs a snapshot
//! before it can help to commit one, there will be none as long as this one leads. So after a few
//! election timeouts it gives up, if a voter that has a state is heard, and calls the next election
//! after those who have one.
//!
//! A state that most voters are said to differ from counts as none. One that is merely in doubt
//! counts, since all may be and one has to stay; but a leader orders no command on top of it.
//!
//! *Alternative, rejected:* not to campaign. The others may have shorter logs, and then nobody
//! could be elected.

use super::{
    Raft,
    role::{Cause, RoleState},
};
use crate::{cursor::Index, outbox::Outbox, time::Time};

impl Raft {
    /// Leads no more: the state here is lost and begins anew.
    pub(crate) fn lose_state(&mut self, now: Time, out: &mut Outbox) {
        if !matches!(self.role, RoleState::Follower) {
            self.become_follower(now, Cause::StateLost, self.hard_state.term, None, out);
        }
        if self.staging.take().is_some() {
            // What restored it is gone as well, and the leader goes on to stage: restore once more.
            out.mark("staging.lost_with_the_state");
            self.behind = Some(super::Behind {
                first: Index(u64::MAX),
            });
        }
    }

    /// Takes note of whether there is a state here that the log can bring on, and if not, whether
    /// there will be none: nothing that was kept is being read either.
    pub(crate) fn note_lack(&mut self, now: Time, lacks_state: bool, for_good: bool) {
        if self.lacks_state && !lacks_state && self.election_at != Time::NEVER {
            // It need not be the last to campaign any more.
            let soon = Time(now.0.saturating_add(self.election_wait));
            self.election_at = self.election_at.min(soon);
        }
        (self.lacks_state, self.state_is_gone) = (lacks_state, for_good);
    }

    /// Takes note of whether digests speak against the state here.
    pub(crate) fn note_divergence(&mut self, diverged: bool) {
        self.diverged = diverged;
    }

    /// Tells whether commands can be applied to the state here, and reads be answered from it.
    pub(super) fn serves_clients(&self) -> bool {
        !self.diverged && !self.is_version_unsupported()
    }

    /// On a leader: hands over if only a snapshot can bring the state here on, or gives up.
    pub(super) fn judge_state(&mut self, now: Time, out: &mut Outbox) {
        if self.lacks_state && !self.is_transferring() {
            out.mark("raft.leader_without_a_state_hands_over");
            self.transfer_before_leave(now, out);
            let stuck = !self.is_established_leader() && self.has_transfer_timed_out(now);
            if stuck && self.another_serves(now) {
                out.mark("raft.leader_without_a_state_gives_up");
                self.transfer_since = None;
                self.become_follower(now, Cause::StateLost, self.hard_state.term, None, out);
            }
        }
    }
}
