//! Shared, immutable batches of entries, and a log's queue of such batches.
//!
//! An appended entry goes to the log, the disk, every follower and the state machine. With a copy
//! for each, a busy leader would spend most of its time copying and freeing, so they share one
//! batch. The log keeps the batches as they were appended. A slice within one batch is shared. Only
//! a slice that spans batches is copied, as for a lagging follower.
//!
//! Batch boundaries have no meaning: equal sequences of entries compare and hash as equal.

use std::{
    collections::VecDeque,
    fmt,
    hash::{Hash, Hasher},
    ops::{Deref, Index, Range},
    sync::Arc,
};

use crate::{entry::Entry, limits, wire::entry_size};

/// A sequence of consecutive entries. Clones and slices share the storage.
#[derive(Clone, Default)]
pub struct Entries {
    shared: Arc<Vec<Entry>>,
    range: Range<usize>,
    bytes: usize,
    /// Whether an entry may be a configuration, a marker or an upgrade; see [`Entries::are_plain`].
    special: bool,
}

impl Entries {
    /// Returns the approximate encoded size in bytes; see [`entry_size`].
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns true if no entry is a configuration, a marker or an upgrade. False means only that
    /// there may be one.
    ///
    /// Such entries are rare, so the batch is scanned once, when it is created, and not at every
    /// step.
    pub(crate) fn are_plain(&self) -> bool {
        !self.special
    }

    /// Returns true if both values refer to the same range of the same allocation.
    pub(crate) fn are_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared) && self.range == other.range
    }

    /// Drops all but the first `len`.
    pub(crate) fn truncate(&mut self, len: usize) {
        if len < self.len() {
            *self = self.slice(0..len);
        }
    }

    /// Returns the entries in `range` without copying them. Costs O(length of the range), or O(1)
    /// for the full range.
    ///
    /// # Panics
    ///
    /// If the range is not within these entries.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        if range == (0..self.len()) {
            return self.clone();
        }
        Self {
            bytes: self[range.clone()].iter().map(entry_size).sum(),
            shared: Arc::clone(&self.shared),
            range: self.range.start + range.start..self.range.start + range.end,
            special: self.special,
        }
    }
}

impl From<Vec<Entry>> for Entries {
    fn from(entries: Vec<Entry>) -> Self {
        let (mut bytes, mut special) = (0, false);
        for entry in &entries {
            bytes += entry_size(entry);
            special |= entry.body.is_special();
        }
        Self {
            range: 0..entries.len(),
            bytes,
            special,
            shared: Arc::new(entries),
        }
    }
}

impl FromIterator<Entry> for Entries {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        Self::from(Vec::from_iter(entries))
    }
}

impl Deref for Entries {
    type Target = [Entry];

    #[inline]
    fn deref(&self) -> &[Entry] {
        &self.shared[self.range.clone()]
    }
}

impl<'a> IntoIterator for &'a Entries {
    type Item = &'a Entry;
    type IntoIter = std::slice::Iter<'a, Entry>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Entries {}

impl Hash for Entries {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

/// The fewest entries at the end of a batch that are worth a slice of their own.
const MIN_SHARED_SLICE: usize = 16;

/// The entries of a log.
#[derive(Clone, Default)]
pub struct LogEntries {
    /// The non-empty batches, each with the number of its first entry.
    batches: VecDeque<(u64, Entries)>,
    /// The number of the first entry. Numbers are not reset when entries are dropped at the front.
    first: u64,
    len: usize,
}

impl LogEntries {
    /// Creates an empty sequence.
    pub const fn new() -> Self {
        Self {
            batches: VecDeque::new(),
            first: 0,
            len: 0,
        }
    }

    /// Splits a long sequence into batches, because a batch is freed only with its last entry.
    pub(crate) fn in_batches(entries: Vec<Entry>) -> Self {
        let mut all = Self::new();
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for entry in entries {
            bytes += entry_size(&entry);
            batch.push(entry);
            if bytes >= limits::APPLY_BYTES {
                all.push(std::mem::take(&mut batch).into());
                bytes = 0;
            }
        }
        all.push(batch.into());
        all
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns true if there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the entry at offset `at`. Costs O(log n), where n counts the batches from the end.
    pub fn get(&self, at: usize) -> Option<&Entry> {
        let (batch, within) = self.find(at)?;
        self.batches[batch].1.get(within)
    }

    /// Returns the last entry.
    pub fn last(&self) -> Option<&Entry> {
        self.batches.back()?.1.last()
    }

    /// Returns all entries in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.batches.iter().flat_map(|(_, batch)| batch)
    }

    /// Returns the entries from offset `at` on, in order.
    pub fn iter_from(&self, at: usize) -> impl DoubleEndedIterator<Item = &Entry> {
        let (batch, within) = self.find(at).unwrap_or((self.batches.len(), 0));
        let skip = self
            .batches
            .get(batch)
            .map_or(0, |(first, _)| first + within as u64);
        self.batches.range(batch..).flat_map(move |(first, batch)| {
            let skip = usize::try_from(skip.saturating_sub(*first)).unwrap_or(usize::MAX);
            &batch[skip.min(batch.len())..]
        })
    }

