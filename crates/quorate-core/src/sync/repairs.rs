//! The unassigned work of repairing changed leaves item by item; see [`crate::selection`].
//!
//! A changed leaf first waits for its fingerprints. The items that were not found locally then wait
//! to be fetched. The replica reports the leaf as verified when the last of them has arrived, or as
//! absent if it does not match its hash.

use std::collections::BTreeMap;

use super::ranges::{Ranges, RankRange};
use crate::{
    limits,
    selection::{Comparison, Query, Selection},
};

/// The changed leaves of one snapshot, as far as no fetch in flight covers them.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Repairs {
    /// The ends of the leaves that need their fingerprints, by first rank.
    leaves: BTreeMap<u64, u64>,
    /// The items that leaves with fingerprints still lack.
    items: Ranges,
    pub(super) sketching: Sketching,
}

/// Decides between a leaf's sketch and the whole leaf, for a provider that answers no queries.
#[derive(Clone, Copy, Hash, Debug, Default)]
pub(super) struct Sketching {
    /// Whether the latest changed leaves are so many that each probably has several changes.
    are_dense: bool,
    /// The items that sketches of such leaves may still waste. `None` prefers whole leaves, which
    /// need fewer round trips.
    credit: Option<u64>,
}

/// The size of a leaf's sketch, in items: four of parity, and about one of fingerprints.
const SKETCH_ITEMS: u64 = 5;

/// The largest credit, which pays for the sketches that three providers can have in flight.
const SKETCH_CREDIT: u64 = 3 * limits::FETCHES_IN_FLIGHT as u64 * SKETCH_ITEMS;

impl Sketching {
    /// Uses sketches for as long as they save bytes. A provider that answers no queries also
    /// drops its snapshot in each outage, so all repairs must fit into one working period.
    pub(super) fn save_bytes(&mut self) {
        self.credit = Some(SKETCH_CREDIT);
    }

    /// Records that `changed` of an outline's `listed` ranks are in changed leaves.
    pub(super) fn on_outline(&mut self, changed: u64, listed: u64) {
        self.are_dense = changed > listed - listed / 4;
    }

    /// Returns true if the sketch of a leaf with this many items should be requested.
    pub(super) fn try_leaf(&mut self, items: u64) -> bool {
        let Some(credit) = self.credit.as_mut().filter(|_| self.are_dense) else {
            return !self.are_dense;
        };
        let is_tried = items > SKETCH_ITEMS && *credit >= SKETCH_ITEMS;
        if is_tried {
            *credit -= SKETCH_ITEMS;
        } else {
            // Later leaves may have fewer changes, so a few of them are tried.
            *credit += 1;
        }
        is_tried
    }

    /// Records that a sketch has rebuilt a leaf with this many items.
    pub(super) fn on_rebuilt(&mut self, items: u64) {
        if let Some(credit) = &mut self.credit {
            *credit = credit.saturating_add(items).min(SKETCH_CREDIT);
        }
    }
}

impl Repairs {
    pub(super) fn is_empty(&self) -> bool {
        self.leaves.is_empty() && self.items.is_empty()
    }

    pub(super) fn add_leaf(&mut self, (start, end): RankRange) {
        self.leaves.insert(start, end);
    }

    /// Drops the work for ranks that are verified, or will be fetched whole.
    pub(super) fn remove(&mut self, start: u64, end: u64) {
        if start < end {
            self.leaves
                .extract_if(start..end, |_, _| true)
                .for_each(drop);
            self.items.remove(start, end);
        }
    }

    /// Assigns one leaf to a provider that answers no queries.
    pub(super) fn take_leaf(&mut self) -> Option<RankRange> {
        self.leaves.pop_first()
    }

    /// Takes the first missing items, which a provider that answers no queries sends as leaves.
    pub(super) fn take_run(&mut self) -> Option<RankRange> {
        let (start, end) = self.items.first()?;
        self.items.remove(start, end);
        Some((start, end))
    }

    /// Assigns whole leaves that hold about `most` items.
    pub(super) fn take_fingerprints(&mut self, most: u64) -> Option<Selection> {
        let (mut ranges, mut count) = (Vec::new(), 0);
        while count < most.max(1)
            && ranges.len() < limits::SELECTED_RANGES
            && let Some((start, end)) = self.leaves.pop_first()
        {
            // The leaves of a forged tree may overlap, and the ranges of a selection must not.
            if ranges.last().is_none_or(|(_, last)| *last <= start) {
                count += end - start;
                ranges.push((start, end));
            }
        }
        let query = Query::Fingerprints;
        (!ranges.is_empty()).then_some(Selection { query, ranges })
    }

