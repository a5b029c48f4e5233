//! The recent changes of a group, kept in the batches in which they were applied.
//!
//! Changes are evicted by whole entries, oldest first. A batch is freed once all its changes are.

use std::collections::VecDeque;

use quorate_core::{Cursor, Index};
use quorate_state::{Change, PackedChanges};

use super::OVERHEAD;
use crate::limits::{BUFFERED_CHANGE_BYTES, BUFFERED_CHANGES, EVICTED_CHANGE_BYTES};

#[derive(Debug, Default)]
pub(super) struct ChangeBuffer {
    /// Every batch has a change that is not evicted.
    batches: VecDeque<PackedChanges>,
    /// The evicted changes at the start of the first batch.
    evicted: Count,
    kept: Count,
}

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    changes: usize,
    bytes: usize,
}

impl ChangeBuffer {
    /// Appends a batch. Returns the cursor of the last entry that this evicts, if any.
    pub(super) fn push(&mut self, batch: PackedChanges) -> Option<Cursor> {
        if batch.is_empty() {
            return None;
        }
        self.kept.changes += batch.len();
        self.kept.bytes += (0..batch.len())
            .map(|at| batch.size(at) + OVERHEAD)
            .sum::<usize>();
        self.batches.push_back(batch);
        let mut last = None;
        while let Some(first) = self.batches.front() {
            let at = self.evicted.changes;
            let is_full =
                self.kept.changes > BUFFERED_CHANGES || self.kept.bytes > BUFFERED_CHANGE_BYTES;
            if !is_full && last != Some(first.cursor(at)) {
                break;
            }
            last = Some(first.cursor(at));
            let bytes = first.size(at) + OVERHEAD;
            self.kept.changes -= 1;
            self.kept.bytes -= bytes;
            self.evicted.changes += 1;
            self.evicted.bytes += bytes;
            if self.evicted.changes == first.len() {
                self.batches.pop_front();
                self.evicted = Count::default();
            }
        }
        if self.evicted.bytes > EVICTED_CHANGE_BYTES
            && let Some(first) = self.batches.front_mut()
        {
            let kept = std::mem::take(&mut self.evicted).changes..first.len();
            *first = kept.map(|at| first.get(at)).collect();
        }
        last
    }

    /// Iterates over the changes after `index` whose keys are `wanted`.
    pub(super) fn after(
        &self,
        index: Index,
        wanted: impl Fn(&[u8]) -> bool,
    ) -> impl Iterator<Item = Change> {
        let is_old = |batch: &PackedChanges| batch.cursor(batch.len() - 1).index <= index;
        let first = self.batches.partition_point(is_old);
        self.batches
            .range(first..)
            .flat_map(|batch| (0..batch.len()).map(move |at| (batch, at)))
            .skip(if first == 0 { self.evicted.changes } else { 0 })
            .filter(move |(batch, at)| batch.cursor(*at).index > index && wanted(batch.key(*at)))
            .map(|(batch, at)| batch.get(at))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_core::Term;

    use super::*;

    /// Returns two changes for each of the entries.
    fn batch(indexes: std::ops::Range<u64>, value: &Bytes) -> PackedChanges {
        let change = |index| Change {
            cursor: Cursor::new(Term(1), Index(index)),
            key: Bytes::new(),
            value: Some(value.clone()),
        };
        indexes.flat_map(|index| [index; 2]).map(change).collect()
    }

    fn indexes(buffer: &ChangeBuffer, after: u64) -> Vec<u64> {
        let changes = buffer.after(Index(after), |_| true);
        changes.map(|change| change.cursor.index.0).collect()
    }

    #[test]
    fn a_batch_is_evicted_entry_by_entry() {
        let (mut buffer, entries) = (ChangeBuffer::default(), BUFFERED_CHANGES as u64 / 2);
        assert_eq!(buffer.push(batch(1..entries + 1, &Bytes::new())), None);
        let evicted = buffer.push(batch(entries + 1..entries + 4, &Bytes::new()));
        assert_eq!(evicted.map(|cursor| cursor.index), Some(Index(3)));
        assert_eq!(indexes(&buffer, 0).len(), BUFFERED_CHANGES);
        assert_eq!(indexes(&buffer, 0)[..3], [4, 4, 5]);
        assert_eq!(indexes(&buffer, entries + 2), [entries + 3; 2]);
    }

    #[test]
    fn large_evicted_values_are_freed_before_their_batch() {
        let mut buffer = ChangeBuffer::default();
        let large = Bytes::from(vec![0; BUFFERED_CHANGE_BYTES]);
        let both = [batch(1..2, &large), batch(2..3, &Bytes::new())];
        buffer.push(both.iter().flat_map(PackedChanges::iter).collect());
        drop(both);
        assert!(large.is_unique());
        assert_eq!(indexes(&buffer, 0), [2, 2]);
    }
}
