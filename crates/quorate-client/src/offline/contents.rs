//! [`Contents`], one state of a mirror, and its conversion into the types of a handle.

use std::{borrow::Borrow, fmt, marker::PhantomData, sync::Arc, time::Duration};

use quorate_api::wire::CollectionItem;
use quorate_env::unstable as env;
use redb::ReadableTable as _;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::{RawValue, to_raw_value};

use super::{
    follow::Follower,
    overlay::Overlay,
    store::{Header, Items, key_bytes, key_of},
};
use crate::{collections::item, error::Error, kv::Cursor};

/// One state of a [`Mirror`](super::Mirror), which later changes do not affect. Its methods read
/// the local disk. Holding it keeps the file from reusing space, so drop it soon.
pub struct Contents<V, K = String> {
    follower: Arc<Follower>,
    cursor: Cursor,
    age: Option<Duration>,
    items: Items,
    overlay: Overlay,
    types: PhantomData<fn() -> (V, K)>,
}

/// An item of a mirror.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Item<V, K = String> {
    /// The key, the index in a list or the id of a job. A counter and a cell have the key `()`.
    pub key: K,
    /// The value, which is `()` in a set. A priority queue's priority is only the items' order.
    pub value: V,
    /// Whether the item comes from a write that may still be refused.
    pub pending: bool,
}

impl<V, K> Contents<V, K> {
    pub(super) fn new(of: &Arc<Follower>, header: Header, items: Items, overlay: Overlay) -> Self {
        // The monotonic clock misses a suspend, and the wall clock may have been set back.
        let monotonic = of.status.borrow().current.map(|it| it.elapsed());
        Self {
            follower: Arc::clone(of),
            age: env::wall_time()
                .duration_since(header.current)
                .ok()
                .max(monotonic),
            cursor: Cursor(header.cursor),
            items,
            overlay,
            types: PhantomData,
        }
    }

    /// Returns the position in the log of the stored state.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Returns how long ago the stored state was last known to be current. While the mirror is
    /// connected, that is at most about 20 s. Returns `None` if the clock was set back since then.
    pub fn age(&self) -> Option<Duration> {
        self.age
    }
}

impl<V: DeserializeOwned + 'static, K: DeserializeOwned + 'static> Contents<V, K> {
    /// Returns the item with this key. The item of a counter or a cell has the key `&()`. Costs
    /// O(log n), or O(n) in a list or a queue.
    ///
    /// # Errors
    /// [`ErrorKind::TypeMismatch`](crate::ErrorKind::TypeMismatch), an unreadable file, and
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) for a key outside the prefix.
    pub fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<Item<V, K>>, Error>
    where
        K: Borrow<Q>,
    {
        let fields = self.follower.handle.at("get", key).element("op")?;
        let base64 = fields
            .get("key_base64")
            .map(|it| it.get().trim_matches('"'));
        let json = fields.get("key").filter(|_| !self.follower.is_single());
        let key = key_bytes(json.map(AsRef::as_ref), base64);
        let prefix = self.follower.prefix.as_deref().unwrap_or_default();
        if !key.starts_with(prefix.as_bytes()) {
            return Err(Error::invalid("the key is outside the mirror's prefix"));
        }
        let (mut found, mut pending) = (None, false);
        if self.follower.is_positional() {
            self.scan(|_, it| found = found.take().or(Some(it).filter(|it| key_of(it) == key)))?;
        } else {
            (found, pending) = self.overlay.get(&self.follower, &self.items, &key)?;
        }
        found.map(|it| self.decode(it, pending)).transpose()
    }

    /// Returns all items, in the collection's order. Keys that are no strings are ordered by their
    /// JSON. An item whose removal is pending is left out.
    ///
    /// # Errors
    /// [`ErrorKind::TypeMismatch`](crate::ErrorKind::TypeMismatch), and an unreadable file.
    pub fn items(&self) -> Result<Vec<Item<V, K>>, Error> {
        self.try_items()?.into_iter().collect()
    }

    /// Like [`Self::items`], but an item of another type is an error in its own place.
    ///
    /// # Errors
    /// An unreadable file.
    #[expect(
        clippy::type_complexity,
        reason = "an alias would be one more public name"
    )]
    pub fn try_items(&self) -> Result<Vec<Result<Item<V, K>, Error>>, Error> {
        let mut slots = self.overlay.keys.clone();
        self.scan(|key, item| {
            if self.overlay.hides(key).is_none() {
                slots.insert(key.to_vec(), (Some(item), false));
            }
        })?;
        let present = slots
            .into_values()
            .filter_map(|(item, pending)| Some((item?, pending)));
        Ok(Vec::from_iter(
            present.map(|(item, pending)| self.decode(item, pending)),
        ))
    }

    /// Visits the stored items. An index or an id becomes the item's key.
    fn scan(&self, mut visit: impl FnMut(&[u8], CollectionItem)) -> Result<(), Error> {
        let store = &self.follower.store;
        for (at, row) in (0_u64..).zip(self.items.iter().map_err(|it| store.failure(it))?) {
            let (key, json) = row.map_err(|it| store.failure(it))?;
            let item = serde_json::from_slice::<CollectionItem>(json.value());
            let mut item = item.map_err(|it| store.failure(it))?;
            if matches!(self.follower.handle.kind, "list" | "queue") {
                item.key = to_raw_value(&item.id.unwrap_or(at)).ok();
            }
            visit(key.value(), item);
        }
        Ok(())
    }

    fn decode(&self, mut stored: CollectionItem, pending: bool) -> Result<Item<V, K>, Error> {
        for field in [&mut stored.key, &mut stored.value] {
            field.get_or_insert_with(|| RawValue::NULL.to_owned());
        }
        let decode = |it: &CollectionItem| Ok((item::key(it)?, item::value(it)?));
        let (key, value) = self.follower.handle.decode(&stored, decode)?;
        Ok(Item {
            key,
            value,
            pending,
        })
    }
}

impl<V, K> fmt::Debug for Contents<V, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.follower.handle, self.cursor)
    }
}
