//! The in-memory log (Raft, section 5.3) and its durable index. A leader writes entries and
//! replicates them in parallel (dissertation, section 10.2.1).
//!
//! Invariants:
//!
//! - The entries follow `base` without a gap.
//! - The durable index never covers a pending write, in whatever order writes complete.
//! - An entry that replaced another one becomes durable only through its own write.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    canary::{Canary, Planted},
    cursor::{Cursor, Index, Term},
    disk_op::{DiskId, DiskWrite},
    entries::{Entries, LogEntries},
    entry::{Body, Entry},
    outbox::Outbox,
    wire::entry_size,
};

/// The entries of one group after its base.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Log {
    base: Cursor,
    /// The cursor of the last entry, or the base. It is cached because it is read very often.
    last: Cursor,
    entries: LogEntries,
    bytes: u64,
    /// The pending writes.
    writing: VecDeque<Writing>,
    /// The bytes of entries in the pending writes.
    writing_bytes: usize,
    /// The index before the lowest pending write, or the maximum if no write is pending.
    written: Index,
    planted: Planted,
    /// For a planted bug: the last index of the write that completed last.
    watermark: Option<Index>,
    ends: BTreeMap<DiskId, Index>,
}

/// A pending write.
#[derive(Clone, Copy, Hash, Debug)]
struct Writing {
    id: DiskId,
    /// The first index that it writes.
    first: Index,
    bytes: usize,
}

/// An index up to which the log is durable here.
///
/// Only [`Log::durable`] creates this token. An ack, or the leader's own share of a commit, is
/// built from it and therefore always rests on a completed write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Durable(Index);

impl Durable {
    /// Returns the index.
    pub(crate) fn index(self) -> Index {
        self.0
    }

    /// Caps the durable index at `upto`.
    pub(crate) fn upto(self, upto: Index) -> Self {
        Self(self.0.min(upto))
    }
}

impl Log {
    /// Creates the log from recovered entries, which are all durable.
    pub(crate) fn recovered(base: Cursor, entries: Vec<Entry>, planted: Planted) -> Self {
        let bytes = entries.iter().map(|entry| entry_size(entry) as u64).sum();
        let mut log = Self {
            base,
            last: base,
            entries: LogEntries::in_batches(entries),
            bytes,
            writing: VecDeque::new(),
            writing_bytes: 0,
            written: Index(u64::MAX),
            planted,
            watermark: None,
            ends: BTreeMap::new(),
        };
        log.find_last();
        log
    }

    /// Returns the cursor before the first entry.
    pub(crate) fn base(&self) -> Cursor {
        self.base
    }

    /// Returns the index after the base, whether or not the log has an entry there.
    pub(crate) fn first(&self) -> Index {
        self.base.index.next()
    }

    pub(crate) fn entries(&self) -> &LogEntries {
        &self.entries
    }

