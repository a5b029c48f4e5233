//! The missing parts of a restore, as work that can be assigned to providers.
//!
//! Invariant: every unverified rank is in exactly one state. It is unassigned, waits for a partly
//! received or repaired leaf, or is assigned to a provider. Returned work is reduced by the ranks
//! that were verified meanwhile. A short, late or duplicated answer therefore cannot lose a rank or
//! stall the restore.
//!
//! If local data may contain much of the snapshot, the restore starts with *outlines*. Ranges whose
//! hashes match local data count as verified, and only the rest is fetched. A differing node is
//! first requested as a *sketch*, which is smaller than its outline but fails if the node differs
//! much. A differing leaf goes to [`Repairs`].
//!
//! The work nearest to a verified leaf comes first, and outlines come last. A snapshot that is lost
//! halfway has then cost few requests whose results were not used yet.

use std::collections::{BTreeMap, BTreeSet};

use super::{ranges::Ranges, repairs::Repairs};
use crate::{
    limits,
    selection::{Comparison, Selection},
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
    held: Ranges,
    /// The unassigned ranks.
    todo: Ranges,
    /// The ranges that need an outline before their items are requested, by first rank. Their ranks
    /// are in no other list.
    nodes: BTreeMap<u64, PendingOutline>,
    /// The ranges whose outlines have arrived.
    outlined: BTreeSet<(u64, u64)>,
    /// Nodes whose sketch was requested and has not failed, with the size of the outline to request
    /// if it does.
    sketched: BTreeMap<(u64, u64), u64>,
    /// The partly received leaves, by first rank: (end of the range that waits for it, next
    /// offset).
    resume: BTreeMap<u64, (u64, u64)>,
    /// The unverified ranks that answers have shown to be in partly received leaves.
    begun: Ranges,
    /// The missing pieces of large values, by rank.
    wanted: BTreeMap<u64, Ranges>,
    /// The missing pieces that are unassigned, by rank.
    pieces: BTreeMap<u64, Ranges>,
    pub(super) repairs: Repairs,
    /// The rank at which outlines begin. They continue at rank 0 after the last one.
    first_outline: u64,
}

/// A range that needs an outline. At most its hash is known.
#[derive(Clone, Copy, Hash, Debug)]
struct PendingOutline {
    end: u64,
    /// The most nodes that its outline may have.
    most: u64,
    /// Whether the range is one node that an earlier outline listed.
    told: bool,
    /// Whether to request a sketch of the node.
    sketch: bool,
}

/// A request for an outline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct OutlineRequest {
    pub(super) part: Part,
    pub(super) max_nodes: u64,
    /// [`limits::SKETCH_BYTES`] asks for a sketch.
    pub(super) max_bytes: u64,
}

impl PendingOutline {
    fn outline(end: u64, most: u64, told: bool) -> Self {
        Self {
            end,
            most,
            told,
            sketch: false,
        }
    }
}

/// The data that the replica kept from one chunk.
#[derive(Clone, Hash, Debug)]
pub(super) struct Kept {
    /// The range of ranks that the chunk delivered.
    pub(super) items: (u64, u64),
    /// The partly delivered leaf, if any: its first rank and the next offset.
    pub(super) unfinished: Option<(u64, u64)>,
    /// The large values that the chunk refers to, as (rank, number of pieces).
    pub(super) pieces: Vec<(u64, u64)>,
}

impl Missing {
    /// Starts with all of `total` items missing.
    pub(super) fn new(total: u64) -> Self {
        Self {
            total,
            verified: Ranges::default(),
            held: Ranges::default(),
            todo: Ranges::of(0, total),
            nodes: BTreeMap::new(),
            outlined: BTreeSet::new(),
            sketched: BTreeMap::new(),
            resume: BTreeMap::new(),
            begun: Ranges::default(),
            wanted: BTreeMap::new(),
            pieces: BTreeMap::new(),
            repairs: Repairs::default(),
            first_outline: 0,
        }
    }

