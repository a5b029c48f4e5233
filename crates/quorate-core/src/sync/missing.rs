//! The missing parts of a restore, as work that can be assigned to providers.
//!
//! A *rank* is an item's position in the snapshot. An unverified rank is unassigned, waits for a
//! partly received leaf, or is in a fetch. Returned work is reduced by the ranks that were verified
//! meanwhile, so a short, late or duplicated answer cannot lose a rank. A large value arrives after
//! its leaf, in *pieces*. If there is local data, a rank first passes [`outlines`].
//!
//! The caller owns the fetches. It passes the other ones that are in flight as `elsewhere`.
//!
//! The work nearest to a verified leaf comes first, and outlines come last. A snapshot that is lost
//! halfway has then cost few requests whose results were not used yet.

mod outlines;

use std::{collections::BTreeMap, ops::Range};

pub(super) use self::outlines::OutlineRequest;
use self::outlines::Outlines;
use super::{
    ranges::{Ranges, RankRange},
    repairs::Repairs,
};
use crate::{
    invariant::{Checked, ensure},
    limits,
    state_op::Part,
};

/// The most ranges among which a swarm's rarest ranks are sought. Delta sync may have many more.
const WANTED_RANGES: usize = 256;

/// The parts of one snapshot that are not verified yet.
#[derive(Clone, Hash, Debug)]
pub(super) struct Missing {
    total: u64,
    verified: Ranges,
    /// The verified ranks that arrived in chunks, with all their pieces. This peer has their
    /// proofs, so it can serve them.
    servable: Ranges,
    /// The ranks whose items can be requested now.
    unassigned: Ranges,
    /// The partly received leaves whose next part is unassigned, by first rank.
    partial_leaves: BTreeMap<u64, PartialLeaf>,
    /// The unverified ranks that answers have shown to be in partly received leaves.
    partial_ranks: Ranges,
    /// The numbers of the pieces that each large value lacks, by rank.
    missing_pieces: BTreeMap<u64, Ranges>,
    /// The part of `missing_pieces` that no fetch has.
    unassigned_pieces: BTreeMap<u64, Ranges>,
    outlines: Outlines,
    pub(super) repairs: Repairs,
}

/// A leaf that is too large for one chunk.
#[derive(Clone, Copy, Hash, Debug)]
struct PartialLeaf {
    /// The end of the ranks that wait for the leaf.
    end: u64,
    /// The bytes that have arrived.
    offset: u64,
}

/// The place inside a leaf at which a chunk has ended.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct ResumePoint {
    /// The leaf's first rank.
    pub(super) rank: u64,
    pub(super) offset: u64,
}

/// A value that its leaf only refers to.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct LargeValue {
    pub(super) rank: u64,
    pub(super) pieces: u64,
}

/// The data that the replica kept from one chunk.
#[derive(Clone, Hash, Debug)]
pub(super) struct Kept {
    /// The range of ranks that the chunk delivered.
    pub(super) items: Range<u64>,
    pub(super) unfinished: Option<ResumePoint>,
    pub(super) large_values: Vec<LargeValue>,
}

impl Missing {
    /// Starts with all of `total` items missing.
    pub(super) fn new(total: u64) -> Self {
        Self {
            total,
            verified: Ranges::default(),
            servable: Ranges::default(),
            unassigned: Ranges::of(0, total),
            partial_leaves: BTreeMap::new(),
            partial_ranks: Ranges::default(),
            missing_pieces: BTreeMap::new(),
            unassigned_pieces: BTreeMap::new(),
            outlines: Outlines::default(),
            repairs: Repairs::default(),
        }
    }

    /// Returns how many items are verified.
    pub(super) fn verified(&self) -> u64 {
        self.verified.count()
    }

    pub(super) fn verified_ranks(&self) -> &Ranges {
        &self.verified
    }

    /// Returns the ranks that are verified with all their pieces.
    pub(super) fn complete(&self) -> Ranges {
        let unfinished = self.missing_pieces.keys().map(|rank| (*rank, rank + 1));
        self.verified.difference(&unfinished.collect())
    }

    /// Returns the number of ranks that can be served to others.
    pub(super) fn servable_count(&self) -> u64 {
        self.servable.count()
    }

