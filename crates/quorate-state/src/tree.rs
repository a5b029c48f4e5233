//! The canonical tree: persistent, history-independent, Merkle-hashed, ordered, with counts.
//!
//! Peers must be able to compare their states by a 32-byte digest, and to send each other any range
//! with a proof, while writes continue. In a tree that is balanced by rotations or page splits, the
//! shape depends on the order of writes, so equal states would hash differently. A hash table has
//! no ranges. This tree's shape depends only on its keys (see [`Salt`]), so equal content has one
//! shape and one digest.
//!
//! - *Persistent*: nodes are shared, so a clone is O(1) and never changes. A write copies the
//!   shared nodes on its path, and modifies unshared nodes in place.
//! - *Counts*: every node stores the number of items and bytes below it, so finding an item's
//!   *rank* (its position in key order) costs O(log n).
//! - *Hashes* are computed on demand and cached, so a digest only hashes what has changed since the
//!   last one. [`Digesting`] computes it incrementally, and [`DropQueue`] frees a tree
//!   incrementally.
//! - *Compact*: a leaf is one buffer, its canonical encoding. An item's lengths and its share of
//!   the nodes take about 10 bytes, and its offset usually 0 or 2. A buffer that has grown also
//!   has spare capacity.
//! - *Large values* (over 32 KiB) are stored outside the leaf, in pieces of at most 256 KiB. The
//!   leaf's encoding holds their hashes. They are hashed on insertion, so each value is hashed only
//!   once and the leaf's encoding is always complete.
//! - A *trailer* is a short record that this crate can store with a value. It counts in the digest
//!   and in the byte counts, but no public method shows it, and a public write removes it.
//!
//! Nodes have no minimum or maximum size, because a size limit would make a boundary depend on
//! neighbouring keys. The transfer format copes with any node size instead: see [`chunk`].

pub mod assembly;
pub mod build;
pub mod chunk;
mod codec;
mod cut;
mod diff;
mod digest;
mod digesting;
mod drop_queue;
mod edit;
mod iter;
mod leaf;
mod local_index;
mod memory;
mod node;
mod offsets;
mod opaque;
pub mod outline;
mod packed;
pub(crate) mod patch;
mod pieces;
mod proof;
mod rebuild;
mod salt;
mod search;
pub mod section;
mod sketch;
mod value;
mod verified;
mod weighing;

#[cfg(test)]
mod tests;

pub use assembly::Assembly;
pub use build::Builder;
pub use diff::{Difference, Differences};
pub use digesting::Digesting;
pub use drop_queue::DropQueue;
pub use iter::Iter;
pub use local_index::LocalNodeIndex;
pub(crate) use opaque::Opaque;
pub use opaque::OpaqueKind;
pub use outline::Outlined;
pub use salt::{MAX_HEIGHT, MEAN_FANOUT, Salt};
pub use section::{Rebuild, Section};
pub(crate) use value::Written;
pub use value::{Value, ValueRef};
pub(crate) use verified::{Verified, Verifier};
pub(crate) use weighing::Weighing;

use crate::limits;
use leaf::Leaf;
use node::{Child, Kind};

#[allow(deprecated)]
pub use crate::compat::tree::*;

/// An ordered map of byte strings; see the [module](self).
///
/// Clones share everything: cloning is O(1), and a clone never sees later changes.
#[derive(Clone, Debug)]
pub struct Tree {
    salt: Salt,
    root: Child,
    /// The machine's opaque state in its in-memory form. `None` if absent or serialized as items.
    opaque: Option<Opaque>,
}

/// Why an insert was refused. The tree is unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InsertError {
    /// The key is longer than [`limits::KEY`].
    #[error("a key of {len} bytes is too long (at most {})", limits::KEY)]
    KeyTooLong {
        /// Its length in bytes.
        len: usize,
    },
    /// The value is longer than [`limits::VALUE`].
    #[error("a value of {len} bytes is too long (at most {})", limits::VALUE)]
    ValueTooLong {
        /// Its length in bytes.
        len: usize,
    },
}

impl Tree {
    /// Makes the empty tree of a history.
    pub fn new(salt: Salt) -> Self {
        Self {
            salt,
            root: Child::leaf(Leaf::default()),
            opaque: None,
        }
    }

    /// Returns the salt, which determines the node boundaries.
    pub fn salt(&self) -> Salt {
        self.salt
    }

    /// Returns the number of items; O(1).
    pub fn len(&self) -> u64 {
        self.root.count
    }

    /// Tells whether there is no item.
    pub fn is_empty(&self) -> bool {
        self.root.count == 0
    }

    /// Returns the bytes of all keys and values, with their trailers; O(1).
    pub fn bytes(&self) -> u64 {
        self.root.bytes
    }

