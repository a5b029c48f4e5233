//! Key ranges of a map, and pages of their items.
//!
//! Key encodings preserve order, so every prefix and bound reduces to one half-open interval of
//! encoded keys. A page ends with the key to continue at and not with an offset, because an offset
//! would skip or repeat items when the map changes between two pages.

use std::{fmt, marker::PhantomData, sync::Arc};

use quorate_core::Cursor;
use quorate_state::{
    collections::{Key, Lookup, RawRange, decode_key, encode_lookup},
    tree::ValueRef,
};
use serde::de::DeserializeOwned;

use super::{
    query::{ReadError, undecodable},
    snapshot::Snapshot,
};
use crate::limits::PAGE_BYTES;
use crate::model::application::typed_values;

/// A range of keys and the direction in which to read it.
///
/// Prefixes and bounds intersect, in any order. Contradictory bounds give an empty range.
///
/// ```
/// use quorate::KeyRange;
///
/// let users = KeyRange::<String>::all().prefix("user/");
/// let newest_first = KeyRange::<u64>::all().at_least(&100).less_than(&200).reverse();
/// // All keys whose first part is exactly "ann".
/// let of_ann = KeyRange::<(String, String)>::all().prefix(&("ann".to_owned(), String::new()));
/// ```
pub struct KeyRange<K> {
    bounds: Bounds,
    /// The argument of `start_at`. It is kept apart because its meaning depends on the direction.
    first: Option<Vec<u8>>,
    key: PhantomData<fn() -> K>,
}

/// Consecutive items of a [`KeyRange`], read at one cursor.
///
/// A page has fewer items than requested if the range ends, or if the next item would take it over
/// [`PAGE_BYTES`]. The byte limit never leaves a page empty. Only `next` tells whether more follow.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Page<K, V> {
    /// The cursor of the state that was read. [`crate::Map::changes`] can continue from it.
    pub cursor: Cursor,
    /// The items, in the range's direction.
    pub items: Vec<(K, V)>,
    /// The first key of the next page, for [`KeyRange::start_at`]; `None` on the last page.
    pub next: Option<K>,
}

impl<K> KeyRange<K> {
    /// Returns the range of all keys, in ascending order.
    pub fn all() -> Self {
        Self {
            bounds: Bounds::default(),
            first: None,
            key: PhantomData,
        }
    }

    /// Keeps the keys that begin with `prefix`.
    ///
    /// The prefix applies to a text or byte string at the end of the key. All other parts of the
    /// key, and keys of fixed size such as integers, must be equal.
    #[must_use]
    pub fn prefix<Q: Lookup<K> + ?Sized>(mut self, prefix: &Q) -> Self {
        let prefix = encode_lookup(prefix);
        if let Some(last) = prefix.iter().rposition(|byte| *byte != u8::MAX) {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            self.bounds.lower_end(end);
        }
        self.bounds.raise_start(prefix);
        self
    }

    /// Keeps the keys that are greater than or equal to `key`.
    #[must_use]
    pub fn at_least<Q: Lookup<K> + ?Sized>(mut self, key: &Q) -> Self {
        self.bounds.raise_start(encode_lookup(key));
        self
    }

    /// Keeps the keys that are greater than `key`.
    #[must_use]
    pub fn greater_than<Q: Lookup<K> + ?Sized>(mut self, key: &Q) -> Self {
        self.bounds.raise_start(successor(encode_lookup(key)));
        self
    }

    /// Keeps the keys that are less than or equal to `key`.
    #[must_use]
    pub fn at_most<Q: Lookup<K> + ?Sized>(mut self, key: &Q) -> Self {
        self.bounds.lower_end(successor(encode_lookup(key)));
        self
    }

    /// Keeps the keys that are less than `key`.
    #[must_use]
    pub fn less_than<Q: Lookup<K> + ?Sized>(mut self, key: &Q) -> Self {
        self.bounds.lower_end(encode_lookup(key));
        self
    }

    /// Reads the range in descending order.
    #[must_use]
    pub fn reverse(mut self) -> Self {
        self.bounds.reverse = true;
        self
    }

    /// Skips the keys that come before `key` in the range's direction. Pass [`Page::next`] to get
    /// the next page. A second call replaces the first.
    #[must_use]
    pub fn start_at<Q: Lookup<K> + ?Sized>(mut self, key: &Q) -> Self {
        self.first = Some(encode_lookup(key));
        self
    }

    /// Returns true if `key` is in the range.
    pub fn contains<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> bool {
        let (bounds, key) = (self.bounds(), encode_lookup(key));
        bounds.start <= key && bounds.end.is_none_or(|end| key < end)
    }

    pub(crate) fn from_raw(raw: &RawRange<'_>) -> Self {
        let mut range = Self::all();
        range.bounds.start = raw.start.0.to_vec();
        range.bounds.end = raw.end.map(|end| end.0.to_vec());
        range
    }

