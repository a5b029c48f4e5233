//! Sketches: a short encoding of one node, for a peer that has most of the node's elements.
//!
//! An *element* is an item of a leaf, or the summary of a child of an inner node. A sketch has a
//! 4-byte fingerprint of each element, and XOR parity over four interleaved stripes of elements.
//! The receiver finds the elements that it has by their fingerprints, and recovers one missing
//! element per stripe from the parity.
//!
//! ```text
//! chunk   = 1 4 n fingerprint{n} (length parity){min(n, 4)} first-key
//! element = item | count bytes hash          (padded with zeros to the length of its stripe)
//! ```
//!
//! Numbers are varints. Only the sketch of a leaf has a first key, which tells the receiver where
//! to look in its own tree.
//!
//! Invariant: a fingerprint is only a hint. The receiver hashes the rebuilt node and compares the
//! result with the full hash that the parent has proven. A collision, a wrong sketch or two missing
//! elements in one stripe therefore cost one more request, for the outline or the items.
//!
//! Rejected alternative: outlines with truncated hashes. The hash of a differing child would be
//! unknown, so nothing could be verified before the last leaf had arrived.
//!
//! A sketch is requested as an outline whose `max_bytes` is `SKETCH_BYTES`, because the released
//! `Part` enum is exhaustive.

use bytes::Bytes;

use super::{
    Tree,
    chunk::VERSION,
    codec::{Reader, put_varint},
    digest::{Hash, Summary},
    leaf::{Entry, Leaf},
    node::Kind,
};
use crate::limits;

/// The chunk kind of a sketch.
pub(super) const SKETCH: u8 = 4;

const STRIPES: usize = 4;

/// The first bytes of a hash.
pub(super) type Fingerprint = [u8; 4];

impl Tree {
    /// Reads the sketch of the node that holds exactly the ranks `start..end`.
    ///
    /// Returns `None` if there is no single such node, if the node is a leaf with a large value, or
    /// if the sketch would exceed its limits. Costs O(log n) and a hash of each item of a leaf.
    pub(crate) fn read_sketch(&self, start: u64, end: u64) -> Option<Bytes> {
        let node = &self.node_of(start, end)?.node;
        let mut sketch = match &node.kind {
            Kind::Inner(inner) if (2..=limits::SKETCH_ELEMENTS).contains(&inner.children.len()) => {
                encode(inner.children.iter().map(|child| {
                    let summary = child.summary();
                    (fingerprint(&summary.hash), encode_summary(&summary))
                }))
            }
            Kind::Leaf(leaf) if is_sketchable(leaf) => {
                let hash = node.hash();
                encode(encoded_items(leaf).map(|item| (item_fingerprint(hash, item), item)))
            }
            _ => return None,
        };
        if let Kind::Leaf(leaf) = &node.kind {
            sketch.extend_from_slice(leaf.key(0));
        }
        (sketch.len() <= limits::SKETCH_BYTES).then(|| sketch.into())
    }
}

/// Returns true if a leaf may travel as a sketch. A large value needs the reply to a range, which
/// tells the session what pieces to fetch.
pub(super) fn is_sketchable(leaf: &Leaf) -> bool {
    (1..=limits::SKETCH_ELEMENTS).contains(&leaf.len())
        && leaf.encoded().len() <= limits::PIECE
        && !leaf.entries().any(|entry| entry.large)
}

fn encode<E: AsRef<[u8]>>(elements: impl Iterator<Item = (Fingerprint, E)>) -> Vec<u8> {
    let mut fingerprints = Vec::new();
    let mut stripes: [Vec<u8>; STRIPES] = Default::default();
    for (at, (fingerprint, element)) in elements.enumerate() {
        fingerprints.push(fingerprint);
        xor(&mut stripes[at % STRIPES], element.as_ref());
    }
    let mut out = vec![VERSION, SKETCH];
    put_varint(&mut out, fingerprints.len() as u64);
    out.extend_from_slice(fingerprints.as_flattened());
    for parity in stripes.iter().take(fingerprints.len()) {
        put_varint(&mut out, parity.len() as u64);
        out.extend_from_slice(parity);
    }
    out
}

