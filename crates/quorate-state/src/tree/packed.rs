//! A list of byte strings in one buffer: how nodes hold their items and separators.
//!
//! A node uses one allocation for all its bytes instead of one per item. A typical item thus has at
//! most 2 bytes of overhead instead of 60, and one `memcpy` copies a node. A leaf's buffer is also
//! its canonical encoding, so hashing and sending it need no encoding step. The price is that an
//! insert moves the bytes after it, about a kilobyte in a typical leaf.

use std::ops::Range;

use super::{offsets::Offsets, search::search};

#[derive(Default, Debug)]
pub(super) struct Packed {
    data: Vec<u8>,
    offsets: Offsets,
}

/// A node is only cloned to be modified, so the clone has spare capacity to avoid a second copy.
impl Clone for Packed {
    fn clone(&self) -> Self {
        Self {
            data: with_room(&self.data),
            offsets: self.offsets.clone(),
        }
    }
}

impl Packed {
    /// Takes over `data`, which consists of strings of these lengths.
    pub(super) fn from_parts(data: Vec<u8>, lengths: &[usize]) -> Self {
        let offsets = Offsets::of(lengths.iter().copied());
        debug_assert_eq!(offsets.start(lengths.len()), data.len());
        Self { data, offsets }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.offsets.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All strings, one after the other.
    pub(super) fn data(&self) -> &[u8] {
        &self.data
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> &[u8] {
        &self.data[self.offsets.span(at)]
    }

    #[inline]
    pub(super) fn get_mut(&mut self, at: usize) -> &mut [u8] {
        &mut self.data[self.offsets.span(at)]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|at| self.get(at))
    }

    /// Searches the keys that `key_of` reads from the strings; see [`search`].
    #[inline]
    pub(super) fn search(
        &self,
        start: Option<usize>,
        key: &[u8],
        key_of: impl Fn(&[u8]) -> &[u8],
    ) -> Result<usize, usize> {
        let (len, data) = (self.len(), &self.data[..]);
        // One loop per form keeps the choice of the form out of the loop.
        match &self.offsets {
            Offsets::Uniform { width, .. } => search(len, start, key, |at| {
                key_of(&data[at.wrapping_mul(*width)..][..*width])
            }),
            Offsets::Narrow(ends) => search(len, start, key, |at| key_of(&data[ends.span(at)])),
            Offsets::Wide(_) => search(len, start, key, |at| key_of(self.get(at))),
        }
    }

    /// Inserts the string made of `parts` at position `at`.
    pub(super) fn insert(&mut self, at: usize, parts: &[&[u8]]) {
        let start = self.offsets.start(at);
        let added = self.write(start..start, parts);
        self.offsets.splice(at..at, Some(added));
    }

    /// Replaces the string at position `at` with the concatenation of `parts`.
    pub(super) fn replace(&mut self, at: usize, parts: &[&[u8]]) {
        let added = self.write(self.offsets.span(at), parts);
        self.offsets.splice(at..at + 1, Some(added));
        trim(&mut self.data);
    }

    pub(super) fn remove(&mut self, at: usize) {
        self.write(self.offsets.span(at), &[]);
        self.offsets.splice(at..at + 1, None);
        trim(&mut self.data);
    }

    /// Cuts off the strings from position `at` on.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let data = self.data.split_off(self.offsets.start(at));
        let offsets = Offsets::of(self.offsets.lengths(at..self.len()));
        self.offsets = Offsets::of(self.offsets.lengths(0..at));
        trim(&mut self.data);
        Self { data, offsets }
    }

    pub(super) fn append(&mut self, other: &Self) {
        reserve(&mut self.data, other.data.len());
        self.data.extend_from_slice(&other.data);
        let lengths = self.offsets.lengths(0..self.len());
        self.offsets = Offsets::of(lengths.chain(other.offsets.lengths(0..other.len())));
    }

    /// Bytes allocated beyond the strings themselves.
    pub(super) fn overhead(&self) -> usize {
        self.data.capacity() - self.data.len() + self.offsets.allocated()
    }

    /// Replaces the bytes of `span` by `parts`; returns how many bytes those are.
    fn write(&mut self, span: Range<usize>, parts: &[&[u8]]) -> usize {
        let added = parts.iter().map(|part| part.len()).sum();
        let len = self.data.len();
        let room = span.len();
        if added > room {
            reserve(&mut self.data, added - room);
            self.data.resize(len + (added - room), 0);
        }
        if added != room {
            self.data.copy_within(span.end..len, span.start + added);
        }
        if added < room {
            self.data.truncate(len - (room - added));
        }
        let mut to = span.start;
        for part in parts {
            self.data[to..to + part.len()].copy_from_slice(part);
            to += part.len();
        }
        added
    }
}

/// Shrinks a list that uses less than half of its capacity. Otherwise a node that was once very
/// wide would keep all that memory.
pub(super) fn trim<T>(list: &mut Vec<T>) {
    if list.capacity() > 2 * list.len() {
        list.shrink_to(list.len() + list.len() / 8);
    }
}

/// Copies a list, with an eighth of spare capacity.
pub(super) fn with_room<T: Copy>(list: &[T]) -> Vec<T> {
    let mut copy = Vec::with_capacity(list.len() + list.len() / 8 + 1);
    copy.extend_from_slice(list);
    copy
}

/// Makes room for `more` elements, growing by an eighth and at least four. `Vec`'s own doubling
/// would leave a third of all memory unused.
pub(super) fn reserve<T>(list: &mut Vec<T>, more: usize) {
    if list.capacity() - list.len() < more {
        list.reserve_exact(more.max(list.len() / 8).max(4));
    }
}
