//! [`WriteQueue`], the writes of one group that the core has not seen yet. It does no I/O.
//!
//! A write passes up to three lines: *delayed*, *unchecked* and *over the quota*. Each line keeps
//! its order, so writes reach the core in the order of their arrival, with two exceptions:
//!
//! - A write that is not offered to [`WriteQueue::delay`] overtakes the delayed ones.
//! - A write that fits the quota overtakes those over the quota, which can then only be retries.
//!
//! In the last two lines, each write has a read of its own, which enforces its deadline. The core's
//! limit on pending reads bounds their number.

use std::collections::BTreeMap;

use quorate_core::{
    Time,
    limits::{UNCOMMITTED_BYTES, WAITING},
};

use super::Write;

#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    /// With the blockers, and the end of the delay. The ends never decrease towards the back.
    delayed: Line<(Vec<u64>, Time)>,
    pub(super) unchecked: Line<()>,
    pub(super) over_quota: Line<OverQuota>,
}

/// Writes by their numbers, which grow and are never reused.
#[derive(Debug, Default)]
pub(super) struct Line<T> {
    writes: BTreeMap<u64, (Write, T)>,
    bytes: usize,
    /// The number of the latest write whose read has succeeded. That read covers earlier writes.
    confirmed: u64,
}

#[derive(Debug, Default)]
pub(super) struct OverQuota {
    pub(super) limit: u64,
    pub(super) is_overtaken: bool,
}

impl WriteQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.delayed.writes.len() + self.unchecked.writes.len() + self.over_quota.writes.len() == 0
    }

    /// Returns when the first delayed write goes ahead at the latest.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.delayed.first().map(|(_, (_, end))| *end)
    }

    /// Keeps `write` until `blockers` have ended, or returns it if it need not wait. It goes ahead
    /// after three quarters of its timeout, so the delay does not make it fail.
    pub(super) fn delay(&mut self, now: Time, write: Write, blockers: Vec<u64>) -> Option<Write> {
        let last = self.delayed.writes.last_key_value().map(|(last, _)| *last);
        if blockers.is_empty() && last.is_none() {
            return Some(write);
        }
        let end = now.after(write.deadline().since(now) / 4 * 3);
        let ends = self.delayed.writes.values_mut().map(|(_, (_, end))| end);
        for earlier in ends.rev().take_while(|earlier| **earlier > end) {
            *earlier = end;
        }
        let number = last.map_or(0, |last| last + 1);
        self.delayed.push(number, write, (blockers, end));
        None
    }

    /// Removes the first delayed write if its wait is over.
    pub(super) fn undelay(&mut self, now: Time, ended: impl Fn(&[u64]) -> bool) -> Option<Write> {
        let line = &mut self.delayed;
        let (_, (blockers, end)) = line.first()?;
        // The core must have room for all delayed writes at once.
        let is_full = line.bytes > UNCOMMITTED_BYTES / 2 || line.writes.len() > WAITING / 2;
        if !is_full && now < *end && !ended(blockers) {
            return None;
        }
        line.pop().map(|(write, _)| write)
    }

    /// Returns true if an earlier write must be checked before a new one.
    pub(super) fn blocks_check(&self) -> bool {
        !self.unchecked.writes.is_empty() || self.over_quota.is_confirmed()
    }

    pub(super) fn has_room(&self) -> bool {
        self.unchecked.bytes < UNCOMMITTED_BYTES
    }

    /// Keeps `write` until its read has ended. `exceeded` is the limit that it has exceeded.
    pub(super) fn hold(&mut self, number: u64, write: Write, exceeded: Option<u64>) {
        let Some(limit) = exceeded else {
            return self.unchecked.push(number, write, ());
        };
        let is_overtaken = false;
        self.over_quota.push(
            number,
            write,
            OverQuota {
                limit,
                is_overtaken,
            },
        );
    }

    /// Records that an unchecked write has passed its check.
    pub(super) fn overtake(&mut self) {
        let held = self.over_quota.writes.values_mut().rev();
        for (_, earlier) in held.take_while(|(_, earlier)| !earlier.is_overtaken) {
            earlier.is_overtaken = true;
        }
    }

    /// Returns true if a write need not wait for its read any longer.
    pub(super) fn has_ready(&self, needs_read: impl Fn(&Write) -> bool) -> bool {
        self.over_quota.is_confirmed()
            || self.unchecked.is_confirmed()
            || (self.unchecked.first()).is_some_and(|(write, ())| !needs_read(write))
    }

    /// Removes the write for which [`Self::has_ready`] has returned true.
    pub(super) fn pop_ready(&mut self) -> Option<(Write, Option<OverQuota>)> {
        if self.over_quota.is_confirmed() {
            let (write, over_quota) = self.over_quota.pop()?;
            return Some((write, Some(over_quota)));
        }
        self.unchecked.pop().map(|(write, ())| (write, None))
    }
}

impl<T> Line<T> {
    fn push(&mut self, number: u64, write: Write, with: T) {
        self.bytes += write.command().len();
        self.writes.insert(number, (write, with));
    }

    /// Ends the read of the write `number`. Returns that write if the read has failed.
    pub(super) fn finish_read(&mut self, number: u64, is_fresh: bool) -> Option<Write> {
        if is_fresh {
            self.confirmed = self.confirmed.max(number);
            return None;
        }
        self.remove(number).map(|(write, _)| write)
    }

    fn is_confirmed(&self) -> bool {
        self.writes.range(..=self.confirmed).next().is_some()
    }

    fn first(&self) -> Option<&(Write, T)> {
        self.writes.values().next()
    }

    fn pop(&mut self) -> Option<(Write, T)> {
        self.remove(*self.writes.keys().next()?)
    }

    fn remove(&mut self, number: u64) -> Option<(Write, T)> {
        let removed = self.writes.remove(&number)?;
        self.bytes -= removed.0.command().len();
        Some(removed)
    }
}

#[cfg(test)]
mod tests;
