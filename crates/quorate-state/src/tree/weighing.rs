//! Incrementally measures the memory that a tree does not share with a newer tree.
//!
//! A node and its subtree are shared if a lookup of its first key in the newer tree passes through
//! the same allocation. Reference counts were rejected, because they also count short-lived readers
//! and running digests.

use std::sync::Arc;

use super::{
    Tree,
    memory::size,
    node::{Child, Kind},
};

/// A measurement in progress.
#[derive(Clone, Debug)]
pub(crate) struct Weighing {
    left: Vec<Child>,
    bytes: u64,
}

impl Weighing {
    /// Starts with a tree; O(1).
    pub(crate) fn new(tree: &Tree) -> Self {
        Self {
            left: vec![tree.root.clone()],
            bytes: 0,
        }
    }

    /// Looks up at most `nodes` nodes in `newer`, at O(log n) each. After the last node, returns
    /// the approximate size of the nodes that `newer` does not share.
    pub(crate) fn advance(&mut self, newer: &Tree, nodes: usize) -> Option<u64> {
        for _ in 0..nodes {
            let Some(child) = self.left.pop() else { break };
            if child.count == 0 || has(newer, &child) {
                continue;
            }
            self.bytes += size(&child.node);
            match &child.node.kind {
                Kind::Inner(inner) => {
                    self.left.extend(inner.children.iter().cloned());
                }
                Kind::Leaf(leaf) => {
                    // A large value is stored outside its leaf, and stays shared when the leaf is
                    // copied.
                    for (at, entry) in leaf.entries().enumerate().filter(|(_, it)| it.large) {
                        let here = leaf.value(at).pieces().map(|it| it.as_ptr());
                        let there = newer.get(entry.key);
                        let there = there.and_then(|it| Some(it.pieces()?.as_ptr()));
                        self.bytes += if here == there { 0 } else { entry.len };
                    }
                }
            }
        }
        self.left.is_empty().then_some(self.bytes)
    }
}

impl Tree {
    /// Returns true if the trees are clones of each other, and neither has changed since.
    pub(crate) fn shares_root(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.root.node, &other.root.node)
    }

    /// Returns true if dropping the tree now would free no node.
    pub(crate) fn is_root_shared(&self) -> bool {
        Arc::strong_count(&self.root.node) > 1
    }
}

/// Returns true if `tree` contains the same allocation as `child`.
fn has(tree: &Tree, child: &Child) -> bool {
    let (key, mut node) = (child.edge(false).key(0), &tree.root.node);
    while !Arc::ptr_eq(node, &child.node) {
        match &node.kind {
            Kind::Inner(inner) => node = &inner.children[inner.covering(key)].node,
            Kind::Leaf(_) => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Salt;

    fn pinned(old: &Tree, new: &Tree) -> u64 {
        let mut weighing = Weighing::new(old);
        let mut slices = std::iter::repeat_with(|| weighing.advance(new, 7));
        slices.find_map(|pinned| pinned).unwrap()
    }

    #[test]
    fn a_snapshot_pins_only_overwritten_nodes() {
        let put = |tree: &mut Tree, key: u32, len| {
            tree.insert(&key.to_be_bytes(), &vec![1; len]).unwrap();
        };
        let mut tree = Tree::new(Salt([5; 32]));
        (0..20_000).for_each(|key| put(&mut tree, key, 100));
        put(&mut tree, 7, 1 << 20);
        let snapshot = tree.clone();
        assert_eq!(pinned(&snapshot, &tree), 0);
        put(&mut tree, 6, 99);
        put(&mut tree, 8, 99);
        assert!((200..30_000).contains(&pinned(&snapshot, &tree)));
        (0..20_000).for_each(|key| put(&mut tree, key, 98));
        let all = snapshot.bytes() + snapshot.overhead();
        assert_eq!(pinned(&snapshot, &tree), all);
    }
}
