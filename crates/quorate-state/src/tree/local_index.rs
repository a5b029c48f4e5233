//! An index of local tree nodes by hash, which lets a restore fetch only the nodes that differ.
//!
//! Equal content has one shape and one hash in any tree. The index covers one *local tree*: the
//! state that a restore replaces, into which the leaves of each abandoned snapshot are merged. When
//! an outline names an indexed node, the restore reuses that node and its subtree. The items and
//! the large values of a leaf that differs are found by their keys.
//!
//! Invariant: a hash maps only to a node with that content, wherever the node came from. Nodes that
//! were verified against a digest that turned out to be wrong therefore do no harm.

mod merge;
mod unfetched;

use std::{
    collections::{BTreeMap, VecDeque, btree_map},
    ops::{Bound, Range},
};

use bytes::Bytes;

use self::{merge::Merge, unfetched::Unfetched};
use super::{
    Assembly, Digesting, Tree,
    chunk::Leaves,
    codec::Reader,
    digest::{HASH_LEN, Hash},
    leaf::{Entry, Leaf},
    node::{Child, Kind},
    pieces::Pieces,
    salt::Salt,
    sketch::{Fingerprint, fingerprint},
    value,
};
use crate::limits;

/// An index of local nodes by hash, for reuse in a restored tree.
///
/// The index is built incrementally: it first hashes the tree, and then indexes the inner nodes.
/// Leaves are dozens of times more numerous, so they are indexed only near the places where the
/// restored tree differs, unless a merge has made their ranks meaningless.
#[derive(Clone, Debug)]
pub struct LocalNodeIndex {
    /// The local tree.
    tree: Tree,
    /// The hashing of `tree`, until it is complete.
    digesting: Option<Digesting>,
    /// The subtrees still to be indexed, with their first ranks.
    left: Vec<(u64, Child)>,
    nodes: BTreeMap<Hash, Child>,
    /// The nodes of height 1 whose leaves are not indexed yet, by first rank.
    closed: BTreeMap<u64, Child>,
    /// Partial assemblies of other snapshots that are still to be merged, the oldest first.
    begun: VecDeque<Assembly>,
    merge: Option<Merge>,
    is_merged: bool,
    /// The encoded items of leaves that were received in part, by key.
    loose: BTreeMap<Box<[u8]>, Bytes>,
    unfetched: Unfetched,
    /// Whether a leaf is fetched item by item even if none of its items is here.
    pub(crate) is_itemized: bool,
    /// The local trees that merges have replaced, until the owner frees them.
    replaced: Vec<Tree>,
}

/// The encoding of an item that a peer has.
#[derive(Clone, Debug)]
pub(super) enum LocalItem {
    /// The item at this position of a leaf.
    InLeaf(Child, usize),
    Loose(Bytes),
}

impl LocalItem {
    pub(super) fn encoded(&self) -> &[u8] {
        match self {
            Self::InLeaf(child, at) => child.edge(false).encoded_item(*at),
            Self::Loose(encoded) => encoded,
        }
    }
}

/// The local bytes per item of a snapshot from which fingerprints can save more than they cost.
const COMPARED_BYTES: u64 = 8;

/// The most local items that are compared with one leaf. The snapshot may have removed the others.
const CANDIDATES: usize = 2 * limits::SKETCH_ELEMENTS;

/// The cost of indexing one node, in bytes hashed.
const GATHER: usize = 64;

/// The cost of merging one leaf, in nodes indexed.
const MERGE_STEPS: usize = 4;

/// How many items before and after its rank a leaf is searched for: `AROUND` plus the difference in
/// tree lengths, but at most `FAR_AROUND`.
const AROUND: u64 = 1 << 10;
const FAR_AROUND: u64 = 1 << 16;

/// The most nodes whose leaves one call indexes, whatever range an outline claims.
const LOOKED_INTO: usize = 1_024;

impl LocalNodeIndex {
    /// Starts with a tree; O(1).
    pub fn new(tree: &Tree) -> Self {
        let mut index = Self {
            tree: Tree {
                salt: tree.salt(),
                root: tree.root.clone(),
                opaque: None,
            },
            digesting: Some(tree.digesting()),
            left: vec![(0, tree.root.clone())],
            nodes: BTreeMap::new(),
            closed: BTreeMap::new(),
            begun: VecDeque::new(),
            merge: None,
            is_merged: false,
            loose: BTreeMap::new(),
            unfetched: Unfetched::default(),
            is_itemized: false,
            replaced: Vec::new(),
        };
        if index.is_empty() {
            index.unfetched = Unfetched::everything();
        }
        index
    }

    /// Adds the partial assembly of a newer snapshot, because successive snapshots share most
    /// nodes. O(1). [`Self::advance`] then takes a step for each local leaf.
    pub fn add(&mut self, begun: Assembly) {
        self.begun.push_back(begun);
    }

    /// Works for about as long as hashing `budget` bytes takes; tells whether there is more to do.
    pub fn advance(&mut self, budget: usize) -> bool {
        self.replaced.clear();
        let mut steps = budget.div_ceil(GATHER);
        while self.merge.is_some() || !self.begun.is_empty() {
            if steps == 0 {
                return true;
            }
            steps = steps.saturating_sub(MERGE_STEPS);
            self.advance_merge();
        }
        if let Some(digesting) = &mut self.digesting {
            if digesting.advance(budget).is_none() {
                return true;
            }
            self.digesting = None;
        }
        for _ in 0..steps {
            let Some((rank, child)) = self.left.pop() else {
                return false;
            };
            self.index(rank, child);
        }
        !self.left.is_empty()
    }