    /// Returns about how many bytes the entries take.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns true if the log has neither entries nor a snapshot, as on a joining peer.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.base == Cursor::ZERO
    }

    /// Returns the cursor of the last entry.
    pub(crate) fn last(&self) -> Cursor {
        self.last
    }

    /// Returns the term of the entry at `index`, if the log holds it or starts right after it.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.last.index {
            return Some(self.last.term);
        }
        if index == self.base.index {
            return Some(self.base.term);
        }
        if index > self.last.index {
            return None;
        }
        self.get(index).map(|entry| entry.term)
    }

    /// Returns the entry at `index`.
    pub(crate) fn get(&self, index: Index) -> Option<&Entry> {
        self.entries.get(self.offset(index)?)
    }

    /// Tells whether the log holds, or starts right after, the entry at `cursor`.
    pub(crate) fn matches(&self, cursor: Cursor) -> bool {
        self.term_at(cursor.index) == Some(cursor.term)
    }

    /// Returns entries from `first` on, within the limits. The first entry may exceed `max_bytes`.
    pub(crate) fn slice(&self, first: Index, max_entries: usize, max_bytes: usize) -> Entries {
        let Some(offset) = self.offset(first) else {
            return Entries::default();
        };
        self.entries.slice(offset, max_entries, max_bytes)
    }

    /// Like [`Self::slice`], but usually stops at the end of an appended batch to avoid a copy.
    pub(crate) fn slice_of_batch(&self, first: Index, most: usize, bytes: usize) -> Entries {
        let offset = self.offset(first);
        offset.map_or_else(Entries::default, |offset| {
            self.entries.slice_of_batch(offset, most, bytes)
        })
    }

    /// Returns about how many bytes the entries after `after` up to `last` take.
    pub(crate) fn bytes_between(&self, after: Index, last: Index) -> usize {
        let from = self.offset(after.next()).unwrap_or(0);
        let count = usize::try_from(last.since(after)).unwrap_or(usize::MAX);
        self.entries.bytes_from(from, count)
    }

    /// Returns the index up to which the log is durable.
    pub(crate) fn durable(&self) -> Durable {
        if self.planted.has(Canary::AckBeforeSync) {
            return Durable(self.last.index);
        }
        if let Some(watermark) = self.watermark {
            return Durable(watermark.min(self.last.index));
        }
        Durable(self.written.min(self.last.index))
    }

    /// Appends entries and writes them to the durable log.
    pub(crate) fn append(&mut self, entries: Entries, out: &mut Outbox) {
        if entries.is_empty() {
            return;
        }
        let previous = self.last;
        if !entries.are_plain() {
            for (offset, entry) in (1..).zip(&entries) {
                if matches!(entry.body, Body::Marker(_)) {
                    out.markers.push(Index(previous.index.0 + offset));
                }
            }
        }
        let bytes = entries.bytes();
        self.bytes += bytes as u64;
        self.entries.push(entries.clone());
        self.find_last();
        let id = out.write(DiskWrite::Append { previous, entries });
        if self.planted.has(Canary::Openraft1960) {
            self.ends.insert(id, self.last().index);
        }
        self.await_write(id, previous.index.next(), bytes);
    }

    /// Drops the entries after `last`; the next append drops them from the durable log too.
    pub(crate) fn truncate(&mut self, last: Index) {
        let keep = usize::try_from(last.since(self.base.index)).unwrap_or(usize::MAX);
        self.bytes -= self.entries.truncate(keep) as u64;
        self.find_last();
    }

    /// Drops the entries up to `base`, which the log holds.
    pub(crate) fn compact_log(&mut self, base: Cursor) {
        let gone = usize::try_from(base.index.since(self.base.index)).unwrap_or(usize::MAX);
        if gone > 0 {
            self.bytes -= self.entries.drop_first(gone) as u64;
            self.base = base;
            self.find_last();
        }
    }

    /// Drops all entries and restarts the log after `base`. `id` is the pending write of the base.
    ///
    /// Nothing counts as durable until that write completes. The disk still holds the old log,
    /// which may never have had the entries below the base.
    pub(crate) fn reset(&mut self, base: Cursor, id: DiskId) {
        self.entries.clear();
        self.bytes = 0;
        self.base = base;
        self.last = base;
        self.writing.clear();
        self.writing_bytes = 0;
        self.watermark = None;
        self.written = Index(u64::MAX);
        self.await_write(id, Index(1), 0);
    }

    /// Holds acks back until the write `id`, which replaces the base, has completed.
    pub(crate) fn rebase(&mut self, id: DiskId) {
        self.await_write(id, self.base.index, 0);
    }

    /// Returns the oldest pending write.
    pub(crate) fn oldest_write(&self) -> Option<DiskId> {
        self.writing.iter().map(|write| write.id).min()
    }

    /// Returns the bytes of entries in pending writes.
    pub(crate) fn writing_bytes(&self) -> usize {
        self.writing_bytes
    }

    /// Records that the write `id` has completed.
    pub(crate) fn written(&mut self, id: DiskId) {
        // The completed write is usually the first one.
        let at = self.writing.iter().position(|write| write.id == id);
        if let Some(done) = at.and_then(|at| self.writing.remove(at)) {
            self.writing_bytes -= done.bytes;
        }
        let firsts = self.writing.iter().map(|write| write.first.previous());
        self.written = firsts.min().unwrap_or(Index(u64::MAX));
        if self.planted.has(Canary::Openraft1960) {
            self.watermark = self.ends.remove(&id).or(self.watermark);
        }
    }

    /// Records a pending write that starts at index `first`.
    fn await_write(&mut self, id: DiskId, first: Index, bytes: usize) {
        self.writing.push_back(Writing { id, first, bytes });
        self.writing_bytes += bytes;
        self.written = self.written.min(first.previous());
    }

    /// Recomputes `last` after a change.
    fn find_last(&mut self) {
        let end = Index(self.base.index.0 + self.entries.len() as u64);
        let last = self.entries.last();
        self.last = last.map_or(self.base, |entry| Cursor::new(entry.term, end));
    }

    fn offset(&self, index: Index) -> Option<usize> {
        usize::try_from(index.0.checked_sub(self.base.index.0.checked_add(1)?)?).ok()
    }
}
