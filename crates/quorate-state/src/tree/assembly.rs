//! The receiving side of a transfer: assembles a tree from chunks, in any order and from any peer.
//!
//! Every chunk is verified against the digest before it is kept, so its sender, the order,
//! duplicates and the range boundaries do not matter. A chunk becomes nodes as it is verified,
//! and subtrees that exist locally are reused whole. The digest is checked again once the nodes are
//! linked, before the tree is returned. The items of a changed leaf are the exception: they wait
//! apart from the nodes until the whole leaf can be verified.

mod gaps;
mod link;
mod patches;
mod relay;
mod salvage;
mod sketches;

use std::{
    collections::{BTreeMap, btree_map::IntoValues},
    ops::Range,
};

use bytes::Bytes;
use quorate_core::{Digest, unstable::Comparison};

use super::{
    chunk::{Leaves, RANGE, VALUE, VERSION},
    codec::Reader,
    digest::Hash,
    leaf::Leaf,
    local_index::LocalNodeIndex,
    node::{self, Child, Kind},
    outline::{OUTLINE, OUTLINE_OF_NODE, Outlined, Sealed},
    pieces::Pieces,
    proof::{summary_of, verify_outline},
    salt::Salt,
    sketch::SKETCH,
    value::piece_len,
    verified::{Content, LeafHead, Received, Verified, Verifier},
};
use crate::limits;
use link::Linker;
use patches::Patch;
pub(super) use relay::Skeleton;

pub use super::proof::Rejected;

/// The parts of a tree that were received and verified so far.
#[derive(Clone, Debug)]
pub struct Assembly {
    tree: Verifier,
    /// The leading nodes, as far as [`Self::prefix`] has linked them.
    prefix: Linker,
    /// Received nodes and reused local nodes, by the rank of their first item.
    nodes: BTreeMap<u64, Child>,
    /// Leaves over 256 KiB of which pieces are missing, by the rank of their first item.
    oversize: BTreeMap<u64, Oversize>,
    /// Large values, complete or not, by rank.
    values: BTreeMap<u64, Pieces>,
    /// Nodes whose hashes are proven but whose content is missing, by their ranges.
    told: BTreeMap<(u64, u64), Sealed>,
    /// Changed leaves of which items are missing, by the rank of their first item.
    patches: BTreeMap<u64, Patch>,
    /// The chunks of single items in a staging file, whose leaves are not known.
    loose: Vec<Bytes>,
    /// The proofs of the received chunks, by each chunk's first rank. Used for relaying.
    skeletons: BTreeMap<u64, Skeleton>,
    /// Items in `nodes`.
    items: u64,
    /// Bytes kept: encoded leaves and pieces.
    bytes: u64,
    /// The number of values that lack pieces.
    unfinished_values: u64,
    /// Planted bug: skips the final digest check.
    mixed: bool,
}

#[derive(Clone, Debug)]
struct Oversize {
    head: LeafHead,
    pieces: Pieces,
}

/// The new content of an accepted chunk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Accepted {
    /// The ranks that the chunk covers with complete leaves. Empty for a piece of a value, or for a
    /// part of a leaf that is still incomplete.
    pub ranks: Range<u64>,
    /// Whether the chunk had any new content.
    pub new: bool,
    /// For a part of a leaf that is still incomplete: the leaf's first rank and the offset of its
    /// first missing piece.
    pub unfinished: Option<(u64, u64)>,
    /// The large values that its new leaves need: (rank, length in bytes). Pieces are of
    /// [`crate::limits::PIECE`] bytes, the last one shorter.
    pub wanted: Vec<(u64, u64)>,
    /// Bytes of encoded items and pieces that were new.
    pub bytes: u64,
}

/// Returns the rank and the piece number in a chunk's header, unverified. Returns `None` if the
/// chunk is not a piece of a value.
pub fn piece_of(chunk: &[u8]) -> Option<(u64, u64)> {
    let mut reader = Reader::new(chunk);
    let piece = reader.byte()? == VERSION && reader.byte()? == VALUE;
    piece.then(|| Some((reader.varint()?, reader.varint()?)))?
}

/// Returns the digest and the length of the tree that a chunk claims to belong to. Returns `None`
/// if the chunk is not a range.
///
/// The result proves nothing, because anyone can forge a chunk for some digest.
pub fn claimed(chunk: &[u8], salt: &Salt) -> Option<(Digest, u64)> {
    let range = chunk.strip_prefix(&[VERSION, RANGE])?;
    summary_of(range, salt)
}

/// Why [`Assembly::finish`] returned no tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Unfinished {
    /// Items or pieces are missing. The assembly is unchanged.
    #[error("parts of the tree are missing")]
    Missing,
    /// All parts are present but form a different tree, so the digest is not that of any canonical
    /// tree. The assembly has been emptied.
    #[error("the assembled tree does not match its digest")]
    Mismatch,
}