fn xor(parity: &mut Vec<u8>, element: &[u8]) {
    if parity.len() < element.len() {
        parity.resize(element.len(), 0);
    }
    for (parity, byte) in parity.iter_mut().zip(element) {
        *parity ^= byte;
    }
}

pub(super) fn fingerprint(hash: &Hash) -> Fingerprint {
    [hash[0], hash[1], hash[2], hash[3]]
}

/// Keyed with the hash of the leaf, so that a collision does not recur in the leaf's next version.
pub(super) fn item_fingerprint(leaf: &Hash, item: &[u8]) -> Fingerprint {
    fingerprint(blake3::keyed_hash(leaf, item).as_bytes())
}

pub(super) fn encode_summary(summary: &Summary) -> Vec<u8> {
    let mut out = Vec::new();
    put_varint(&mut out, summary.count);
    put_varint(&mut out, summary.bytes);
    out.extend_from_slice(&summary.hash);
    out
}

pub(super) fn read_summary(reader: &mut Reader<'_>) -> Option<Summary> {
    Some(Summary {
        count: reader.varint()?,
        bytes: reader.varint()?,
        hash: reader.hash()?,
    })
}

/// Reads the encoding of one item from the front of `reader`.
pub(super) fn read_item<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let mut start = reader.clone();
    Entry::read(reader)?;
    start.take((start.remaining() - reader.remaining()) as u64)
}

/// Returns the encoding of each item of a leaf.
pub(super) fn encoded_items(leaf: &Leaf) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(leaf.encoded());
    std::iter::from_fn(move || read_item(&mut reader))
}

/// A sketch that another peer has sent. Nothing in it is verified.
pub(super) struct Sketch<'a> {
    pub(super) fingerprints: &'a [Fingerprint],
    stripes: Vec<&'a [u8]>,
    pub(super) first_key: &'a [u8],
}

impl<'a> Sketch<'a> {
    /// Parses a sketch without its first two bytes.
    pub(super) fn parse(input: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(input);
        let count = reader.varint()?;
        if count == 0
            || count > limits::SKETCH_ELEMENTS as u64
            || input.len() > limits::SKETCH_BYTES
        {
            return None;
        }
        let (fingerprints, _) = reader
            .take(count * size_of::<Fingerprint>() as u64)?
            .as_chunks();
        let stripes = (0..fingerprints.len().min(STRIPES)).map(|_| {
            let len = reader.varint()?;
            reader.take(len)
        });
        Some(Self {
            fingerprints,
            stripes: stripes.collect::<Option<_>>()?,
            first_key: reader.take(reader.remaining() as u64)?,
        })
    }

    /// Returns the concatenated elements, given those that the receiver has `found`, one option per
    /// fingerprint. `skip` reads past one element.
    ///
    /// Returns `None` if a stripe lacks two elements, or if the result exceeds [`limits::PIECE`].
    pub(super) fn recover<E: AsRef<[u8]>>(
        &self,
        found: &[Option<E>],
        skip: impl Fn(&mut Reader<'_>) -> Option<()>,
    ) -> Option<Vec<u8>> {
        let mut stripes: Vec<_> = self.stripes.iter().map(|it| Some(it.to_vec())).collect();
        for (at, element) in found.iter().enumerate() {
            if let (Some(element), Some(parity)) = (element, &mut stripes[at % STRIPES]) {
                xor(parity, element.as_ref());
            }
        }
        let mut out = Vec::new();
        for (at, element) in found.iter().enumerate() {
            if let Some(element) = element {
                out.extend_from_slice(element.as_ref());
            } else {
                let padded = stripes[at % STRIPES].take()?;
                let mut reader = Reader::new(&padded);
                skip(&mut reader)?;
                out.extend_from_slice(&padded[..padded.len() - reader.remaining()]);
            }
            if out.len() > limits::PIECE {
                return None;
            }
        }
        Some(out)
    }
}
