//! Eviction: applied entries leave the memory long before they leave the disk.
//!
//! The disk keeps the log from the older of two checkpoints, which can be more than the state.
//! Current followers need only the tail. So the log has two bases:
//!
//! ```text
//!   compacted | evicted: only on disk | on disk and in memory
//!         stored base             Log::base
//! ```
//!
//! Elections and commits see only `Log::base`. The terms and the approximate sizes of evicted
//! entries stay in memory, so a leader finds a follower's match without a read, and
//! [replays](crate::raft::replication::disk_replay) the entries from there. Eviction writes
//! nothing, and a restart recovers the whole stored log.
//!
//! Invariants: an evicted entry is applied and durable, and the configurations reach back to the
//! stored base, whose record needs one.

use std::collections::VecDeque;

use crate::{
    cursor::{Cursor, Index, Term},
    limits,
    outbox::Outbox,
    raft::{Raft, log::Log},
};

/// The part of the log that is only on disk.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct Evicted {
    /// Oldest first. The stored base moves by whole runs, because only their sizes are known.
    runs: VecDeque<Run>,
    bytes: u64,
    /// A read has failed before this cursor, so no reader may start earlier.
    unreadable_upto: Cursor,
    /// The driver's readers need the entries after this index.
    reading_after: Option<Index>,
    /// The log's end when it was last copied forward. A copy moves the entries to other files, so
    /// none is evicted until a later entry, and therefore the copy, is durable.
    copied_upto: Index,
}

/// The evicted entries from `base` to the next run. They all have one term.
#[derive(Clone, Copy, Hash, Debug)]
struct Run {
    base: Cursor,
    bytes: u64,
}

/// The group's inputs to an eviction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EvictionBounds {
    pub(crate) applied: Index,
    /// The index of the oldest live snapshot whose next entry is in memory.
    pub(crate) oldest_anchor: Option<Index>,
    /// The bytes up to which followers and snapshots keep entries in memory.
    pub(crate) pinned_bytes: u64,
    /// The indexes to which the stored base may move later. No run crosses one.
    pub(crate) checkpoints: [Index; 3],
}

impl Evicted {
    pub(super) fn note_copy(&mut self, upto: Index) {
        self.copied_upto = upto;
    }

    /// Returns the cursor after which the driver can read `log`, from the disk or the memory.
    pub(in crate::raft) fn readable_base(&self, log: &Log) -> Cursor {
        let stored = self.runs.front().map_or(log.base(), |run| run.base);
        stored.max(self.unreadable_upto)
    }

    /// Like [`Log::term_at`], but back to the readable base.
    #[inline]
    pub(in crate::raft) fn term_at(&self, log: &Log, index: Index) -> Option<Term> {
        if index >= log.base().index {
            return log.term_at(index);
        }
        let next = self.runs.partition_point(|run| run.base.index < index);
        let end = self.runs.get(next).map_or(log.base(), |run| run.base);
        (index >= self.readable_base(log).index).then_some(end.term)
    }

    /// Like [`Log::bytes_between`], but with the evicted entries. The entries of one run count as
    /// equally large.
    pub(in crate::raft) fn bytes_between(&self, log: &Log, after: Index, last: Index) -> u64 {
        let mut end = log.base().index;
        let mut bytes = log.bytes_between(after.max(end), last) as u64;
        for run in self.runs.iter().rev() {
            if end <= after {
                break;
            }
            let start = run.base.index;
            let shared = end.min(last).since(start.max(after));
            bytes += run.bytes.saturating_mul(shared) / end.since(start);
            end = start;
        }
        bytes
    }
}

impl Raft {
    /// Returns the cursor before the first entry on disk.
    pub(crate) fn stored_base(&self) -> Cursor {
        let first = self.compaction.evicted.runs.front();
        first.map_or(self.log.base(), |run| run.base)
    }

    /// Returns the cursor after which the driver can read the log, from the disk or the memory.
    pub(crate) fn readable_base(&self) -> Cursor {
        self.compaction.evicted.readable_base(&self.log)
    }

    /// Returns the term at `index`, if the entries after it can be read.
    pub(crate) fn stored_term_at(&self, index: Index) -> Option<Term> {
        self.compaction.evicted.term_at(&self.log, index)
    }

    /// Returns true if the log has `cursor`, and the entries after it can be read.
    pub(crate) fn stores(&self, cursor: Cursor) -> bool {
        self.stored_term_at(cursor.index) == Some(cursor.term)
    }

    /// Returns about how many bytes the stored entries after `after` up to `last` take.
    pub(crate) fn stored_bytes_between(&self, after: Index, last: Index) -> u64 {
        let evicted = &self.compaction.evicted;
        evicted.bytes_between(&self.log, after, last)
    }

