//! Handling of the state machine's answers, and of failures of the log or the state machine.
//!
//! | Failure | Still intact | Result, on this peer only |
//! |---|---|---|
//! | a write of the log or the hard state | nothing for certain | poisoned |
//! | the log's files are deleted or replaced | the state in memory | poisoned |
//! | the state machine panics at an entry | log and hard state | the state is rebuilt |
//! | it panics again before it has passed that entry | log and hard state | poisoned |
//!
//! **Poisoned.** The group stops voting, acknowledging and serving on this peer until the process
//! restarts. It keeps its files and reports the reason. Recovery then either verifies the log and
//! the hard state, or ends the incarnation, and the peer rejoins as a learner.
//!
//! **Rebuilding.** The state that a panic leaves is discarded at once. The peer keeps voting and
//! acknowledging, because its log and its promises are intact, but it stops leading. It replays the
//! log from the empty state if the log reaches back that far, and otherwise restores a snapshot. It
//! drops the snapshots that it was serving, and their receivers ask other peers.
//!
//! **Failure cases.**
//!
//! - The entry panics every time. That is a bug, which all members hit at the same entry. Retrying
//!   would loop and skipping would make states diverge, so the second failure poisons the group,
//!   and the operator must deploy a fixed binary.
//! - The peer crashes while it rebuilds. The next start rebuilds the state anyway.
//! - All peers lose their states, and no log reaches back far enough. The state is lost.

use super::Group;
use crate::{
    cursor::Cursor,
    event::GroupEvent,
    outbox::Outbox,
    state_op::{StateDone, StateOp},
    time::Now,
};

/// The poison reason after a failed log write.
pub(crate) const LOG_FAILED: &str = "a write to the log failed, so its contents are unknown";

/// The poison reason of a peer whose state is intact, but would not survive a restart.
pub const FILES_LOST: &str = "files in its data directory were deleted, moved or replaced";

/// The poison reason of a lone voter whose directory has had a later start.
pub const STALE_COPY: &str = "its data directory is an old copy, and the group has gone on since";

/// The poison reason after a repeated state machine failure.
const MACHINE: &str = "the state machine failed again before it was rebuilt past the first failure";

impl Group {
    /// Handles the replica's answer to a state operation.
    pub(crate) fn on_state(&mut self, now: Now, done: StateDone, out: &mut Outbox) {
        match done {
            StateDone::Begun {
                genesis,
                restored,
                stepped_over,
            } => {
                if self.history.genesis() == Some(genesis) && !self.history.has_begun() {
                    self.replace_checkpoint(stepped_over, out);
                    self.on_begun(now, restored, out);
                }
            }
            _ if !self.history.has_begun() => out.mark("group.answer_of_another_history"),
            StateDone::Applied {
                last,
                outcomes,
                fate,
                items,
                bytes,
            } => {
                self.applier.applied(last, items, bytes);
                self.state_sync.provider.on_applied(now.time, last);
                if let Some(raft) = &mut self.raft {
                    raft.note_state(bytes);
                    raft.applied(last, outcomes, out);
                }
                self.on_history_status(now, fate, out);
                self.compact_log(out);
            }
            StateDone::Checkpointed { anchor, kept } => {
                self.on_checkpointed(now, anchor, kept, out);
            }
            StateDone::Recalled { recalled } => {
                if let Some(raft) = &mut self.raft {
                    raft.recalled(&recalled, out);
                }
            }
            StateDone::Failed { at, text } => self.on_state_failed(now, at, text, out),
            other => self.on_sync_done(now, other, out),
        }
        self.follow_up(now, out);
    }

    /// Poisons the group, because the contents of the durable log are unknown.
    pub(crate) fn on_disk_lost(&mut self, reason: &'static str, out: &mut Outbox) {
        if let Some(raft) = &mut self.raft {
            raft.poison(reason, out);
        }
    }

    /// Returns true if the group is poisoned, so this peer no longer takes part in it.
    pub(super) fn is_poisoned(&self) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.poisoned().is_some())
    }

    /// Handles a failure of the state machine at the entry after `at`.
    fn on_state_failed(&mut self, now: Now, at: Cursor, text: String, out: &mut Outbox) {
        let (Some(genesis), Some(raft)) = (self.history.genesis(), &mut self.raft) else {
            return;
        };
        out.event(GroupEvent::StateLost { at, text });
        if self
            .history
            .state_lost()
            .is_some_and(|lost| at.index <= lost.index)
        {
            out.mark("state.failed_again");
            raft.poison(MACHINE, out);
            return;
        }
        out.mark("state.begins_anew");
        raft.lose_state(now.time, out);
        let commit = raft.commit();
        self.forget_history();
        self.state_sync.started_at(commit);
        self.history.on_state_lost(at);
        out.state.push(StateOp::Begin { genesis });
    }

    /// Returns the last cursor applied before a failure, until the rebuilt state has passed it.
    pub(super) fn state_lost_at(&self) -> Option<Cursor> {
        let applied = self.applier.applied.index;
        self.history.state_lost().filter(|at| applied <= at.index)
    }
}
