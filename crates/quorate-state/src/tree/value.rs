//! Values: small ones inside the leaf, large ones as pieces beside it.

use std::{borrow::Cow, fmt, sync::Arc};

use bytes::Bytes;

use super::{
    codec::{MAX_VARINT, write_varint},
    digest::{HASH_LEN, Hash, value_piece_hash},
};
use crate::limits;

/// The pieces of a large value, shared by every tree that holds it.
pub(super) type Pieces = Arc<[Bytes]>;

/// An owned value, independent of any tree.
#[derive(Clone, PartialEq, Eq)]
pub struct Value(Owned);

#[derive(Clone, PartialEq, Eq)]
enum Owned {
    Inline(Bytes),
    Large(Pieces),
}

impl Value {
    pub(super) fn large(pieces: Pieces) -> Self {
        Self(Owned::Large(pieces))
    }

    /// Returns the value's bytes. O(1) for a small value; a large value's pieces are concatenated.
    pub fn into_bytes(self) -> Bytes {
        match self.0 {
            Owned::Inline(bytes) => bytes,
            Owned::Large(pieces) => pieces.concat().into(),
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Owned::Inline(bytes) => bytes.fmt(f),
            Owned::Large(pieces) => write!(f, "{} pieces", pieces.len()),
        }
    }
}

/// A value in the tree.
#[derive(Clone, Copy)]
pub struct ValueRef<'a>(Borrowed<'a>, &'a [u8]);

/// A value and its trailer, to be written.
#[derive(Clone, Copy)]
pub(crate) struct Written<'a> {
    pub(crate) value: &'a [u8],
    /// At most [`limits::TRAILER`] bytes. An empty trailer is not stored.
    pub(crate) trailer: &'a [u8],
}

impl<'a> From<&'a [u8]> for Written<'a> {
    fn from(value: &'a [u8]) -> Self {
        let trailer = &[];
        Self { value, trailer }
    }
}

#[derive(Clone, Copy)]
enum Borrowed<'a> {
    Inline(&'a [u8]),
    Large { len: u64, pieces: &'a Pieces },
}

impl<'a> ValueRef<'a> {
    pub(super) fn inline(bytes: &'a [u8], trailer: &'a [u8]) -> Self {
        Self(Borrowed::Inline(bytes), trailer)
    }

    pub(super) fn large(len: u64, pieces: &'a Pieces, trailer: &'a [u8]) -> Self {
        Self(Borrowed::Large { len, pieces }, trailer)
    }

    /// Returns the item's trailer, which is empty if it has none. Comparisons ignore it.
    pub(crate) fn trailer(&self) -> &'a [u8] {
        self.1
    }

    /// Returns the value's length in bytes.
    pub fn len(&self) -> u64 {
        match self.0 {
            Borrowed::Inline(bytes) => bytes.len() as u64,
            Borrowed::Large { len, .. } => len,
        }
    }

    /// Tells whether the value has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the value as the slices it is made of: one, unless it is large.
    pub fn slices(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (one, many) = match self.0 {
            Borrowed::Inline(bytes) => (Some(bytes), &[][..]),
            Borrowed::Large { pieces, .. } => (None, &pieces[..]),
        };
        one.into_iter().chain(many.iter().map(|piece| &piece[..]))
    }

    /// Returns the value's bytes in one piece; copies those of a large value.
    pub(crate) fn in_one_piece(&self) -> Cow<'a, [u8]> {
        match self.0 {
            Borrowed::Inline(bytes) => Cow::Borrowed(bytes),
            Borrowed::Large { pieces, .. } => Cow::Owned(pieces.concat()),
        }
    }

    /// Copies the value's bytes.
    pub fn to_bytes(&self) -> Bytes {
        match self.0 {
            Borrowed::Inline(bytes) => Bytes::copy_from_slice(bytes),
            Borrowed::Large { pieces, .. } => pieces.concat().into(),
        }
    }

    /// Returns an owned value. A small value is copied, and a large value's pieces are shared.
    pub fn to_value(&self) -> Value {
        match self.0 {
            Borrowed::Inline(bytes) => Value(Owned::Inline(Bytes::copy_from_slice(bytes))),
            Borrowed::Large { pieces, .. } => Value::large(pieces.clone()),
        }
    }

    pub(super) fn pieces(&self) -> Option<&'a Pieces> {
        match self.0 {
            Borrowed::Inline(_) => None,
            Borrowed::Large { pieces, .. } => Some(pieces),
        }
    }
}

