//! The indexes at which segments end and snapshots are taken.
//!
//! Both depend only on what is stored, so every member computes the same boundaries, and the
//! boundaries realign after a partial segment or a changed setting. The driver may skip the forks
//! at some multiples of the default interval.

use std::ops::RangeInclusive;

/// Returns the segment after index `last`, which ends at the next multiple of `size`. Index 0, the
/// empty state, is a segment of its own.
pub(super) fn next_segment(last: Option<u64>, size: u64) -> RangeInclusive<u64> {
    match last {
        None => 0..=0,
        Some(last) => last.saturating_add(1)..=next_multiple(last, size),
    }
}

/// Returns the index of the snapshot after the one at `last`. A worker that is behind takes the
/// newest multiple of `interval`, and skips the others.
pub(super) fn next_snapshot(last: Option<u64>, committed: u64, interval: u64) -> u64 {
    let due = last.map_or(0, |last| next_multiple(last, interval));
    due.max(committed - committed % interval)
}

fn next_multiple(after: u64, of: u64) -> u64 {
    (after - after % of).saturating_add(of)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_ends_at_the_next_multiple() {
        for (last, size, expected) in [
            (None, 100, 0..=0),
            (Some(0), 100, 1..=100),
            (Some(100), 50, 101..=150),
            (Some(150), 100, 151..=200),
            (Some(200), 100, 201..=300),
            (Some(99), 100, 100..=100),
            (Some(7), 10, 8..=10),
            (Some(10), 10, 11..=20),
            (Some(5), u64::MAX, 6..=u64::MAX),
        ] {
            assert_eq!(next_segment(last, size), expected, "{last:?}, {size}");
        }
    }

    #[test]
    fn a_late_snapshot_is_taken_at_the_newest_multiple() {
        for (last, committed, expected) in [
            (None, 90, 0),
            (Some(0), 90, 100),
            (Some(0), 190, 100),
            (Some(0), 200, 200),
            (Some(0), 250, 200),
            (Some(200), 250, 300),
            (Some(700), 1250, 1200),
            (None, 250, 200),
            (Some(37), 90, 100),
        ] {
            let next = next_snapshot(last, committed, 100);
            assert_eq!(next, expected, "{last:?}, {committed}");
        }
    }
}
