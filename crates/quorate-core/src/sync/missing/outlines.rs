//! The work of a restore that compares the snapshot with local data.
//!
//! An *outline* lists the hashes of the nodes in a range. Ranges whose hashes match local data
//! count as verified, and only the rest is fetched. A differing node is first requested as a
//! *sketch*, which is smaller than its outline but fails if the node differs much. A differing leaf
//! goes to [`super::Repairs`].

use std::collections::{BTreeMap, BTreeSet};

use super::Missing;
use crate::{
    limits,
    selection::{Comparison, Selection},
    state_op::Part,
    sync::ranges::{Ranges, RankRange},
};

/// The comparisons of one snapshot's nodes.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Outlines {
    /// Whether the restore compares at all.
    is_used: bool,
    /// The ranges that need an outline before their items are requested, by first rank.
    queued: BTreeMap<u64, PendingOutline>,
    /// The ranges whose outlines have arrived.
    answered: BTreeSet<RankRange>,
    /// Nodes whose sketch was requested and has not failed, with the size of the outline to request
    /// if it does.
    sketched: BTreeMap<RankRange, u64>,
    /// The rank at which outlines begin. They continue at rank 0 after the last one.
    first_rank: u64,
}

/// A range that needs an outline. At most its hash is known.
#[derive(Clone, Copy, Hash, Debug)]
struct PendingOutline {
    end: u64,
    /// The most nodes that its outline may have.
    max_nodes: u64,
    /// Whether the range is one node that an earlier outline listed.
    told: bool,
    /// Whether to request a sketch of the node.
    sketch: bool,
}

impl PendingOutline {
    fn outline(end: u64, max_nodes: u64, told: bool) -> Self {
        Self {
            end,
            max_nodes,
            told,
            sketch: false,
        }
    }
}

/// A request for an outline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::sync) struct OutlineRequest {
    pub(in crate::sync) part: Part,
    pub(in crate::sync) max_nodes: u64,
    /// [`limits::SKETCH_BYTES`] asks for a sketch.
    pub(in crate::sync) max_bytes: u64,
}

impl Outlines {
    pub(super) fn is_used(&self) -> bool {
        self.is_used
    }

    pub(super) fn has_work(&self) -> bool {
        !self.queued.is_empty()
    }
}

impl Missing {
    /// Restarts with an outline of the whole snapshot, because local data may contain parts of it.
    pub(in crate::sync) fn start_with_outlines(&mut self) {
        let sketching = self.repairs.sketching;
        let first_rank = self.outlines.first_rank;
        *self = Self::new(self.total);
        self.outlines.is_used = true;
        self.outlines.first_rank = first_rank;
        self.repairs.sketching = sketching;
        self.unassigned = Ranges::default();
        let whole = PendingOutline::outline(self.total, limits::OUTLINE_NODES, false);
        self.outlines.queued = BTreeMap::from([(0, whole)]);
    }

    /// Makes the outlines begin where those of an `earlier` snapshot have stopped. The ranges that
    /// were compared longest ago have the most changes, and so the least overhead per change.
    pub(in crate::sync) fn continue_after(&mut self, earlier: &Self) {
        let complete = earlier.complete();
        let after = complete.gaps(earlier.outlines.first_rank, earlier.total);
        let before = complete.gaps(0, earlier.outlines.first_rank);
        let first_gap = after.into_iter().chain(before).next();
        self.outlines.first_rank = first_gap.map_or(0, |(start, _)| start);
        self.repairs.sketching.save_bytes();
    }

    /// Assigns the next outline or sketch.
    pub(in crate::sync) fn take_outline(&mut self) -> Option<OutlineRequest> {
        while let Some((start, pending)) = self.pop_outline() {
            let PendingOutline { end, told, .. } = pending;
            // Another outline may have covered more than its requested range.
            if self.verified.gaps(start, end).is_empty() {
                continue;
            }
            let mut max_bytes = limits::OUTLINE_BYTES;
            if pending.sketch {
                self.outlines
                    .sketched
                    .insert((start, end), pending.max_nodes);
                max_bytes = limits::SKETCH_BYTES;
            }
            return Some(OutlineRequest {
                part: Part::Outline { start, end, told },
                max_nodes: pending.max_nodes,
                max_bytes,
            });
        }
        None
    }

    fn pop_outline(&mut self) -> Option<(u64, PendingOutline)> {
        let around = self
            .outlines
            .queued
            .range(..=self.outlines.first_rank)
            .next_back();
        let around = around.filter(|(_, pending)| pending.end > self.outlines.first_rank);
        let next = around.or_else(|| {
            self.outlines
                .queued
                .range(self.outlines.first_rank..)
                .next()
        });
        let start = *next.or(self.outlines.queued.first_key_value())?.0;
        self.outlines.queued.remove_entry(&start)
    }

