//! A queue that frees trees in slices. Dropping ten million items at once would stall for a second.

use std::{collections::btree_map, sync::Arc, vec};

use super::{
    Assembly, LocalNodeIndex, Tree,
    assembly::Remains,
    digest::Hash,
    node::{Child, Kind, Node},
};

/// Trees to be freed, a bounded number of nodes at a time.
///
/// Nodes that a live tree shares are not freed. Dropping the queue frees the rest at once.
#[derive(Default, Debug)]
pub struct DropQueue {
    trees: Vec<Arc<Node>>,
    assemblies: Vec<Remains>,
    local_index: Vec<btree_map::IntoValues<Hash, Child>>,
    /// The nodes of one tree that are still to be freed, by height.
    open: Vec<vec::IntoIter<Child>>,
}

/// Freeing this many bytes of a leaf counts as freeing one more node.
const NODE_BYTES: usize = 16 << 10;

impl DropQueue {
    /// Queues a tree to be freed; O(1).
    pub fn defer_drop(&mut self, tree: Tree) {
        self.trees.push(tree.root.node);
    }

    /// Queues an abandoned assembly to be freed; O(1).
    pub fn defer_drop_assembly(&mut self, assembly: Assembly) {
        self.assemblies.push(assembly.into_remains());
    }

    /// Queues a local node index to be freed; one step per few hundred items.
    pub fn defer_drop_index(&mut self, local_index: LocalNodeIndex) {
        let (nodes, begun) = local_index.into_parts();
        self.local_index.push(nodes);
        begun
            .into_iter()
            .for_each(|one| self.defer_drop_assembly(one));
    }

    /// Tells whether nothing is left to free.
    pub fn is_empty(&self) -> bool {
        let gathered = self.assemblies.is_empty() && self.local_index.is_empty();
        self.trees.is_empty() && self.open.is_empty() && gathered
    }

    /// Frees up to `nodes` nodes, or fewer if they are large. Returns true if more remain.
    pub fn sweep(&mut self, nodes: usize) -> bool {
        let mut freed = 0;
        while freed < nodes {
            let Some(cost) = self.free_one() else {
                return false;
            };
            freed += cost;
        }
        !self.is_empty()
    }

    /// Frees one node or discards an exhausted list. Returns the cost in nodes, or `None` if the
    /// queue is empty.
    fn free_one(&mut self) -> Option<usize> {
        if let Some(children) = self.open.last_mut() {
            let Some(child) = children.next() else {
                self.open.pop();
                return Some(1);
            };
            return Some(self.take_apart(child.node));
        }
        if let Some(root) = self.trees.pop() {
            return Some(self.take_apart(root));
        }
        if let Some(nodes) = self.local_index.last_mut() {
            let Some(child) = nodes.next() else {
                self.local_index.pop();
                return Some(1);
            };
            return Some(self.take_apart(child.node));
        }
        let remains = self.assemblies.last_mut()?;
        if let Some(child) = remains.next_node() {
            return Some(self.take_apart(child.node));
        }
        if !remains.free_one() {
            self.assemblies.pop();
        }
        Some(1)
    }

    /// Drops a reference to a node. If it was the last, the node's children are queued. Returns the
    /// cost in nodes, which is higher for a leaf with large values.
    fn take_apart(&mut self, node: Arc<Node>) -> usize {
        match Arc::into_inner(node).map(|node| node.kind) {
            Some(Kind::Inner(inner)) => self.open.push(inner.children.into_iter()),
            Some(Kind::Leaf(leaf)) => return 1 + leaf.bytes() as usize / NODE_BYTES,
            None => {}
        }
        1
    }
}