    /// Returns the value of `key`; O(log n), copies nothing.
    pub fn get(&self, key: &[u8]) -> Option<ValueRef<'_>> {
        let mut node = &self.root.node;
        loop {
            match &node.kind {
                Kind::Inner(inner) => node = &inner.children[inner.covering(key)].node,
                Kind::Leaf(leaf) => return leaf.search(key).ok().map(|at| leaf.value(at)),
            }
        }
    }

    /// Tells whether there is an item with `key`; O(log n).
    pub fn contains(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// Returns how many keys are smaller than `key`; O(log n).
    pub fn rank(&self, key: &[u8]) -> u64 {
        let mut node = &self.root.node;
        let mut rank = 0;
        loop {
            match &node.kind {
                Kind::Inner(inner) => {
                    let at = inner.covering(key);
                    let before = &inner.children[..at];
                    rank += before.iter().map(|child| child.count).sum::<u64>();
                    node = &inner.children[at].node;
                }
                Kind::Leaf(leaf) => {
                    let (Ok(at) | Err(at)) = leaf.search(key);
                    return rank + at as u64;
                }
            }
        }
    }

    /// Returns the bytes of the items whose keys are less than `key`; O(log n).
    pub(crate) fn bytes_before(&self, key: &[u8]) -> u64 {
        let (mut node, mut bytes) = (&self.root.node, 0);
        loop {
            match &node.kind {
                Kind::Inner(inner) => {
                    let at = inner.covering(key);
                    let before = &inner.children[..at];
                    bytes += before.iter().map(|child| child.bytes).sum::<u64>();
                    node = &inner.children[at].node;
                }
                Kind::Leaf(leaf) => {
                    let (Ok(end) | Err(end)) = leaf.search(key);
                    let size = |at| leaf.entry(at).bytes();
                    return bytes + (0..end).map(size).sum::<u64>();
                }
            }
        }
    }

    /// Sets the value of `key`, and returns the previous value.
    ///
    /// Costs O(log n) and a copy of the item; a value over 32 KiB is hashed here.
    ///
    /// # Errors
    ///
    /// Refuses keys and values beyond [`limits::KEY`] and [`limits::VALUE`].
    pub fn insert(&mut self, key: &[u8], value: &[u8]) -> Result<Option<Value>, InsertError> {
        let mut before = None;
        self.put(key, value, &mut |last| before = Some(last.to_value()))?;
        Ok(before)
    }

    /// Sets the value of `key`. Passes the previous value to `last` without copying it.
    pub(crate) fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        last: &mut dyn FnMut(ValueRef<'_>),
    ) -> Result<(), InsertError> {
        check_lengths(key, value)?;
        edit::insert(&mut self.root, &self.salt, key, &mut |before| {
            before.into_iter().for_each(&mut *last);
            Some(value.into())
        });
        Ok(())
    }

    /// Replaces the value of `key` with the result of `change`, in one descent, and returns the new
    /// value. Changes nothing if `change` returns `None`.
    pub(crate) fn update<'v>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(Option<ValueRef<'_>>) -> Option<Written<'v>>,
    ) -> Result<Option<&'v [u8]>, InsertError> {
        check_lengths(key, &[])?;
        let (mut change, mut written) = (Some(change), Ok(None));
        edit::insert(&mut self.root, &self.salt, key, &mut |before| {
            let item = change.take()?(before)?;
            written = check_lengths(key, item.value).map(|()| Some(item.value));
            written.is_ok().then_some(item)
        });
        written
    }

    /// Removes the item with `key`; returns its value. O(log n).
    pub fn remove(&mut self, key: &[u8]) -> Option<Value> {
        let mut before = None;
        self.take_out(key, &mut |last| before = Some(last.to_value()));
        before
    }

    /// Removes the item with `key`, if any. Passes its value to `last` without copying it.
    pub(crate) fn take_out(&mut self, key: &[u8], last: &mut dyn FnMut(ValueRef<'_>)) {
        // Looked up first: an absent key must not copy shared nodes.
        if self.contains(key) {
            edit::remove(&mut self.root, key, last);
        }
    }

    /// Returns the first item whose key begins with `prefix`; O(log n).
    pub(crate) fn first(&self, prefix: &[u8]) -> Option<(&[u8], ValueRef<'_>)> {
        let mut node = &self.root.node;
        let found = loop {
            match &node.kind {
                Kind::Inner(inner) => node = &inner.children[inner.covering(prefix)].node,
                Kind::Leaf(leaf) => {
                    let (Ok(at) | Err(at)) = leaf.search(prefix);
                    break (at < leaf.len()).then(|| (leaf.key(at), leaf.value(at)));
                }
            }
        };
        // If the search ended past the last key of a leaf, the item is in the next leaf.
        let found = found.or_else(|| self.from_key(prefix).next());
        found.filter(|(key, _)| key.starts_with(prefix))
    }
}

fn check_lengths(key: &[u8], value: &[u8]) -> Result<(), InsertError> {
    if key.len() > limits::KEY {
        return Err(InsertError::KeyTooLong { len: key.len() });
    }
    if value.len() as u64 > limits::VALUE {
        return Err(InsertError::ValueTooLong { len: value.len() });
    }
    Ok(())
}