    /// Takes the trees that the last [`Self::advance`] has replaced, to free them incrementally.
    pub(crate) fn take_replaced(&mut self) -> Vec<Tree> {
        std::mem::take(&mut self.replaced)
    }

    /// Starts, continues or ends the merge of the oldest assembly.
    fn advance_merge(&mut self) {
        let Some(mut merge) = self.merge.take() else {
            if let Some(newer) = self.begun.pop_front() {
                self.unfetched.remove(&newer.covered(), newer.items().1);
                self.merge = Some(Merge::new(newer));
            }
            return;
        };
        if merge.step(self) {
            self.merge = Some(merge);
            return;
        }
        let (tree, mut rest) = merge.finish(self.tree.salt());
        for item in rest.take_loose() {
            if let Some(entry) = Entry::read(&mut Reader::new(&item)) {
                self.loose.insert(entry.key.into(), item.clone());
            }
        }
        self.digesting = Some(tree.digesting());
        self.left = vec![(0, tree.root.clone())];
        self.nodes.clear();
        self.closed.clear();
        self.is_merged = true;
        let replaced = std::mem::replace(&mut self.tree, tree);
        self.replaced.push(replaced);
    }

    /// Indexes a node whose first item has `rank`, and queues its children.
    fn index(&mut self, mut rank: u64, child: Child) {
        match &child.node.kind {
            Kind::Inner(inner) if inner.height > 1 || self.is_merged => {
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
        self.nodes.insert(*child.node.hash(), child);
    }

    /// Returns true if the index holds at most one small leaf, and so is not worth using.
    pub fn is_empty(&self) -> bool {
        let is_small = match &self.tree.root.node.kind {
            Kind::Leaf(leaf) => leaf.bytes() <= limits::INLINE_VALUE,
            Kind::Inner(_) => false,
        };
        is_small && self.loose.is_empty()
    }

    /// Returns the bytes of the local tree's keys and values.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> u64 {
        self.tree.bytes()
    }

    /// Returns true if `ranks` of the restored tree, which has `len` items, should be fetched whole
    /// because no snapshot has delivered them.
    pub(super) fn is_unfetched(&self, ranks: &Range<u64>, len: u64) -> bool {
        !self.is_itemized && self.unfetched.contains(ranks, len)
    }

    /// Returns true if local items can save more than the fingerprints of `len` items cost.
    pub(super) fn is_worth_comparing(&self, len: u64) -> bool {
        self.tree.bytes() / COMPARED_BYTES >= len || !self.loose.is_empty() || self.is_itemized
    }

    /// Returns the local items with keys from `first` to `last`, up to a limit.
    pub(super) fn items_between(
        &self,
        first: &[u8],
        last: &[u8],
    ) -> impl Iterator<Item = LocalItem> {
        let start = self.tree.rank(first);
        let in_leaves = Leaves::at(&self.tree.root, start)
            .flat_map(move |(rank, child, leaf)| {
                let skipped = start.saturating_sub(rank) as usize;
                (skipped..leaf.len()).map(move |at| (child, leaf, at))
            })
            .take_while(move |(_, leaf, at)| leaf.key(*at) <= last)
            .map(|(child, _, at)| LocalItem::InLeaf(child.clone(), at));
        let loose = self.loose_between(first, last);
        let loose = loose.map(|(_, item)| LocalItem::Loose(item.clone()));
        in_leaves.take(CANDIDATES).chain(loose.take(CANDIDATES))
    }

    fn loose_between(&self, first: &[u8], last: &[u8]) -> impl Iterator<Item = (&[u8], &Bytes)> {
        let from_first = (Bound::Included(first), Bound::Unbounded);
        let items = self.loose.range::<[u8], _>(from_first);
        let items = items.map(|(key, item)| (&**key, item));
        items.take_while(move |(key, _)| *key <= last)
    }

    /// Drops the loose items that a newer leaf with keys from `first` to `last` replaces.
    fn drop_loose(&mut self, first: &[u8], last: &[u8]) {
        let keys = Vec::from_iter(self.loose_between(first, last).map(|(key, _)| key.to_vec()));
        for key in keys {
            self.loose.remove(&key[..]);
        }
    }

    /// Adds to `pieces` the pieces of `wanted`'s large value that the local value of its key has.
    pub(super) fn fill(&self, wanted: &Entry<'_>, pieces: &mut Pieces) {
        let rank = self.tree.rank(wanted.key);
        let Some((first, _, leaf)) = Leaves::at(&self.tree.root, rank).next() else {
            return;
        };
        let at = (rank - first) as usize;
        let (local, value) = (leaf.entry(at), leaf.value(at));
        for (number, piece) in (0..).zip(value.pieces().into_iter().flat_map(|all| all.iter())) {
            let has_length = number < value::piece_count(wanted.len)
                && piece.len() as u64 == value::piece_len(wanted.len, number);
            if has_length && local.piece_hash(number) == wanted.piece_hash(number) {
                pieces.keep(number, piece.clone());
            }
        }
    }

    /// Returns the large value of `wanted`, if the local value of its key has all of its pieces.
    pub(super) fn value(&self, wanted: &Entry<'_>) -> Option<value::Pieces> {
        let mut pieces = Pieces::new(wanted.len);
        self.fill(wanted, &mut pieces);
        (pieces.missing == 0).then(|| pieces.into_shared())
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
        let mut begun = Vec::from(self.begun);
        begun.extend(self.merge.map(Merge::into_assembly));
        (self.nodes.into_values(), begun)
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
