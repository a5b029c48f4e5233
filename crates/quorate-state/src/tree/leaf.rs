//! Leaves: items in key order, packed in their canonical encoding.

use super::{
    codec::Reader,
    digest::{HASH_LEN, Hash},
    edit::Last,
    packed::Packed,
    search::Hint,
    value::{Draft, Pieces, ValueRef, Written, nth_hash, piece_count},
};
use crate::limits;

#[derive(Clone, Default, Debug)]
pub(super) struct Leaf {
    items: Packed,
    /// The large values, in the order of their items.
    large: Box<[Pieces]>,
    /// Bytes of all keys, values and trailers, large values included.
    bytes: u64,
    pub(super) hint: Hint,
}

/// A decoded view of one item.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) key: &'a [u8],
    /// The length of the value.
    pub(super) len: u64,
    pub(super) large: bool,
    /// The value, or the hashes of its pieces.
    pub(super) body: &'a [u8],
    pub(super) trailer: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Reads one item from the front of `reader`. Refuses any encoding that is not canonical.
    #[inline]
    pub(super) fn read(reader: &mut Reader<'a>) -> Option<Self> {
        let key_len = reader.varint()?;
        let tagged = reader.varint()?;
        let len = tagged >> 1;
        let large = len > limits::INLINE_VALUE;
        if key_len > limits::KEY as u64 || len > limits::VALUE {
            return None;
        }
        let key = reader.take(key_len)?;
        let body = if large {
            reader.take(piece_count(len) * HASH_LEN as u64)?
        } else {
            reader.take(len)?
        };
        let trailer = if large == (tagged & 1 == 1) {
            &[]
        } else {
            let is_valid = |len: &u8| (1..=limits::TRAILER).contains(&usize::from(*len));
            let len = reader.byte().filter(is_valid)?;
            reader.take(len.into())?
        };
        Some(Self {
            key,
            len,
            large,
            body,
            trailer,
        })
    }

    #[inline]
    fn of(encoded: &'a [u8]) -> Self {
        Self::read(&mut Reader::new(encoded)).expect("a leaf holds only items that it encoded")
    }

    /// Reads only the key, for searches.
    #[inline(always)]
    fn key_of(encoded: &'a [u8]) -> &'a [u8] {
        match encoded {
            [len @ 0..0x80, 0..0x80, rest @ ..] | [len @ 0..0x80, _, 0..0x80, rest @ ..] => {
                &rest[..usize::from(*len)]
            }
            _ => Self::key_of_long(encoded),
        }
    }

    /// As [`Self::key_of`], for a key of 128 bytes or more, or a value of 8 KiB or more.
    #[inline(never)]
    fn key_of_long(encoded: &'a [u8]) -> &'a [u8] {
        let mut reader = Reader::new(encoded);
        let key = reader.varint().and_then(|len| {
            reader.pass_varint()?;
            reader.take(len)
        });
        key.expect("a leaf holds only items that it encoded")
    }

    pub(super) fn bytes(&self) -> u64 {
        (self.key.len() + self.trailer.len()) as u64 + self.len
    }

    /// Returns the hash of piece `number` of the value, if the value is large and has that piece.
    pub(super) fn piece_hash(&self, number: u64) -> Option<Hash> {
        self.large.then(|| nth_hash(self.body, number))?
    }
}

impl Leaf {
    /// Decodes a leaf. The caller attaches any large values later, with `set_large`.
    ///
    /// Refuses unordered keys, non-canonical encodings and trailing bytes. Costs one pass.
    pub(super) fn decode(encoded: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(encoded);
        let mut lengths = Vec::with_capacity(4 * super::MEAN_FANOUT as usize);
        let mut bytes = 0_u64;
        let mut last: Option<&[u8]> = None;
        while !reader.is_empty() {
            let before = reader.remaining();
            let entry = Entry::read(&mut reader)?;
            if last.is_some_and(|last| last >= entry.key) {
                return None;
            }
            last = Some(entry.key);
            bytes = bytes.checked_add(entry.bytes())?;
            lengths.push(before - reader.remaining());
        }
        Some(Self {
            items: Packed::from_parts(encoded.to_vec(), &lengths),
            bytes,
            ..Self::default()
        })
    }

    /// Puts the large values in place, in the order of their items.
    pub(super) fn set_large(&mut self, large: Vec<Pieces>) {
        self.large = large.into();
    }

    fn edit_large<T>(&mut self, edit: impl FnOnce(&mut Vec<Pieces>) -> T) -> T {
        let mut large = std::mem::take(&mut self.large).into_vec();
        let result = edit(&mut large);
        self.large = large.into();
        result
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The canonical encoding of all items.
    pub(super) fn encoded(&self) -> &[u8] {
        self.items.data()
    }

    pub(super) fn overhead(&self) -> usize {
        self.items.overhead() + size_of_val(&*self.large)
    }

    #[inline]
    pub(super) fn entry(&self, at: usize) -> Entry<'_> {
        Entry::of(self.items.get(at))
    }

    /// Returns the encoding of the item at position `at`.
    pub(super) fn encoded_item(&self, at: usize) -> &[u8] {
        self.items.get(at)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.items.iter().map(Entry::of)
    }

    pub(super) fn key(&self, at: usize) -> &[u8] {
        Entry::key_of(self.items.get(at))
    }

    /// Returns the position of `key`, or else the position at which to insert it.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let next = self.hint.get().map(|at| at + 1);
        self.items.search(next, key, |item| Entry::key_of(item))
    }

    /// Returns the position and the length of each large value. O(1) for a small leaf.
    pub(super) fn large_values(&self) -> impl Iterator<Item = (u64, u64)> {
        let searched = if self.bytes > limits::INLINE_VALUE {
            self.len()
        } else {
            0
        };
        let entries = (0..).zip(self.entries().take(searched));
        entries.filter_map(|(at, entry)| entry.large.then_some((at, entry.len)))
    }

    /// The large values, in the order of their items.
    pub(super) fn large(&self) -> &[Pieces] {
        &self.large
    }

    /// How many large values lie before position `at`.
    pub(super) fn large_before(&self, at: usize) -> usize {
        if self.large.is_empty() {
            0
        } else {
            self.items
                .iter()
                .take(at)
                .filter(|item| Entry::of(item).large)
                .count()
        }
    }

    #[inline]
    pub(super) fn value(&self, at: usize) -> ValueRef<'_> {
        let entry = self.entry(at);
        let before = if entry.large {
            self.large_before(at)
        } else {
            0
        };
        self.value_of(entry, before)
    }

    /// Returns the value of `entry`. `before` is the number of large values that precede it.
    pub(super) fn value_of<'a>(&'a self, entry: Entry<'a>, before: usize) -> ValueRef<'a> {
        if entry.large {
            ValueRef::large(entry.len, &self.large[before], entry.trailer)
        } else {
            ValueRef::inline(entry.body, entry.trailer)
        }
    }

    pub(super) fn insert(&mut self, at: usize, draft: Draft<'_>) {
        let before = self.large_before(at);
        self.bytes += draft.bytes();
        self.items.insert(at, &draft.parts());
        if let Some(pieces) = draft.into_pieces() {
            self.edit_large(|large| large.insert(before, pieces));
        }
    }

    /// Overwrites the item at `at`, whose value must be inline. The value and the trailer must keep
    /// their lengths.
    #[inline]
    pub(super) fn overwrite(&mut self, at: usize, Written { value, trailer }: Written<'_>) {
        let item = self.items.get_mut(at);
        let (rest, old) = item.split_at_mut(item.len() - trailer.len());
        old.copy_from_slice(trailer);
        let end = rest.len() - usize::from(!trailer.is_empty());
        rest[end - value.len()..end].copy_from_slice(value);
    }

    /// Replaces the item at `at`.
    pub(super) fn replace(&mut self, at: usize, draft: Draft<'_>) {
        let before = self.large_before(at);
        let old = self.entry(at);
        let (was_large, bytes) = (old.large, old.bytes());
        if was_large {
            self.edit_large(|large| large.remove(before));
        }
        self.bytes = self.bytes - bytes + draft.bytes();
        self.items.replace(at, &draft.parts());
        if let Some(pieces) = draft.into_pieces() {
            self.edit_large(|large| large.insert(before, pieces));
        }
    }

    /// Removes the item at `at`, after passing its value to `last`.
    pub(super) fn remove(&mut self, at: usize, last: Last<'_>) {
        let entry = self.entry(at);
        let (large, bytes) = (entry.large, entry.bytes());
        last(self.value_of(entry, self.large_before(at)));
        if large {
            let before = self.large_before(at);
            self.edit_large(|large| large.remove(before));
        }
        self.bytes -= bytes;
        self.items.remove(at);
    }

    /// Cuts off the items from position `at` on.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let before = self.large_before(at);
        let large = self.edit_large(|large| large.split_off(before)).into();
        let items = self.items.split_off(at);
        let bytes = items.iter().map(|item| Entry::of(item).bytes()).sum();
        self.bytes -= bytes;
        Self {
            items,
            large,
            bytes,
            hint: Hint::default(),
        }
    }

    pub(super) fn append(&mut self, other: Self) {
        self.items.append(&other.items);
        self.edit_large(|large| large.extend(other.large));
        self.bytes += other.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &[u8], tagged: u8, body: &[u8]) -> Vec<u8> {
        [&[key.len() as u8, tagged][..], key, body].concat()
    }

    #[test]
    fn only_what_a_leaf_would_write_is_read() {
        let (a, b) = (item(b"a", 2, b"1"), item(b"b", 4, b"22"));
        let good = [&a[..], &b].concat();
        let leaf = Leaf::decode(&good).unwrap();
        assert_eq!((leaf.len(), leaf.bytes()), (2, 5));
        assert_eq!(leaf.encoded(), good);
        assert_eq!(Leaf::decode(&[]).unwrap().len(), 0);

        let long = vec![0; limits::INLINE_VALUE as usize + 1];
        let long_tag = [0x82, 0x80, 0x04];
        let key_len = [0x81, 0x40];
        for (bad, why) in [
            ([&b[..], &a].concat(), "keys out of order"),
            ([&a[..], &a].concat(), "a key twice"),
            (good[..good.len() - 1].to_vec(), "cut short"),
            ([&good[..], &[0]].concat(), "something left over"),
            (item(b"a", 3, &[0; HASH_LEN]), "a small value in pieces"),
            (item(b"a", 3, b"1"), "a missing trailer"),
            (item(b"a", 3, b"1\0"), "an empty trailer"),
            (item(b"a", 3, b"1\x02t"), "a short trailer"),
            (item(b"a", 3, &[128; 130]), "a long trailer"),
            (
                [&[1][..], &long_tag, b"a", &long].concat(),
                "a large one inside",
            ),
            ([&[1, 0x82, 0][..], b"a", b"1"].concat(), "a longer form"),
            (
                [&key_len[..], &[0], &long[..limits::KEY + 1]].concat(),
                "a long key",
            ),
        ] {
            assert!(Leaf::decode(&bad).is_none(), "{why}");
        }
        let leaf = Leaf::decode(&item(b"a", 3, b"1\x02tt")).unwrap();
        let entry = leaf.entry(0);
        assert_eq!((entry.body, entry.trailer), (&b"1"[..], &b"tt"[..]));
        assert_eq!(leaf.bytes(), 4);
        // The same large value as it should be.
        let tag = [0x83, 0x80, 0x04];
        let large = [&[1][..], &tag, b"a", &[0; HASH_LEN]].concat();
        assert_eq!(
            Leaf::decode(&large).unwrap().entry(0).len,
            long.len() as u64
        );
    }
}
