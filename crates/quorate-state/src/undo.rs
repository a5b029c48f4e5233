//! The undo log of a command that may be rolled back.
//!
//! After a snapshot, each write copies the nodes on its path. A short command therefore logs the
//! previous values instead. The tree is canonical, so writing them back restores it.

use crate::{
    limits,
    tree::{Tree, Value, ValueRef, Written},
};

#[derive(Debug)]
pub(crate) struct Undo {
    /// The length of each key that was written before the snapshot, and its previous value.
    items: Vec<(usize, Previous)>,
    /// The key of each item, followed by its previous trailer, and by its previous value if that is
    /// inline.
    bytes: Vec<u8>,
    /// The tree before the first write that `items` does not cover.
    snapshot: Option<Tree>,
}

#[derive(Debug)]
enum Previous {
    Absent,
    Inline { trailer: usize, len: usize },
    Large { trailer: usize, value: Value },
}

impl Undo {
    /// Starts with room for a few small writes.
    pub(crate) fn new() -> Self {
        Self {
            items: Vec::with_capacity(16),
            bytes: Vec::with_capacity(1_024),
            snapshot: None,
        }
    }

    /// Prepares for one write to `tree`. Returns the log if the write must call [`Self::record`].
    pub(crate) fn before_write(&mut self, tree: &Tree) -> Option<&mut Self> {
        if self.bytes.len() + size_of_val(&self.items[..]) >= limits::UNDO_BYTES {
            self.snapshot(tree);
        }
        self.snapshot.is_none().then_some(self)
    }

    /// Makes all later changes of `tree` reversible.
    pub(crate) fn snapshot(&mut self, tree: &Tree) {
        self.snapshot.get_or_insert_with(|| tree.clone());
    }

    pub(crate) fn record(&mut self, key: &[u8], previous: Option<ValueRef<'_>>) {
        self.bytes.extend_from_slice(key);
        let trailer = previous.map_or(&[][..], |value| value.trailer());
        self.bytes.extend_from_slice(trailer);
        let trailer = trailer.len();
        let previous = match previous {
            None => Previous::Absent,
            Some(value) if value.len() > limits::INLINE_VALUE => {
                let value = value.to_value();
                Previous::Large { trailer, value }
            }
            Some(value) => {
                let value = value.in_one_piece();
                self.bytes.extend_from_slice(&value);
                let len = value.len();
                Previous::Inline { trailer, len }
            }
        };
        self.items.push((key.len(), previous));
    }

    pub(crate) fn roll_back(self, tree: &mut Tree) {
        if let Some(snapshot) = self.snapshot {
            *tree = snapshot;
        }
        let mut end = self.bytes.len();
        let mut pop = |len: usize| {
            end -= len;
            &self.bytes[end..][..len]
        };
        for (key_len, previous) in self.items.into_iter().rev() {
            let large;
            let (value, trailer) = match previous {
                Previous::Absent => {
                    tree.remove(pop(key_len));
                    continue;
                }
                Previous::Inline { trailer, len } => (pop(len), trailer),
                Previous::Large { trailer, value } => {
                    large = value.into_bytes();
                    (&large[..], trailer)
                }
            };
            let trailer = pop(trailer);
            tree.update(pop(key_len), |_| Some(Written { value, trailer }))
                .expect("the tree has held this item before");
        }
    }
}
