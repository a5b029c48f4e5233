//! An index of local tree nodes by hash, which lets a restore fetch only the nodes that differ.
//!
//! Equal content has one shape and one hash in any tree. The index holds the nodes of the state
//! that a restore replaces, and those received for snapshots that are no longer available. When an
//! outline names an indexed node, the restore reuses that node and its subtree.
//!
//! Invariant: a hash maps only to a node with that content, wherever the node came from. Nodes that
//! were verified against a digest that turned out to be wrong therefore do no harm.

use std::{
    collections::{BTreeMap, btree_map},
    ops::Range,
};

use super::{
    Assembly, Digesting, Tree,
    chunk::Leaves,
    digest::{HASH_LEN, Hash},
    leaf::Leaf,
    node::{Child, Kind},
    salt::Salt,
    sketch::{Fingerprint, fingerprint},
};
use crate::limits;

/// An index of local nodes by hash, for reuse in a restored tree.
///
/// The index is built incrementally: it first hashes the tree, and then indexes the inner nodes.
/// Leaves are dozens of times more numerous, so they are indexed only near the places where the
/// restored tree differs.
#[derive(Clone, Debug)]
pub struct LocalNodeIndex {
    /// The state that the restore replaces.
    tree: Tree,
    /// The hashing of `tree`, until it is complete.
    digesting: Option<Digesting>,
    /// The subtrees still to be indexed, with their first ranks.
    left: Vec<(u64, Child)>,
    nodes: BTreeMap<Hash, Child>,
    /// The nodes of height 1 whose leaves are not indexed yet, by first rank.
    closed: BTreeMap<u64, Child>,
    /// Partial assemblies of other snapshots, still to be indexed.
    begun: Vec<Assembly>,
}

/// The cost of indexing one node, in bytes hashed.
const GATHER: usize = 64;

/// How many items before and after its rank a leaf is searched for: `AROUND` plus the difference in
/// tree lengths, but at most `FAR_AROUND`.
const AROUND: u64 = 1 << 10;
const FAR_AROUND: u64 = 1 << 16;

/// The most nodes whose leaves one call indexes, whatever range an outline claims.
const LOOKED_INTO: usize = 1_024;

impl LocalNodeIndex {
    /// Starts with a tree; O(1).
    pub fn new(tree: &Tree) -> Self {
        Self {
            tree: Tree {
                salt: tree.salt(),
                root: tree.root.clone(),
                opaque: None,
            },
            digesting: Some(tree.digesting()),
            left: vec![(0, tree.root.clone())],
            nodes: BTreeMap::new(),
            closed: BTreeMap::new(),
            begun: Vec::new(),
        }
    }

    /// Adds the partial assembly of another snapshot, because successive snapshots share most
    /// nodes. O(1).
    ///
    /// Incomplete nodes, such as a leaf whose large value lacks pieces, are not indexed.
    pub fn add(&mut self, begun: Assembly) {
        self.begun.push(begun);
    }

    /// Works for about as long as hashing `budget` bytes takes; tells whether there is more to do.
    pub fn advance(&mut self, budget: usize) -> bool {
        if let Some(digesting) = &mut self.digesting {
            if digesting.advance(budget).is_none() {
                return true;
            }
            self.digesting = None;
        }
        for _ in 0..budget.div_ceil(GATHER) {
            let Some((mut rank, child)) = self.next() else {
                return false;
            };
            let hash = *child.node.hash();
            // A subtree that a snapshot shares with the local tree is indexed only once.
            if self.nodes.contains_key(&hash) {
                continue;
            }
            match &child.node.kind {
                Kind::Inner(inner) if inner.height > 1 => {
                    for child in &inner.children {
                        self.left.push((rank, child.clone()));
                        rank += child.count;
                    }
                }
                Kind::Inner(_) => {
                    self.closed.insert(rank, child.clone());
                }
                Kind::Leaf(_) => {}
            }
            self.nodes.insert(hash, child);
        }
        !self.left.is_empty() || !self.begun.is_empty()
    }

    /// Returns the next node to index, with its first rank.
    fn next(&mut self) -> Option<(u64, Child)> {
        loop {
            if let Some(next) = self.left.pop() {
                return Some(next);
            }
            match self.begun.last_mut()?.take_whole() {
                // `closed` is keyed by rank, in which the nodes of several snapshots would collide.
                Some((rank, child)) => match &child.node.kind {
                    Kind::Inner(inner) if inner.height == 1 => {
                        let leaves = inner.children.iter().map(|leaf| (rank, leaf.clone()));
                        if (self.nodes.insert(*child.node.hash(), child.clone())).is_none() {
                            self.left.extend(leaves);
                        }
                    }
                    _ => self.left.push((rank, child)),
                },
                None => drop(self.begun.pop()),
            }
        }
    }

    /// Returns true if the index holds at most one leaf, and so is not worth using.
    pub fn is_empty(&self) -> bool {
        self.closed.is_empty() && self.nodes.len() < 2
    }

    /// Indexes the local leaves that may match `range` of the restored tree, which has `len` items.
    pub(super) fn look_around(&mut self, range: Range<u64>, len: u64) {
        let around = FAR_AROUND.min(AROUND.saturating_add(self.tree.len().abs_diff(len)));
        let start = range.start.saturating_sub(around);
        let end = range.end.saturating_add(around);
        let before = self.closed.range(..start).next_back();
        let start = before.map_or(start, |(rank, _)| *rank);
        let near = self.closed.range(start..end).map(|(rank, _)| *rank);
        let near: Vec<u64> = near.take(LOOKED_INTO).collect();
        for node in near.iter().filter_map(|rank| self.closed.remove(rank)) {
            if let Kind::Inner(inner) = &node.node.kind {
                let leaves = inner.children.iter();
                let named = leaves.map(|leaf| (*leaf.node.hash(), leaf.clone()));
                self.nodes.extend(named);
            }
        }
    }

    /// Returns the contents, so that they can be freed incrementally.
    pub(super) fn into_parts(self) -> (btree_map::IntoValues<Hash, Child>, Vec<Assembly>) {
        (self.nodes.into_values(), self.begun)
    }

    /// Returns the node with this hash, provided that the local tree has the same `salt`.
    pub(super) fn find(&self, salt: &Salt, hash: &Hash) -> Option<&Child> {
        self.nodes.get(hash).filter(|_| self.tree.salt() == *salt)
    }

    /// Returns a node of this height whose hash starts with `prefix`.
    pub(super) fn find_by_fingerprint(&self, prefix: &Fingerprint, height: u8) -> Option<&Child> {
        let mut lowest = [0; HASH_LEN];
        lowest[..prefix.len()].copy_from_slice(prefix);
        let (hash, child) = self.nodes.range(lowest..).next()?;
        (fingerprint(hash) == *prefix && child.node.height() == height).then_some(child)
    }

    /// Returns the state's leaves that hold `items` items from `key` on, up to two pieces in size.
    pub(super) fn leaves_from(&self, key: &[u8], items: usize) -> impl Iterator<Item = &Leaf> {
        let start = self.tree.rank(key);
        let mut bytes = 0;
        Leaves::at(&self.tree.root, start).map_while(move |(rank, _, leaf)| {
            bytes += leaf.encoded().len();
            (rank < start + items as u64 && bytes <= 2 * limits::PIECE).then_some(leaf)
        })
    }
}
