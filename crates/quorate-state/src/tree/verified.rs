//! Verifies a chunk and decodes it into nodes. This is nearly all the work of a restore, and it
//! needs nothing of the [`super::Assembly`], so any thread can do it.

use std::ops::Range;

use bytes::Bytes;
use quorate_core::Digest;

use super::{
    assembly::Skeleton,
    chunk::{RANGE, VALUE, VERSION},
    codec::Reader,
    digest::{Hash, value_piece_hash},
    leaf::Leaf,
    node::{Child, Hashed},
    packed::Packed,
    proof::{Found, FoundBody, Rejected, summary_of, verify},
    salt::Salt,
};
use crate::limits;

/// The identity of a tree, against which chunks are verified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Verifier {
    pub(super) digest: Digest,
    pub(super) salt: Salt,
    pub(super) len: u64,
    /// See [`super::Assembly::trusting_shape`].
    pub(super) trusts_shape: bool,
    /// Planted bug: accepts chunks of any digest.
    pub(super) accepts_any: bool,
}

/// The content of a chunk, which holds no reference to the chunk's frame.
#[derive(Clone, Debug)]
pub(crate) struct Verified(pub(super) Content);

#[derive(Clone, Debug)]
pub(super) enum Content {
    Range {
        ranks: Range<u64>,
        /// The nodes, by the rank of their first item.
        nodes: Vec<(u64, Received)>,
        skeleton: Skeleton,
    },
    /// A piece of a value. The assembly must still compare the hash with that in the value's leaf.
    Piece {
        rank: u64,
        number: u64,
        hash: Hash,
        piece: Bytes,
    },
}

#[derive(Clone, Debug)]
pub(super) enum Received {
    /// A leaf, or a node of leaves without large values.
    Node(Child),
    /// Pieces of an oversize leaf.
    Pieces(LeafHead, u64, Vec<(u64, Bytes)>),
}

/// What a proof says about a leaf.
#[derive(Clone, Debug)]
pub(super) struct LeafHead {
    pub(super) count: u64,
    pub(super) bytes: u64,
    pub(super) hashed: Hashed,
}

impl Verifier {
    /// Verifies and decodes a range, or hashes a piece of a value.
    ///
    /// Costs a hash and a copy of the chunk, and one short hash per leaf or per item.
    pub(crate) fn verify(&self, chunk: &[u8]) -> Result<Verified, Rejected> {
        match chunk {
            [VERSION, RANGE, rest @ ..] => self.range(rest).map(Verified),
            [VERSION, VALUE, rest @ ..] => {
                let mut reader = Reader::new(rest);
                let rank = reader.varint().ok_or(Rejected::Malformed)?;
                let number = reader.varint().ok_or(Rejected::Malformed)?;
                let piece = &rest[rest.len() - reader.remaining()..];
                Ok(Verified::piece(rank, number, piece))
            }
            [VERSION, _, ..] | [_] | [] => Err(Rejected::Malformed),
            _ => Err(Rejected::Version),
        }
    }

    fn range(&self, input: &[u8]) -> Result<Content, Rejected> {
        let own = self.accepts_any.then(|| summary_of(input, &self.salt));
        let digest = own.flatten().map_or(self.digest, |(digest, _)| digest);
        let found = verify(input, &digest, &self.salt, self.len)?;
        let (Some(first), Some(last)) = (found.first(), found.last()) else {
            return Err(Rejected::Malformed);
        };
        let ranks = first.rank..last.rank + last.count;
        let skeleton = Skeleton::of(input, &found, ranks.clone());
        // The leaves from position `open` on are the start of a node of height 1.
        let (mut nodes, mut open) = (Vec::new(), None);
        for found in found {
            let rank = found.rank;
            let (received, level) = self.receive(found)?;
            if level > 1 {
                open.inspect(|open| join_leaves(&mut nodes, *open));
                open = Some(nodes.len());
            }
            nodes.push((rank, received));
        }
        Ok(Content::Range {
            ranks,
            nodes,
            skeleton,
        })
    }

    /// Returns a leaf with the level of its first key, or pieces with level 0.
    fn receive(&self, found: Found<'_>) -> Result<(Received, u8), Rejected> {
        let head = |pieces: &[u8]| LeafHead {
            count: found.count,
            bytes: found.bytes,
            hashed: Hashed {
                node: found.hash,
                pieces: pieces.into(),
            },
        };
        match found.body {
            FoundBody::Whole { encoded } => {
                let (leaf, level) = self.leaf(found.rank, head(&[]), encoded)?;
                Ok((Received::Node(leaf), level))
            }
            FoundBody::Pieces {
                len,
                hashes,
                first,
                data,
            } => {
                let pieces = data.chunks(limits::PIECE).map(Bytes::copy_from_slice);
                let pieces = (first..).zip(pieces).collect();
                Ok((Received::Pieces(head(hashes), len, pieces), 0))
            }
        }
    }

    /// Decodes the proven leaf at `rank`, and returns it with the level of its first key.
    pub(super) fn leaf(
        &self,
        rank: u64,
        head: LeafHead,
        encoded: &[u8],
    ) -> Result<(Child, u8), Rejected> {
        let leaf = Leaf::decode(encoded).ok_or(Rejected::NotCanonical)?;
        self.check_leaf(rank, head, leaf)
    }

    /// As [`Self::leaf`], for a leaf that is decoded already.
    pub(super) fn check_leaf(
        &self,
        rank: u64,
        head: LeafHead,
        leaf: Leaf,
    ) -> Result<(Child, u8), Rejected> {
        // A leaf's first key must be a boundary (except in the tree's first leaf), and no other key
        // may be.
        let mut levels = (0..leaf.len()).map(|at| self.salt.level(leaf.key(at)));
        let level = levels.next().ok_or(Rejected::NotCanonical)?;
        let misplaced =
            (level == 0 && rank > 0) || (!self.trusts_shape && levels.any(|level| level > 0));
        if misplaced || leaf.len() as u64 != head.count || leaf.bytes() != head.bytes {
            return Err(Rejected::NotCanonical);
        }
        Ok((Child::hashed_leaf(leaf, head.hashed), level))
    }
}

impl Verified {
    pub(super) fn piece(rank: u64, number: u64, piece: &[u8]) -> Self {
        // A longer piece matches no leaf, so it is not copied.
        let piece = &piece[..piece.len().min(limits::PIECE + 1)];
        Self(Content::Piece {
            rank,
            number,
            hash: value_piece_hash(piece),
            piece: Bytes::copy_from_slice(piece),
        })
    }
}

/// Replaces the leaves from position `first` on with their hashed parent. Changes nothing if one of
/// them is incomplete, or if they are out of order, which the assembly detects in the end.
fn join_leaves(nodes: &mut Vec<(u64, Received)>, first: usize) {
    let (mut keys, mut children) = (Packed::default(), Vec::with_capacity(nodes.len() - first));
    let mut last_key = None;
    for (_, received) in &nodes[first..] {
        let Received::Node(child) = received else {
            return;
        };
        let leaf = child.edge(false);
        if leaf.large_values().next().is_some() || last_key >= Some(leaf.key(0)) {
            return;
        }
        if last_key.replace(leaf.key(leaf.len() - 1)).is_some() {
            keys.insert(keys.len(), &[leaf.key(0)]);
        }
        children.push(child.clone());
    }
    let (rank, parent) = (nodes[first].0, Child::inner(1, keys, children));
    parent.node.hash();
    nodes.truncate(first);
    nodes.push((rank, Received::Node(parent)));
}