    /// Restarts with an outline of the whole snapshot, because local data may contain parts of it.
    pub(super) fn start_with_outlines(&mut self) {
        let sketching = self.repairs.sketching;
        *self = Self {
            first_outline: self.first_outline,
            ..Self::new(self.total)
        };
        self.repairs.sketching = sketching;
        self.todo = Ranges::default();
        let whole = PendingOutline::outline(self.total, limits::OUTLINE_NODES, false);
        self.nodes = BTreeMap::from([(0, whole)]);
    }

    /// Makes the outlines begin where those of an `earlier` snapshot have stopped. The ranges that
    /// were compared longest ago have the most changes, and so the least overhead per change.
    pub(super) fn continue_after(&mut self, earlier: &Self) {
        let complete = earlier.complete();
        let after = complete.gaps(earlier.first_outline, earlier.total);
        let before = complete.gaps(0, earlier.first_outline);
        let first_gap = after.into_iter().chain(before).next();
        self.first_outline = first_gap.map_or(0, |(start, _)| start);
        self.repairs.sketching.save_bytes();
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
        let unfinished = self.wanted.keys().map(|rank| (*rank, rank + 1));
        self.verified.difference(&unfinished.collect())
    }

    /// Returns the number of ranks that can be served to others.
    pub(super) fn held_count(&self) -> u64 {
        self.held.count()
    }

    /// Returns the longest ranges that can be served to others.
    pub(super) fn held(&self) -> Vec<(u64, u64)> {
        let mut held: Vec<_> = self.held.iter().collect();
        held.sort_by_key(|(start, end)| std::cmp::Reverse(end - start));
        held.truncate(limits::HELD_RANGES);
        held
    }

    /// Tells whether every item and every piece is verified.
    pub(super) fn is_complete(&self) -> bool {
        self.verified.count() == self.total && self.wanted.is_empty()
    }

    /// Returns true if any work is unassigned.
    pub(super) fn has_work(&self) -> bool {
        let ranks = !self.todo.is_empty() || !self.nodes.is_empty();
        ranks || !self.resume.is_empty() || !self.pieces.is_empty() || !self.repairs.is_empty()
    }

    /// Returns the first ranks that have unassigned items or pieces, apart from `reserved` items.
    pub(super) fn wanted(&self, reserved: &Ranges) -> Ranges {
        let begun = self.resume.keys().chain(self.pieces.keys());
        let begun = begun.take(WANTED_RANGES).map(|rank| (*rank, rank + 1));
        let todo = self.todo.iter().take(WANTED_RANGES);
        let todo = todo.flat_map(|(start, end)| reserved.gaps(start, end));
        todo.chain(begun).collect()
    }

    /// Returns the first ranks of the leaves whose next part is unassigned.
    pub(super) fn resumable(&self) -> impl Iterator<Item = (u64, u64)> {
        self.resume.keys().map(|rank| (*rank, rank + 1))
    }

    /// Returns the unverified ranks that may share a leaf with a request in flight, or are in a
    /// leaf that is partly received.
    ///
    /// An answer is rounded outwards to whole leaves, so it may bring them. A leaf is taken to
    /// extend at most `long_leaf` ranks beyond what is known of it.
    pub(super) fn near(&self, in_flight: &[Part], long_leaf: u64) -> Ranges {
        let requested = in_flight.iter().filter_map(|part| match *part {
            Part::Items { start, end, .. } => Some((start, end)),
            Part::Outline { .. } | Part::Piece { .. } => None,
        });
        let begun = self.resume.iter().map(|(start, (end, _))| (*start, *end));
        let begun = begun.chain(self.begun.iter());
        let around = |(start, end): (u64, u64)| {
            let reach = (
                start.saturating_sub(long_leaf),
                end.saturating_add(long_leaf),
            );
            let gaps = self.verified.gaps(reach.0, reach.1).into_iter();
            gaps.filter(move |(first, after)| *first < end && start < *after)
        };
        requested.chain(begun).flat_map(around).collect()
    }

