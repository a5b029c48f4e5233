//! The changes of a batch of entries, packed into one buffer.
//!
//! A group records every change so that subscribers can resume, but most changes are never read.
//! Allocating a key and a value for each would cost about as much as the write to the tree.

use bytes::Bytes;
use quorate_core::Cursor;

use crate::{limits, machine::Change};

/// A list of [`Change`]s in which small changes have no allocations of their own.
///
/// Methods that take a position panic unless it is less than [`Self::len`].
#[derive(Clone, Default, Debug)]
pub struct PackedChanges {
    slots: Vec<(Cursor, Slot)>,
    /// The key and then the value of each small change.
    bytes: Vec<u8>,
    large: Vec<Change>,
}

#[derive(Clone, Copy, Debug)]
enum Slot {
    /// A start in `bytes`, and two lengths.
    Small {
        start: usize,
        key: u16,
        value: Option<u16>,
    },
    /// A position in `large`.
    Large(usize),
}

const _: () = assert!(limits::PACKED_CHANGE <= u16::MAX as usize);

impl PackedChanges {
    /// Returns the number of changes.
    #[inline]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns true if there are no changes.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the cursor of the entry that made the change at position `at`.
    #[inline]
    pub fn cursor(&self, at: usize) -> Cursor {
        self.slots[at].0
    }

    /// Returns the key of the change at position `at`.
    pub fn key(&self, at: usize) -> &[u8] {
        match self.slots[at].1 {
            Slot::Small { start, key, .. } => &self.bytes[start..][..key.into()],
            Slot::Large(at) => &self.large[at].key,
        }
    }

    /// Returns the bytes of the key and the value of the change at position `at`.
    #[inline]
    pub fn size(&self, at: usize) -> usize {
        match self.slots[at].1 {
            Slot::Small { key, value, .. } => usize::from(key) + usize::from(value.unwrap_or(0)),
            Slot::Large(at) => size(&self.large[at].key, self.large[at].value.as_deref()),
        }
    }

    /// Returns the change at position `at`. A small change is copied, and a large one is shared.
    pub fn get(&self, at: usize) -> Change {
        match self.slots[at] {
            (cursor, Slot::Small { start, key, value }) => {
                let (key, rest) = self.bytes[start..].split_at(key.into());
                copied(cursor, key, value.map(|len| &rest[..len.into()]))
            }
            (_, Slot::Large(at)) => self.large[at].clone(),
        }
    }

    /// Iterates over the changes in order; see [`Self::get`].
    pub fn iter(&self) -> impl Iterator<Item = Change> {
        (0..self.len()).map(|at| self.get(at))
    }

    /// Moves the changes into a list without spare capacity, and keeps the buffers for reuse.
    pub(crate) fn take(&mut self) -> Self {
        let taken = Self {
            slots: self.slots.clone(),
            bytes: self.bytes.clone(),
            large: std::mem::take(&mut self.large),
        };
        self.slots.clear();
        self.bytes.clear();
        self.slots.shrink_to(limits::RETAINED_CHANGES);
        self.bytes.shrink_to(limits::RETAINED_CHANGES * 64);
        taken
    }

    fn push(&mut self, cursor: Cursor, key: &[u8], value: Option<&[u8]>) {
        if size(key, value) > limits::PACKED_CHANGE {
            return self.push_large(copied(cursor, key, value));
        }
        let slot = Slot::Small {
            start: self.bytes.len(),
            key: key.len() as u16,
            value: value.map(|value| value.len() as u16),
        };
        self.slots.push((cursor, slot));
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value.unwrap_or_default());
    }

    fn push_large(&mut self, change: Change) {
        self.slots
            .push((change.cursor, Slot::Large(self.large.len())));
        self.large.push(change);
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        for (_, slot) in self.slots.drain(len..) {
            match slot {
                Slot::Small { start, .. } => self.bytes.truncate(start),
                Slot::Large(at) => self.large.truncate(at),
            }
        }
    }
}

impl FromIterator<Change> for PackedChanges {
    fn from_iter<I: IntoIterator<Item = Change>>(changes: I) -> Self {
        let mut packed = Self::default();
        for change in changes {
            match size(&change.key, change.value.as_deref()) > limits::PACKED_CHANGE {
                true => packed.push_large(change),
                false => packed.push(change.cursor, &change.key, change.value.as_deref()),
            }
        }
        packed
    }
}

impl From<Vec<Change>> for PackedChanges {
    fn from(changes: Vec<Change>) -> Self {
        changes.into_iter().collect()
    }
}

/// The destination of a command's changes.
#[derive(Debug)]
pub(crate) enum Feed<'a> {
    List(&'a mut Vec<Change>),
    Packed(&'a mut PackedChanges),
}

impl Feed<'_> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::List(list) => list.len(),
            Self::Packed(packed) => packed.len(),
        }
    }

    pub(crate) fn push(&mut self, cursor: Cursor, key: &[u8], value: Option<&[u8]>) {
        match self {
            Self::List(list) => list.push(copied(cursor, key, value)),
            Self::Packed(packed) => packed.push(cursor, key, value),
        }
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        match self {
            Self::List(list) => list.truncate(len),
            Self::Packed(packed) => packed.truncate(len),
        }
    }
}

fn size(key: &[u8], value: Option<&[u8]>) -> usize {
    key.len() + value.map_or(0, <[u8]>::len)
}

fn copied(cursor: Cursor, key: &[u8], value: Option<&[u8]>) -> Change {
    Change {
        cursor,
        key: Bytes::copy_from_slice(key),
        value: value.map(Bytes::copy_from_slice),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_core::{Index, Term};

    use super::*;

    fn value_len() -> impl Strategy<Value = usize> {
        prop_oneof![0_usize..3, 1_020_usize..1_026]
    }

    proptest! {
        #[test]
        fn packed_changes_equal_a_list_through_rollbacks(
            steps in prop::collection::vec(
                (0_usize..4, prop::option::of(value_len()), 0_usize..60),
                0..20,
            )
        ) {
            let (mut list, mut packed) = (Vec::new(), PackedChanges::default());
            for (step, (key, value, keep)) in (0_u8..).zip(steps) {
                let value = value.map(|len| vec![!step; len]);
                for mut feed in [Feed::List(&mut list), Feed::Packed(&mut packed)] {
                    let cursor = Cursor::new(Term(1), Index(step.into()));
                    feed.push(cursor, &vec![step; key], value.as_deref());
                    feed.truncate(keep.min(feed.len()));
                }
            }
            for taken in [packed.take(), list.clone().into()] {
                prop_assert_eq!(&Vec::from_iter(taken.iter()), &list);
                for (at, change) in list.iter().enumerate() {
                    prop_assert_eq!(taken.cursor(at), change.cursor);
                    prop_assert_eq!(taken.key(at), &*change.key);
                    prop_assert_eq!(taken.size(at), size(&change.key, change.value.as_deref()));
                }
            }
            prop_assert!(packed.is_empty() && packed.bytes.is_empty());
        }
    }
}
