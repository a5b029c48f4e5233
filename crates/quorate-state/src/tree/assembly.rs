//! The receiving side of a transfer: parts in any order, from anybody, until the tree is whole.
//!
//! What is kept was verified against the digest first, so it never matters who sent it, in which
//! order, how often, or how the ranges were cut. Leaves become nodes as they come, and what another
//! tree has is taken over as it is, with all below it; only the inner nodes above are made at the
//! end, and the digest of the whole is compared once more before anybody sees the tree.

mod gaps;
mod relay;
mod sketches;

use std::{
    collections::{BTreeMap, btree_map::IntoValues},
    ops::Range,
};

use quorate_core::Digest;

use super::{
    Tree,
    build::Spine,
    chunk::{RANGE, VALUE, VERSION},
    codec::Reader,
    leaf::Leaf,
    local_index::LocalNodeIndex,
    node::{self, Child, Hashed, Kind},
    outline::{OUTLINE, OUTLINE_OF_NODE, Outlined, Sealed},
    pieces::Pieces,
    proof::{Found, FoundBody, piece_matches, summary_of, verify, verify_outline},
    salt::Salt,
    sketch::SKETCH,
};
use crate::limits;
use relay::Skeleton;

pub use super::proof::Rejected;

/// The parts of a tree that were received and verified so far.
#[derive(Clone, Debug)]
pub struct Assembly {
    digest: Digest,
    salt: Salt,
    len: u64,
    /// Leaves that have come, and nodes that another tree had, by the rank of their first item.
    nodes: BTreeMap<u64, Child>,
    /// Leaves over 256 KiB of which pieces are missing, by the rank of their first item.
    oversize: BTreeMap<u64, Oversize>,
    /// Large values by rank, whole or not.
    values: BTreeMap<u64, Pieces>,
    /// Proven nodes that are not here, by their ranges.
    told: BTreeMap<(u64, u64), Sealed>,
    /// What proves the leaves that came in chunks, by the first rank of each chunk.
    skeletons: BTreeMap<u64, Skeleton>,
    /// Items in `nodes`.
    items: u64,
    /// Bytes kept: encoded leaves and pieces.
    bytes: u64,
    /// Values of which pieces are missing.
    unfinished_values: u64,
    /// For planted bugs: whether a tree may come of it that is not the one of the digest, and
    /// whether chunks may.
    mixed: bool,
    believes: bool,
}

#[derive(Clone, Debug)]
struct Oversize {
    count: u64,
    bytes: u64,
    hashed: Hashed,
    pieces: Pieces,
}

/// What an accepted chunk brought that was not known.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Accepted {
    /// The ranks that the chunk covers with whole leaves; empty for a piece, or for a part of a
    /// leaf that is not whole yet.
    pub ranks: Range<u64>,
    /// Whether anything of it was new.
    pub new: bool,
    /// If it was a part of a leaf that is not whole yet: the leaf's first rank and the offset of
    /// its first missing piece.
    pub unfinished: Option<(u64, u64)>,
    /// The large values that its new leaves need: (rank, length in bytes). Pieces are of
    /// [`limits::PIECE`] bytes, the last one shorter.
    pub wanted: Vec<(u64, u64)>,
    /// Bytes of encoded items and pieces that were new.
    pub bytes: u64,
}

/// Returns the rank and the number of the piece that a chunk says it is; nothing if it is none.
pub fn piece_of(chunk: &[u8]) -> Option<(u64, u64)> {
    let mut reader = Reader::new(chunk);
    let piece = reader.byte()? == VERSION && reader.byte()? == VALUE;
    piece.then(|| Some((reader.varint()?, reader.varint()?)))?
}

/// Returns the digest and the length of the tree that a chunk says it is a part of, whatever that
/// is; nothing if it is no range.
///
/// No reason to believe it: it is what whoever made the chunk up would have others restore.
pub fn claimed(chunk: &[u8], salt: &Salt) -> Option<(Digest, u64)> {
    let range = chunk.strip_prefix(&[VERSION, RANGE])?;
    summary_of(range, salt)
}

