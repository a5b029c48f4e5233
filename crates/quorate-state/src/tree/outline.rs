//! Outlines: the node hashes of a range, without its items, for delta transfer.
//!
//! A lagging peer already has most of the snapshot that it restores, because the two differ only in
//! recent writes. Equal content has one shape and one hash, so the peer can tell from the node
//! hashes, level by level, which nodes it has. It requests the outline of each missing inner node,
//! and the items of each missing leaf.
//!
//! ```text
//! chunk = 1 2 height part     (parts as in a chunk of items, without a leaf: each node of the last
//!                             level that fits is sealed by itself)
//!       | 1 3 height part     (the same, for a node that an earlier outline has proven)
//! ```
//!
//! An outline carries a proof up to the root, like any chunk. The exception is the outline of a
//! node whose hash an earlier outline has proven: it starts at that node, with kind 3 and the
//! node's height.
//!
//! Rejected alternative: the lagging peer lists what it has, and is sent the rest. It would have to
//! send the list to every provider, and no provider would know which share the others send.

use bytes::Bytes;

use super::{
    Tree,
    chunk::{INNER, PAIR, ReadError, VERSION, put_sealed},
    codec::put_varint,
    digest::{Hash, divide, fold},
    node::{Child, Kind},
};

/// The chunk kinds of an outline from the root, and of one from an already proven node.
pub(super) const OUTLINE: u8 = 2;
pub(super) const OUTLINE_OF_NODE: u8 = 3;

/// A node in an outline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Sealed {
    /// The rank of its first item.
    pub(super) rank: u64,
    pub(super) count: u64,
    /// Leaves are at height 0.
    pub(super) height: u8,
    pub(super) hash: Hash,
}

impl Tree {
    /// Reads the outline of a range with its proof. The outline lists at most `nodes` nodes of one
    /// level, which is no higher than the children of the single node that holds the range.
    ///
    /// If `told` is true, the receiver already has the hash of the node with exactly this range, so
    /// the proof starts at that node.
    ///
    /// Costs O(log n + nodes), plus the hashes that are not cached.
    ///
    /// # Errors
    ///
    /// Refuses ranges that are empty, reversed or beyond the end.
    pub fn read_outline(
        &self,
        (start, end): (u64, u64),
        nodes: u64,
        told: bool,
    ) -> Result<Bytes, ReadError> {
        if start >= end {
            return Err(ReadError::Reversed);
        }
        if start >= self.len() {
            return Err(ReadError::OutOfRange);
        }
        let node = told.then(|| self.node_of(start, end)).flatten();
        // A node with one child shares its range, so the receiver may know either of the two.
        let node = node.filter(|node| match &node.node.kind {
            Kind::Inner(inner) => inner.children.len() > 1,
            Kind::Leaf(_) => false,
        });
        let (level, end) = self.level_of(
            start,
            end,
            usize::try_from(nodes.max(1)).unwrap_or(usize::MAX),
        );
        let (kind, top, rank) = match node {
            Some(node) => (OUTLINE_OF_NODE, node, start),
            None => (OUTLINE, &self.root, 0),
        };
        let mut writer = Writer {
            out: vec![VERSION, kind, top.node.height()],
            level,
            start,
            end,
        };
        writer.parts(std::slice::from_ref(top), rank);
        Ok(writer.out.into())
    }

    /// Returns the highest node that holds exactly this range.
    pub(super) fn node_of(&self, start: u64, end: u64) -> Option<&Child> {
        let (mut node, mut rank) = (&self.root, 0);
        let holds = |rank: u64, node: &Child| (rank, rank + node.count) == (start, end);
        while !holds(rank, node) {
            let Kind::Inner(inner) = &node.node.kind else {
                return None;
            };
            let mut children = inner.children.iter();
            node = children.find(|child| {
                rank += child.count;
                start < rank
            })?;
            rank -= node.count;
        }
        Some(node)
    }

    /// Returns the lowest level at which at most `nodes` nodes cover the range, and the outline's
    /// end. If even the highest level that divides the range has more nodes, the range is shortened
    /// to fit.
    fn level_of(&self, start: u64, end: u64, nodes: usize) -> (u8, u64) {
        let mut height = self.root.node.height();
        let mut level: Vec<(u64, &Child)> = vec![(0, &self.root)];
        while height > 0 {
            let mut below = Vec::new();
            for (rank, child) in &level {
                let mut rank = *rank;
                let Kind::Inner(inner) = &child.node.kind else {
                    continue;
                };
                for child in &inner.children {
                    if rank < end && start < rank + child.count {
                        below.push((rank, child));
                    }
                    rank += child.count;
                }
                // Stop as soon as the level below is known to have too many nodes.
                if below.len() > nodes && level.len() > 1 {
                    return (height, end);
                }
            }
            height -= 1;
            if let Some((beyond, _)) = below.get(nodes) {
                return (height, *beyond);
            }
            level = below;
        }
        (0, end)
    }
}

struct Writer {
    out: Vec<u8>,
    /// The height of the nodes that the outline lists.
    level: u8,
    start: u64,
    end: u64,
}

impl Writer {
    fn parts(&mut self, children: &[Child], rank: u64) {
        let count: u64 = children.iter().map(|child| child.count).sum();
        if rank + count <= self.start || rank >= self.end {
            return put_sealed(&mut self.out, &fold(children));
        }
        if let [child] = children {
            let Kind::Inner(inner) = &child.node.kind else {
                return put_sealed(&mut self.out, &fold(children));
            };
            if inner.height <= self.level {
                return put_sealed(&mut self.out, &fold(children));
            }
            self.out.push(INNER);
            put_varint(&mut self.out, inner.children.len() as u64);
            return self.parts(&inner.children, rank);
        }
        self.out.push(PAIR);
        let (left, right) = children.split_at(divide(children.len() as u64) as usize);
        let before: u64 = left.iter().map(|child| child.count).sum();
        self.parts(left, rank);
        self.parts(right, rank + before);
    }
}

/// The result of comparing an outline with the local nodes, as ranges of ranks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Outlined {
    /// The ranges that are available locally: start included, end excluded.
    pub here: Vec<(u64, u64)>,
    /// Missing nodes, some of whose descendants or items may be available locally.
    pub nodes: Vec<(u64, u64)>,
    /// Missing leaves.
    pub leaves: Vec<(u64, u64)>,
}

impl Outlined {
    /// Appends a range to `list`, merging it with the last one if they are adjacent.
    pub(super) fn push(list: &mut Vec<(u64, u64)>, start: u64, end: u64) {
        match list.last_mut() {
            Some((_, last)) if *last == start => *last = end,
            _ => list.push((start, end)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::{Assembly, LocalNodeIndex, Salt, digest::Summary};

    #[test]
    fn an_outline_of_a_made_up_tree_may_say_any_length() {
        let salt = Salt([7; 32]);
        let made_up = Summary {
            count: u64::MAX,
            bytes: 0,
            hash: [7; 32],
        };
        let mut chunk = vec![VERSION, OUTLINE, 0];
        put_sealed(&mut chunk, &made_up);
        let mut assembly = Assembly::new(made_up.root_digest(&salt), u64::MAX, salt);
        let mut own = Tree::new(salt);
        for item in 0_u32..2_000 {
            own.insert(&item.to_be_bytes(), b"an item").unwrap();
        }
        let mut local_index = LocalNodeIndex::new(&own);
        while local_index.advance(10_000) {}
        let outlined = assembly.offer_outline((0, u64::MAX), &chunk, &mut local_index);
        assert_eq!(outlined.unwrap().leaves, [(0, u64::MAX)]);
    }
}
