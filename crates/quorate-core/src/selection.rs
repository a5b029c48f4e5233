//! The requests that repair changed leaves item by item, and their form in a state operation.
//!
//! A leaf has 24 items on average, so fetching every leaf that holds a change costs many times the
//! change. A session asks for the *fingerprints* of such leaves instead, and then for the items
//! that it has not found locally. One request selects many ranges, so that scattered changes need
//! few round trips.
//!
//! The released [`StateOp`], [`Part`] and [`Verdict`] enums are exhaustive, so this module encodes
//! the new requests and results in them. No other code knows these encodings, and they never leave
//! a process.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    id::SessionId,
    state_op::{FetchId, Part, StateOp, Verdict},
};

/// The offsets that mark a query in a [`Part::Items`]. A real offset is a multiple of a piece.
const FINGERPRINTS: u64 = u64::MAX;
const ITEMS: u64 = u64::MAX - 1;

/// The data that a selection asks for. Neither has a proof: the receiver checks the leaf that it
/// rebuilds against the hash in an outline.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(
    clippy::exhaustive_enums,
    reason = "a new query must be handled everywhere"
)]
pub enum Query {
    /// The fingerprints of the items of whole leaves.
    Fingerprints,
    /// Single items.
    Items,
}

impl Query {
    /// Returns the part that stands for this query over the ranks `start..end`.
    pub fn part(self, (start, end): (u64, u64)) -> Part {
        let offset = match self {
            Self::Fingerprints => FINGERPRINTS,
            Self::Items => ITEMS,
        };
        Part::Items { start, end, offset }
    }

    /// Returns the query and the ranks that `part` stands for, if it is a query.
    pub fn of(part: Part) -> Option<(Self, (u64, u64))> {
        match part {
            Part::Items { start, end, offset } if offset == FINGERPRINTS => {
                Some((Self::Fingerprints, (start, end)))
            }
            Part::Items { start, end, offset } if offset == ITEMS => {
                Some((Self::Items, (start, end)))
            }
            _ => None,
        }
    }
}

/// The part of the `Verify` operation that stands for [`itemize`].
const ITEMIZE: Part = Part::Items {
    start: 0,
    end: 0,
    offset: u64::MAX - 2,
};

/// Returns the operation after which the replica treats every missing leaf as changed, so that it
/// is fetched item by item. Its answer belongs to no fetch.
pub(crate) fn itemize(session: SessionId) -> StateOp {
    StateOp::Verify {
        session,
        fetch: FetchId(0),
        part: ITEMIZE,
        chunk: bytes::Bytes::new(),
    }
}

/// Returns true if a `Verify` of `part` asks the replica to fetch every missing leaf item by item.
pub fn is_itemize(part: Part) -> bool {
    part == ITEMIZE
}

/// A query over several ranges of ranks, which are ascending and not empty.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Selection {
    pub(crate) query: Query,
    pub(crate) ranges: Vec<(u64, u64)>,
}

impl Selection {
    /// Returns the part that spans all ranges.
    pub(crate) fn part(&self) -> Part {
        let start = self.ranges.first().map_or(0, |(start, _)| *start);
        let end = self.ranges.last().map_or(0, |(_, end)| *end);
        self.query.part((start, end))
    }

    /// Returns the number of selected ranks.
    pub(crate) fn count(&self) -> u64 {
        self.ranges.iter().map(|(start, end)| end - start).sum()
    }

    /// Returns the ranges for the wire: each one's distance from the previous one, and its length.
    /// Adjacent ranges become one.
    pub(crate) fn runs(&self) -> Vec<(u64, u64)> {
        let mut runs: Vec<(u64, u64)> = Vec::new();
        let mut position = 0;
        for &(start, end) in &self.ranges {
            match runs.last_mut() {
                Some((_, length)) if start == position => *length += end - start,
                _ => runs.push((start - position, end - start)),
            }
            position = end;
        }
        runs
    }

    /// Reads another peer's [`Self::runs`], up to the first that is empty or overflows.
    pub(crate) fn from_runs(query: Query, runs: &[(u64, u64)]) -> Self {
        let mut position = 0_u64;
        let ranges = runs.iter().map_while(|&(distance, length)| {
            let start = position.checked_add(distance)?;
            position = start.checked_add(length).filter(|end| *end > start)?;
            Some((start, position))
        });
        let ranges = ranges.take(crate::limits::SELECTED_RANGES).collect();
        Self { query, ranges }
    }
}

/// The result of comparing an outline, a sketch or the answer to a query with local data, as ranges
/// of ranks.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct Comparison {
    /// Ranks that the restore now has.
    pub here: Vec<(u64, u64)>,
    /// Inner nodes that differ. After a query, the items that leaves still lack.
    pub nodes: Vec<(u64, u64)>,
    /// Single leaves that differ, and of which local data may have many items.
    pub changed: Vec<(u64, u64)>,
    /// Ranks that must be fetched whole.
    pub absent: Vec<(u64, u64)>,
}

impl Comparison {
    /// Returns the verdict that stands for the comparison. A changed leaf is both a node that
    /// differs and a leaf that can be fetched, so it is in both lists.
    pub fn into_verdict(self) -> Verdict {
        Verdict::Outlined {
            here: self.here,
            nodes: [&self.nodes[..], &self.changed].concat(),
            leaves: [self.absent, self.changed].concat(),
        }
    }

    /// Reads the lists of a [`Verdict::Outlined`].
    pub(crate) fn from_lists([here, mut nodes, mut leaves]: [Vec<(u64, u64)>; 3]) -> Self {
        let listed = BTreeSet::from_iter(leaves.iter().copied());
        let changed = Vec::from_iter(nodes.extract_if(.., |node| listed.contains(node)));
        let listed = BTreeSet::from_iter(&changed);
        leaves.retain(|leaf| !listed.contains(leaf));
        Self {
            here,
            nodes,
            changed,
            absent: leaves,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_join_adjacent_ranges_and_end_at_an_invalid_one() {
        let query = Query::Items;
        let ranges = vec![(3, 5), (5, 6), (10, 11)];
        let runs = Selection { query, ranges }.runs();
        assert_eq!(runs, [(3, 3), (4, 1)]);
        let read = |runs: &[(u64, u64)]| Selection::from_runs(query, runs).ranges;
        assert_eq!(read(&runs), [(3, 6), (10, 11)]);
        assert_eq!(read(&[(1, 1), (1, 0), (1, 1)]), [(1, 2)]);
        assert_eq!(read(&[(1, 1), (u64::MAX, 1)]), [(1, 2)]);
    }

    #[test]
    fn queries_and_comparisons_survive_their_encodings() {
        for query in [Query::Fingerprints, Query::Items] {
            assert_eq!(Query::of(query.part((2, 9))), Some((query, (2, 9))));
        }
        let comparison = Comparison {
            here: vec![(0, 4)],
            nodes: vec![(4, 90)],
            changed: vec![(90, 95), (95, 99)],
            absent: vec![(99, 200)],
        };
        let Verdict::Outlined {
            here,
            nodes,
            leaves,
        } = comparison.clone().into_verdict()
        else {
            panic!("a comparison is an outline's verdict");
        };
        assert_eq!(Comparison::from_lists([here, nodes, leaves]), comparison);
    }
}
