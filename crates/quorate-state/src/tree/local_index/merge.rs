//! Merges the leaves of an abandoned assembly into the local tree, in slices.
//!
//! The result has the newest leaf that is known for each range of keys. A replaced leaf is freed,
//! so any number of abandoned snapshots take about as much memory as one.

use super::LocalNodeIndex;
use crate::tree::{
    Assembly, Tree, build::Spine, chunk::Leaves, leaf::Leaf, node::Child, salt::Salt,
};

/// A merge in progress.
#[derive(Clone, Debug)]
pub(super) struct Merge {
    newer: Assembly,
    /// The rank, in the local tree, of the next leaf that is neither kept nor dropped yet.
    older_rank: u64,
    /// The rank, in the snapshot, after the last leaf that was taken from it.
    newer_rank: u64,
    spine: Spine,
}

impl Merge {
    pub(super) fn new(newer: Assembly) -> Self {
        Self {
            newer,
            older_rank: 0,
            newer_rank: 0,
            spine: Spine::default(),
        }
    }

    /// Keeps or drops one leaf. Returns false if no leaf is left.
    pub(super) fn step(&mut self, local_index: &mut LocalNodeIndex) -> bool {
        let (salt, (_, len)) = (local_index.tree.salt(), self.newer.items());
        let older = Leaves::at(&local_index.tree.root, self.older_rank).next();
        let newer = self.newer.first_leaf();
        // The snapshot has no keys between two leaves whose ranks are consecutive.
        let has_gap = newer.map_or(len, |(rank, _)| rank) > self.newer_rank;
        let newer = newer.map(|(rank, child)| (rank, child.edge(false)));
        if let Some((_, child, older)) = older.filter(|(_, _, leaf)| !leaf.is_empty())
            && newer.is_none_or(|(_, newer)| older.key(0) <= last_key(newer))
        {
            if has_gap && newer.is_none_or(|(_, newer)| last_key(older) < newer.key(0)) {
                push(&mut self.spine, &salt, child.clone());
            }
            self.older_rank += child.count;
            return true;
        }
        let rank = newer.map(|(rank, _)| rank);
        let Some((rank, child)) = rank.zip(self.newer.take_leaf(local_index)) else {
            return false;
        };
        self.newer_rank = rank + child.count;
        let leaf = child.edge(false);
        local_index.drop_loose(leaf.key(0), last_key(leaf));
        push(&mut self.spine, &salt, child);
        true
    }

    /// Returns the merged tree, and the rest of the assembly.
    pub(super) fn finish(self, salt: Salt) -> (Tree, Assembly) {
        (self.spine.finish(salt), self.newer)
    }

    pub(super) fn into_assembly(self) -> Assembly {
        self.newer
    }
}

fn last_key(leaf: &Leaf) -> &[u8] {
    leaf.key(leaf.len() - 1)
}

fn push(spine: &mut Spine, salt: &Salt, child: Child) {
    let first: Box<[u8]> = child.edge(false).key(0).into();
    let level = salt.level(&first);
    spine.push_child(first, level, child);
}
