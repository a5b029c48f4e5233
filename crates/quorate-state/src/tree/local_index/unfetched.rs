//! The ranges that no snapshot has delivered yet, which a restore fetches before any repair.
//!
//! An outline has ranks and no keys, and ranks shift from one snapshot to the next. The ranges are
//! therefore an estimate, which shrinks by the difference of the snapshots' lengths. A wrong
//! estimate costs only bytes: a range that is left out is compared before it is fetched.

use std::ops::Range;

/// Ascending ranges of ranks in a snapshot of `len` items.
#[derive(Clone, Debug, Default)]
pub(super) struct Unfetched {
    len: u64,
    ranges: Vec<Range<u64>>,
}

impl Unfetched {
    /// Returns the estimate for a peer that has nothing.
    pub(super) fn everything() -> Self {
        let ranges = std::iter::once(0..0).collect();
        Self { len: 0, ranges }
    }

    /// Returns true if all of `ranks` are probably unfetched in a snapshot of `len` items.
    pub(super) fn contains(&self, ranks: &Range<u64>, len: u64) -> bool {
        let after = (self.ranges).partition_point(|one| self.shift(one, len).start <= ranks.start);
        let before = self.ranges[..after].last();
        before.is_some_and(|one| ranks.end <= self.shift(one, len).end)
    }

    /// Moves to a snapshot of `len` items, and removes its ascending `covered` ranges.
    pub(super) fn remove(&mut self, covered: &[Range<u64>], len: u64) {
        let mut ranges = Vec::new();
        for mut rest in self.ranges.iter().map(|one| self.shift(one, len)) {
            let first = covered.partition_point(|one| one.end <= rest.start);
            let end = rest.end;
            for one in covered[first..].iter().take_while(|one| one.start < end) {
                ranges.push(rest.start..one.start);
                rest.start = rest.start.max(one.end);
            }
            ranges.push(rest);
        }
        ranges.retain(|one| !one.is_empty());
        *self = Self { len, ranges };
    }

    /// Returns the part of `range` that stays unfetched wherever items were added or removed.
    fn shift(&self, range: &Range<u64>, len: u64) -> Range<u64> {
        let (added, removed) = (len.saturating_sub(self.len), self.len.saturating_sub(len));
        let start = match range.start {
            0 => 0,
            start => start.saturating_add(added),
        };
        if range.end == self.len {
            start..len
        } else {
            start..range.end.saturating_sub(removed)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_shrink_by_what_is_covered_and_by_the_shift() {
        let mut unfetched = Unfetched::everything();
        assert!(unfetched.contains(&(0..500), 500));
        unfetched.remove(&[0..10, 10..40, 60..70], 100);
        assert_eq!(unfetched.ranges, [40..60, 70..100]);
        assert!(!unfetched.contains(&(50..75), 100));
        assert!(!unfetched.contains(&(70..105), 105));
        assert!(unfetched.contains(&(75..105), 105));
        unfetched.remove(&[], 92);
        assert_eq!(unfetched.ranges, [40..52, 70..92]);
    }
}