    /// Assigns the next outline or sketch.
    pub(super) fn take_outline(&mut self) -> Option<OutlineRequest> {
        while let Some((start, pending)) = self.pop_outline() {
            let PendingOutline { end, told, .. } = pending;
            // Another outline may have covered more than its requested range.
            if self.verified.gaps(start, end).is_empty() {
                continue;
            }
            let mut max_bytes = limits::OUTLINE_BYTES;
            if pending.sketch {
                self.sketched.insert((start, end), pending.most);
                max_bytes = limits::SKETCH_BYTES;
            }
            return Some(OutlineRequest {
                part: Part::Outline { start, end, told },
                max_nodes: pending.most,
                max_bytes,
            });
        }
        None
    }

    fn pop_outline(&mut self) -> Option<(u64, PendingOutline)> {
        let around = self.nodes.range(..=self.first_outline).next_back();
        let around = around.filter(|(_, pending)| pending.end > self.first_outline);
        let next = around.or_else(|| self.nodes.range(self.first_outline..).next());
        let start = *next.or(self.nodes.first_key_value())?.0;
        self.nodes.remove_entry(&start)
    }

    /// Turns repairs into work for a provider that answers no queries. Returns the request for one
    /// leaf's sketch if `may_sketch` and that is likely to succeed. Otherwise the leaves will be
    /// fetched whole.
    pub(super) fn take_leaf_sketch(&mut self, may_sketch: bool) -> Option<OutlineRequest> {
        while let Some((start, end)) = self.repairs.take_run() {
            self.todo.insert(start, end);
        }
        while let Some((start, end)) = self.repairs.take_leaf() {
            if may_sketch && self.repairs.sketching.try_leaf(end - start) {
                // A node with one child has the range of that leaf.
                self.outlined.remove(&(start, end));
                return Some(OutlineRequest {
                    part: Part::Outline {
                        start,
                        end,
                        told: true,
                    },
                    max_nodes: 1,
                    max_bytes: limits::SKETCH_BYTES,
                });
            }
            self.todo.insert(start, end);
        }
        None
    }

    /// Returns the work of a selection that was not answered to the pool.
    pub(super) fn put_back_selection(&mut self, selection: &Selection) {
        self.repairs.put_back(selection, &self.verified);
    }

    /// Records the result of the answer to a selection. Returns true if it is a valid answer.
    pub(super) fn keep_repairs(&mut self, selection: &Selection, result: &Comparison) -> bool {
        self.keep_reused(&result.here);
        let is_answer = self.repairs.on_answer(selection, result, &self.verified);
        self.want_whole(&result.absent);
        is_answer
    }

    /// Records ranges that the replica has completed from local data.
    fn keep_reused(&mut self, ranges: &[(u64, u64)]) {
        for &(start, end) in ranges {
            self.verified.insert(start, end.min(self.total));
            self.todo.remove(start, end);
            self.repairs.remove(start, end);
        }
    }

