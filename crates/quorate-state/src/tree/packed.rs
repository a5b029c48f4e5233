//! A list of byte strings in one buffer: how nodes hold their items and separators.
//!
//! One allocation for a whole node's bytes instead of one per item: about 10 bytes of overhead per
//! item instead of 60, one `memcpy` to copy a node, and the buffer of a leaf is also its
//! canonical encoding, so hashing and sending it need no encoding step. The price is that an insert
//! moves the bytes behind it: about a kilobyte in a usual leaf.

use std::{cmp::Ordering, ops::Range};

#[derive(Default, Debug)]
pub(super) struct Packed {
    data: Vec<u8>,
    /// Where each string ends; it starts where the one before ends.
    ends: Vec<usize>,
}

/// A node is copied to be changed: without room in the copy, the change would copy it once more.
impl Clone for Packed {
    fn clone(&self) -> Self {
        Self {
            data: with_room(&self.data),
            ends: with_room(&self.ends),
        }
    }
}

impl Packed {
    /// Takes over `data`, of which `ends` says where each string ends.
    pub(super) fn from_parts(data: Vec<u8>, ends: Vec<usize>) -> Self {
        debug_assert_eq!(ends.last().copied().unwrap_or(0), data.len());
        Self { data, ends }
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// All strings, one after the other.
    pub(super) fn data(&self) -> &[u8] {
        &self.data
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> &[u8] {
        &self.data[self.span(at)]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|at| self.get(at))
    }

    /// Returns the first position whose string is not `before`; all strings before it must be.
    pub(super) fn partition_point(&self, before: impl Fn(&[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            if before(self.get(middle)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Finds a string by how it compares to the one that is sought: where it is, or belongs.
    pub(super) fn search(&self, compare: impl Fn(&[u8]) -> Ordering) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            match compare(self.get(middle)) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// Inserts the string made of `parts` at position `at`.
    pub(super) fn insert(&mut self, at: usize, parts: &[&[u8]]) {
        let start = self.start(at);
        let added = self.write(start..start, parts);
        shift(&mut self.ends[at..], added);
        reserve(&mut self.ends, 1);
        self.ends.insert(at, start + added);
    }

    /// Puts the string made of `parts` in the place of the one at position `at`.
    pub(super) fn replace(&mut self, at: usize, parts: &[&[u8]]) {
        let span = self.span(at);
        let removed = span.len();
        let added = self.write(span, parts);
        shift(&mut self.ends[at..], added.wrapping_sub(removed));
        trim(&mut self.data);
    }

    pub(super) fn remove(&mut self, at: usize) {
        let span = self.span(at);
        let removed = span.len();
        self.write(span, &[]);
        self.ends.remove(at);
        shift(&mut self.ends[at..], removed.wrapping_neg());
        self.trim();
    }

    /// Cuts off the strings from position `at` on.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let start = self.start(at);
        let data = self.data.split_off(start);
        let mut ends = self.ends.split_off(at);
        shift(&mut ends, start.wrapping_neg());
        self.trim();
        Self { data, ends }
    }

    pub(super) fn append(&mut self, other: &Self) {
        let base = self.data.len();
        reserve(&mut self.data, other.data.len());
        self.data.extend_from_slice(&other.data);
        reserve(&mut self.ends, other.ends.len());
        self.ends.extend(other.ends.iter().map(|end| base + end));
    }

    /// Bytes allocated beyond the strings themselves.
    pub(super) fn overhead(&self) -> usize {
        self.data.capacity() - self.data.len() + self.ends.capacity() * size_of::<usize>()
    }

    fn start(&self, at: usize) -> usize {
        if at == 0 { 0 } else { self.ends[at - 1] }
    }

    fn span(&self, at: usize) -> Range<usize> {
        self.start(at)..self.ends[at]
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

    fn trim(&mut self) {
        trim(&mut self.data);
        trim(&mut self.ends);
    }
}

/// Compares as slices do, eight bytes at a time: for usual keys, calling the system's comparison
/// costs more than comparing.
#[inline]
pub(super) fn compare(mut a: &[u8], mut b: &[u8]) -> Ordering {
    while let (Some((x, after_x)), Some((y, after_y))) =
        (a.split_first_chunk(), b.split_first_chunk())
    {
        if x != y {
            return u64::from_be_bytes(*x).cmp(&u64::from_be_bytes(*y));
        }
        (a, b) = (after_x, after_y);
    }
    a.iter().cmp(b)
}

/// Gives back memory when less than half of it is in use: else what is left of a node that somebody
/// made wide would keep the room of all of it.
pub(super) fn trim<T>(list: &mut Vec<T>) {
    if list.capacity() > 2 * list.len() {
        list.shrink_to(list.len() + list.len() / 8);
    }
}

/// Moves ends by as many bytes as there are more, or wrapped around, fewer before them: without a
/// check of each, several are moved at once.
fn shift(ends: &mut [usize], by: usize) {
    for end in ends {
        *end = end.wrapping_add(by);
    }
}

/// Copies a list, with room for a little more.
fn with_room<T: Copy>(list: &[T]) -> Vec<T> {
    let mut copy = Vec::with_capacity(list.len() + list.len() / 8 + 1);
    copy.extend_from_slice(list);
    copy
}

/// Makes room for `more`, by an eighth or a few at a time: a vector's own doubling would leave a
/// third of all memory unused.
fn reserve<T>(list: &mut Vec<T>, more: usize) {
    if list.capacity() - list.len() < more {
        list.reserve_exact(more.max(list.len() / 8).max(4));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn keys_compare_as_slices_do(both in "[ab]{0,20}", a in "[\0a]{0,12}", b in "[\0a]{0,12}") {
            let (a, b) = (format!("{both}{a}"), format!("{both}{b}"));
            prop_assert_eq!(super::compare(a.as_bytes(), b.as_bytes()), a.cmp(&b));
        }
    }
}
