//! Measures a tree's memory, and how much of it no other tree shares.
//!
//! The figures are summed over the nodes, so they exclude allocator overhead. RSS would not do: it
//! cannot separate two trees, and includes memory that was freed long ago.

use std::sync::Arc;

use super::{
    Tree,
    node::{Child, Kind, Node},
};

impl Tree {
    /// Returns the bytes of memory that the tree needs beyond keys and values; O(n).
    pub fn overhead(&self) -> u64 {
        overhead(&self.root)
    }

    /// Returns how many nodes no other tree shares, and their bytes without large values.
    ///
    /// For a snapshot, this is the cost of keeping it. Visits each unshared node once.
    pub fn unshared(&self) -> (u64, u64) {
        let (mut nodes, mut bytes, mut open) = (0, 0, vec![&self.root]);
        while let Some(child) = open.pop() {
            if Arc::strong_count(&child.node) == 1 {
                nodes += 1;
                bytes += size(&child.node);
                if let Kind::Inner(inner) = &child.node.kind {
                    open.extend(&inner.children);
                }
            }
        }
        (nodes, bytes)
    }
}

fn overhead(child: &Child) -> u64 {
    let own = size(&child.node);
    match &child.node.kind {
        Kind::Leaf(leaf) => {
            let large: u64 = leaf.entries().filter(|e| e.large).map(|e| e.len).sum();
            own - (leaf.bytes() - large)
        }
        Kind::Inner(inner) => own + inner.children.iter().map(overhead).sum::<u64>(),
    }
}

/// Returns the bytes of one node, without its large values and its children.
pub(super) fn size(node: &Node) -> u64 {
    let lists = match &node.kind {
        Kind::Leaf(leaf) => leaf.overhead() + leaf.encoded().len(),
        Kind::Inner(inner) => {
            let keys = inner.keys.overhead() + inner.keys.data().len();
            keys + inner.children.capacity() * size_of::<Child>()
        }
    };
    // The two counters of an Arc come on top of the node.
    (size_of::<Node>() + 2 * size_of::<usize>() + lists) as u64
}
