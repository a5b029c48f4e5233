//! One delegated append on its way: the requests for it, and the pieces that have arrived.
//!
//! An entry may have 1 MiB, which takes a thin link half a minute, and a request cannot be
//! recalled. So a block is fetched in pieces of its encoded entries, unless it fits one request.
//! The pieces may come from several sources, and are verified together.

use std::collections::BTreeMap;

use crate::{
    id::Member,
    raft::replication::delegate::Delegation,
    sync::ranges::{Ranges, RankRange},
    time::Time,
    wire::{DelegatedAppend, Replayed, decode_pieces},
};

/// A delegated append whose entries have not arrived.
#[derive(Clone, Hash, Debug)]
pub(super) struct Block {
    pub(super) delegation: Delegation,
    /// The requests that have not brought their bytes.
    pub(super) fetches: Vec<Fetch>,
    pieces: Pieces,
}

/// The pieces of a block that have arrived.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Pieces {
    encoded: Vec<u8>,
    held: Ranges,
    /// The bytes that each source has added.
    pub(super) senders: BTreeMap<Member, u64>,
}

/// A request for a block or for a piece of it.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct Fetch {
    pub(super) id: u64,
    pub(super) part: Part,
    pub(super) from: Member,
    pub(super) state: FetchState,
    pub(super) asked: Time,
    pub(super) expected: u64,
    /// The bytes that all sources, and that this one, had delivered at the time of the request.
    pub(super) delivered_before: u64,
    pub(super) brought_before: u64,
    /// Whether the source's earlier measurement was too old to count.
    pub(super) was_forgotten: bool,
    pub(super) was_window_used: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Part {
    Whole,
    Piece(RankRange),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum FetchState {
    Waiting,
    /// Another source is asked, but an answer is still taken.
    Overdue,
    Failed,
}

impl Part {
    pub(super) fn start(self) -> u64 {
        match self {
            Self::Whole => 0,
            Self::Piece((start, _)) => start,
        }
    }

    fn contains(self, offset: u64) -> bool {
        match self {
            Self::Whole => true,
            Self::Piece((start, end)) => (start..end).contains(&offset),
        }
    }
}

impl Block {
    pub(super) fn new(delegation: Delegation) -> Self {
        Self {
            delegation,
            fetches: Vec::new(),
            pieces: Pieces::default(),
        }
    }

    /// Returns true if `delegation` is for the entries of this block, from whichever leader.
    pub(super) fn is_for(&self, delegation: &Delegation) -> bool {
        let key = |it: &Delegation| {
            let DelegatedAppend { previous, last, .. } = it.append;
            let size = it.sizes.map(|sizes| sizes.encoded);
            (previous, last, it.append.hash, size)
        };
        key(&self.delegation) == key(delegation)
    }

    pub(super) fn delegated_as(self, delegation: Delegation) -> Self {
        Self { delegation, ..self }
    }

    pub(super) fn has_pieces(&self) -> bool {
        !self.pieces.held.is_empty()
    }

    /// Returns the bytes of the encoded entries, if the leader has stated them.
    pub(super) fn size(&self) -> Option<u64> {
        self.delegation.sizes.map(|sizes| sizes.encoded)
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &Fetch> {
        (self.fetches.iter()).filter(|fetch| fetch.state == FetchState::Waiting)
    }

    /// Returns the first part that has not arrived and is not awaited.
    pub(super) fn unasked(&self) -> Option<Part> {
        let mut covered = self.pieces.held.clone();
        for fetch in self.waiting() {
            match fetch.part {
                Part::Whole => return None,
                Part::Piece((start, end)) => covered.insert(start, end),
            }
        }
        match self.size() {
            Some(size) if !covered.is_empty() => {
                (Ranges::of(0, size).difference(&covered).first()).map(Part::Piece)
            }
            _ => Some(Part::Whole),
        }
    }

    /// Returns the start of `part` for a request of about `bytes`. No short remainder is left.
    pub(super) fn portion(&self, part: Part, bytes: u64) -> Part {
        let (start, end) = match part {
            Part::Whole => (0, self.size().unwrap_or(0)),
            Part::Piece(range) => range,
        };
        if end - start > bytes + bytes / 2 {
            Part::Piece((start, start + bytes))
        } else {
            part
        }
    }

    /// Returns true if `member` has been asked for the start of `part`.
    pub(super) fn was_asked(&self, member: Member, part: Part) -> bool {
        self.fetches_of(member, part).next().is_some()
    }

    /// Returns true if `member` has refused the start of `part`, or has sent it wrong.
    pub(super) fn has_failed(&self, member: Member, part: Part) -> bool {
        (self.fetches_of(member, part)).any(|fetch| fetch.state == FetchState::Failed)
    }

    /// Forgets that `member` was asked for the start of `part`.
    pub(super) fn forget_requests(&mut self, member: Member, part: Part) {
        (self.fetches).retain(|fetch| fetch.from != member || !fetch.part.contains(part.start()));
    }

    fn fetches_of(&self, member: Member, part: Part) -> impl Iterator<Item = &Fetch> {
        let fetches = self.fetches.iter();
        fetches.filter(move |fetch| fetch.from == member && fetch.part.contains(part.start()))
    }

    /// Stores a piece that lies within the block. Returns all pieces once they are complete.
    pub(super) fn add(&mut self, from: Member, start: u64, piece: &[u8]) -> Option<Pieces> {
        let (size, pieces) = (self.size()?, &mut self.pieces);
        let before = pieces.held.count();
        pieces.held.insert(start, start + piece.len() as u64);
        *pieces.senders.entry(from).or_default() += pieces.held.count() - before;
        pieces.encoded.resize(size as usize, 0);
        pieces.encoded[start as usize..][..piece.len()].copy_from_slice(piece);
        (pieces.held.count() == size).then(|| std::mem::take(pieces))
    }

    /// Returns the entries of complete pieces, unless they are malformed.
    pub(super) fn decode(&self, pieces: &Pieces) -> Option<Replayed> {
        let (previous, last) = (self.delegation.append.previous, self.delegation.append.last);
        let entries = decode_pieces(previous, last, &pieces.encoded).ok()?;
        Some(Replayed {
            previous,
            last,
            entries,
        })
    }

    /// Drops the pieces, and the requests for them.
    pub(super) fn forget_pieces(&mut self) {
        self.pieces = Pieces::default();
        self.fetches.retain(|fetch| fetch.part == Part::Whole);
    }
}
