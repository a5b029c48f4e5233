//! A state being received, and what is found again of others.

use quorate_core::{Canary, Cursor, Part, SessionId, StateDone, Verdict};

use super::Replica;
use crate::{
    limits,
    tree::{Assembly, LocalNodeIndex, Tree, assembly::piece_of},
    verdict,
};

/// A state being received.
#[derive(Clone, Debug)]
pub(super) struct Restore {
    pub(super) session: SessionId,
    pub(super) anchor: Cursor,
    pub(super) assembly: Assembly,
}

impl Replica {
    /// Makes a slice of the state ready to be found again.
    pub(super) fn gather(&mut self, session: SessionId) -> StateDone {
        let mut local_index = self.take_local_index(session);
        let more = local_index.advance(limits::HASH_SLICE);
        let any = !local_index.is_empty();
        self.local_index = Some((session, local_index));
        StateDone::Gathered { session, more, any }
    }

    pub(super) fn begin_restore(
        &mut self,
        session: SessionId,
        anchor: Cursor,
        mut assembly: Assembly,
    ) {
        if self.planted.has(Canary::MixedAnchors)
            && let Some(before) = &self.restore
        {
            assembly.mix_in(&before.assembly);
        }
        if self.planted.has(Canary::ChunkUnchecked) {
            assembly.believe();
        }
        self.remember(session);
        self.restore = Some(Restore {
            session,
            anchor,
            assembly,
        });
    }

    /// Keeps what has come of a snapshot that nobody has any more, to be found again in the next.
    pub(super) fn remember(&mut self, session: SessionId) {
        let Some(before) = self.restore.take() else {
            return;
        };
        if before.session != session {
            return self.drop_queue.defer_drop_assembly(before.assembly);
        }
        let mut local_index = self.take_local_index(session);
        local_index.add(before.assembly);
        self.local_index = Some((session, local_index));
    }

    /// Takes the chunks of a catch-up that a restart interrupted. The next catch-up reuses them.
    ///
    /// To be called right after the history has begun here.
    pub fn stage(&mut self, begun: Assembly) {
        self.staged.push(begun);
    }

    /// Lets go of what is staged: the log has brought the state to where it is.
    pub fn unstage(&mut self) {
        for staged in std::mem::take(&mut self.staged) {
            self.drop_queue.defer_drop_assembly(staged);
        }
    }

    /// Takes out what a session finds again; at first the state, and what is staged.
    fn take_local_index(&mut self, session: SessionId) -> LocalNodeIndex {
        if let Some((of, local_index)) = self.local_index.take() {
            if of == session {
                return local_index;
            }
            self.drop_queue.defer_drop_index(local_index);
        }
        let tree = self.tree().clone();
        self.new_local_index(&tree)
    }

    /// Starts with the state, and with what is staged.
    pub(super) fn new_local_index(&mut self, state: &Tree) -> LocalNodeIndex {
        let mut local_index = LocalNodeIndex::new(state);
        let staged = std::mem::take(&mut self.staged);
        staged.into_iter().for_each(|begun| local_index.add(begun));
        local_index
    }

    pub(super) fn verify(&mut self, session: SessionId, part: Part, chunk: &[u8]) -> Verdict {
        let restore = self.restore.as_mut().filter(|r| r.session == session);
        let Some(restore) = restore else {
            return Verdict::Known;
        };
        if let Part::Outline { start, end, .. } = part {
            let Some((_, local_index)) = &mut self.local_index else {
                return Verdict::Known;
            };
            let outlined = restore
                .assembly
                .offer_outline((start, end), chunk, local_index);
            return verdict::of_outline(outlined);
        }
        if let Part::Piece { rank, piece } = part
            && piece_of(chunk) != Some((rank, piece))
        {
            return verdict::ANOTHER_PART;
        }
        verdict::of(restore.assembly.offer(chunk), part)
    }

    pub(super) fn abandon(&mut self, session: SessionId) {
        self.jobs.abandon(session);
        if self.restore.as_ref().is_some_and(|r| r.session == session) {
            self.drop_restore();
        }
        if self
            .local_index
            .as_ref()
            .is_some_and(|(of, _)| *of == session)
        {
            self.drop_local_index();
        }
    }

    pub(super) fn drop_restore(&mut self) {
        if let Some(restore) = self.restore.take() {
            self.drop_queue.defer_drop_assembly(restore.assembly);
        }
    }

    pub(super) fn drop_local_index(&mut self) {
        if let Some((_, local_index)) = self.local_index.take() {
            self.drop_queue.defer_drop_index(local_index);
        }
    }
}