impl Assembly {
    /// Starts to assemble the tree with this digest, length and salt. Allocates nothing.
    pub fn new(digest: Digest, len: u64, salt: Salt) -> Self {
        Self {
            tree: Verifier {
                digest,
                salt,
                len,
                trusts_shape: false,
                accepts_any: false,
            },
            prefix: Linker::default(),
            nodes: BTreeMap::new(),
            told: BTreeMap::new(),
            patches: BTreeMap::new(),
            loose: Vec::new(),
            skeletons: BTreeMap::new(),
            oversize: BTreeMap::new(),
            values: BTreeMap::new(),
            items: 0,
            bytes: 0,
            unfinished_values: 0,
            mixed: false,
        }
    }

    /// Skips the check that a leaf has no boundary after its first key, which costs a hash per key.
    ///
    /// This is for a digest that a voter has computed from its own tree. If that tree lacks a
    /// boundary all the same, the result is a working map whose digest differs from the canonical
    /// one, as the voter's does.
    pub(crate) fn trusting_shape(mut self) -> Self {
        self.tree.trusts_shape = true;
        self
    }

    /// Planted bug: copies the leaves of another assembly by rank.
    pub(crate) fn mix_in(&mut self, other: &Self) {
        self.mixed = true;
        let small =
            |child: &Child| leaf_of(child).is_some_and(|leaf| leaf.large_values().next().is_none());
        for (rank, child) in other.nodes.iter().filter(|(_, child)| small(child)) {
            if rank + child.count <= self.tree.len {
                self.items += child.count;
                self.nodes.insert(*rank, child.clone());
            }
        }
    }

    /// Planted bug: accepts chunks whether or not they belong to the digest.
    pub(crate) fn skip_verification(&mut self) {
        (self.mixed, self.tree.accepts_any) = (true, true);
    }

    /// Returns the digest of the tree being assembled.
    pub fn digest(&self) -> Digest {
        self.tree.digest
    }

    /// Returns the number of items kept, and the total number.
    pub fn items(&self) -> (u64, u64) {
        (self.items, self.tree.len)
    }

    /// Returns the bytes kept: encoded items and pieces.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Tells whether every item and every piece is there.
    pub fn is_complete(&self) -> bool {
        self.items == self.tree.len && self.unfinished_values == 0
    }

    /// Verifies an encoded chunk (a range or a piece) and keeps its new content.
    ///
    /// Costs a hash of the chunk, and one short hash per item.
    ///
    /// # Errors
    ///
    /// A chunk that is not proven to belong to the tree is refused and changes nothing.
    /// [`Rejected::NotCanonical`] means that the digest itself is invalid. Everything kept is then
    /// useless, and may include a part of this chunk.
    pub fn offer(&mut self, chunk: &[u8]) -> Result<Accepted, Rejected> {
        self.keep(self.tree.verify(chunk)?)
    }

    /// Returns what another thread needs to verify chunks for [`Self::keep`].
    pub(crate) fn verifier(&self) -> Verifier {
        self.tree
    }

    /// Keeps the new content of a chunk that this assembly's verifier has accepted.
    pub(crate) fn keep(&mut self, Verified(content): Verified) -> Result<Accepted, Rejected> {
        match content {
            Content::Range {
                ranks,
                nodes,
                skeleton,
            } => self.keep_range(ranks, nodes, skeleton),
            Content::Piece {
                rank,
                number,
                hash,
                piece,
            } => self.keep_piece((rank, number), &hash, piece),
        }
    }

    /// Verifies the outline or sketch of `start..end`, and reuses the local nodes that it names.
    ///
    /// Costs a hash of the outline and one step per reused node. No node is copied.
    ///
    /// # Errors
    ///
    /// As [`Self::offer`]. A chunk of items is refused as malformed.
    pub fn offer_outline(
        &mut self,
        range: (u64, u64),
        chunk: &[u8],
        local_index: &mut LocalNodeIndex,
    ) -> Result<Outlined, Rejected> {
        let Comparison {
            here,
            mut nodes,
            mut changed,
            mut absent,
            ..
        } = self.compare_outline(range, chunk, local_index)?;
        // The caller can ask for the sketch of a changed leaf, but not for its fingerprints.
        if chunk.starts_with(&[VERSION, SKETCH]) {
            nodes.append(&mut changed);
        }
        absent.append(&mut changed);
        absent.sort_unstable();
        let mut leaves = Vec::new();
        for (start, end) in absent {
            Outlined::push(&mut leaves, start, end);
        }
        Ok(Outlined {
            here,
            nodes,
            leaves,
        })
    }

