//! Serving a tree that is not whole yet.
//!
//! A chunk proves itself by the hashes of what lies beside it, and most of that is not here. So of
//! each chunk that came its *skeleton* is kept: the chunk with one byte in the place of each leaf,
//! about a kilobyte. A range within it is the skeleton with some leaves put back and all else
//! sealed: byte for byte what the whole tree would have given.
//!
//! *Alternative, rejected:* to keep the chunks and pass them on as they came. That takes twice the
//! memory, and ignores how much was asked for.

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
pub(super) struct Skeleton {
    ranks: Range<u64>,
    bytes: Arc<[u8]>,
}

impl Skeleton {
    /// Takes the leaves that were `found` out of a range.
    pub(super) fn of(input: &[u8], found: &[Found<'_>], ranks: Range<u64>) -> Self {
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
    /// Reads a range as [`crate::tree::Tree::read_range`] does, up to the end of the chunk in which
    /// its first item came; nothing if that came in none.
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

    /// Reads a piece as [`crate::tree::Tree::read_piece`] does, if it has come.
    pub fn read_piece(&self, rank: u64, piece: u64) -> Option<Bytes> {
        Some(piece_chunk(
            rank,
            piece,
            self.values.get(&rank)?.get(piece)?,
        ))
    }

    /// Keeps the skeleton of a chunk that brought something, in the place of those within it.
    pub(super) fn keep_skeleton(&mut self, new: Skeleton) {
        while let Some((start, old)) = self.skeletons.range(new.ranks.clone()).next()
            && old.ranks.end <= new.ranks.end
        {
            let start = *start;
            self.skeletons.remove(&start);
        }
        self.skeletons.insert(new.ranks.start, new);
    }

    /// None lies within another, so the last one that begins before a rank reaches furthest.
    fn skeleton_at(&self, rank: u64) -> Option<&Skeleton> {
        let (_, skeleton) = self.skeletons.range(..=rank).next_back()?;
        skeleton.ranks.contains(&rank).then_some(skeleton)
    }

    /// Returns the leaf that holds a rank, and where it begins.
    fn leaf_at(&self, rank: u64) -> Option<(u64, &Child, &Leaf)> {
        let (first, node) = self.nodes.range(..=rank).next_back()?;
        let (within, child, leaf) = Leaves::at(node, rank - first).next()?;
        Some((first + within, child, leaf))
    }
}

/// Makes a chunk of a skeleton.
struct Relay<'a> {
    assembly: &'a Assembly,
    reader: Reader<'a>,
    writer: Writer,
}

impl Relay<'_> {
    /// Copies what stands for `count` children at `height` from `rank` on, or seals it. The
    /// recursion is that of the walk which has verified it.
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