/// Why there is no tree yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Unfinished {
    /// Items or pieces are missing; nothing has changed.
    #[error("parts of the tree are missing")]
    Missing,
    /// Every part is there but they make another tree: the digest stands for nothing that could
    /// have been built. What was kept is gone.
    #[error("the assembled tree does not match its digest")]
    Mismatch,
}

impl Assembly {
    /// Starts to gather the tree with this digest, length and salt; allocates nothing.
    pub fn new(digest: Digest, len: u64, salt: Salt) -> Self {
        Self {
            digest,
            salt,
            len,
            nodes: BTreeMap::new(),
            told: BTreeMap::new(),
            skeletons: BTreeMap::new(),
            oversize: BTreeMap::new(),
            values: BTreeMap::new(),
            items: 0,
            bytes: 0,
            unfinished_values: 0,
            mixed: false,
            believes: false,
        }
    }

    /// Takes over the leaves of another assembly by their ranks: a planted bug.
    pub(crate) fn mix_in(&mut self, other: &Self) {
        self.mixed = true;
        let small = |child: &Child| {
            leaf_of(child).is_some_and(|leaf| !leaf.entries().any(|entry| entry.large))
        };
        for (rank, child) in other.nodes.iter().filter(|(_, child)| small(child)) {
            if rank + child.count <= self.len {
                self.items += child.count;
                self.nodes.insert(*rank, child.clone());
            }
        }
    }

    /// Keeps what comes, whether it belongs to the digest or not: a planted bug.
    pub(crate) fn believe(&mut self) {
        (self.mixed, self.believes) = (true, true);
    }

    /// Returns the digest of the tree being gathered.
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns how many items are kept, of how many.
    pub fn items(&self) -> (u64, u64) {
        (self.items, self.len)
    }

    /// Returns the bytes kept: encoded items and pieces.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Tells whether every item and every piece is there.
    pub fn is_complete(&self) -> bool {
        self.items == self.len && self.unfinished_values == 0
    }

    /// Verifies an encoded chunk, a range or a piece, and keeps what is new of it.
    ///
    /// Costs a hash of the chunk, and for new leaves one short hash per item.
    ///
    /// # Errors
    ///
    /// Whatever does not prove to be a part of the tree is refused and changes nothing;
    /// [`Rejected::NotCanonical`] says that the digest itself is worth nothing, and with it what is
    /// kept, which may be a part of the chunk.
    pub fn offer(&mut self, chunk: &[u8]) -> Result<Accepted, Rejected> {
        let mut reader = Reader::new(chunk);
        let (Some(version), Some(kind)) = (reader.byte(), reader.byte()) else {
            return Err(Rejected::Malformed);
        };
        if version != VERSION {
            return Err(Rejected::Version);
        }
        let rest = &chunk[2..];
        match kind {
            RANGE => self.offer_range(rest),
            VALUE => {
                let rank = reader.varint().ok_or(Rejected::Malformed)?;
                let number = reader.varint().ok_or(Rejected::Malformed)?;
                self.offer_piece(rank, number, &chunk[chunk.len() - reader.remaining()..])
            }
            _ => Err(Rejected::Malformed),
        }
    }

    /// Verifies the outline or sketch of `start..end`, and reuses the local nodes that it names.
    ///
    /// Costs a hash of the outline, and a step for each node that is taken over: none is copied.
    ///
    /// # Errors
    ///
    /// As [`Self::offer`]; a chunk of items is no outline.
    pub fn offer_outline(
        &mut self,
        (start, end): (u64, u64),
        chunk: &[u8],
        local_index: &mut LocalNodeIndex,
    ) -> Result<Outlined, Rejected> {
        let mut nodes = match chunk {
            [VERSION, OUTLINE, rest @ ..] => verify_outline(rest, 0, |top| {
                top.count == self.len && top.root_digest(&self.salt) == self.digest
            }),
            [VERSION, OUTLINE_OF_NODE, rest @ ..] => verify_outline(rest, start, |top| {
                let told = self.told.get(&(start, end));
                top.count == end - start && told.is_some_and(|told| told.hash == top.hash)
            }),
            [VERSION, SKETCH, rest @ ..] => {
                return self.offer_sketch((start, end), rest, local_index);
            }
            _ => Err(Rejected::Malformed),
        }?;
        if nodes.iter().any(|node| node.height == 0) {
            local_index.look_around(start..end, self.len);
        }
        nodes.retain(|node| start < node.rank + node.count && node.rank < end);
        Ok(self.reuse(nodes, 1, local_index))
    }

