//! The compact form of a change in the change buffer.
//!
//! Most changes are small and are never read. Separate allocations for the key and the value would
//! be out of cache when the change is evicted, thousands of changes later, and freeing them would
//! cost more than creating them. Small changes are therefore stored inline.

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_state::Change;

/// Bytes of key and value that a small change has at most: as many as make it no larger than
/// another one.
const SMALL: usize = 52;

/// A change that is remembered.
#[derive(Debug)]
pub(in crate::driver) enum BufferedChange {
    Small(Small),
    Large(Change),
}

/// A change without memory of its own.
#[derive(Debug)]
pub(in crate::driver) struct Small {
    cursor: Cursor,
    /// The key, and then the value.
    bytes: [u8; SMALL],
    key: u8,
    /// The length of the value; nothing if the item was removed.
    value: Option<u8>,
}

impl BufferedChange {
    /// Returns the entry that made the change.
    pub(in crate::driver) fn cursor(&self) -> Cursor {
        match self {
            Self::Small(small) => small.cursor,
            Self::Large(change) => change.cursor,
        }
    }

    /// Returns the key of the item.
    pub(in crate::driver) fn key(&self) -> &[u8] {
        match self {
            Self::Small(small) => &small.bytes[..small.key.into()],
            Self::Large(change) => &change.key,
        }
    }

    /// Returns how many bytes key and value have.
    pub(in crate::driver) fn len(&self) -> usize {
        match self {
            Self::Small(small) => usize::from(small.key) + usize::from(small.value.unwrap_or(0)),
            Self::Large(change) => change.key.len() + change.value.as_ref().map_or(0, Bytes::len),
        }
    }

    /// Returns the change as it was.
    pub(in crate::driver) fn change(&self) -> Change {
        let small = match self {
            Self::Small(small) => small,
            Self::Large(change) => return change.clone(),
        };
        let value = |len: u8| {
            let start = usize::from(small.key);
            Bytes::copy_from_slice(&small.bytes[start..start + usize::from(len)])
        };
        Change {
            cursor: small.cursor,
            key: Bytes::copy_from_slice(self.key()),
            value: small.value.map(value),
        }
    }
}

impl From<Change> for BufferedChange {
    fn from(change: Change) -> Self {
        let (key, value) = (&change.key, change.value.as_deref());
        let (start, end) = (key.len(), key.len() + value.map_or(0, <[u8]>::len));
        if end > SMALL {
            return Self::Large(change);
        }
        let mut bytes = [0; SMALL];
        bytes[..start].copy_from_slice(key);
        bytes[start..end].copy_from_slice(value.unwrap_or_default());
        Self::Small(Small {
            cursor: change.cursor,
            bytes,
            key: start as u8,
            value: value.map(|value| value.len() as u8),
        })
    }
}

const _: () = assert!(SMALL <= u8::MAX as usize);

#[cfg(test)]
mod tests {
    use quorate_core::{Index, Term};

    use super::*;

    #[test]
    fn a_change_comes_back_as_it_was_whatever_its_size() {
        for (key, value) in [
            (0, None),
            (0, Some(0)),
            (3, None),
            (20, Some(32)),
            (20, Some(33)),
            (53, None),
        ] {
            let change = Change {
                cursor: Cursor::new(Term(2), Index(7)),
                key: vec![1; key].into(),
                value: value.map(|value| vec![2; value].into()),
            };
            let remembered = BufferedChange::from(change.clone());
            assert_eq!(remembered.cursor(), change.cursor);
            assert_eq!(remembered.key(), change.key);
            assert_eq!(remembered.len(), key + value.unwrap_or(0));
            let small = matches!(remembered, BufferedChange::Small(_));
            assert_eq!(small, remembered.len() <= SMALL);
            assert_eq!(remembered.change(), change);
        }
        assert_eq!(size_of::<BufferedChange>(), size_of::<Change>());
    }
}