    /// Returns entries from offset `at` on, within the limits. The first entry may exceed
    /// `max_bytes`. The entries are copied only if they span batches.
    pub(crate) fn slice(&self, at: usize, max_entries: usize, max_bytes: usize) -> Entries {
        let Some((place, within)) = self.find(at) else {
            return Entries::default();
        };
        let batch = &self.batches[place].1;
        let rest = batch.len() - within;
        let most = max_entries.min(self.len - at);
        if most <= rest && batch.bytes() <= max_bytes {
            return batch.slice(within..within + most);
        }
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let first = bytes == 0;
            bytes += entry_size(entry);
            first || bytes <= max_bytes
        };
        let wanted = self.iter_from(at).take(most).take_while(fits);
        let count = wanted.count();
        if count <= rest {
            return batch.slice(within..within + count);
        }
        self.iter_from(at).take(count).cloned().collect()
    }

    /// Like [`Self::slice`], but avoids copies by stopping at the end of a batch, unless fewer than
    /// [`MIN_SHARED_SLICE`] entries remain in it. The caller must ask again for the rest.
    pub(crate) fn slice_of_batch(
        &self,
        at: usize,
        max_entries: usize,
        max_bytes: usize,
    ) -> Entries {
        if let Some((place, within)) = self.find(at) {
            let batch = &self.batches[place].1;
            let rest = batch.len() - within;
            if (MIN_SHARED_SLICE..=max_entries).contains(&rest) && batch.bytes() <= max_bytes {
                return batch.slice(within..batch.len());
            }
        }
        self.slice(at, max_entries, max_bytes)
    }

    /// Returns the approximate size in bytes of `count` entries from offset `at` on.
    pub(crate) fn bytes_from(&self, at: usize, count: usize) -> usize {
        let Some((place, mut within)) = self.find(at) else {
            return 0;
        };
        let (mut bytes, mut left) = (0, count);
        for (_, batch) in self.batches.range(place..) {
            let some = left.min(batch.len() - within);
            if some == batch.len() {
                bytes += batch.bytes();
            } else {
                let part = &batch[within..within + some];
                bytes += part.iter().map(entry_size).sum::<usize>();
            }
            left -= some;
            within = 0;
            if left == 0 {
                break;
            }
        }
        bytes
    }

    /// Adds entries at the end.
    pub(crate) fn push(&mut self, entries: Entries) {
        if !entries.is_empty() {
            let number = self.first + self.len as u64;
            self.len += entries.len();
            self.batches.push_back((number, entries));
        }
    }

    /// Drops all but the first `len` entries, and returns the bytes dropped.
    pub(crate) fn truncate(&mut self, len: usize) -> usize {
        let mut bytes = 0;
        while self.len > len
            && let Some((_, batch)) = self.batches.pop_back()
        {
            let keep = batch.len().saturating_sub(self.len - len);
            self.len -= batch.len();
            bytes += batch.bytes();
            let kept = batch.slice(0..keep);
            bytes -= kept.bytes();
            self.push(kept);
        }
        bytes
    }

    /// Drops the first `count` entries, and returns the bytes dropped.
    pub(crate) fn drop_first(&mut self, count: usize) -> usize {
        let mut bytes = 0;
        let end = self.first + count.min(self.len) as u64;
        while self.first < end
            && let Some((_, batch)) = self.batches.pop_front()
        {
            let gone = usize::try_from(end - self.first).unwrap_or(usize::MAX);
            let gone = gone.min(batch.len());
            self.first += gone as u64;
            self.len -= gone;
            bytes += batch.bytes();
            if gone < batch.len() {
                let kept = batch.slice(gone..batch.len());
                bytes -= kept.bytes();
                self.batches.push_front((self.first, kept));
            }
        }
        bytes
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new();
    }

    /// Returns the batch that holds offset `at`, and the offset within that batch.
    fn find(&self, at: usize) -> Option<(usize, usize)> {
        if at >= self.len {
            return None;
        }
        let number = self.first + at as u64;
        // Most lookups are for recent entries, so use an exponential search from the end, and then
        // a binary search between its last two probes.
        let end = self.batches.len();
        let (mut low, mut after, mut back) = (end, end, 1);
        while low > 0 {
            low = end.saturating_sub(back);
            if self.batches[low].0 <= number {
                break;
            }
            after = low;
            back *= 2;
        }
        while after - low > 1 {
            let middle = low + (after - low) / 2;
            if self.batches[middle].0 <= number {
                low = middle;
            } else {
                after = middle;
            }
        }
        let within = number - self.batches[low].0;
        Some((low, usize::try_from(within).ok()?))
    }
}

impl From<Vec<Entry>> for LogEntries {
    fn from(entries: Vec<Entry>) -> Self {
        let mut row = Self::new();
        row.push(entries.into());
        row
    }
}

impl Index<usize> for LogEntries {
    type Output = Entry;