    /// Returns the longest ranges that can be served to others.
    pub(super) fn servable(&self) -> Vec<RankRange> {
        let mut servable: Vec<_> = self.servable.iter().collect();
        servable.sort_by_key(|(start, end)| std::cmp::Reverse(end - start));
        servable.truncate(limits::HELD_RANGES);
        servable
    }

    /// Tells whether every item and every piece is verified.
    pub(super) fn is_complete(&self) -> bool {
        self.verified.count() == self.total && self.missing_pieces.is_empty()
    }

    /// Returns true if any work is unassigned.
    pub(super) fn has_work(&self) -> bool {
        !self.unassigned.is_empty()
            || self.outlines.has_work()
            || !self.partial_leaves.is_empty()
            || !self.unassigned_pieces.is_empty()
            || !self.repairs.is_empty()
    }

    /// Returns the first ranks that have unassigned items or pieces, apart from `reserved` items.
    pub(super) fn wanted(&self, reserved: &Ranges) -> Ranges {
        let begun = self
            .partial_leaves
            .keys()
            .chain(self.unassigned_pieces.keys());
        let begun = begun.take(WANTED_RANGES).map(|rank| (*rank, rank + 1));
        let unassigned = self.unassigned.iter().take(WANTED_RANGES);
        let unassigned = unassigned.flat_map(|(start, end)| reserved.gaps(start, end));
        unassigned.chain(begun).collect()
    }

    /// Returns the first ranks of the leaves whose next part is unassigned.
    pub(super) fn resumable(&self) -> impl Iterator<Item = RankRange> {
        self.partial_leaves.keys().map(|rank| (*rank, rank + 1))
    }

    /// Returns the unverified ranks that may share a leaf with a request in flight, or are in a
    /// leaf that is partly received.
    ///
    /// An answer is rounded outwards to whole leaves, so it may bring them. A leaf is taken to
    /// extend at most `long_leaf` ranks beyond what is known of it.
    pub(super) fn near(&self, in_flight: &[Part], long_leaf: u64) -> Ranges {
        let started = self.started(in_flight).chain(self.partial_ranks.iter());
        let around = |(start, end): RankRange| {
            let reach = start.saturating_sub(long_leaf)..end.saturating_add(long_leaf);
            let gaps = self.verified.gaps(reach.start, reach.end).into_iter();
            gaps.filter(move |(first, after)| *first < end && start < *after)
        };
        started.flat_map(around).collect()
    }

    /// Assigns work within `ranks` other than an outline. Partial leaves come first, then pieces
    /// (which keeps their list short), then up to `max_items` ranks. A value's pieces are fetched
    /// from the last to the first, so the number of those that it still needs describes them.
    ///
    /// No `reserved` items are assigned. Small requests therefore form *runs*: each request
    /// continues where an answer has ended, and a new run begins up to `apart` ranks further on.
    pub(super) fn take_within(
        &mut self,
        ranks: &Ranges,
        max_items: u64,
        apart: u64,
        reserved: &Ranges,
    ) -> Option<Part> {
        if let Some(start) = first_within(&self.partial_leaves, ranks) {
            let PartialLeaf { end, offset } = self.partial_leaves.remove(&start)?;
            return Some(Part::Items { start, end, offset });
        }
        if let Some(rank) = first_within(&self.unassigned_pieces, ranks) {
            let pieces = self.unassigned_pieces.get_mut(&rank)?;
            let (_, end) = pieces.last()?;
            let piece = end - 1;
            pieces.remove(piece, end);
            if pieces.is_empty() {
                self.unassigned_pieces.remove(&rank);
            }
            return Some(Part::Piece { rank, piece });
        }
        let gaps = || {
            let unassigned = self.unassigned.within(ranks);
            unassigned.flat_map(|(start, end)| reserved.gaps(start, end))
        };
        let is_clear = |(start, _): &RankRange| *start == 0 || !reserved.contains(start - 1);
        let new_run = || {
            let (start, end) = gaps().max_by_key(|(start, end)| end - start)?;
            let spare = (end - start).saturating_sub(max_items);
            Some((start + (spare / 2).min(apart), end))
        };
        let (start, end) = gaps().find(is_clear).or_else(new_run)?;
        let end = end.min(start.saturating_add(max_items.max(1)));
        self.unassigned.remove(start, end);
        Some(Part::Items {
            start,
            end,
            offset: 0,
        })
    }