    /// As [`Self::offer_outline`], and tells changed leaves from absent ones.
    pub(crate) fn compare_outline(
        &mut self,
        (start, end): (u64, u64),
        chunk: &[u8],
        local_index: &mut LocalNodeIndex,
    ) -> Result<Comparison, Rejected> {
        let mut nodes = match chunk {
            [VERSION, OUTLINE, rest @ ..] => verify_outline(rest, 0, |top| {
                top.count == self.tree.len && top.root_digest(&self.tree.salt) == self.tree.digest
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
            local_index.look_around(start..end, self.tree.len);
        }
        nodes.retain(|node| start < node.rank + node.count && node.rank < end);
        let was_leaf = (self.told.get(&(start, end))).is_some_and(|node| node.height == 0);
        let mut result = self.reuse(nodes, local_index);
        if was_leaf {
            // The provider has no sketch of the leaf.
            result.absent.append(&mut result.changed);
        }
        Ok(result)
    }

    /// Reuses the proven `nodes` that the local index has, and sorts the others by what they need.
    fn reuse(&mut self, nodes: Vec<Sealed>, local_index: &LocalNodeIndex) -> Comparison {
        let mut result = Comparison::default();
        let compares = local_index.is_worth_comparing(self.tree.len);
        for node in nodes {
            let next = node.rank + node.count;
            let known = local_index.find(&self.tree.salt, &node.hash);
            let can_patch = compares && (1..=limits::SKETCH_ELEMENTS as u64).contains(&node.count);
            // Under a forged digest, a known hash may come with a different item count.
            if let Some(child) = known.filter(|child| child.count == node.count && child.count > 0)
            {
                self.take_over(node.rank, child, &mut |_, _| ());
                Outlined::push(&mut result.here, node.rank, next);
            } else if local_index.is_unfetched(&(node.rank..next), self.tree.len)
                || (node.height == 0 && !can_patch)
            {
                Outlined::push(&mut result.absent, node.rank, next);
            } else {
                self.told.insert((node.rank, next), node);
                match node.height {
                    0 => result.changed.push((node.rank, next)),
                    _ => result.nodes.push((node.rank, next)),
                }
            }
        }
        result
    }

    /// Adds a node, except for the parts that are present already. Passes each new part to `added`.
    fn take_over(&mut self, rank: u64, child: &Child, added: &mut dyn FnMut(u64, &Child)) {
        let next = rank + child.count;
        let has_first = self.has(rank);
        if has_first && (next <= self.end_of(rank) || child.node.height() == 0) {
            return;
        }
        if let Kind::Inner(inner) = &child.node.kind
            && (has_first || self.nodes.range(rank..next).next().is_some())
        {
            let mut rank = rank;
            for child in &inner.children {
                self.take_over(rank, child, added);
                rank += child.count;
            }
            return;
        }
        self.items += child.count;
        while let Some((begun, _)) = self.oversize.range(rank..next).next() {
            let begun = *begun;
            self.oversize.remove(&begun);
        }
        if !self.patches.is_empty() {
            let replaced = self.patches.extract_if(rank..next, |_, _| true);
            replaced.for_each(drop);
        }
        self.nodes.insert(rank, child.clone());
        added(rank, child);
    }

    /// Returns true if the item at `rank` is present.
    fn has(&self, rank: u64) -> bool {
        rank < self.end_of(rank)
    }

    /// Returns the end rank of the last node that starts at or before `rank`.
    fn end_of(&self, rank: u64) -> u64 {
        let last = self.nodes.range(..=rank).next_back();
        last.map_or(0, |(first, child)| first + child.count)
    }

    /// Verifies piece `number` of the value at `rank` against its leaf, and keeps it if it is new.
    ///
    /// # Errors
    ///
    /// Refuses a piece whose leaf has not been received, or whose hash does not match.
    pub fn offer_piece(
        &mut self,
        rank: u64,
        number: u64,
        piece: &[u8],
    ) -> Result<Accepted, Rejected> {
        self.keep(Verified::piece(rank, number, piece))
    }

    fn keep_piece(
        &mut self,
        (rank, number): (u64, u64),
        hash: &Hash,
        piece: Bytes,
    ) -> Result<Accepted, Rejected> {
        let found = self.nodes.range(..=rank).next_back();
        let found = found.and_then(|(first, child)| Some((*first, leaf_of(child)?)));
        let (first, leaf) = found.ok_or(Rejected::NotWanted)?;
        let at = usize::try_from(rank - first).map_err(|_| Rejected::NotWanted)?;
        if at >= leaf.len() {
            return Err(Rejected::NotWanted);
        }
        let entry = leaf.entry(at);
        let expected = entry.piece_hash(number).ok_or(Rejected::NotWanted)?;
        let len = piece.len() as u64;
        if len != piece_len(entry.len, number) || *hash != expected {
            return Err(Rejected::Digest);
        }
        let mut accepted = Accepted {
            ranks: rank..rank,
            ..Accepted::default()
        };
        let pieces = self.values.get_mut(&rank).ok_or(Rejected::NotWanted)?;
        if pieces.keep(number, piece) {
            accepted.new = true;
            accepted.bytes = len;
            self.bytes += len;
            self.unfinished_values -= u64::from(pieces.missing == 0);
        }
        Ok(accepted)
    }

    fn keep_range(
        &mut self,
        ranks: Range<u64>,
        nodes: Vec<(u64, Received)>,
        skeleton: Skeleton,
    ) -> Result<Accepted, Rejected> {
        let mut accepted = Accepted {
            ranks,
            ..Accepted::default()
        };
        for (rank, received) in nodes {
            match received {
                Received::Node(child) => {
                    let bytes = self.keep_node(rank, &child, &mut accepted);
                    self.count_new(bytes, &mut accepted);
                }
                Received::Pieces(..) if self.has(rank) => {}
                Received::Pieces(head, len, pieces) => {
                    let oversize = self.oversize.entry(rank).or_insert_with(|| Oversize {
                        head,
                        pieces: Pieces::new(len),
                    });
                    let mut bytes = 0;
                    for (number, piece) in pieces {
                        let len = piece.len() as u64;
                        bytes += u64::from(oversize.pieces.keep(number, piece)) * len;
                    }
                    self.count_new(bytes, &mut accepted);
                    self.close_oversize(rank, &mut accepted)?;
                }
            }
        }
        if accepted.new && accepted.unfinished.is_none() {
            self.keep_skeleton(skeleton);
        }
        Ok(accepted)
    }

    fn count_new(&mut self, bytes: u64, accepted: &mut Accepted) {
        accepted.new |= bytes > 0;
        accepted.bytes += bytes;
        self.bytes += bytes;
    }

    /// Decodes and keeps an oversize leaf once all its pieces have arrived.
    fn close_oversize(&mut self, rank: u64, accepted: &mut Accepted) -> Result<(), Rejected> {
        if let Some(offset) = self
            .oversize
            .get(&rank)
            .and_then(|o| o.pieces.first_missing())
        {
            accepted.ranks = rank..rank;
            accepted.unfinished = Some((rank, offset));
        } else if let Some(Oversize { head, pieces }) = self.oversize.remove(&rank) {
            let encoded = pieces.concat_leading();
            let leaf = self.tree.leaf(rank, head, &encoded);
            let (leaf, _) = leaf.inspect_err(|_| self.bytes -= encoded.len() as u64)?;
            self.keep_node(rank, &leaf, accepted);
        }
        Ok(())
    }

    /// Keeps the new leaves of a received node, and returns their encoded size.
    fn keep_node(&mut self, rank: u64, child: &Child, accepted: &mut Accepted) -> u64 {
        let (mut bytes, known) = (0, accepted.wanted.len());
        self.take_over(rank, child, &mut |rank, new| {
            for (within, _, leaf) in Leaves::at(new, 0) {
                bytes += leaf.encoded().len() as u64;
                let large = leaf.large_values();
                (accepted.wanted).extend(large.map(|(at, len)| (rank + within + at, len)));
            }
        });
        for (rank, len) in &accepted.wanted[known..] {
            self.values.insert(*rank, Pieces::new(*len));
            self.unfinished_values += 1;
        }
        bytes
    }
}

/// Returns the node's leaf, or `None` for an inner node.
fn leaf_of(child: &Child) -> Option<&Leaf> {
    match &child.node.kind {
        Kind::Leaf(leaf) => Some(leaf),
        Kind::Inner(_) => None,
    }
}

/// Attaches the received large values to their leaf. A reused node already has its values.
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
    /// Returns everything kept, so that it can be freed incrementally.
    pub(super) fn into_remains(self) -> Remains {
        Remains {
            prefix: Some(self.prefix.into_root(self.tree.salt)),
            nodes: self.nodes.into_values(),
            oversize: self.oversize.into_values(),
            values: self.values.into_values(),
        }
    }
}

/// The contents of an abandoned assembly, waiting to be freed.
#[derive(Debug)]
pub(super) struct Remains {
    prefix: Option<Child>,
    nodes: IntoValues<u64, Child>,
    oversize: IntoValues<u64, Oversize>,
    values: IntoValues<u64, Pieces>,
}

impl Remains {
    /// Returns the next node to be freed.
    pub(super) fn next_node(&mut self) -> Option<Child> {
        self.prefix.take().or_else(|| self.nodes.next())
    }

    /// Frees one value or incomplete leaf. Returns false if none is left.
    pub(super) fn free_one(&mut self) -> bool {
        self.oversize.next().is_some() || self.values.next().is_some()
    }
}