    pub(crate) fn bounds(&self) -> Bounds {
        match &self.first {
            Some(first) => self.bounds.clone().starting_at(first.clone()),
            None => self.bounds.clone(),
        }
    }
}

impl<K> Clone for KeyRange<K> {
    fn clone(&self) -> Self {
        Self {
            bounds: self.bounds.clone(),
            first: self.first.clone(),
            key: PhantomData,
        }
    }
}

impl<K> PartialEq for KeyRange<K> {
    fn eq(&self, other: &Self) -> bool {
        self.bounds() == other.bounds()
    }
}

impl<K> Eq for KeyRange<K> {}

impl<K> fmt::Debug for KeyRange<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyRange").field(&self.bounds()).finish()
    }
}

/// The arguments of [`crate::Map::page`].
#[derive(Debug)]
pub(crate) struct PageQuery {
    pub(crate) map: Arc<str>,
    pub(crate) bounds: Bounds,
    pub(crate) limit: usize,
}

/// A half-open interval of encoded keys, with a direction.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Bounds {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Option<Vec<u8>>,
    pub(crate) reverse: bool,
}

/// Decoded items, and the encoded key of the item that follows them.
type DecodedPage<K, V> = (Vec<Result<(K, V), ReadError>>, Option<Vec<u8>>);

impl Bounds {
    /// Drops the keys that come before `first` in the direction of reading.
    pub(crate) fn starting_at(mut self, first: Vec<u8>) -> Self {
        if self.reverse {
            self.lower_end(successor(first));
        } else {
            self.raise_start(first);
        }
        self
    }

    /// Drops the keys that come after `last` in the direction of reading.
    pub(crate) fn ending_at(mut self, last: Vec<u8>) -> Self {
        if self.reverse {
            self.raise_start(last);
        } else {
            self.lower_end(successor(last));
        }
        self
    }

    /// Drops the keys after the item at the position `last`, if `map` has so many; O(`last`).
    pub(crate) fn up_to_item(self, snapshot: &Snapshot, map: &str, last: usize) -> Self {
        let (start, end) = (&self.start, self.end.as_deref());
        let item = match snapshot.map(map) {
            Some(map) if map.count(start, end) <= last as u64 => None,
            Some(map) if self.reverse => map.range_rev(start, end).nth(last),
            Some(map) => map.range(start, end).nth(last),
            None => None,
        };
        match item.map(|(key, _)| key.to_vec()) {
            Some(key) => self.ending_at(key),
            None => self,
        }
    }

    pub(crate) fn raw(&self) -> RawRange<'_> {
        RawRange::new(&self.start, self.end.as_deref())
    }

    pub(crate) fn page<K: Key, V: DeserializeOwned>(
        &self,
        snapshot: &Snapshot,
        map: &str,
        limit: usize,
    ) -> Result<Page<K, V>, ReadError> {
        let (items, next) = self.scan(snapshot, map, limit);
        Ok(Page {
            cursor: snapshot.cursor(),
            items: items.into_iter().collect::<Result<_, _>>()?,
            next: next.as_deref().map(typed_key).transpose()?,
        })
    }

    /// Reads up to `limit` items and up to [`PAGE_BYTES`].
    pub(crate) fn scan<K: Key, V: DeserializeOwned>(
        &self,
        snapshot: &Snapshot,
        map: &str,
        limit: usize,
    ) -> DecodedPage<K, V> {
        let (start, end) = (&self.start, self.end.as_deref());
        match snapshot.map(map) {
            Some(map) if self.reverse => take(map.range_rev(start, end), limit),
            Some(map) => take(map.range(start, end), limit),
            None => (Vec::new(), None),
        }
    }

    fn raise_start(&mut self, start: Vec<u8>) {
        if start > self.start {
            self.start = start;
        }
    }

    fn lower_end(&mut self, end: Vec<u8>) {
        if self.end.as_ref().is_none_or(|current| end < *current) {
            self.end = Some(end);
        }
    }
}

fn take<'a, K: Key, V: DeserializeOwned>(
    stored: impl Iterator<Item = (&'a [u8], ValueRef<'a>)>,
    limit: usize,
) -> DecodedPage<K, V> {
    let (mut items, mut bytes) = (Vec::new(), 0);
    for (key, value) in stored {
        bytes += key.len() as u64 + value.len();
        if items.len() == limit || (bytes > PAGE_BYTES as u64 && !items.is_empty()) {
            return (items, Some(key.to_vec()));
        }
        let value = typed_values::decode(&value.to_bytes()).map_err(undecodable);
        items.push(typed_key(key).and_then(|key| Ok((key, value?))));
    }
    (items, None)
}

fn typed_key<K: Key>(key: &[u8]) -> Result<K, ReadError> {
    decode_key(key).ok_or_else(|| undecodable("the stored key has a different type"))
}