    /// Returns the unfinished work of `part` to the pool, except for the parts that other fetches
    /// have in flight (`elsewhere`).
    pub(super) fn put_back(&mut self, part: Part, elsewhere: &[Part]) {
        match part {
            Part::Piece { rank, piece } => {
                let open = self
                    .missing_pieces
                    .get(&rank)
                    .is_some_and(|pieces| pieces.contains(piece));
                if open && !elsewhere.contains(&part) {
                    let pieces = self.unassigned_pieces.entry(rank).or_default();
                    pieces.insert(piece, piece.saturating_add(1));
                }
            }
            Part::Outline { .. } => self.put_back_outline(part, limits::OUTLINE_NODES, elsewhere),
            Part::Items { start, end, offset } => {
                if !self.partial_leaves.contains_key(&start) {
                    self.begin_leaf(start, end, offset, elsewhere);
                }
                self.put_back_ranks(start, end, elsewhere);
            }
        }
    }

    /// Records the data that the replica kept from the answer to `part`.
    pub(super) fn keep(&mut self, part: Part, kept: &Kept, elsewhere: &[Part]) {
        let start = kept.items.start;
        let end = kept.items.end.min(self.total);
        for (start, end) in self.verified.gaps(start, end) {
            self.servable.insert(start, end);
        }
        for LargeValue { rank, pieces } in &kept.large_values {
            if !self.verified.contains(*rank) && *pieces > 0 {
                self.servable.remove(*rank, rank.saturating_add(1));
                self.missing_pieces.insert(*rank, Ranges::of(0, *pieces));
                self.unassigned_pieces.insert(*rank, Ranges::of(0, *pieces));
            }
        }
        self.verified.insert(start, end);
        self.unassigned.remove(start, end);
        self.partial_ranks.remove(start, end);
        self.repairs.remove(start, end);
        self.close_leaves(start, end, elsewhere);
        if let Part::Piece { rank, piece } = part {
            self.keep_piece(rank, piece);
            return;
        }
        if let Some(ResumePoint { rank, offset }) = kept.unfinished {
            let end = match part {
                Part::Items { start, end, .. } => {
                    if !self.verified.contains(rank) {
                        self.partial_ranks.insert(rank, start.saturating_add(1));
                    }
                    end
                }
                Part::Outline { .. } | Part::Piece { .. } => 0,
            };
            self.begin_leaf(rank, end, offset, elsewhere);
        }
        self.put_back(part, elsewhere);
    }

    /// Records that the answer to `part` added nothing new.
    pub(super) fn known(&mut self, part: Part, elsewhere: &[Part]) {
        match part {
            Part::Piece { rank, piece } => self.keep_piece(rank, piece),
            Part::Items { .. } | Part::Outline { .. } => self.put_back(part, elsewhere),
        }
    }

    /// Returns true if some provider has answered `part`: its first rank is verified, or its first
    /// leaf has advanced past the offset.
    ///
    /// Every honest answer achieves that. The check stops a provider from stalling a session with
    /// valid chunks that were not requested.
    pub(super) fn is_answered(&self, part: Part, unfinished: Option<ResumePoint>) -> bool {
        match part {
            Part::Piece { .. } | Part::Outline { .. } => true,
            Part::Items { start, offset, .. } => {
                self.verified.contains(start)
                    || unfinished.is_some_and(|point| point.rank <= start && point.offset > offset)
            }
        }
    }

    /// Checks the lists against each other, and against the fetches that are `in_flight`.
    pub(super) fn check_invariants(&self, in_flight: &[Part]) -> Checked {
        let servable = self
            .servable
            .within(&self.verified)
            .map(|(start, end)| end - start);
        ensure(
            servable.sum::<u64>() == self.servable.count(),
            "only verified ranks are served",
        )?;
        ensure(
            self.verified.within(&self.unassigned).next().is_none(),
            "no verified rank is requested again",
        )?;
        for (&rank, missing) in &self.missing_pieces {
            ensure(
                !self.servable.contains(rank),
                "a value is served only with all its pieces",
            )?;
            let unassigned = self.unassigned_pieces.get(&rank);
            let is_planned = |piece| {
                unassigned.is_some_and(|pieces| pieces.contains(piece))
                    || in_flight.contains(&Part::Piece { rank, piece })
            };
            let mut pieces = missing.iter().flat_map(|(start, end)| start..end);
            ensure(
                pieces.all(is_planned),
                "each missing piece is unassigned or in flight",
            )?;
        }
        // Only the replica knows which ranks wait for the repair of their leaf.
        if self.outlines.is_used() {
            return Ok(());
        }
        let known = (self.verified.iter())
            .chain(self.unassigned.iter())
            .chain(self.started(in_flight));
        let lost = Ranges::from_iter(known).gaps(0, self.total);
        ensure(
            lost.is_empty(),
            "each rank is verified, unassigned, in a partial leaf or in flight",
        )
    }

