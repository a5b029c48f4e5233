//! The condition of the local state and log.
//!
//! A *poisoned* peer cannot trust its log, and takes no further part. A *stateless* member has its
//! log but no usable state.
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

use super::{Raft, role::Cause};
use crate::{
    canary::PartBug,
    event::{GroupEvent, Role},
    invariant::{Checked, ensure},
    outbox::Outbox,
    time::Time,
};

/// The condition of this peer's own data.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct LocalState {
    presence: StatePresence,
    /// Whether digests show that the local state has diverged. It then serves no writes or reads.
    diverged: bool,
    /// The bytes of keys and values in the local state, once they are reported.
    state_bytes: Option<u64>,
    /// The reason why this peer has stopped for good.
    poisoned: Option<&'static str>,
}

/// Whether there is a local state that the log can advance.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum StatePresence {
    #[default]
    Present,
    /// A checkpoint is being loaded, or another peer has contradicted the state's digest.
    Uncertain,
    /// Only another peer's snapshot can help. The state is outvoted, the log starts after it, or
    /// the next entries need an unsupported version.
    Lost,
}

impl LocalState {
    pub(super) fn lacks_state(&self) -> bool {
        self.presence != StatePresence::Present
    }

    pub(super) fn is_state_lost(&self) -> bool {
        self.presence == StatePresence::Lost
    }

    pub(super) fn is_poisoned(&self) -> bool {
        self.poisoned.is_some()
    }

    pub(super) fn state_bytes(&self) -> Option<u64> {
        self.state_bytes
    }
}

impl Raft {
    /// Steps down and drops any staged entries, because the local state is lost.
    pub(crate) fn lose_state(&mut self, now: Time, out: &mut Outbox) {
        if self.role() != Role::Follower {
            self.become_follower(now, Cause::StateLost, self.hard_state.term(), None, out);
        }
        self.restart_lost_restore(out);
    }

    /// Records whether this peer has a state that the log can advance.
    pub(crate) fn note_presence(&mut self, now: Time, presence: StatePresence) {
        if self.local_state.lacks_state() && presence == StatePresence::Present {
            // This peer no longer needs to campaign after the others.
            self.advance_election(now);
        }
        self.local_state.presence = presence;
    }

    /// Records whether the digests show that the local state may have diverged.
    pub(crate) fn note_divergence(&mut self, diverged: bool) {
        self.local_state.diverged = diverged;
    }

    /// Returns true if the local state can apply commands and serve reads.
    pub(super) fn serves_clients(&self) -> bool {
        !self.local_state.diverged && !self.is_version_unsupported()
    }

    /// On a stateless leader: transfers leadership, or steps down if the transfer is stuck.
    pub(super) fn judge_state(&mut self, now: Time, out: &mut Outbox) {
        if self.local_state.lacks_state() && !self.is_transferring() {
            out.mark("raft.leader_without_a_state_hands_over");
            self.transfer_before_leave(now, out);
            let stuck = !self.is_established_leader() && self.has_transfer_timed_out(now);
            if stuck && self.another_serves(now) {
                out.mark("raft.leader_without_a_state_gives_up");
                self.become_follower(now, Cause::StateLost, self.hard_state.term(), None, out);
            }
        }
    }

    /// Records the size of the state.
    pub(crate) fn note_state(&mut self, bytes: u64) {
        self.local_state.state_bytes = Some(bytes);
    }

    /// Returns the reason if the group is poisoned on this peer.
    pub(crate) fn poisoned(&self) -> Option<&'static str> {
        self.local_state.poisoned
    }

    /// Stops taking part in the group, because this peer's durable state cannot be trusted.
    pub(crate) fn poison(&mut self, reason: &'static str, out: &mut Outbox) {
        if !self.local_state.is_poisoned() {
            self.local_state.poisoned = Some(reason);
            self.change_role(Cause::Poisoned, out);
            if !self.planted.has_part_bug(PartBug::PoisonedKeepsLeader) {
                self.election.stop();
            }
            self.close(out);
            out.event(GroupEvent::Poisoned { reason });
        }
    }

    pub(super) fn check_local_state(&self) -> Checked {
        if !self.local_state.is_poisoned() {
            return Ok(());
        }
        ensure(
            self.role() == Role::Follower,
            "a poisoned peer is a follower",
        )?;
        ensure(self.leader().is_none(), "a poisoned peer has no leader")?;
        ensure(!self.has_requests(), "no request waits at a poisoned peer")
    }
}
