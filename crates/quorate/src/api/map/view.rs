//! The read side of a map: its view at one cursor, its entries and its events.

use quorate_state::collections::{
    self, Cause, Event, Key, Kind, Lookup, Metadata, Revision, encode_key, encode_lookup,
    lease::{self, ItemExpiry, LeaseId},
};
use serde::de::DeserializeOwned;

use crate::{
    api::collection::{
        codec::{self, Mistyped},
        source::Part,
        view,
    },
    model::{
        query::ReadError,
        range::{KeyRange, Page},
        snapshot::MapIter,
    },
};

view! {
    /// A [`crate::Map`] at one cursor. An item of other types is a [`ReadError::Decoding`].
    MapView<K, V>
}

/// A map's value, with what the map records about its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Entry<V> {
    /// The value.
    pub value: V,
    /// The write that created the key, or `None` if that was before the group's upgrade to state
    /// machine version 2.
    pub created: Option<Revision>,
    /// The last write of the key, or `None` if that was before the upgrade.
    pub modified: Option<Revision>,
    /// The lease whose end removes the key.
    pub lease: Option<LeaseId>,
    /// Whether the key has a TTL of its own; see [`MapView::expiry`].
    pub has_ttl: bool,
}

/// One change of a [`crate::Map`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum MapEvent<K, V> {
    /// The key was inserted or has a new value.
    Inserted {
        /// The key.
        key: K,
        /// The new value.
        value: V,
    },
    /// A write removed the key.
    Removed {
        /// The key.
        key: K,
    },
    /// The key was removed because its TTL or its lease ended.
    Expired {
        /// The key.
        key: K,
    },
    /// All keys in the range were removed, too many to report one by one; see
    /// [`crate::limits::REPORTED_REMOVALS`].
    RangeRemoved {
        /// The range, which can exceed the watched prefix.
        range: KeyRange<K>,
        /// The number of keys that were in the range.
        count: u64,
    },
    /// The map was cleared. The removals were reported before.
    Cleared,
    /// The map was dropped. The removals were reported before.
    Dropped,
}

impl<K: Key, V: DeserializeOwned> MapView<K, V> {
    /// Returns the value of `key`.
    pub fn get<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Result<Option<V>, ReadError> {
        let key = encode_lookup(key);
        let value = self.raw(|| Part::key(&key)).and_then(|map| map.get(&key));
        value.map(codec::stored).transpose()
    }

    /// Returns the value of `key` with its revisions and its lease.
    pub fn entry<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Result<Option<Entry<V>>, ReadError> {
        let key = encode_lookup(key);
        let map = self.raw(|| Part::key(&key));
        let found = map.and_then(|map| map.entry(&key));
        let entry = found.map(|(value, metadata)| Entry::decode(&value.to_bytes(), metadata));
        Ok(entry.transpose()?)
    }

    /// Returns the lease of `key`, or its TTL with the time that is left.
    pub fn expiry<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Option<ItemExpiry> {
        let key = encode_lookup(key);
        let item = [
            &collections::prefix(Kind::Map, &self.source.name)?[..],
            &key,
        ]
        .concat();
        lease::expiry_of(self.source.part(|| Part::key(&key)), &item)
    }

    /// Returns true if the map has `key`.
    pub fn contains_key<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> bool {
        let key = encode_lookup(key);
        let map = self.raw(|| Part::key(&key));
        map.is_some_and(|map| map.contains_key(&key))
    }

    /// Returns the number of items.
    pub fn len(&self) -> u64 {
        self.source.len()
    }

    /// Returns true if the map has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of keys in `range`; O(log n).
    pub fn count(&self, range: &KeyRange<K>) -> u64 {
        let bounds = range.bounds();
        let map = self.raw(|| Part::range(&bounds));
        map.map_or(0, |map| map.count(&bounds.start, bounds.end.as_deref()))
    }

    /// Iterates over all items in key order.
    pub fn iter(&self) -> MapIter<K, V> {
        self.range(&KeyRange::all())
    }

    /// Iterates over the items in `range`, in the range's direction. For an optimistic transaction
    /// this reads the range only as far as the iteration goes.
    pub fn range(&self, range: &KeyRange<K>) -> MapIter<K, V> {
        let mut items = self.source.snapshot.range(&self.source.name, range);
        items.steps = self.source.scan(|| range.bounds());
        items
    }

    /// Returns the first `limit` items in `range`. For an optimistic transaction this reads the
    /// range only up to [`Page::next`].
    pub fn page(&self, range: &KeyRange<K>, limit: usize) -> Result<Page<K, V>, ReadError> {
        let page = self.source.snapshot.page(&self.source.name, range, limit);
        let next = page.as_ref().ok().and_then(|page| page.next.as_ref());
        self.source.part(|| match next {
            Some(next) => Part::range(&range.bounds().ending_at(encode_key(next))),
            None => Part::range(&range.bounds()),
        });
        page
    }

    fn raw(&self, part: impl FnOnce() -> Part) -> Option<collections::MapView<'_>> {
        collections::MapView::new(self.source.part(part), &self.source.name)
    }
}

impl<V: DeserializeOwned> Entry<V> {
    pub(super) fn decode(value: &[u8], metadata: Metadata) -> Result<Self, Mistyped> {
        Ok(Self {
            value: codec::value(value)?,
            created: metadata.created,
            modified: metadata.modified,
            lease: metadata.lease.filter(|lease| *lease != LeaseId::TTL),
            has_ttl: metadata.lease == Some(LeaseId::TTL),
        })
    }
}

impl<K: Key, V: DeserializeOwned> MapEvent<K, V> {
    pub(super) fn decode(event: Event<'_>) -> Result<Option<Self>, Mistyped> {
        Ok(Some(match event {
            Event::Put { key, value } => Self::Inserted {
                key: codec::key(key)?,
                value: codec::value(value)?,
            },
            Event::Removed { key, cause } => match (codec::key(key)?, cause) {
                (key, Cause::Expired) => Self::Expired { key },
                (key, _) => Self::Removed { key },
            },
            Event::RangeRemoved { range, count } => Self::RangeRemoved {
                range: KeyRange::from_raw(&range),
                count,
            },
            Event::Cleared => Self::Cleared,
            Event::Dropped => Self::Dropped,
            _ => return Ok(None),
        }))
    }
}
