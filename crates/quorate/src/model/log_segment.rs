//! A committed part of a group's log, for a reader outside the driver.

use quorate_core::{Cursor, Entries, Entry, GroupView, Index, LogEntries, Term, wire::entry_size};

use super::evicted_log::{EvictedLog, EvictedReader};
use crate::limits::{SLICE_BYTES, SLICE_DIFFERENCES};

/// A range of entries that is read forwards. Log compaction does not affect those in memory.
#[derive(Debug)]
pub(crate) struct Segment {
    /// Reads the entries up to `base`.
    evicted: Option<Box<EvictedReader>>,
    base: Cursor,
    entries: LogEntries,
    end: Cursor,
}

/// The limits of one read. The first entry may exceed the bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadLimit {
    pub(crate) entries: u64,
    pub(crate) bytes: usize,
}

/// The result of one read.
#[derive(Debug)]
pub(crate) struct Slice {
    /// The term of the entry before the first.
    pub(crate) previous: Term,
    pub(crate) entries: Vec<Entry>,
    bytes: usize,
}

impl Segment {
    /// Shares the applied entries after `after`; O(number of appends in memory).
    pub(crate) fn of(view: &GroupView<'_>, evicted: &EvictedLog, after: Index) -> Self {
        let reader = (after < view.base.index).then(|| evicted.reader(after));
        Self {
            evicted: reader.flatten().map(Box::new),
            base: view.base,
            entries: view.entries.clone(),
            end: view.applied,
        }
    }

    /// Moves the end to `end`, which must be committed.
    pub(crate) fn until(self, end: Cursor) -> Self {
        Self { end, ..self }
    }

    /// Returns the last entry that may be applied.
    pub(crate) fn end(&self) -> Cursor {
        self.end
    }

    /// Returns the next entries for a replay that has applied `applied`. Cancel-safe.
    pub(crate) async fn slice_after(&mut self, applied: Index) -> Option<Entries> {
        let limit = ReadLimit {
            entries: SLICE_DIFFERENCES as u64,
            bytes: SLICE_BYTES,
        };
        Some(self.read(applied, limit).await?.entries.into())
    }

    /// Returns the entries after `after`, or `None` if the first cannot be read. Cancel-safe.
    pub(crate) async fn read(&mut self, after: Index, mut limit: ReadLimit) -> Option<Slice> {
        limit.entries = limit.entries.min(self.end.index.since(after));
        let previous = self.term_at(after).await?;
        let mut slice = Slice {
            previous,
            entries: Vec::new(),
            bytes: 0,
        };
        let mut reached = after;
        while let Some(reader) = self.evicted.as_mut().filter(|_| reached < self.base.index)
            && let Some((_, entries)) = reader.read(reached).await
            && slice.extend(entries, limit)
        {
            reached.0 += entries.len() as u64;
        }
        if let Some(offset) = reached.0.checked_sub(self.base.index.0) {
            self.evicted = None;
            slice.extend(self.entries.iter_from(usize::try_from(offset).ok()?), limit);
        }
        (!slice.entries.is_empty()).then_some(slice)
    }

    async fn term_at(&mut self, index: Index) -> Option<Term> {
        match index.0.checked_sub(self.base.index.0) {
            None => Some(self.evicted.as_mut()?.read(index).await?.0),
            Some(0) => Some(self.base.term),
            Some(count) => Some(self.entries.get(usize::try_from(count - 1).ok()?)?.term),
        }
    }
}

impl Slice {
    /// Adds as many of `entries` as fit. Returns true if all did.
    fn extend<'a>(
        &mut self,
        entries: impl IntoIterator<Item = &'a Entry>,
        limit: ReadLimit,
    ) -> bool {
        for entry in entries {
            self.bytes += entry_size(entry);
            let count = self.entries.len() as u64;
            if count >= limit.entries || (count > 0 && self.bytes > limit.bytes) {
                return false;
            }
            self.entries.push(entry.clone());
        }
        true
    }
}