    /// Reuses the proven `nodes` that the local index has. Of the others, those of height `lowest`
    /// or more are to be looked into, and the rest are to be fetched.
    fn reuse(&mut self, nodes: Vec<Sealed>, lowest: u8, local_index: &LocalNodeIndex) -> Outlined {
        let mut outlined = Outlined::default();
        for node in nodes {
            let next = node.rank + node.count;
            let known = local_index.find(&self.salt, &node.hash);
            // A digest that somebody made up may name a node of another size.
            if let Some(child) = known.filter(|child| child.count == node.count) {
                self.take_over(node.rank, child);
                Outlined::push(&mut outlined.here, node.rank, next);
            } else if node.height >= lowest {
                self.told.insert((node.rank, next), node);
                outlined.nodes.push((node.rank, next));
            } else {
                Outlined::push(&mut outlined.leaves, node.rank, next);
            }
        }
        outlined
    }

    /// Takes a node that another tree has, but for what has come of it already.
    fn take_over(&mut self, rank: u64, child: &Child) {
        let next = rank + child.count;
        if self.has(rank) && next <= self.end_of(rank) {
            return;
        }
        if let Kind::Inner(inner) = &child.node.kind
            && self.nodes.range(rank..next).next().is_some()
        {
            let mut rank = rank;
            for child in &inner.children {
                self.take_over(rank, child);
                rank += child.count;
            }
            return;
        }
        self.items += child.count;
        while let Some((begun, _)) = self.oversize.range(rank..next).next() {
            let begun = *begun;
            self.oversize.remove(&begun);
        }
        self.nodes.insert(rank, child.clone());
    }

    /// Tells whether the item at `rank` is there.
    fn has(&self, rank: u64) -> bool {
        rank < self.end_of(rank)
    }

    /// Returns where the last node ends that begins at `rank` or before it.
    fn end_of(&self, rank: u64) -> u64 {
        let last = self.nodes.range(..=rank).next_back();
        last.map_or(0, |(first, child)| first + child.count)
    }

    /// Verifies piece `number` of the value at `rank` against its leaf, and keeps it if it is new.
    ///
    /// # Errors
    ///
    /// Refuses pieces of values whose leaf is not there, and bytes with another hash.
    pub fn offer_piece(
        &mut self,
        rank: u64,
        number: u64,
        piece: &[u8],
    ) -> Result<Accepted, Rejected> {
        let found = self.nodes.range(..=rank).next_back();
        let found = found.and_then(|(first, child)| Some((*first, leaf_of(child)?)));
        let (first, leaf) = found.ok_or(Rejected::NotWanted)?;
        let at = usize::try_from(rank - first).map_err(|_| Rejected::NotWanted)?;
        if at >= leaf.len() {
            return Err(Rejected::NotWanted);
        }
        let entry = leaf.entry(at);
        let hash = entry.piece_hash(number).ok_or(Rejected::NotWanted)?;
        if !piece_matches(piece, entry.len, number, &hash) {
            return Err(Rejected::Digest);
        }
        let mut accepted = Accepted {
            ranks: rank..rank,
            ..Accepted::default()
        };
        let pieces = self.values.get_mut(&rank).ok_or(Rejected::NotWanted)?;
        if pieces.keep(number, piece) {
            accepted.new = true;
            accepted.bytes = piece.len() as u64;
            self.bytes += piece.len() as u64;
            self.unfinished_values -= u64::from(pieces.missing == 0);
        }
        Ok(accepted)
    }