impl PartialEq<[u8]> for ValueRef<'_> {
    fn eq(&self, other: &[u8]) -> bool {
        let mut rest = other;
        self.len() == other.len() as u64
            && self.slices().all(|slice| {
                let (head, tail) = rest.split_at(slice.len());
                rest = tail;
                head == slice
            })
    }
}

impl PartialEq for ValueRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self.0, other.0) {
            (Borrowed::Inline(a), Borrowed::Inline(b)) => a == b,
            // Equal lengths are cut into equal pieces.
            (Borrowed::Large { pieces: a, .. }, Borrowed::Large { pieces: b, .. }) => a == b,
            _ => false,
        }
    }
}

impl Eq for ValueRef<'_> {}

impl fmt::Debug for ValueRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Borrowed::Inline(bytes) => Bytes::copy_from_slice(bytes).fmt(f),
            Borrowed::Large { len, .. } => write!(f, "{len} bytes in pieces"),
        }
    }
}

/// An item prepared for insertion into a leaf, as the parts of its encoding.
///
/// An item is `varint(key length) varint(value length * 2 + flag) key body`, where the body is the
/// value or, for a large one, the hashes of its pieces. Without a trailer, the flag says whether
/// the value is large. With a trailer the flag is inverted, and the trailer follows the body after
/// one byte for its length. Items without trailers thus have the same bytes in both formats.
pub(super) struct Draft<'a> {
    head: [u8; 2 * MAX_VARINT],
    head_len: usize,
    pub(super) key: &'a [u8],
    value: &'a [u8],
    trailer: &'a [u8],
    trailer_len: Option<u8>,
    hashes: Vec<u8>,
    pieces: Option<Pieces>,
}

impl<'a> Draft<'a> {
    /// Prepares an item; a large value is cut, copied and hashed here.
    pub(super) fn new(key: &'a [u8], Written { value, trailer }: Written<'a>) -> Self {
        assert!(trailer.len() <= limits::TRAILER);
        let large = value.len() as u64 > limits::INLINE_VALUE;
        let trailer_len = (!trailer.is_empty()).then_some(trailer.len() as u8);
        let mut head = [0; 2 * MAX_VARINT];
        let mut head_len = write_varint(&mut head, key.len() as u64);
        let tagged = ((value.len() as u64) << 1) | u64::from(large != trailer_len.is_some());
        head_len += write_varint(&mut head[head_len..], tagged);
        let mut draft = Self {
            head,
            head_len,
            key,
            value,
            trailer,
            trailer_len,
            hashes: Vec::new(),
            pieces: None,
        };
        if large {
            let pieces: Pieces = value
                .chunks(limits::PIECE)
                .map(Bytes::copy_from_slice)
                .collect();
            draft.hashes.reserve_exact(pieces.len() * HASH_LEN);
            for piece in pieces.iter() {
                draft.hashes.extend_from_slice(&value_piece_hash(piece));
            }
            draft.pieces = Some(pieces);
        }
        draft
    }

    pub(super) fn parts(&self) -> [&[u8]; 5] {
        let body = match self.pieces {
            Some(_) => &self.hashes,
            None => self.value,
        };
        let (head, trailer_len) = (&self.head[..self.head_len], self.trailer_len.as_slice());
        [head, self.key, body, trailer_len, self.trailer]
    }

    /// Bytes of key, value and trailer.
    pub(super) fn bytes(&self) -> u64 {
        (self.key.len() + self.value.len() + self.trailer.len()) as u64
    }

    pub(super) fn into_pieces(self) -> Option<Pieces> {
        self.pieces
    }
}

/// How many pieces a large value of `len` bytes has.
pub(super) fn piece_count(len: u64) -> u64 {
    len.div_ceil(limits::PIECE as u64)
}

/// The length of piece `number` of a value of `len` bytes.
pub(super) fn piece_len(len: u64, number: u64) -> u64 {
    let start = number.saturating_mul(limits::PIECE as u64);
    len.saturating_sub(start).min(limits::PIECE as u64)
}

/// Returns hash `number` of a concatenated list of hashes, if it exists.
pub(super) fn nth_hash(hashes: &[u8], number: u64) -> Option<Hash> {
    let start = usize::try_from(number).ok()?.checked_mul(HASH_LEN)?;
    hashes
        .get(start..start.checked_add(HASH_LEN)?)?
        .try_into()
        .ok()
}