    fn index(&self, at: usize) -> &Entry {
        self.get(at).expect("a place within the log")
    }
}

impl Hash for LogEntries {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        self.iter().for_each(|entry| entry.hash(state));
    }
}

impl fmt::Debug for LogEntries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::hash::DefaultHasher;

    use proptest::prelude::*;

    use super::*;
    use crate::{cursor::Term, entry::Body};

    fn some(first: u64, count: u64) -> Vec<Entry> {
        let entry = |number: u64| Entry {
            term: Term(number),
            body: Body::Command(vec![7; number as usize % 5].into()),
        };
        (first..first + count).map(entry).collect()
    }

    fn hash(value: &impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        hasher.finish()
    }

    fn bytes(entries: &[Entry]) -> usize {
        entries.iter().map(entry_size).sum()
    }

    proptest! {
        /// The log equals a plain vector, however it is batched and truncated.
        #[test]
        fn a_row_of_batches_is_like_a_vector(
            steps in prop::collection::vec((0_u8..6, 0_u64..5, 0_u64..5), 0..60)
        ) {
            let (mut row, mut plain, mut next) = (LogEntries::new(), Vec::new(), 0);
            for (what, some_count, other) in steps {
                let count = some_count as usize;
                let len = plain.len();
                match what {
                    0..=2 => {
                        row.push(some(next, some_count).into());
                        plain.extend(some(next, some_count));
                        next += some_count;
                    }
                    3 => {
                        let keep = len.saturating_sub(count);
                        prop_assert_eq!(row.truncate(keep), bytes(&plain[keep..]));
                        plain.truncate(keep);
                    }
                    4 => {
                        let gone = bytes(&plain[..count.min(len)]);
                        prop_assert_eq!(row.drop_first(count), gone);
                        plain.drain(..count.min(len));
                    }
                    _ => {
                        let at = (other as usize).min(len);
                        let count = count.min(len - at);
                        prop_assert_eq!(row.bytes_from(at, count), bytes(&plain[at..at + count]));
                        for max_bytes in [0, 33, 80, 1_000] {
                            let slice = row.slice(at, count, max_bytes);
                            let fits =
                                |n: &usize| *n == 1 || bytes(&plain[at..at + n]) <= max_bytes;
                            let wanted = (0..=count).take_while(fits).last().unwrap_or(0);
                            prop_assert_eq!(&slice[..], &plain[at..at + wanted]);
                            prop_assert_eq!(slice.bytes(), bytes(&slice));
                        }
                    }
                }
                let from = other as usize;
                prop_assert!(row.iter().eq(&plain) && row.iter().rev().eq(plain.iter().rev()));
                prop_assert!(row.iter_from(from).eq(plain.iter().skip(from)));
                prop_assert_eq!((row.len(), row.last()), (plain.len(), plain.last()));
                prop_assert!((0..plain.len() + 2).all(|at| row.get(at) == plain.get(at)));
                prop_assert_eq!(hash(&row), hash(&LogEntries::from(plain.clone())));
            }
        }
    }

    #[test]
    fn a_slice_within_one_batch_is_not_copied() {
        let mut row = LogEntries::new();
        row.push(some(0, 3).into());
        row.push(some(3, 4).into());
        let shared = row.slice(4, 2, 1_000);
        assert!(std::ptr::eq(&shared[0], &row[4]));
        assert!(std::ptr::eq(&row.slice(2, 2, 1)[0], &row[2]));
        assert!(!std::ptr::eq(&row.slice(2, 2, 1_000)[0], &row[2]));
    }

    #[test]
    fn a_batch_is_handed_on_by_itself_unless_little_is_left_of_it() {
        let mut row = LogEntries::new();
        row.push(some(0, 20).into());
        row.push(some(20, 30).into());
        for (at, most, bytes, expected) in [
            (0, 50, 10_000, 20),
            (4, 50, 10_000, 16),
            (5, 45, 10_000, 45),
            (0, 10, 10_000, 10),
            (0, 50, 1, 1),
            (50, 5, 10_000, 0),
        ] {
            let slice = row.slice_of_batch(at, most, bytes);
            assert_eq!(slice.len(), expected, "from {at}");
            assert!(slice.iter().eq(row.iter_from(at).take(expected)));
        }
    }

    #[test]
    fn a_place_is_found_however_far_from_the_end_it_is() {
        let mut row = LogEntries::new();
        for number in 0..100 {
            row.push(some(number, 1 + number % 3).into());
        }
        let numbers: Vec<u64> = (0..100).flat_map(|n| n..n + 1 + n % 3).collect();
        for (at, number) in numbers.iter().enumerate() {
            assert_eq!(row[at].term, Term(*number));
        }
        assert_eq!(row.get(numbers.len()), None);
    }
}
