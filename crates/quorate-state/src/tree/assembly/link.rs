//! Links the nodes of an assembly into a tree: all of them in the end, and before that the leading
//! ones, whose sections a checkpoint can store while the rest arrives.

use std::collections::BTreeMap;

use super::{Assembly, Unfinished, with_values};
use crate::tree::{Tree, build::Spine, node::Child, salt::Salt};

/// A tree that grows by whole nodes, in key order.
#[derive(Clone, Debug, Default)]
pub(super) struct Linker {
    spine: Spine,
    /// The last key, and the height of the last node.
    last: Option<(Box<[u8]>, u8)>,
    items: u64,
    /// The value of `items` at the last [`Assembly::prefix`].
    reported: u64,
}

impl Linker {
    /// Appends a node. Returns false if no canonical tree continues with it, unless `is_lenient`.
    fn push(&mut self, salt: &Salt, child: Child, is_lenient: bool) -> bool {
        let first: Box<[u8]> = child.edge(false).key(0).into();
        let (level, height) = (salt.level(&first), child.node.height());
        // A node's first key must be a boundary at its own height and at the previous node's.
        let follows = |(last, before): &(Box<[u8]>, u8)| {
            *last < first && (level > height.max(*before) || is_lenient)
        };
        if !self.last.as_ref().is_none_or(follows) {
            return false;
        }
        let leaf = child.edge(true);
        self.last = Some((leaf.key(leaf.len() - 1).into(), height));
        self.items += child.count;
        self.spine.push_child(first, level, child);
        true
    }

    pub(super) fn into_root(self, salt: Salt) -> Child {
        self.spine.finish(salt).root
    }
}

impl Assembly {
    /// Builds the tree.
    ///
    /// Costs O(nodes kept), hashing only the inner nodes above them.
    ///
    /// # Errors
    ///
    /// [`Unfinished::Missing`] leaves the assembly unchanged. After [`Unfinished::Mismatch`] it is
    /// empty.
    pub fn finish(&mut self) -> Result<Tree, Unfinished> {
        if !self.is_complete() {
            return Err(Unfinished::Missing);
        }
        let mut linker = std::mem::take(&mut self.prefix);
        let mut nodes = std::mem::take(&mut self.nodes);
        let mut values = std::mem::take(&mut self.values);
        (self.items, self.bytes) = (0, 0);
        for (rank, child) in nodes.split_off(&linker.items) {
            let child = with_values(rank, child, &mut values);
            if !linker.push(&self.tree.salt, child, self.mixed) {
                return Err(Unfinished::Mismatch);
            }
        }
        let tree = linker.spine.finish(self.tree.salt);
        if tree.digest() != self.tree.digest && !self.mixed {
            return Err(Unfinished::Mismatch);
        }
        Ok(tree)
    }

    /// Returns a tree of the leading items that are complete, if they have become more. All its
    /// sections but the last are sections of the whole tree.
    ///
    /// Costs O(nodes that are new since the last call).
    pub(crate) fn prefix(&mut self) -> Option<Tree> {
        self.link_leading();
        let before = std::mem::replace(&mut self.prefix.reported, self.prefix.items);
        (self.prefix.items > before).then(|| self.linked())
    }

    /// Links and hashes the leading nodes that are complete, which shortens [`Self::finish`].
    pub(crate) fn link_ahead(&mut self) {
        let before = self.prefix.items;
        self.link_leading();
        if self.prefix.items > before {
            self.linked().digest();
        }
    }

    fn linked(&self) -> Tree {
        self.prefix.spine.clone().finish(self.tree.salt)
    }

    fn link_leading(&mut self) {
        while let Some(child) = self.nodes.get(&self.prefix.items) {
            let rank = self.prefix.items;
            let values = self.values.range(rank..rank + child.count);
            if values.clone().any(|(_, pieces)| pieces.missing > 0) {
                break;
            }
            let mut values = BTreeMap::from_iter(values.map(|(rank, it)| (*rank, it.clone())));
            let child = with_values(rank, child.clone(), &mut values);
            if !self.prefix.push(&self.tree.salt, child, false) {
                break;
            }
        }
    }
}
