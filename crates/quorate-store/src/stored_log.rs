//! Reads old entries of one group from the segments of a running store.
//!
//! The store keeps no index. It knows the highest entry of each segment that no later record has
//! overwritten, so a reader replays the group's records of one segment and drops what lies above.

use bytes::Bytes;
use quorate_core::{Cursor, Entry, GroupId, Index, Planted, Term};

use crate::{
    record::{Position, Record},
    replay::{genesis_entry, position},
    scan::Scan,
    segment,
    store::Store,
};

/// The places of a group's durable entries. They hold until the log is compacted or copied forward.
#[derive(Clone, Debug)]
pub struct StoredLog {
    group: GroupId,
    marker: u64,
    extents: Vec<Extent>,
}

/// The synced part of a segment that has entries of the group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) end: Position,
    pub(crate) highest: Index,
}

/// Consecutive entries of one segment.
#[derive(Debug, Default)]
pub struct StoredEntries {
    base: Cursor,
    entries: Vec<Entry>,
}

impl StoredLog {
    /// Returns the places of the entries that are durable now. Cost: O(segments).
    pub fn of(store: &Store, group: GroupId) -> Self {
        Self {
            group,
            marker: store.marker(),
            extents: store.extents(group),
        }
    }

    /// Reads the segment with the entry after `after`. `read_file` returns the content of the file
    /// with a name. Returns `None` if the entry is missing or its segment is damaged.
    ///
    /// # Errors
    /// The error of `read_file`.
    pub fn read<E>(
        &self,
        after: Index,
        mut read_file: impl FnMut(&str) -> Result<Vec<u8>, E>,
    ) -> Result<Option<StoredEntries>, E> {
        // A segment may have only overwritten entries, or a record that truncates the log.
        for extent in self.extents.iter().filter(|extent| extent.highest > after) {
            let content = read_file(&segment::name(extent.end.segment))?;
            match self.decode(*extent, content.into()) {
                Some(entries) if entries.after(after).is_none() => {}
                decoded => return Ok(decoded),
            }
        }
        Ok(None)
    }

    fn decode(&self, Extent { end, highest }: Extent, mut content: Bytes) -> Option<StoredEntries> {
        // The store may be writing beyond the synced part.
        content.truncate(usize::try_from(end.offset).ok()?);
        let mut scan = Scan::new(
            self.marker,
            Position::default(),
            u64::MAX,
            Planted::default(),
        );
        let mut found = StoredEntries::default();
        scan.segment(end.segment, &content, |_, _, records| {
            let own = records
                .into_iter()
                .filter(|(group, _)| *group == self.group);
            own.for_each(|(_, record)| found.apply(record));
        });
        found.truncate(highest);
        (scan.is_sound() && scan.length(end.segment) == end.offset).then_some(found)
    }
}

impl StoredEntries {
    /// Returns the term at `index` and the entries after it, if there are any.
    pub fn after(&self, index: Index) -> Option<(Term, &[Entry])> {
        let offset = usize::try_from(index.0.checked_sub(self.base.index.0)?).ok()?;
        let (earlier, later) = self.entries.split_at_checked(offset)?;
        let term = earlier.last().map_or(self.base.term, |entry| entry.term);
        (!later.is_empty()).then_some((term, later))
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Append { previous, entries } => {
                if position(self.base, &self.entries, previous).is_none() {
                    self.base = previous;
                }
                self.truncate(previous.index);
                self.entries.extend(entries);
            }
            Record::Genesis(genesis) => {
                self.base = Cursor::ZERO;
                self.entries = vec![genesis_entry(&genesis)];
            }
            Record::Base(base) if base.keep => self.truncate(base.end.index),
            Record::Refuse { drop: false, .. } | Record::Dissolve { drop: false, .. } => {}
            Record::Base(_) | Record::Refuse { .. } | Record::Dissolve { .. } => {
                self.entries.clear();
            }
        }
    }

    fn truncate(&mut self, last: Index) {
        let count = usize::try_from(last.since(self.base.index)).unwrap_or(usize::MAX);
        self.entries.truncate(count);
    }
}