    /// Turns repairs into work for a provider that answers no queries. Returns the request for one
    /// leaf's sketch if `may_sketch` and that is likely to succeed. Otherwise the leaves will be
    /// fetched whole.
    pub(in crate::sync) fn take_leaf_sketch(&mut self, may_sketch: bool) -> Option<OutlineRequest> {
        while let Some((start, end)) = self.repairs.take_run() {
            self.unassigned.insert(start, end);
        }
        while let Some((start, end)) = self.repairs.take_leaf() {
            if may_sketch && self.repairs.sketching.try_leaf(end - start) {
                // A node with one child has the range of that leaf.
                self.outlines.answered.remove(&(start, end));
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
            self.unassigned.insert(start, end);
        }
        None
    }

    /// Returns the work of a selection that was not answered to the pool.
    pub(in crate::sync) fn put_back_selection(&mut self, selection: &Selection) {
        self.repairs.put_back(selection, &self.verified);
    }

    /// Records the result of the answer to a selection. Returns true if it is a valid answer.
    pub(in crate::sync) fn keep_repairs(
        &mut self,
        selection: &Selection,
        result: &Comparison,
    ) -> bool {
        self.keep_reused(&result.here);
        let is_answer = self.repairs.on_answer(selection, result, &self.verified);
        self.want_whole(&result.absent);
        is_answer
    }

    /// Records ranges that the replica has completed from local data.
    fn keep_reused(&mut self, ranges: &[RankRange]) {
        for &(start, end) in ranges {
            self.verified.insert(start, end.min(self.total));
            self.unassigned.remove(start, end);
            self.repairs.remove(start, end);
        }
    }

    fn want_whole(&mut self, ranges: &[RankRange]) {
        for &(start, end) in ranges {
            self.repairs.remove(start, end);
            for (start, end) in self.verified.gaps(start, end.min(self.total)) {
                self.unassigned.insert(start, end);
            }
        }
    }

    /// Records an outline that was received for `part`. Returns true if it is a valid answer, which
    /// must cover the start of `part`.
    ///
    /// The replica keeps the matching ranges of any outline, so they always count as verified. The
    /// differing ranges become work only for the first valid answer, so no range is assigned twice.
    pub(in crate::sync) fn keep_outline(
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
            && let Some(max_nodes) = self.outlines.sketched.remove(&(start, end))
        {
            // An honest sketch can fail, so the provider is not blamed.
            self.put_back_outline(part, max_nodes, elsewhere);
            return true;
        }
        let all = || here.iter().chain(nodes).chain(changed).chain(absent);
        // An outline that only repeats the requested node is no answer: the request was for its
        // children.
        let same = |(first, after): &RankRange| *first <= start && end <= *after;
        let begins = |(first, after): &RankRange| (*first..*after).contains(&start);
        if nodes.iter().any(same) || !all().any(begins) {
            self.put_back(part, elsewhere);
            return false;
        }
        if !self.outlines.answered.insert((start, end)) {
            return true;
        }
        let upto = all().map(|(_, end)| *end).max().unwrap_or(end);
        let missing: u64 = nodes.iter().map(|(start, end)| end - start).sum();
        let is_dense = missing > (upto - start) / 2;
        // A few scattered changes already touch most nodes of the first outline, and most children
        // of a narrow node. Elsewhere, many differing nodes predict that their sketches would fail.
        let sketch = !is_dense || !told || self.outlines.sketched.contains_key(&(start, end));
        let max_nodes = if is_dense {
            limits::WIDE_OUTLINE_NODES
        } else {
            limits::OUTLINE_NODES
        };
        for (start, end) in nodes {
            let outline = PendingOutline::outline(*end, max_nodes, true);
            self.queue_outline(*start, PendingOutline { sketch, ..outline });
        }
        self.want_whole(absent);
        self.want_repaired(changed, upto - start);
        if upto < end {
            self.queue_outline(upto, PendingOutline::outline(end, max_nodes, false));
        }
        true
    }

    /// Queues the `changed` leaves of an outline that covers `listed` ranks.
    fn want_repaired(&mut self, changed: &[RankRange], listed: u64) {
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
        let known = self.outlines.queued.entry(start).or_insert(pending);
        if known.end < pending.end {
            *known = pending;
        }
    }

    /// Queues the outline `part` again, unless another fetch has brought it or may bring it.
    pub(super) fn put_back_outline(&mut self, part: Part, max_nodes: u64, elsewhere: &[Part]) {
        if let Part::Outline { start, end, told } = part
            && !elsewhere.contains(&part)
            && !self.outlines.answered.contains(&(start, end))
        {
            self.queue_outline(start, PendingOutline::outline(end, max_nodes, told));
        }
    }
}