    fn want_whole(&mut self, ranges: &[(u64, u64)]) {
        for &(start, end) in ranges {
            self.repairs.remove(start, end);
            for (start, end) in self.verified.gaps(start, end.min(self.total)) {
                self.todo.insert(start, end);
            }
        }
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
        (max_items, apart): (u64, u64),
        reserved: &Ranges,
    ) -> Option<Part> {
        if let Some(start) = first_within(&self.resume, ranks) {
            let (end, offset) = self.resume.remove(&start)?;
            return Some(Part::Items { start, end, offset });
        }
        if let Some(rank) = first_within(&self.pieces, ranks) {
            let pieces = self.pieces.get_mut(&rank)?;
            let (_, end) = pieces.last()?;
            let piece = end - 1;
            pieces.remove(piece, end);
            if pieces.is_empty() {
                self.pieces.remove(&rank);
            }
            return Some(Part::Piece { rank, piece });
        }
        let gaps = || {
            let todo = self.todo.within(ranks);
            todo.flat_map(|(start, end)| reserved.gaps(start, end))
        };
        let is_clear = |(start, _): &(u64, u64)| *start == 0 || !reserved.contains(start - 1);
        let new_run = || {
            let (start, end) = gaps().max_by_key(|(start, end)| end - start)?;
            let spare = (end - start).saturating_sub(max_items);
            Some((start + (spare / 2).min(apart), end))
        };
        let (start, end) = gaps().find(is_clear).or_else(new_run)?;
        let end = end.min(start.saturating_add(max_items.max(1)));
        self.todo.remove(start, end);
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
                let open = self.wanted.get(&rank).is_some_and(|w| w.contains(piece));
                if open && !elsewhere.contains(&part) {
                    let pieces = self.pieces.entry(rank).or_default();
                    pieces.insert(piece, piece.saturating_add(1));
                }
            }
            Part::Outline { start, end, told } => {
                if !elsewhere.contains(&part) && !self.outlined.contains(&(start, end)) {
                    self.queue_outline(
                        start,
                        PendingOutline::outline(end, limits::OUTLINE_NODES, told),
                    );
                }
            }
            Part::Items { start, end, offset } => {
                if !self.resume.contains_key(&start) {
                    self.begin_leaf(start, end, offset, elsewhere);
                }
                self.put_back_ranks(start, end, elsewhere);
            }
        }
    }

    /// Records the data that the replica kept from the answer to `part`.
    pub(super) fn keep(&mut self, part: Part, kept: &Kept, elsewhere: &[Part]) {
        let (start, end) = (kept.items.0, kept.items.1.min(self.total));
        for (start, end) in self.verified.gaps(start, end) {
            self.held.insert(start, end);
        }
        for (rank, pieces) in &kept.pieces {
            if !self.verified.contains(*rank) && *pieces > 0 {
                self.held.remove(*rank, rank.saturating_add(1));
                self.wanted.insert(*rank, Ranges::of(0, *pieces));
                self.pieces.insert(*rank, Ranges::of(0, *pieces));
            }
        }
        self.verified.insert(start, end);
        self.todo.remove(start, end);
        self.begun.remove(start, end);
        self.repairs.remove(start, end);
        self.close_leaves(start, end, elsewhere);
        if let Part::Piece { rank, piece } = part {
            self.keep_piece(rank, piece);
            return;
        }
        if let Some((rank, offset)) = kept.unfinished {
            let end = match part {
                Part::Items { start, end, .. } => {
                    if !self.verified.contains(rank) {
                        self.begun.insert(rank, start.saturating_add(1));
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

    /// Records an outline that was received for `part`. Returns true if it is a valid answer, which
    /// must cover the start of `part`.
    ///
    /// The replica keeps the matching ranges of any outline, so they always count as verified. The
    /// differing ranges become work only for the first valid answer, so no range is assigned twice.
    pub(super) fn keep_outline(
        &mut self,
        part: Part,
        outline: &Comparison,
        elsewhere: &[Part],
    ) -> bool {
        let Part::Outline { start, end, told } = part else {
            self.put_back(part, elsewhere);
            return false;
        };
        let Comparison {
            here,
            nodes,
            changed,
            absent,
        } = outline;
        self.keep_reused(here);
        if here[..] == [(start, end)] {
            self.repairs.sketching.on_rebuilt(end - start);
        }
        if nodes[..] == [(start, end)]
            && let Some(most) = self.sketched.remove(&(start, end))
        {
            // An honest sketch can fail, so the provider is not blamed.
            if !elsewhere.contains(&part) && !self.outlined.contains(&(start, end)) {
                self.queue_outline(start, PendingOutline::outline(end, most, told));
            }
            return true;
        }
        let all = || here.iter().chain(nodes).chain(changed).chain(absent);
        // An outline that only repeats the requested node is no answer: the request was for its
        // children.
        let same = |(first, after): &(u64, u64)| *first <= start && end <= *after;
        let begins = |(first, after): &(u64, u64)| (*first..*after).contains(&start);
        if nodes.iter().any(same) || !all().any(begins) {
            self.put_back(part, elsewhere);
            return false;
        }
        if !self.outlined.insert((start, end)) {
            return true;
        }
        let upto = all().map(|(_, end)| *end).max().unwrap_or(end);
        let missing: u64 = nodes.iter().map(|(start, end)| end - start).sum();
        let is_dense = missing > (upto - start) / 2;
        // A few scattered changes already touch most nodes of the first outline, and most children
        // of a narrow node. Elsewhere, many differing nodes predict that their sketches would fail.
        let sketch = !is_dense || !told || self.sketched.contains_key(&(start, end));
        let most = match is_dense {
            true => limits::WIDE_OUTLINE_NODES,
            false => limits::OUTLINE_NODES,
        };
        for (start, end) in nodes {
            let outline = PendingOutline::outline(*end, most, true);
            self.queue_outline(*start, PendingOutline { sketch, ..outline });
        }
        self.want_whole(absent);
        self.want_repaired(changed, upto - start);
        if upto < end {
            self.queue_outline(upto, PendingOutline::outline(end, most, false));
        }
        true
    }

    /// Queues the `changed` leaves of an outline that covers `listed` ranks.
    fn want_repaired(&mut self, changed: &[(u64, u64)], listed: u64) {
        let mut ranks = 0_u64;
        for &(start, end) in changed {
            if start < end && end <= self.total && !self.verified.contains(start) {
                self.repairs.add_leaf((start, end));
                ranks = ranks.saturating_add(end - start);
            }
        }
        if ranks > 0 {
            self.repairs.sketching.on_outline(ranks, listed);
        }
    }

    /// Queues a range for an outline, or extends the queued range with the same start.
    fn queue_outline(&mut self, start: u64, pending: PendingOutline) {
        let known = self.nodes.entry(start).or_insert(pending);
        if known.end < pending.end {
            *known = pending;
        }
    }

    /// Returns true if some provider has answered `part`: its first rank is verified, or its first
    /// leaf has advanced past the offset.
    ///
    /// Every honest answer achieves that. The check stops a provider from stalling a session with
    /// valid chunks that were not requested.
    pub(super) fn is_answered(&self, part: Part, unfinished: Option<(u64, u64)>) -> bool {
        match part {
            Part::Piece { .. } | Part::Outline { .. } => true,
            Part::Items { start, offset, .. } => {
                self.verified.contains(start)
                    || unfinished.is_some_and(|(leaf, next)| leaf <= start && next > offset)
            }
        }
    }

    fn keep_piece(&mut self, rank: u64, piece: u64) {
        let is_last = |open: &Ranges| open.count() == 1 && open.contains(piece);
        if self.wanted.get(&rank).is_some_and(is_last) {
            self.held.insert(rank, rank.saturating_add(1));
        }
        for list in [&mut self.wanted, &mut self.pieces] {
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
                start, offset: o, ..
            } => *start == rank && *o >= offset,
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
        let leaf = self.resume.entry(rank).or_insert((end, offset));
        *leaf = (leaf.0.max(end), leaf.1.max(offset));
        let end = leaf.0;
        self.todo.remove(rank, end);
    }

    /// Frees the ranks that waited for leaves which are verified now.
    fn close_leaves(&mut self, start: u64, end: u64, elsewhere: &[Part]) {
        let closed: Vec<(u64, u64)> = self
            .resume
            .range(start..end.max(start))
            .map(|(rank, (end, _))| (*rank, *end))
            .collect();
        for (rank, end) in closed {
            self.resume.remove(&rank);
            self.put_back_ranks(rank, end, elsewhere);
        }
    }

    /// Returns the unverified ranks of a range to the pool, except those that are in flight or wait
    /// for a leaf.
    fn put_back_ranks(&mut self, start: u64, end: u64, elsewhere: &[Part]) {
        for (start, end) in self.verified.gaps(start, end.min(self.total)) {
            self.todo.insert(start, end);
        }
        for part in elsewhere {
            if let Part::Items { start, end, .. } = part {
                self.todo.remove(*start, *end);
            }
        }
        for (rank, (end, _)) in &self.resume {
            self.todo.remove(*rank, *end);
        }
    }
}

/// Returns the lowest key that is one of `ranks`.
fn first_within<T>(map: &BTreeMap<u64, T>, ranks: &Ranges) -> Option<u64> {
    let mut within = ranks.iter().flat_map(|(start, end)| map.range(start..end));
    within.next().map(|(rank, _)| *rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Missing {
        fn take(&mut self, max_items: u64) -> Option<Part> {
            self.take_within(&Ranges::of(0, u64::MAX), (max_items, 0), &Ranges::default())
        }
    }

    fn items(start: u64, end: u64) -> Part {
        Part::Items {
            start,
            end,
            offset: 0,
        }
    }

    fn kept(start: u64, end: u64) -> Kept {
        Kept {
            items: (start, end),
            unfinished: None,
            pieces: Vec::new(),
        }
    }

    #[test]
    fn a_short_answer_puts_the_rest_back() {
        let mut missing = Missing::new(100);
        let part = missing.take(60).unwrap();
        assert_eq!(part, items(0, 60));
        missing.keep(part, &kept(0, 33), &[]);
        assert_eq!(missing.verified(), 33);
        assert_eq!(missing.take(1_000), Some(items(33, 100)));
    }

    #[test]
    fn small_requests_continue_at_the_end_of_an_answer_and_not_of_a_request() {
        let mut missing = Missing::new(10_000);
        let take = |missing: &mut Missing, end, in_flight: &[Part]| {
            missing.take_within(
                &Ranges::of(0, end),
                (20, 1_000),
                &missing.near(in_flight, 72),
            )
        };
        let first = take(&mut missing, 10_000, &[]).unwrap();
        assert_eq!(take(&mut missing, 90, &[first]), None, "it may be one leaf");
        let second = take(&mut missing, 10_000, &[first]).unwrap();
        assert_eq!((first, second), (items(0, 20), items(1_092, 1_112)));
        missing.keep(first, &kept(0, 31), &[second]);
        assert_eq!(take(&mut missing, 10_000, &[second]), Some(items(31, 51)));
    }

    #[test]
    fn a_leaf_that_an_answer_shows_to_be_long_is_not_requested_twice() {
        let mut missing = Missing::new(130);
        let begun = Kept {
            unfinished: Some((0, 4_096)),
            ..kept(0, 0)
        };
        let first = missing.take(1).unwrap();
        missing.keep(first, &begun, &[]);
        let rest = missing.take(1).unwrap();
        let take = |missing: &mut Missing| {
            missing.take_within(&Ranges::of(0, 130), (1, 1_000), &missing.near(&[rest], 72))
        };
        let inside = take(&mut missing).unwrap();
        missing.keep(inside, &begun, &[rest]);
        assert_eq!(take(&mut missing), None);
    }

    #[test]
    fn what_somebody_else_was_asked_for_is_not_handed_out_twice() {
        let mut missing = Missing::new(100);
        let part = missing.take(50).unwrap();
        let twin = part;
        missing.put_back(part, &[twin]);
        assert_eq!(missing.take(1_000), Some(items(50, 100)));
        missing.put_back(twin, &[items(50, 100)]);
        assert_eq!(missing.take(1_000), Some(items(0, 50)));
    }

    #[test]
    fn a_leaf_in_parts_holds_the_ranks_behind_it_until_it_is_whole() {
        let mut missing = Missing::new(100);
        let part = missing.take(100).unwrap();
        let begun = Kept {
            unfinished: Some((10, 4_096)),
            ..kept(0, 10)
        };
        missing.keep(part, &begun, &[]);
        let part = missing.take(1).unwrap();
        let next = Part::Items {
            start: 10,
            end: 100,
            offset: 4_096,
        };
        assert_eq!(part, next);
        assert!(!missing.has_work());
        // After a lost answer, the leaf resumes at the same offset.
        missing.put_back(part, &[]);
        assert_eq!(missing.take(1), Some(next));
        missing.keep(next, &kept(10, 14), &[]);
        assert_eq!(missing.take(1_000), Some(items(14, 100)));
    }

    #[test]
    fn a_leaf_that_somebody_else_completed_is_not_asked_for_again() {
        let mut missing = Missing::new(100);
        let part = missing.take(100).unwrap();
        let begun = Kept {
            unfinished: Some((10, 4_096)),
            ..kept(0, 10)
        };
        missing.keep(part, &begun, &[]);
        missing.keep(part, &kept(10, 14), &[]);
        assert_eq!(missing.take(1_000), Some(items(14, 100)));
        assert!(!missing.has_work());
    }

    #[test]
    fn a_leaf_is_not_begun_again_behind_somebody_who_is_further_in_it() {
        let mut missing = Missing::new(100);
        let part = missing.take(100).unwrap();
        let begun = |offset| Kept {
            unfinished: Some((10, offset)),
            ..kept(10, 10)
        };
        missing.keep(part, &kept(0, 10), &[]);
        let rest = missing.take(100).unwrap();
        missing.keep(rest, &begun(8_192), &[]);
        let further = missing.take(1).unwrap();
        missing.keep(rest, &begun(4_096), &[further]);
        assert!(!missing.has_work());
        missing.put_back(further, &[]);
        assert_eq!(missing.take(1), Some(further));
    }

    #[test]
    fn pieces_are_fetched_once_each_and_the_restore_waits_for_them() {
        let mut missing = Missing::new(2);
        let part = missing.take(10).unwrap();
        let large = Kept {
            pieces: vec![(1, 2)],
            ..kept(0, 2)
        };
        missing.keep(part, &large, &[]);
        assert!(!missing.is_complete());
        let first = missing.take(10).unwrap();
        assert_eq!(first, Part::Piece { rank: 1, piece: 1 });
        missing.put_back(first, &[first]);
        assert_eq!(missing.take(10), Some(Part::Piece { rank: 1, piece: 0 }));
        missing.known(Part::Piece { rank: 1, piece: 0 }, &[]);
        missing.keep(first, &kept(1, 1), &[]);
        assert!(missing.is_complete());
        // The same leaf again names the same pieces; they are not wanted twice.
        missing.keep(part, &large, &[]);
        assert!(missing.is_complete() && !missing.has_work());
    }

    fn differing(nodes: &[(u64, u64)], here: &[(u64, u64)]) -> Comparison {
        Comparison {
            here: here.to_vec(),
            nodes: nodes.to_vec(),
            ..Comparison::default()
        }
    }

    #[test]
    fn a_failed_sketch_is_followed_by_an_outline_and_is_excused_once() {
        let mut missing = Missing::new(100);
        missing.start_with_outlines();
        let root = missing.take_outline().unwrap();
        assert_eq!(root.max_bytes, limits::OUTLINE_BYTES);
        assert!(missing.keep_outline(root.part, &differing(&[(0, 80)], &[(80, 100)]), &[]));
        let sketch = missing.take_outline().unwrap();
        assert_eq!(sketch.max_bytes, limits::SKETCH_BYTES);

        let failed = differing(&[(0, 80)], &[]);
        assert!(missing.keep_outline(sketch.part, &failed, &[]));
        let outline = OutlineRequest {
            part: sketch.part,
            max_nodes: limits::WIDE_OUTLINE_NODES,
            max_bytes: limits::OUTLINE_BYTES,
        };
        assert_eq!(missing.take_outline(), Some(outline));
        assert!(!missing.keep_outline(outline.part, &failed, &[]));

        // Most children differ too, so their sketches are not tried.
        let part = missing.take_outline().unwrap().part;
        assert!(missing.keep_outline(part, &differing(&[(0, 70)], &[(70, 80)]), &[]));
        let child = missing.take_outline().unwrap();
        assert_eq!(child.max_bytes, limits::OUTLINE_BYTES);
    }

    #[test]
    fn answers_beyond_the_end_are_cut() {
        let mut missing = Missing::new(5);
        let part = missing.take(u64::MAX).unwrap();
        missing.keep(part, &kept(0, u64::MAX), &[]);
        assert_eq!(missing.verified(), 5);
        assert!(missing.is_complete());
    }
}
