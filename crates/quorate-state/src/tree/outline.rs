//! Outlines: the shape of a range, without its items.
//!
//! A peer that lags has most of what it restores: its own state differs from the snapshot in what
//! was written since. Equal content has one shape and one hash, so it needs to hear only the hashes
//! of the nodes, level by level, to know which of them it has. Nodes that it does not have it looks
//! into, and of the leaves that it does not have it asks for the items.
//!
//! ```text
//! chunk = 1 2 height part     (parts as in a chunk of items, without a leaf: each node of the last
//!                             level that fits is sealed by itself)
//!       | 1 3 height part     (the same of a node that was told of before)
//! ```
//!
//! An outline proves itself as every chunk does, but for one of a node that another outline has
//! told of: the hash of that one is known, so it begins there, with kind 3 and the node's height.
//! *Alternative, rejected:* the peer that lags says what it has, and is sent the rest. It would say
//! so to each provider, and none of them could tell the others' share.

use bytes::Bytes;

use super::{
    Tree,
    chunk::{INNER, PAIR, ReadError, VERSION, put_sealed},
    codec::put_varint,
    digest::{Hash, divide, fold},
    node::{Child, Kind},
};

/// What kind of chunk an outline is, and one that begins with a node that is known.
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
    /// Reads the outline of a range with its proof: `nodes` nodes at most, all of one level, but at
    /// least those just below the one node that holds the range.
    ///
    /// Of a node that is `told`, its place in the tree is not proven again.
    ///
    /// Costs O(log n + nodes) and hashes whatever is not remembered.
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

    /// Returns the lowest level at which `nodes` nodes or fewer hold the range, and where that ends
    /// if even the highest one that divides it has more.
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
                // What is beyond is looked at only to know that it is too much.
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
    /// The height of the nodes that are told.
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

/// What an outline says to whoever has some of it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Outlined {
    /// Ranks that are here: start included, end excluded.
    pub here: Vec<(u64, u64)>,
    /// Nodes that are not here, and may hold other nodes or items that are.
    pub nodes: Vec<(u64, u64)>,
    /// Leaves that are not here.
    pub leaves: Vec<(u64, u64)>,
}

impl Outlined {
    /// Adds a range behind all others, and to the last one if it goes on there.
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
