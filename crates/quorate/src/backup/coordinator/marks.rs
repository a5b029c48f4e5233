//! The times at which this peer saw entries applied, kept until the entries are stored.
//!
//! A mark says that the entries up to its index were committed by its time. A late mark is still
//! true, so a restore to a time never includes a later write.

use std::{collections::VecDeque, time::Duration};

use chrono::{DateTime, Utc};
use quorate_backup::Mark;
use quorate_core::Index;
use tokio::time::Instant;

use crate::limits::BACKUP_MARKS;

#[derive(Clone, Copy, Debug)]
struct Seen {
    index: Index,
    time: DateTime<Utc>,
    at: Instant,
}

/// Marks in the order of their indexes.
#[derive(Debug, Default)]
pub(super) struct Marks {
    seen: VecDeque<Seen>,
    newest: Option<Seen>,
}

impl Marks {
    /// Records that the entries up to `index` are applied at `time`.
    pub(super) fn push(&mut self, index: Index, time: DateTime<Utc>) {
        if self.newest.is_some_and(|newest| newest.index >= index) {
            return;
        }
        if self.seen.len() >= BACKUP_MARKS {
            self.seen = self.seen.iter().copied().step_by(2).collect();
        }
        let seen = Seen {
            index,
            // The wall clock may step back.
            time: self.newest.map_or(time, |newest| newest.time.max(time)),
            at: Instant::now(),
        };
        self.newest = Some(seen);
        self.seen.push_back(seen);
    }

    /// Drops the marks up to `stored`.
    pub(super) fn forget(&mut self, stored: Index) {
        self.seen.drain(..self.first_after(stored));
    }

    /// Returns the time for which the entry after `index` has been applied.
    pub(super) fn age_after(&self, index: Index) -> Duration {
        let oldest = self.seen.get(self.first_after(index));
        oldest.map_or(Duration::ZERO, |seen| seen.at.elapsed())
    }

    /// Returns the marks of the entries in `(after, last]`. The last mark is at `last`.
    pub(super) fn within(&self, after: Index, last: Index) -> Vec<Mark> {
        let mut marks = Vec::new();
        for seen in self.seen.range(self.first_after(after)..) {
            marks.push(Mark::new(seen.index.min(last), seen.time));
            if seen.index >= last {
                break;
            }
        }
        marks
    }

    fn first_after(&self, index: Index) -> usize {
        self.seen.partition_point(|seen| seen.index <= index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(seconds: u64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn a_segment_ends_with_the_time_at_which_its_last_entry_was_first_seen() {
        let mut marks = Marks::default();
        for (index, seconds) in [(5, 1), (5, 2), (8, 3), (14, 2), (20, 9)] {
            marks.push(Index(index), time(seconds));
        }
        let mark = |index, seconds| Mark::new(Index(index), time(seconds));
        let first = marks.within(Index(0), Index(10));
        assert_eq!(first, [mark(5, 1), mark(8, 3), mark(10, 3)]);
        marks.forget(Index(10));
        let second = marks.within(Index(10), Index(20));
        assert_eq!(second, [mark(14, 3), mark(20, 9)]);
        assert_eq!(marks.age_after(Index(20)), Duration::ZERO);
    }

    #[test]
    fn a_long_outage_thins_the_marks_and_keeps_both_ends() {
        let mut marks = Marks::default();
        let count = 3 * BACKUP_MARKS as u64;
        (1..=count).for_each(|index| marks.push(Index(index), time(index)));
        let kept = marks.within(Index(0), Index(count));
        assert!(kept.len() <= BACKUP_MARKS);
        assert_eq!(kept[0], Mark::new(Index(1), time(1)));
        assert_eq!(kept.last(), Some(&Mark::new(Index(count), time(count))));
    }
}
