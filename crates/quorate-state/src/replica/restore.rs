//! Restoring a snapshot: verifies received chunks, and indexes local nodes for reuse.

use quorate_core::{Canary, Cursor, Part, SessionId, StateDone, Verdict};

use super::Replica;
use crate::{
    limits,
    tree::{Assembly, LocalNodeIndex, Tree, assembly::piece_of},
    verdict,
};

/// A snapshot that is being received.
#[derive(Clone, Debug)]
pub(super) struct Restore {
    pub(super) session: SessionId,
    pub(super) anchor: Cursor,
    pub(super) assembly: Assembly,
}

impl Replica {
    /// Runs one slice of building the local node index.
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
            assembly.skip_verification();
        }
        self.remember(session);
        self.restore = Some(Restore {
            session,
            anchor,
            assembly,
        });
    }

    /// Moves the parts of an abandoned snapshot into the local node index, so that the same session
    /// can reuse them for its next snapshot.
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
    /// Call this right after the state has begun.
    pub fn stage(&mut self, begun: Assembly) {
        self.staged.push(begun);
    }

    /// Drops the staged chunks, because the peer has caught up.
    pub fn unstage(&mut self) {
        for staged in std::mem::take(&mut self.staged) {
            self.drop_queue.defer_drop_assembly(staged);
        }
    }

    /// Takes the session's local node index, or creates one from the state and the staged chunks.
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

    /// Creates a local node index from `state` and the staged chunks.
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
