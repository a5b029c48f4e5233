//! The glue between a replay ([`crate::sync::Replay`]), its providers and Raft.

use super::{Group, state_sync::StateSync};
use crate::{
    catch_up::{CatchUpInput, ReplayView},
    id::{Member, SessionId},
    outbox::Outbox,
    random::Purpose,
    sync::{Piece, Replay},
    time::{Now, Time},
    wire::{Replayed, SyncMessage},
};

impl Group {
    /// Handles a report of the driver.
    pub(crate) fn on_catch_up_input(&mut self, input: CatchUpInput) {
        match (input, &mut self.raft) {
            (CatchUpInput::WasApplied(genesis, cursors), _) => {
                if self.history.genesis() == Some(genesis) {
                    self.state_sync.was_applied = Some(cursors);
                }
            }
            (CatchUpInput::Difference(difference), Some(raft)) => raft.on_difference(difference),
            (CatchUpInput::Force(way), Some(raft)) => raft.force_way(way),
            (_, None) => {}
        }
    }

    /// Handles an extension message about a replay.
    pub(super) fn on_replay_message(
        &mut self,
        now: Now,
        from: Member,
        message: SyncMessage,
        out: &mut Outbox,
    ) {
        let Some(raft) = &mut self.raft else { return };
        match message {
            SyncMessage::Delegate(append, sizes) => {
                raft.on_delegated_append(now.time, from, *append, Some(sizes), out);
            }
            SyncMessage::FetchPiece {
                session,
                fetch,
                previous,
                last,
                range,
            } => {
                let piece = Some(Piece {
                    session,
                    fetch,
                    range,
                });
                let provider = &mut self.state_sync.entry_provider;
                provider.on_fetch(now.time, from, (previous, last), piece, raft, out);
            }
            SyncMessage::Replaying => return raft.on_replaying(now.time, from),
            _ => return,
        }
        self.follow_up(now, out);
    }

    /// Passes a provider's entries to the replay.
    pub(super) fn on_replayed(
        &mut self,
        now: Time,
        from: Member,
        replayed: Replayed,
        out: &mut Outbox,
    ) {
        let StateSync {
            replay, effects, ..
        } = &mut self.state_sync;
        match (replay, &mut self.raft) {
            (Some(replay), Some(raft)) => {
                replay.on_replayed(now, (from, replayed), raft, effects, out);
            }
            _ => out.mark("referral.late_answer"),
        }
    }

    /// Starts, advances or ends this peer's replay, and serves those of other peers.
    pub(super) fn follow_replays(&mut self, now: Now, out: &mut Outbox) {
        let StateSync {
            replay,
            entry_provider,
            effects,
            ..
        } = &mut self.state_sync;
        let Some(raft) = &mut self.raft else { return };
        if !entry_provider.is_idle() {
            entry_provider.serve(now.time, raft, out);
        }
        if replay.is_none() && raft.has_delegations() {
            let id = SessionId(self.random.draw(Purpose::Session));
            *replay = Some(Replay::new(id, raft));
        }
        replay.take_if(|replay| replay.is_over(raft) || raft.poisoned().is_some());
        if let Some(replay) = replay {
            replay.advance(now.time, raft, effects, out);
            self.carry_out(out);
        }
    }

    pub(super) fn replay_view(&self) -> Option<ReplayView> {
        Some(self.state_sync.replay.as_ref()?.view(self.raft.as_ref()?))
    }
}
