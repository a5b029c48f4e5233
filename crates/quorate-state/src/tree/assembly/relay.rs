//! Relaying: serves ranges of a tree that is still being received.
//!
//! A chunk's proof consists of the hashes of the subtrees beside its range, most of which the
//! assembly does not have. So the assembly keeps a *skeleton* of each received chunk: the chunk
//! with each leaf replaced by one byte, about a kilobyte in all. To serve a range within that
//! chunk, it puts the requested leaves back and seals the rest. The result is byte-identical to
//! what the complete tree would return.
//!
//! Rejected alternative: keeping the chunks and forwarding them unchanged. That doubles the memory,
//! and ignores the requested size.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use super::Assembly;
use crate::tree::{
    chunk::{
        Chunk, INNER, LEAF, Leaves, PAIR, Plan, SEALED, Want, Writer, piece_chunk, put_sealed,
    },
    codec::{Reader, put_varint},
    digest::{Summary, divide},
    leaf::Leaf,
    node::Child,
    proof::Found,
};

/// A verified chunk without its leaves.
#[derive(Clone, Debug)]
pub(in crate::tree) struct Skeleton {
    ranks: Range<u64>,
    bytes: Arc<[u8]>,
}

impl Skeleton {
    /// Builds the skeleton of the chunk `input`, whose leaves are `found`.
    pub(in crate::tree) fn of(input: &[u8], found: &[Found<'_>], ranks: Range<u64>) -> Self {
        let (mut bytes, mut at) = (Vec::new(), 0);
        for Found { span, .. } in found {
            bytes.extend_from_slice(&input[at..span.start]);
            bytes.push(LEAF);
            at = span.end;
        }
        bytes.extend_from_slice(&input[at..]);
        let bytes = bytes.into();
        Self { ranks, bytes }
    }
}

impl Assembly {
    /// Reads a range like [`crate::tree::Tree::read_range`], up to the end of the received chunk
    /// that holds its first item. Returns `None` if there is no such chunk.
    pub fn read_range(&self, want: &Want) -> Option<Chunk> {
        let skeleton = self.skeleton_at(want.start)?;
        let after = |(rank, _, leaf): &(u64, &Child, &Leaf)| self.leaf_at(rank + leaf.len() as u64);
        let leaves = std::iter::successors(self.leaf_at(want.start), after);
        let leaves = leaves.take_while(|(rank, ..)| *rank < skeleton.ranks.end);
        let plan = Plan::new(leaves, want).ok()?;
        let mut reader = Reader::new(&skeleton.bytes);
        let height = reader.byte()?;
        let mut relay = Relay {
            assembly: self,
            reader,
            writer: Writer::new(plan, height),
        };
        relay.parts(1, height, 0)?;
        Some(relay.writer.finish())
    }

    /// Returns an assembly with just what [`Self::read_range`] needs for a range from `rank`, so
    /// that another thread can read it. Costs a step per node of one chunk.
    pub(crate) fn excerpt(&self, rank: u64) -> Self {
        let mut excerpt = Self::new(self.tree.digest, self.tree.len, self.tree.salt);
        if let Some(skeleton) = self.skeleton_at(rank) {
            let before_end = self.nodes.range(..skeleton.ranks.end).rev();
            excerpt.nodes = before_end
                .take_while(|(first, child)| **first + child.count > skeleton.ranks.start)
                .map(|(first, child)| (*first, child.clone()))
                .collect();
            excerpt.keep_skeleton(skeleton.clone());
        }
        excerpt
    }

    /// Reads a piece like [`crate::tree::Tree::read_piece`], if it has been received.
    pub fn read_piece(&self, rank: u64, piece: u64) -> Option<Bytes> {
        Some(piece_chunk(
            rank,
            piece,
            self.values.get(&rank)?.get(piece)?,
        ))
    }

    /// Stores the skeleton of a chunk with new content, and drops the skeletons that it covers.
    pub(super) fn keep_skeleton(&mut self, new: Skeleton) {
        while let Some((start, old)) = self.skeletons.range(new.ranks.clone()).next()
            && old.ranks.end <= new.ranks.end
        {
            let start = *start;
            self.skeletons.remove(&start);
        }
        self.skeletons.insert(new.ranks.start, new);
    }

    /// Returns the skeleton that covers `rank`. No skeleton contains another, so the last one that
    /// starts at or before `rank` reaches furthest.
    fn skeleton_at(&self, rank: u64) -> Option<&Skeleton> {
        let (_, skeleton) = self.skeletons.range(..=rank).next_back()?;
        skeleton.ranks.contains(&rank).then_some(skeleton)
    }

    /// Returns the leaf that holds `rank`, with the rank of its first item.
    fn leaf_at(&self, rank: u64) -> Option<(u64, &Child, &Leaf)> {
        let (first, node) = self.nodes.range(..=rank).next_back()?;
        let (within, child, leaf) = Leaves::at(node, rank - first).next()?;
        Some((first + within, child, leaf))
    }
}

/// Builds a chunk from a skeleton.
struct Relay<'a> {
    assembly: &'a Assembly,
    reader: Reader<'a>,
    writer: Writer,
}

impl Relay<'_> {
    /// Copies or seals the encoding of `count` children at `height`, starting at `rank`. The
    /// recursion is bounded, because it repeats the walk that verified the chunk.
    fn parts(&mut self, count: u64, height: u8, rank: u64) -> Option<Summary> {
        let begin = self.writer.out.len();
        let summary = match self.reader.byte()? {
            SEALED => Summary {
                count: self.reader.varint()?,
                bytes: self.reader.varint()?,
                hash: self.reader.hash()?,
            },
            PAIR => {
                self.writer.out.push(PAIR);
                let left = self.parts(divide(count), height, rank)?;
                let next = rank.checked_add(left.count)?;
                Summary::pair(&left, &self.parts(count - divide(count), height, next)?)?
            }
            INNER => {
                let children = self.reader.varint()?;
                self.writer.out.push(INNER);
                put_varint(&mut self.writer.out, children);
                let parts = self.parts(children, height.checked_sub(1)?, rank)?;
                let hash = parts.inner_hash(height, children);
                Summary { hash, ..parts }
            }
            _ => {
                let (_, child, leaf) = self.assembly.leaf_at(rank)?;
                if self.writer.brings(rank, child.count) {
                    self.writer.leaf(child, leaf);
                }
                child.summary()
            }
        };
        if !self.writer.brings(rank, summary.count) {
            self.writer.out.truncate(begin);
            put_sealed(&mut self.writer.out, &summary);
        }
        Some(summary)
    }
}