    /// Returns the ranks that are `in_flight`, or wait for a partial leaf.
    fn started(&self, in_flight: &[Part]) -> impl Iterator<Item = RankRange> {
        let requested = in_flight.iter().filter_map(|part| match *part {
            Part::Items { start, end, .. } => Some((start, end)),
            Part::Outline { .. } | Part::Piece { .. } => None,
        });
        let leaves = self.partial_leaves.iter();
        requested.chain(leaves.map(|(start, leaf)| (*start, leaf.end)))
    }

    fn keep_piece(&mut self, rank: u64, piece: u64) {
        let is_last = |open: &Ranges| open.count() == 1 && open.contains(piece);
        if self.missing_pieces.get(&rank).is_some_and(is_last) {
            self.servable.insert(rank, rank.saturating_add(1));
        }
        for list in [&mut self.missing_pieces, &mut self.unassigned_pieces] {
            if let Some(pieces) = list.get_mut(&rank) {
                pieces.remove(piece, piece.saturating_add(1));
                if pieces.is_empty() {
                    list.remove(&rank);
                }
            }
        }
    }

    /// Records a leaf that was received up to `offset`. The ranks from `rank` to `end` wait for it.
    ///
    /// The leaf may start before the requested range, but never after its start. Nothing is
    /// recorded if another fetch in flight already continues the leaf.
    fn begin_leaf(&mut self, rank: u64, end: u64, offset: u64, elsewhere: &[Part]) {
        let further = |part: &Part| match part {
            Part::Items {
                start,
                offset: other,
                ..
            } => *start == rank && *other >= offset,
            Part::Outline { .. } | Part::Piece { .. } => false,
        };
        if rank >= self.total
            || offset == 0
            || self.verified.contains(rank)
            || elsewhere.iter().any(further)
        {
            return;
        }
        let end = end.max(rank.saturating_add(1)).min(self.total);
        let leaf = self
            .partial_leaves
            .entry(rank)
            .or_insert(PartialLeaf { end, offset });
        leaf.end = leaf.end.max(end);
        leaf.offset = leaf.offset.max(offset);
        self.unassigned.remove(rank, leaf.end);
    }

    /// Frees the ranks that waited for leaves which are verified now.
    fn close_leaves(&mut self, start: u64, end: u64, elsewhere: &[Part]) {
        let closed: Vec<RankRange> = self
            .partial_leaves
            .range(start..end.max(start))
            .map(|(rank, leaf)| (*rank, leaf.end))
            .collect();
        for (rank, end) in closed {
            self.partial_leaves.remove(&rank);
            self.put_back_ranks(rank, end, elsewhere);
        }
    }

    /// Returns the unverified ranks of a range to the pool, except those that are in flight or wait
    /// for a leaf.
    fn put_back_ranks(&mut self, start: u64, end: u64, elsewhere: &[Part]) {
        for (start, end) in self.verified.gaps(start, end.min(self.total)) {
            self.unassigned.insert(start, end);
        }
        for part in elsewhere {
            if let Part::Items { start, end, .. } = part {
                self.unassigned.remove(*start, *end);
            }
        }
        for (rank, leaf) in &self.partial_leaves {
            self.unassigned.remove(*rank, leaf.end);
        }
    }
}

/// Returns the lowest key that is one of `ranks`.
fn first_within<T>(map: &BTreeMap<u64, T>, ranks: &Ranges) -> Option<u64> {
    let mut within = ranks.iter().flat_map(|(start, end)| map.range(start..end));
    within.next().map(|(rank, _)| *rank)
}

#[cfg(test)]
mod tests;