    /// Assigns at most `most` missing items.
    pub(super) fn take_items(&mut self, most: u64) -> Option<Selection> {
        let (mut ranges, mut left) = (Vec::new(), most.max(1));
        while left > 0
            && ranges.len() < limits::SELECTED_RANGES
            && let Some((start, end)) = self.items.first()
        {
            let end = end.min(start.saturating_add(left));
            self.items.remove(start, end);
            left -= end - start;
            ranges.push((start, end));
        }
        let query = Query::Items;
        (!ranges.is_empty()).then_some(Selection { query, ranges })
    }

    /// Returns the work of a selection that was not answered, except for the `verified` ranks.
    pub(super) fn put_back(&mut self, selection: &Selection, verified: &Ranges) {
        for &(start, end) in &selection.ranges {
            for (start, end) in verified.gaps(start, end) {
                match selection.query {
                    Query::Fingerprints => self.add_leaf((start, end)),
                    Query::Items => self.items.insert(start, end),
                }
            }
        }
    }

    /// Takes the result of an answer to `selection`, and returns the rest of its work. Returns
    /// false if the answer has advanced none of it, which no honest answer does.
    pub(super) fn on_answer(
        &mut self,
        selection: &Selection,
        result: &Comparison,
        verified: &Ranges,
    ) -> bool {
        let asked = Ranges::from_iter(selection.ranges.iter().copied());
        let lacking = Ranges::from_iter(result.nodes.iter().copied());
        let lacking = lacking.intersection(&asked).difference(verified);
        for (start, end) in lacking.iter() {
            self.items.insert(start, end);
        }
        if selection.query == Query::Items {
            return lacking.count() < asked.count();
        }
        let absent = Ranges::from_iter(result.absent.iter().copied());
        let mut is_answer = false;
        for &(start, end) in &selection.ranges {
            let leaf = Ranges::of(start, end);
            let has_patch = lacking.within(&leaf).next().is_some();
            if has_patch || absent.contains(start) || verified.contains(start) {
                is_answer = true;
            } else {
                self.add_leaf((start, end));
            }
        }
        is_answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lacking(nodes: &[RankRange]) -> Comparison {
        let nodes = nodes.to_vec();
        Comparison {
            nodes,
            ..Comparison::default()
        }
    }

    #[test]
    fn after_a_lost_snapshot_dense_changes_are_sketched_while_that_saves_bytes() {
        let mut sketching = Sketching::default();
        sketching.on_outline(90, 100);
        assert!(!sketching.try_leaf(24));
        sketching.save_bytes();
        for leaf in 0..1_000 {
            assert!(sketching.try_leaf(24));
            if leaf % 3 == 0 {
                sketching.on_rebuilt(24);
            }
        }
        let failed = (0..1_000).filter(|_| sketching.try_leaf(24)).count();
        assert!((100..250).contains(&failed), "{failed}");
    }

    #[test]
    fn the_rest_of_a_short_answer_is_requested_again() {
        let (mut repairs, verified) = (Repairs::default(), Ranges::default());
        for leaf in [(0, 10), (10, 30), (50, 60)] {
            repairs.add_leaf(leaf);
        }
        let asked = repairs.take_fingerprints(25).unwrap();
        assert_eq!(asked.ranges, [(0, 10), (10, 30)]);
        assert!(repairs.on_answer(&asked, &lacking(&[(2, 3), (5, 8)]), &verified));
        let rest = repairs.take_fingerprints(100).unwrap();
        assert_eq!(rest.ranges, [(10, 30), (50, 60)]);

        let asked = repairs.take_items(3).unwrap();
        assert_eq!(asked.ranges, [(2, 3), (5, 7)]);
        assert!(repairs.on_answer(&asked, &lacking(&[(6, 8)]), &verified));
        assert_eq!(repairs.take_items(9).unwrap().ranges, [(6, 8)]);
        assert!(repairs.is_empty());
    }

    #[test]
    fn an_answer_about_other_ranks_is_no_answer_and_loses_no_work() {
        let (mut repairs, verified) = (Repairs::default(), Ranges::default());
        repairs.add_leaf((0, 10));
        let asked = repairs.take_fingerprints(1).unwrap();
        assert!(!repairs.on_answer(&asked, &lacking(&[(20, 21)]), &verified));
        assert_eq!(repairs.take_fingerprints(1).as_ref(), Some(&asked));
        assert!(repairs.on_answer(&asked, &lacking(&[(4, 5)]), &verified));
        let asked = repairs.take_items(1).unwrap();
        assert!(!repairs.on_answer(&asked, &lacking(&[(4, 5)]), &verified));
        assert_eq!(repairs.take_items(1), Some(asked));
    }
}
