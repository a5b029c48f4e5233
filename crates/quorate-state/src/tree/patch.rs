//! Fingerprints and single items, from which a peer rebuilds a leaf of which it has most items.
//!
//! ```text
//! chunk        = record+
//! record       = 1 5 rank n key key fingerprint{n}     (a leaf, with its first and last key)
//!              | 1 6 rank n item{n}                    (consecutive items)
//! key          = length bytes
//! ```
//!
//! Numbers are varints, and an item has its encoding in a leaf. Each record is complete in itself,
//! so a provider answers a request for many ranges by concatenating their reads.
//!
//! Invariant: both kinds are only hints. The receiver hashes the rebuilt leaf and compares the
//! result with the hash that an outline has proven. A collision or a lie therefore costs one more
//! request, for the whole leaf.
//!
//! A [sketch](super::sketch) saves a round trip, but costs four items for one change, and fails if
//! a leaf has many. It remains for inner nodes, and for providers that lack these records.

use bytes::Bytes;

use super::{
    Tree,
    chunk::{Leaves, VERSION},
    codec::{Reader, put_varint},
    digest::Hash,
    sketch::{encoded_items, item_fingerprint, read_item},
};
use crate::limits;

const FINGERPRINTS: u8 = 5;
const ITEMS: u8 = 6;

/// A fingerprint of an item. Among a hundred candidates, one changed item in 160,000 collides.
pub(super) type ShortFingerprint = [u8; 3];

pub(super) fn short_fingerprint(leaf: &Hash, item: &[u8]) -> ShortFingerprint {
    let [first, second, third, _] = item_fingerprint(leaf, item);
    [first, second, third]
}

/// Returns true if `chunk` claims to hold single items.
pub(crate) fn has_items(chunk: &[u8]) -> bool {
    chunk.starts_with(&[VERSION, ITEMS])
}

impl Tree {
    /// Reads the fingerprints of the leaves that hold the ranks `start..end`, until they take
    /// `max_bytes` or have cost as much hashing as the largest chunk.
    ///
    /// Returns `None` if the first leaf does not exist or has too many items.
    pub(crate) fn read_fingerprints(&self, start: u64, end: u64, max_bytes: u64) -> Option<Bytes> {
        let (mut out, mut hashed) = (Vec::new(), 0);
        for (rank, child, leaf) in Leaves::at(&self.root, start) {
            if rank >= end || !(1..=limits::SKETCH_ELEMENTS).contains(&leaf.len()) {
                break;
            }
            put_head(&mut out, FINGERPRINTS, rank, child.count);
            for key in [leaf.key(0), leaf.key(leaf.len() - 1)] {
                put_varint(&mut out, key.len() as u64);
                out.extend_from_slice(key);
            }
            let hash = child.node.hash();
            out.extend(encoded_items(leaf).flat_map(|item| short_fingerprint(hash, item)));
            hashed += leaf.encoded().len() as u64;
            if out.len() as u64 >= max_bytes || hashed >= limits::CHUNK_BYTES {
                break;
            }
        }
        (!out.is_empty()).then(|| out.into())
    }

    /// Reads the items at the ranks `start..end`, until they take `max_bytes`. Returns their number
    /// too, or `None` if the first does not exist.
    pub(crate) fn read_items(&self, start: u64, end: u64, max_bytes: u64) -> Option<(Bytes, u64)> {
        let ranked = Leaves::at(&self.root, start)
            .flat_map(|(rank, _, leaf)| (rank..).zip(encoded_items(leaf)))
            .skip_while(|(rank, _)| *rank < start)
            .take_while(|(rank, _)| *rank < end);
        let (mut items, mut bytes) = (Vec::new(), 0);
        for (_, item) in ranked {
            items.push(item);
            bytes += item.len();
            if bytes as u64 >= max_bytes.min(limits::CHUNK_BYTES) {
                break;
            }
        }
        let (mut out, count) = (Vec::with_capacity(bytes + 24), items.len() as u64);
        put_head(&mut out, ITEMS, start, count);
        for item in items {
            out.extend_from_slice(item);
        }
        (count > 0).then(|| (out.into(), count))
    }
}

fn put_head(out: &mut Vec<u8>, kind: u8, rank: u64, count: u64) {
    out.extend([VERSION, kind]);
    put_varint(out, rank);
    put_varint(out, count);
}

/// Reads the head of a record of `kind`, and returns its range of ranks.
fn read_head(reader: &mut Reader<'_>, kind: u8) -> Option<(u64, u64)> {
    let is_expected = reader.take(2)? == [VERSION, kind];
    let start = reader.varint()?;
    let end = start.checked_add(reader.varint()?)?;
    is_expected.then_some((start, end))
}

/// The fingerprints of one leaf, as another peer has sent them. Nothing in them is verified.
pub(super) struct Fingerprints<'a> {
    pub(super) ranks: (u64, u64),
    pub(super) first_key: &'a [u8],
    pub(super) last_key: &'a [u8],
    pub(super) items: &'a [ShortFingerprint],
}

/// Returns the leaves of a chunk of fingerprints, up to the first malformed record.
pub(super) fn parse_fingerprints(chunk: &[u8]) -> impl Iterator<Item = Fingerprints<'_>> {
    let mut reader = Reader::new(chunk);
    std::iter::from_fn(move || {
        let (start, end) = read_head(&mut reader, FINGERPRINTS)?;
        let mut key = || reader.varint().and_then(|length| reader.take(length));
        let (first_key, last_key) = (key()?, key()?);
        let bytes = (end - start).checked_mul(size_of::<ShortFingerprint>() as u64)?;
        let (items, _) = reader.take(bytes)?.as_chunks();
        Some(Fingerprints {
            ranks: (start, end),
            first_key,
            last_key,
            items,
        })
    })
}

/// Returns the encoded items of a chunk with their ranks, up to the first malformed one.
pub(super) fn parse_items(chunk: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let mut reader = Reader::new(chunk);
    let mut ranks = 0..0;
    std::iter::from_fn(move || {
        if ranks.is_empty() {
            let (start, end) = read_head(&mut reader, ITEMS)?;
            ranks = start..end;
        }
        Some((ranks.next()?, read_item(&mut reader)?))
    })
}