/// Returns the smallest byte string that is greater than `key`.
fn successor(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use quorate_state::{
        ApplyContext,
        collections::{Kind, encode_key, encode_value, prefix},
        tree::{Salt, Tree},
    };

    use super::*;

    /// Stores `items` in the map "m", and in its neighbours in the tree, which no range may reach.
    fn snapshot<K: Key, V: serde::Serialize>(items: &BTreeMap<K, V>) -> Snapshot {
        let mut tree = Tree::new(Salt([3; 32]));
        let mut cx = ApplyContext::new(&mut tree, Cursor::ZERO, 1, None);
        for map in ["l", "m", "n"] {
            for (key, value) in items {
                let key = [prefix(Kind::Map, map).unwrap(), encode_key(key)].concat();
                cx.put(&key, &encode_value(value).unwrap()).unwrap();
            }
        }
        Snapshot::new(Cursor::ZERO, tree)
    }

    /// Short keys made of the bytes that the key encoding treats specially.
    fn key(longest: usize) -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(vec![0, 1, 7, 254, 255]), 0..=longest)
    }

    proptest! {
        #[test]
        fn pages_and_iterators_agree_with_a_btree_map(
            mut model in prop::collection::btree_map(key(4), any::<u8>(), 0..200),
            conditions in prop::collection::vec((0..5, key(2)), 0..3),
            reverse: bool,
            limit in 1..70_usize,
        ) {
            let snapshot = snapshot(&model);
            let mut range = KeyRange::<Vec<u8>>::all();
            for (kind, bound) in &conditions {
                range = match kind {
                    0 => range.prefix(bound),
                    1 => range.at_least(bound),
                    2 => range.greater_than(bound),
                    3 => range.at_most(bound),
                    _ => range.less_than(bound),
                };
                model.retain(|key, _| match kind {
                    0 => key.starts_with(bound),
                    1 => key >= bound,
                    2 => key > bound,
                    3 => key <= bound,
                    _ => key < bound,
                });
            }
            let mut expected: Vec<_> = model.into_iter().collect();
            if reverse {
                range = range.reverse();
                expected.reverse();
            }
            let iterated: Result<Vec<(_, u8)>, _> = snapshot.range("m", &range).collect();
            prop_assert_eq!(&iterated.unwrap(), &expected);

            let mut rest = &expected[..];
            loop {
                let page = snapshot.page::<_, u8>("m", &range, limit).unwrap();
                let items;
                (items, rest) = rest.split_at(limit.min(rest.len()));
                prop_assert_eq!(&page.items, items);
                prop_assert_eq!(page.next.as_ref(), rest.first().map(|(key, _)| key));
                let Some(next) = page.next else { break };
                range = range.start_at(&next);
            }
        }
    }

    #[test]
    fn a_page_ends_at_the_byte_limit_but_is_never_empty() {
        let sizes = [
            PAGE_BYTES / 3,
            PAGE_BYTES / 3,
            PAGE_BYTES / 2,
            PAGE_BYTES + 1,
            1,
        ];
        let items = (0_u8..).zip(sizes.map(|size| "v".repeat(size))).collect();
        let snapshot = snapshot(&items);
        for (first, len, next) in [
            (0, 2, Some(2)),
            (2, 1, Some(3)),
            (3, 1, Some(4)),
            (4, 1, None),
        ] {
            let range = KeyRange::<u8>::all().start_at(&first);
            let page = snapshot.page::<_, String>("m", &range, usize::MAX).unwrap();
            assert_eq!((page.items.len(), page.next), (len, next));
        }
        let backwards = snapshot.range::<u8, String>("m", &KeyRange::all().reverse());
        assert!(backwards.map(Result::unwrap).eq(items.into_iter().rev()));
    }

    #[test]
    fn a_prefix_of_a_tuple_matches_the_first_part_exactly() {
        let keys = [("an", "z"), ("ann", ""), ("ann", "x"), ("anna", "a")];
        let keys = keys.map(|(user, item)| (user.to_owned(), item.to_owned()));
        let snapshot = snapshot(&keys.iter().cloned().map(|key| (key, ())).collect());
        let range = KeyRange::<(String, String)>::all().prefix(&keys[1]);
        let page = snapshot.page::<_, ()>("m", &range, 10).unwrap();
        assert!(page.items.iter().map(|(key, ())| key).eq(&keys[1..3]));
    }

    #[test]
    fn an_undecodable_value_fails_the_page_but_not_the_rest_of_an_iteration() {
        let snapshot = snapshot(&BTreeMap::from([(1_u8, 0_u8), (2, 9), (3, 1)]));
        let page = snapshot.page::<u8, bool>("m", &KeyRange::all(), 10);
        assert!(matches!(page, Err(ReadError::Decoding { .. })));
        let items: Vec<_> = snapshot.iter::<u8, bool>("m").map(Result::ok).collect();
        assert_eq!(items, [Some((1, false)), None, Some((3, true))]);
    }
}