    fn offer_range(&mut self, input: &[u8]) -> Result<Accepted, Rejected> {
        let own = self
            .believes
            .then(|| summary_of(input, &self.salt))
            .flatten();
        let digest = own.map_or(self.digest, |(digest, _)| digest);
        let found = verify(input, &digest, &self.salt, self.len)?;
        let (Some(first), Some(last)) = (found.first(), found.last()) else {
            return Err(Rejected::Malformed);
        };
        let mut accepted = Accepted {
            ranks: first.rank..last.rank + last.count,
            ..Accepted::default()
        };
        let skeleton = Skeleton::of(input, &found, accepted.ranks.clone());
        for found in found {
            self.keep(found, &mut accepted)?;
        }
        if accepted.new && accepted.unfinished.is_none() {
            self.keep_skeleton(skeleton);
        }
        Ok(accepted)
    }

    /// Keeps one verified leaf, or pieces of one.
    fn keep(&mut self, found: Found<'_>, accepted: &mut Accepted) -> Result<(), Rejected> {
        if self.has(found.rank) {
            return Ok(());
        }
        match found.body {
            FoundBody::Whole { encoded } => {
                let hashed = Hashed {
                    node: found.hash,
                    pieces: Box::default(),
                };
                self.keep_leaf(
                    found.rank,
                    found.count,
                    found.bytes,
                    encoded,
                    hashed,
                    accepted,
                )?;
                accepted.new = true;
                accepted.bytes += encoded.len() as u64;
                self.bytes += encoded.len() as u64;
                Ok(())
            }
            FoundBody::Pieces {
                len,
                hashes,
                first,
                data,
            } => {
                let rank = found.rank;
                let oversize = self.oversize.entry(rank).or_insert_with(|| Oversize {
                    count: found.count,
                    bytes: found.bytes,
                    hashed: Hashed {
                        node: found.hash,
                        pieces: hashes.into(),
                    },
                    pieces: Pieces::new(len),
                });
                for (number, piece) in (first..).zip(data.chunks(limits::PIECE)) {
                    if oversize.pieces.keep(number, piece) {
                        accepted.new = true;
                        accepted.bytes += piece.len() as u64;
                        self.bytes += piece.len() as u64;
                    }
                }
                self.close_oversize(rank, accepted)
            }
        }
    }

    /// Makes a leaf of an oversize one once all its pieces are there.
    fn close_oversize(&mut self, rank: u64, accepted: &mut Accepted) -> Result<(), Rejected> {
        if let Some(offset) = self
            .oversize
            .get(&rank)
            .and_then(|o| o.pieces.first_missing())
        {
            accepted.ranks = rank..rank;
            accepted.unfinished = Some((rank, offset));
            return Ok(());
        }
        match self.oversize.remove(&rank) {
            Some(oversize) => {
                let encoded = oversize.pieces.concat();
                let (count, bytes) = (oversize.count, oversize.bytes);
                self.keep_leaf(rank, count, bytes, &encoded, oversize.hashed, accepted)
                    .inspect_err(|_| self.bytes -= encoded.len() as u64)
            }
            None => Ok(()),
        }
    }

    fn keep_leaf(
        &mut self,
        rank: u64,
        count: u64,
        bytes: u64,
        encoded: &[u8],
        hashed: Hashed,
        accepted: &mut Accepted,
    ) -> Result<(), Rejected> {
        let leaf = Leaf::decode(encoded).ok_or(Rejected::NotCanonical)?;
        // The first key of each leaf is a boundary (of the tree's first one it need not be), the
        // others are not: otherwise the next insert would meet a shape that cannot be.
        let mut large = Vec::new();
        let misplaced = leaf.entries().enumerate().any(|(at, entry)| {
            if entry.large {
                large.push((at as u64, entry.len));
            }
            let boundary = self.salt.level(entry.key) > 0;
            if at == 0 {
                !boundary && rank > 0
            } else {
                boundary
            }
        });
        if misplaced || leaf.len() as u64 != count || leaf.bytes() != bytes {
            return Err(Rejected::NotCanonical);
        }
        for (at, len) in large {
            accepted.wanted.push((rank + at, len));
            self.values.insert(rank + at, Pieces::new(len));
            self.unfinished_values += 1;
        }
        self.items += count;
        self.nodes.insert(rank, Child::hashed_leaf(leaf, hashed));
        Ok(())
    }

