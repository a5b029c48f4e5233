//! Restoring a snapshot: verifies received chunks, and indexes local nodes for reuse.

use bytes::Bytes;
use quorate_core::{
    Canary, Cursor, FetchId, Part, SessionId, StateDone, Verdict,
    unstable::{Query, is_itemize},
};

use super::{Replica, blocking_job::Work};
use crate::{
    limits,
    tree::{
        Assembly, LocalNodeIndex, Tree, Verified, Verifier,
        assembly::{Accepted, Rejected, piece_of},
    },
    verdict,
};

/// A snapshot that is being received.
#[derive(Clone, Debug)]
pub(super) struct Restore {
    pub(super) session: SessionId,
    pub(super) anchor: Cursor,
    pub(super) assembly: Assembly,
}

/// The verification of one chunk.
#[derive(Clone, Debug)]
pub(super) struct ChunkJob {
    session: SessionId,
    fetch: FetchId,
    part: Part,
    verifier: Verifier,
    pub(super) chunk: Bytes,
    done: Option<Result<Verified, Rejected>>,
}

impl ChunkJob {
    pub(super) fn run(&mut self) {
        self.done = Some(self.verifier.verify(&self.chunk));
    }
}

/// The comparison of an outline, or of the answer to a query, with the local data.
#[derive(Clone, Debug)]
pub(super) struct CompareJob {
    fetch: FetchId,
    part: Part,
    pub(super) chunk: Bytes,
    restore: Restore,
    local_index: (SessionId, LocalNodeIndex),
    verdict: Verdict,
}

impl CompareJob {
    pub(super) fn run(&mut self) {
        let (assembly, (_, index)) = (&mut self.restore.assembly, &mut self.local_index);
        self.verdict = compare(assembly, self.part, &self.chunk, index);
        // A difference arrives leaf by leaf, and the install would have to link them all.
        assembly.link_ahead();
    }
}

/// Some slices of building the local node index.
#[derive(Clone, Debug)]
pub(super) struct GatherJob {
    session: SessionId,
    local_index: LocalNodeIndex,
    slices: usize,
    more: bool,
}

impl GatherJob {
    pub(super) fn run(&mut self) {
        self.more = (0..self.slices).all(|_| self.local_index.advance(limits::HASH_SLICE));
    }
}

impl Replica {
    /// Continues to build the local node index.
    pub(super) fn gather(&mut self, session: SessionId) -> Option<StateDone> {
        let job = GatherJob {
            session,
            local_index: self.take_local_index(session),
            slices: self.jobs.slices(),
            more: true,
        };
        self.start(Work::Gather(Box::new(job)))
    }

    pub(super) fn finish_gather(&mut self, job: GatherJob) -> StateDone {
        let GatherJob {
            session,
            mut local_index,
            more,
            ..
        } = job;
        let any = !local_index.is_empty();
        for tree in local_index.take_replaced() {
            self.drop_queue.defer_drop(tree);
        }
        self.return_local_index((session, local_index));
        StateDone::Gathered { session, more, any }
    }

    /// Takes the index back from a job, unless that of an opaque state has replaced it meanwhile.
    fn return_local_index(&mut self, (session, local_index): (SessionId, LocalNodeIndex)) {
        match self.local_index {
            Some(_) => self.drop_queue.defer_drop_index(local_index),
            None => self.local_index = Some((session, local_index)),
        }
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

    /// Verifies a chunk, or creates the job that does.
    pub(super) fn verify(
        &mut self,
        (session, fetch): (SessionId, FetchId),
        part: Part,
        chunk: Bytes,
    ) -> Option<StateDone> {
        let restore = self.restore.as_mut().filter(|r| r.session == session);
        let local_index = self.local_index.as_mut().map(|(_, index)| index);
        let verdict = match (restore, part, local_index) {
            (_, _, index) if is_itemize(part) => {
                if let Some(index) = index {
                    index.is_itemized = true;
                }
                Verdict::Known
            }
            (None, ..) => Verdict::Known,
            (_, _, None) if is_comparison(part) => Verdict::Known,
            _ if is_comparison(part) => {
                let job = CompareJob {
                    fetch,
                    part,
                    chunk,
                    restore: self.restore.take()?,
                    local_index: self.local_index.take()?,
                    verdict: Verdict::Known,
                };
                return self.start(Work::Compare(Box::new(job)));
            }
            (_, Part::Piece { rank, piece }, _) if piece_of(&chunk) != Some((rank, piece)) => {
                verdict::ANOTHER_PART
            }
            (Some(restore), ..) => {
                let job = ChunkJob {
                    session,
                    fetch,
                    part,
                    verifier: restore.assembly.verifier(),
                    chunk,
                    done: None,
                };
                return self.start(Work::Chunk(Box::new(job)));
            }
        };
        Some(StateDone::Verified {
            session,
            fetch,
            verdict,
        })
    }

    pub(super) fn finish_compare(&mut self, job: CompareJob) -> StateDone {
        let session = job.restore.session;
        self.restore = Some(job.restore);
        self.return_local_index(job.local_index);
        StateDone::Verified {
            session,
            fetch: job.fetch,
            verdict: job.verdict,
        }
    }

    /// Keeps the result of a job, unless a failure of the machine has ended its restore.
    pub(super) fn finish_chunk(&mut self, job: ChunkJob) -> Option<StateDone> {
        let is_its = |it: &&mut Restore| it.assembly.verifier() == job.verifier;
        let assembly = &mut self.restore.as_mut().filter(is_its)?.assembly;
        let kept = job.done?.and_then(|verified| assembly.keep(verified));
        let local_index = self.local_index.as_ref().map(|(_, index)| index);
        Some(StateDone::Verified {
            session: job.session,
            fetch: job.fetch,
            verdict: verdict_on_kept(assembly, kept, job.part, local_index),
        })
    }

    /// Returns the leading items of the snapshot that is being restored; see [`Assembly::prefix`].
    pub(crate) fn restored_prefix(&mut self) -> Option<Tree> {
        self.restore.as_mut()?.assembly.prefix()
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

/// Returns true if the answer for `part` is compared with the local data.
pub(crate) fn is_comparison(part: Part) -> bool {
    matches!(part, Part::Outline { .. }) || Query::of(part).is_some()
}

/// Compares an outline, or the answer to a query, with the local data.
fn compare(
    assembly: &mut Assembly,
    part: Part,
    chunk: &[u8],
    index: &mut LocalNodeIndex,
) -> Verdict {
    verdict::of_comparison(match (Query::of(part), part) {
        (Some((Query::Fingerprints, _)), _) => assembly.offer_fingerprints(chunk, index),
        (Some((Query::Items, ranks)), _) => assembly.offer_items(ranks, chunk, index),
        (None, Part::Outline { start, end, .. }) => {
            assembly.compare_outline((start, end), chunk, index)
        }
        (None, _) => Err(Rejected::Malformed),
    })
}

/// Returns the verdict on a range or a piece, after completing its large values from local data.
fn verdict_on_kept(
    assembly: &mut Assembly,
    mut kept: Result<Accepted, Rejected>,
    part: Part,
    local_index: Option<&LocalNodeIndex>,
) -> Verdict {
    if let (Ok(accepted), Some(local_index)) = (&mut kept, local_index) {
        assembly.reuse_pieces(accepted, local_index);
    }
    verdict::of(kept, part)
}
