//! The rules for a *stateless* member, which has its log but no usable state.
//!
//! Consensus needs only the log. A stateless member therefore acknowledges and votes as usual, and
//! may be the only one that can win an election. But it cannot serve clients. As the leader it
//! cannot restore either, because snapshots are requested from the leader, so its group would stall
//! for ever. These rules prevent that:
//!
//! - A leader that loses its state steps down.
//! - A leader whose log cannot rebuild its state transfers leadership as soon as a voter has its
//!   entries. This repeats until the leader has a state.
//! - Every ack says whether its sender is stateless. A stateless member is neither a transfer
//!   target nor promoted, and the leader never removes the last voter that has the state.
//!
//! A leader cannot transfer leadership before it has committed an entry of its term. That commit
//! may depend on a follower that needs a snapshot, which a stateless leader cannot provide. So the
//! leader steps down after a few election timeouts if a voter with a state is responsive. It then
//! campaigns later than the voters that have a state.
//!
//! A state whose digest is reported to differ from the majority's counts as lost. A disputed state
//! without a known majority still counts, because all states may be disputed and one must survive.
//! A leader appends no command while its state is disputed.
//!
//! Rejected alternative: a stateless member never campaigns. The other voters may have shorter
//! logs, and then no leader could be elected.

use super::{
    Raft,
    role::{Cause, RoleState},
};
use crate::{cursor::Index, outbox::Outbox, time::Time};

impl Raft {
    /// Steps down and drops any staged entries, because the local state is lost.
    pub(crate) fn lose_state(&mut self, now: Time, out: &mut Outbox) {
        if !matches!(self.role, RoleState::Follower) {
            self.become_follower(now, Cause::StateLost, self.hard_state.term, None, out);
        }
        if self.staging.take().is_some() {
            // The restore was lost with the state, but the leader keeps sending entries to stage.
            // Start a new restore.
            out.mark("staging.lost_with_the_state");
            self.behind = Some(super::Behind {
                first: Index(u64::MAX),
            });
        }
    }

    /// Records whether this peer lacks a state that the log can advance. `for_good` means that no
    /// checkpoint is being loaded either, so only a snapshot can help.
    pub(crate) fn note_lack(&mut self, now: Time, lacks_state: bool, for_good: bool) {
        if self.lacks_state && !lacks_state && self.election_at != Time::NEVER {
            // This peer no longer needs to campaign after the others.
            let soon = Time(now.0.saturating_add(self.election_wait));
            self.election_at = self.election_at.min(soon);
        }
        (self.lacks_state, self.state_is_gone) = (lacks_state, for_good);
    }

    /// Records whether the digests show that the local state may have diverged.
    pub(crate) fn note_divergence(&mut self, diverged: bool) {
        self.diverged = diverged;
    }

    /// Returns true if the local state can apply commands and serve reads.
    pub(super) fn serves_clients(&self) -> bool {
        !self.diverged && !self.is_version_unsupported()
    }

    /// On a stateless leader: transfers leadership, or steps down if the transfer is stuck.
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