    /// Makes the tree.
    ///
    /// Costs O(nodes kept), hashing only the inner nodes above them.
    ///
    /// # Errors
    ///
    /// [`Unfinished::Missing`] leaves everything as it is; after [`Unfinished::Mismatch`] the
    /// assembly is empty.
    pub fn finish(&mut self) -> Result<Tree, Unfinished> {
        if !self.is_complete() {
            return Err(Unfinished::Missing);
        }
        let nodes = std::mem::take(&mut self.nodes);
        let mut values = std::mem::take(&mut self.values);
        (self.items, self.bytes) = (0, 0);
        let mut spine = Spine::default();
        let (mut last, mut before): (Option<Box<[u8]>>, u8) = (None, 0);
        for (rank, child) in nodes {
            let child = with_values(rank, child, &mut values);
            let first: Box<[u8]> = child.edge(false).key(0).into();
            let (level, height) = (self.salt.level(&first), child.node.height());
            // Where a node begins another one of its height ends, and one of the last one's.
            let begins = level > height.max(before) || self.mixed;
            if last.is_some_and(|last| *last >= *first || !begins) {
                return Err(Unfinished::Mismatch);
            }
            before = height;
            let leaf = child.edge(true);
            last = Some(leaf.key(leaf.len() - 1).into());
            spine.push_child(first, level, child);
        }
        let tree = spine.finish(self.salt);
        if tree.digest() != self.digest && !self.mixed {
            return Err(Unfinished::Mismatch);
        }
        Ok(tree)
    }
}

/// Returns the leaf that a node is.
fn leaf_of(child: &Child) -> Option<&Leaf> {
    match &child.node.kind {
        Kind::Leaf(leaf) => Some(leaf),
        Kind::Inner(_) => None,
    }
}

/// Puts the large values that came for a leaf beside it; one that was here has its own.
fn with_values(rank: u64, child: Child, values: &mut BTreeMap<u64, Pieces>) -> Child {
    let next = rank + child.count;
    if values.range(rank..next).next().is_none() {
        return child;
    }
    let hashed = child.node.hash.get().cloned();
    match (node::take(child.node), hashed) {
        (Kind::Leaf(mut leaf), Some(hashed)) => {
            let large = (rank..next).filter_map(|rank| values.remove(&rank));
            leaf.set_large(large.map(Pieces::into_shared).collect());
            Child::hashed_leaf(leaf, hashed)
        }
        (kind, _) => Child::new(kind),
    }
}

impl Assembly {
    /// Takes out a node that is here with all its values, and where it begins; those that lack
    /// something on the way are let go.
    pub(super) fn take_whole(&mut self) -> Option<(u64, Child)> {
        loop {
            let (rank, child) = self.nodes.pop_first()?;
            let mut values = self.values.range(rank..rank + child.count);
            if values.all(|(_, pieces)| pieces.missing == 0) {
                return Some((rank, with_values(rank, child, &mut self.values)));
            }
        }
    }

    /// Hands over everything kept, to be freed bit by bit.
    pub(super) fn into_remains(self) -> Remains {
        Remains {
            nodes: self.nodes.into_values(),
            oversize: self.oversize.into_values(),
            values: self.values.into_values(),
        }
    }
}

/// What is left of an assembly that nobody needs.
#[derive(Debug)]
pub(super) struct Remains {
    nodes: IntoValues<u64, Child>,
    oversize: IntoValues<u64, Oversize>,
    values: IntoValues<u64, Pieces>,
}

impl Remains {
    /// Returns the next node to be freed.
    pub(super) fn next_node(&mut self) -> Option<Child> {
        self.nodes.next()
    }

    /// Frees one value, or leaf that is not whole; tells whether there was one.
    pub(super) fn free_one(&mut self) -> bool {
        self.oversize.next().is_some() || self.values.next().is_some()
    }
}