    /// Returns about how many bytes the entries on disk take.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.compaction.evicted.bytes + self.log.bytes()
    }

    pub(crate) fn has_evicted(&self) -> bool {
        !self.compaction.evicted.runs.is_empty()
    }

    /// Returns true if the memory holds enough beyond the retention to be worth an eviction.
    pub(crate) fn exceeds_tail(&self) -> bool {
        let tail = self.profile.reserve_bytes;
        self.log.bytes() > tail.saturating_add(tail / 4)
    }

    /// Evicts one slice of the entries before the tail. Returns false if none can go.
    pub(crate) fn evict(&mut self, bounds: EvictionBounds) -> bool {
        let (base, durable) = (self.log.base().index, self.log.durable().index());
        if durable <= self.compaction.evicted.copied_upto {
            return false;
        }
        let slice_end = Index(base.0.saturating_add(limits::PRUNED_ENTRIES));
        let mut most = bounds.applied.min(durable).min(slice_end);
        // A peer that is already served from the disk pins nothing in memory.
        let pins = [bounds.oldest_anchor, self.needed_by_followers(base)];
        if let Some(needed) = pins.into_iter().flatten().min() {
            most = most.min(needed.max(self.within_bytes(bounds.pinned_bytes, most)));
        }
        let upto = self.within_bytes(self.profile.reserve_bytes, most);
        while self.log.base().index < upto {
            self.evict_run(upto, bounds.checkpoints);
        }
        upto > base
    }

    fn evict_run(&mut self, upto: Index, checkpoints: [Index; 3]) {
        let (base, before) = (self.log.base(), self.log.bytes());
        let run_bytes = (self.profile.reserve_bytes / 4).max(1);
        let ahead = checkpoints.into_iter().filter(|index| *index > base.index);
        let end = self.within_bytes(
            before.saturating_sub(run_bytes),
            ahead.fold(upto, Index::min),
        );
        let first = self.log.term_at(base.index.next());
        let term = first.expect("the log has applied entries");
        let entries = self
            .log
            .entries()
            .iter()
            .take(end.since(base.index) as usize);
        let count = entries.take_while(|entry| entry.term == term).count();
        let end = Index(base.index.0 + count as u64);
        self.log.compact_log(Cursor::new(term, end));
        self.force_compaction_check();

        let bytes = before - self.log.bytes();
        let evicted = &mut self.compaction.evicted;
        evicted.bytes += bytes;
        let continues = term == base.term && !checkpoints.contains(&base.index);
        match evicted.runs.back_mut() {
            Some(run) if continues && run.bytes + bytes <= run_bytes => run.bytes += bytes,
            _ => evicted.runs.push_back(Run { base, bytes }),
        }
    }

    /// Compacts the evicted entries up to `most`, apart from those that a backup, a reader or a
    /// follower needs, and those after `served_after`.
    pub(super) fn compact_evicted(
        &mut self,
        most: Index,
        served_after: Option<Index>,
        out: &mut Outbox,
    ) {
        let before = self.stored_base();
        if !self.has_evicted() || most <= before.index {
            return;
        }
        let readable = self.readable_base().index;
        let pins = [
            self.compaction.evicted.reading_after,
            served_after,
            self.needed_by_followers(readable),
        ];
        let needed = pins.into_iter().flatten().min();
        let readers = needed.map(|after| (after, limits::READ_LOG_BYTES));
        let retention = self.compaction.retention;
        let evicted = &mut self.compaction.evicted;
        while let Some(run) = evicted.runs.front() {
            let end = evicted
                .runs
                .get(1)
                .map_or(self.log.base(), |next| next.base);
            let stored = evicted.bytes + self.log.bytes();
            let holds = |(after, bytes): (Index, u64)| {
                after < end.index && stored <= bytes.min(retention.pinned_bytes)
            };
            if end.index > most || retention.hold.is_some_and(holds) || readers.is_some_and(holds) {
                break;
            }
            evicted.bytes -= run.bytes;
            evicted.runs.pop_front();
        }
        if self.stored_base() != before {
            out.mark("log.evicted_entries_compacted");
            self.store_base(self.stored_base(), out);
        }
    }

    /// Keeps the evicted entries after an index on disk, or ends that with `None`.
    pub(crate) fn hold_evicted(&mut self, after: Option<Index>) {
        self.compaction.evicted.reading_after = after;
    }

    /// Keeps later readers away from all entries that are evicted now.
    pub(crate) fn note_unreadable(&mut self) {
        self.compaction.evicted.unreadable_upto = self.log.base();
    }

    /// Forgets the evicted entries, because a snapshot has become the stored base.
    pub(in crate::raft) fn forget_evicted(&mut self) {
        self.compaction.evicted.runs.clear();
        self.compaction.evicted.bytes = 0;
    }
}
