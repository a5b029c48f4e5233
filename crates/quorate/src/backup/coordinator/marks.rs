//! The times at which this peer saw entries applied, kept until the entries are stored.
//!
//! A mark says that the entries up to its index were committed by its time. A late mark is still
//! true, so a restore to a time never includes a later write. A restore could lack an earlier
//! write, though, so each mark also knows how late it may be. A peer that has just started, was
//! paused or has lost its leader does not know what the group has committed meanwhile. Its marks
//! are late until a linearizable read confirms that it is up to date.

use std::{collections::VecDeque, time::Duration};

use chrono::{DateTime, TimeDelta, Utc};
use quorate_backup::Mark;
use quorate_core::{Entry, Index};
use tokio::time::Instant;

use crate::limits::{BACKUP_MARK_DELAY, BACKUP_MARKS};

#[derive(Clone, Copy, Debug)]
struct Seen {
    index: Index,
    time: DateTime<Utc>,
    at: Instant,
    /// The entries since the previous mark were committed after this instant, if one is known.
    since: Option<Instant>,
}

impl Seen {
    fn is_late(&self) -> bool {
        self.since.is_none_or(|it| self.at - it > BACKUP_MARK_DELAY)
    }
}

/// Marks in the order of their indexes.
#[derive(Debug, Default)]
pub(super) struct Marks {
    seen: VecDeque<Seen>,
    newest: Index,
    /// The last instant at which this peer had applied everything that was committed.
    up_to_date: Option<Instant>,
    /// Both clocks at the last poll, while this peer is known to be up to date.
    confirmed: Option<(Instant, DateTime<Utc>)>,
}

impl Marks {
    /// Takes the result of a poll. `has_leader` is false if this peer may be missing entries.
    pub(super) fn observe(&mut self, applied: Index, time: DateTime<Utc>, has_leader: bool) {
        let now = Instant::now();
        if let Some((polled, polled_time)) = self.confirmed.take() {
            // The monotonic clock may stand still while the machine is suspended.
            let has_jumped = (time - polled_time - TimeDelta::milliseconds(millis(now - polled)))
                .abs()
                > TimeDelta::milliseconds(millis(BACKUP_MARK_DELAY));
            self.up_to_date.take_if(|_| has_jumped);
            let is_steady = has_leader && !has_jumped && now - polled <= BACKUP_MARK_DELAY;
            self.confirmed = is_steady.then_some((now, time));
        }
        self.push(applied, time);
        if self.confirmed.is_some() {
            self.up_to_date = Some(now);
        }
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.confirmed.is_some()
    }

    /// Takes the index of a linearizable read that `began` then, and has ended at `time`.
    pub(super) fn confirm(&mut self, index: Index, began: Instant, time: DateTime<Utc>) {
        self.push(index, time);
        self.up_to_date = Some(began);
        self.confirmed = Some((Instant::now(), time));
    }

    fn push(&mut self, index: Index, time: DateTime<Utc>) {
        if self.newest >= index {
            return;
        }
        if self.seen.len() >= BACKUP_MARKS {
            let merge = |pair: &[Seen]| Seen {
                since: pair[0].since,
                ..pair[pair.len() - 1]
            };
            // The oldest mark stays, because it gives the backup's lag.
            let (oldest, rest) = self.seen.make_contiguous().split_at(1);
            self.seen = oldest
                .iter()
                .copied()
                .chain(rest.chunks(2).map(merge))
                .collect();
        }
        self.newest = index;
        self.seen.push_back(Seen {
            index,
            time,
            at: Instant::now(),
            since: self.up_to_date,
        });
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

    /// Returns the marks of `entries`, which follow `after`. The last mark is at the last entry.
    pub(super) fn of(&self, after: Index, entries: &[Entry]) -> Vec<Mark> {
        let last = Index(after.0 + entries.len() as u64);
        let (mut marks, mut start) = (Vec::new(), 0);
        for at in self.first_after(after)..self.seen.len() {
            let (seen, next) = (self.seen[at], self.seen.get(at + 1));
            let index = seen.index.min(last);
            let end = index.since(after) as usize;
            // An election alone makes a late mark, which matters only if writes are late too.
            let matters = seen.index > last
                || next.map_or(!self.is_confirmed(), Seen::is_late)
                || entries[start..end].iter().any(|it| it.body.is_command());
            let mark = Mark::new(index, seen.time);
            let since = seen.since.map(|since| seen.time - (seen.at - since));
            marks.push(if seen.is_late() && matters {
                mark.late(since)
            } else {
                mark
            });
            if index == last {
                break;
            }
            start = end;
        }
        marks
    }

    fn first_after(&self, index: Index) -> usize {
        self.seen.partition_point(|seen| seen.index <= index)
    }
}

fn millis(duration: Duration) -> i64 {
    i64::from(u32::try_from(duration.as_millis()).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use quorate_core::{Body, Term};

    use super::*;

    fn time(millis: u64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + Duration::from_millis(millis)
    }

    fn entries(count: usize, body: Body) -> Vec<Entry> {
        let term = Term(1);
        vec![Entry { term, body }; count]
    }

    fn writes(count: usize) -> Vec<Entry> {
        entries(count, Body::Command("x".into()))
    }

    fn mark(index: u64, millis: u64) -> Mark {
        Mark::new(Index(index), time(millis))
    }

    fn confirmed() -> Marks {
        let mut marks = Marks::default();
        marks.confirm(Index(0), Instant::now(), time(0));
        marks
    }

    #[tokio::test(start_paused = true)]
    async fn a_segment_ends_with_the_time_at_which_its_last_entry_was_first_seen() {
        let mut marks = confirmed();
        for (index, millis) in [(5, 1), (5, 2), (8, 3), (14, 2), (20, 9)] {
            marks.observe(Index(index), time(millis), true);
        }
        let first = marks.of(Index(0), &writes(10));
        assert_eq!(first, [mark(5, 1), mark(8, 3), mark(10, 2)]);
        marks.forget(Index(10));
        let second = marks.of(Index(10), &writes(10));
        assert_eq!(second, [mark(14, 2), mark(20, 9)]);
        assert_eq!(marks.age_after(Index(20)), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn writes_that_arrive_after_a_partition_have_late_marks() {
        let mut marks = confirmed();
        marks.observe(Index(0), time(0), false);
        tokio::time::advance(Duration::from_secs(5)).await;
        marks.observe(Index(3), time(5_000), true);
        marks.confirm(Index(3), Instant::now(), time(5_000));
        marks.observe(Index(4), time(5_001), true);
        let late = mark(3, 5_000).late(Some(time(0)));
        assert_eq!(marks.of(Index(0), &writes(4)), [late, mark(4, 5_001)]);
        let election = marks.of(Index(0), &entries(3, Body::Noop));
        assert_eq!(election, [mark(3, 5_000)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_outage_thins_the_marks_and_keeps_both_ends() {
        let (mut marks, count) = (confirmed(), 3 * BACKUP_MARKS as u64);
        (1..=count).for_each(|index| marks.observe(Index(index), time(index), true));
        let kept = marks.of(Index(0), &writes(count as usize));
        assert!(kept.len() <= BACKUP_MARKS);
        assert_eq!(kept[0], mark(1, 1));
        assert_eq!(kept.last(), Some(&mark(count, count)));
    }
}
