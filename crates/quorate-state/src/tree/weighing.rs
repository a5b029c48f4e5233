//! What a tree keeps in memory that a newer one does not, counted in slices.
//!
//! A node is shared if the newer tree has the very same one where its first key leads; then so is
//! all below it. *Alternative, rejected:* reference counts. They also count readers and digests
//! under way, which are gone in a moment.

use std::sync::Arc;

use super::{
    Tree,
    memory::size,
    node::{Child, Kind},
};

/// How far a tree is weighed.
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

    /// Looks for so many nodes in `newer`; once all are looked for, returns about how many bytes
    /// those take that it does not have. Costs O(log n) for each node.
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
                    // A large value lies beside its leaf, and stays shared when that is copied.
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

/// Tells whether a tree has this very node.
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
    fn a_snapshot_pins_nothing_at_first_and_itself_once_all_is_written_anew() {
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
