//! The operations and conditions of a [`Map`].

use std::borrow::Borrow;

use quorate_api::wire::CollectionItem;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    Exchange, Listing, Map, Op, Step, Watch,
    item::{self, Decoded, exchange, optional, optional_value, plain},
};
use crate::{
    error::Error,
    kv::{Cursor, Expiry},
    transaction::Condition,
};

/// A key of a map with its value, as a read found them.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Entry<V, K = String> {
    /// The key.
    pub key: K,
    /// The value.
    pub value: V,
    modified: Option<String>,
}

impl<V, K> Map<V, K> {
    /// Changes the type of the keys, for a map that the peers' program exposes with that type.
    pub fn keyed<Key>(self) -> Map<V, Key> {
        Map::new(self.handle)
    }
}

impl<V, K> Map<V, K>
where
    V: Serialize + DeserializeOwned + 'static,
    K: Serialize + DeserializeOwned + 'static,
{
    /// Returns the value of a key.
    pub fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Op<Option<V>>
    where
        K: Borrow<Q>,
    {
        self.handle.at("get", key).read(optional_value)
    }

    /// Like [`Self::get`], but returns an entry for [`Self::unchanged`].
    pub fn entry<Q: Serialize + ?Sized>(&self, key: &Q) -> Op<Option<Entry<V, K>>>
    where
        K: Borrow<Q>,
    {
        self.handle.at("get", key).read(|it| optional(it, entry))
    }

    /// Writes a permanent key. Returns whether the key is new.
    pub fn insert<Q: Serialize + ?Sized>(&self, key: &Q, value: &V) -> Op<bool>
    where
        K: Borrow<Q>,
    {
        put(self.handle.at("insert", key), value, None)
    }

    /// Writes a key that is removed at `expiry`. Returns whether the key is new.
    pub fn insert_with<Q: Serialize + ?Sized>(&self, key: &Q, value: &V, expiry: Expiry) -> Op<bool>
    where
        K: Borrow<Q>,
    {
        put(self.handle.at("insert", key), value, Some(expiry))
    }

    /// Adds a permanent key unless it exists. Returns whether it was added.
    pub fn insert_if_absent<Q: Serialize + ?Sized>(&self, key: &Q, value: &V) -> Op<bool>
    where
        K: Borrow<Q>,
    {
        put(self.handle.at("insert_if_absent", key), value, None)
    }

    /// Like [`Self::insert_if_absent`], for a key that is removed at `expiry`.
    pub fn insert_if_absent_with<Q>(&self, key: &Q, value: &V, expiry: Expiry) -> Op<bool>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        put(self.handle.at("insert_if_absent", key), value, Some(expiry))
    }

    /// Removes a key. Returns whether it existed.
    pub fn remove<Q: Serialize + ?Sized>(&self, key: &Q) -> Op<bool>
    where
        K: Borrow<Q>,
    {
        self.handle.at("remove", key).write(plain)
    }

    /// Sets the key to `value` if it has the value `expect`. `None` stands for an absent key.
    pub fn compare_exchange<Q: Serialize + ?Sized>(
        &self,
        key: &Q,
        expect: Option<&V>,
        value: Option<&V>,
    ) -> Op<Exchange<V>>
    where
        K: Borrow<Q>,
    {
        let step = self.handle.at("compare_exchange", key);
        let step = step.maybe("expect", expect).maybe("value", value);
        step.write(exchange)
    }

    /// Reads all entries, ordered by key.
    pub async fn items(&self) -> Result<Listing<Entry<V, K>>, Error> {
        self.handle.items(None, entry).await
    }

    /// Holds if the key exists.
    pub fn exists<Q: Serialize + ?Sized>(&self, key: &Q) -> Condition
    where
        K: Borrow<Q>,
    {
        self.handle.at("exists", key).test()
    }

    /// Holds if the key has this value.
    pub fn equals<Q: Serialize + ?Sized>(&self, key: &Q, value: &V) -> Condition
    where
        K: Borrow<Q>,
    {
        self.handle.at("equals", key).with("value", value).test()
    }

    /// Holds if the key of `entry` has not been written or removed since it was read.
    pub fn unchanged(&self, entry: &Entry<V, K>) -> Condition {
        // A key without a recorded revision has the revision zero.
        let revision = entry.modified.as_deref().unwrap_or("0.0.0");
        let step = self.handle.at("unchanged", &entry.key);
        step.with("modified", revision).test()
    }
}

impl<V: DeserializeOwned + 'static> Map<V> {
    /// Removes the keys with a prefix, which must not be empty, and returns their number.
    pub fn remove_prefix(&self, prefix: &str) -> Op<u64> {
        let step = self.handle.step("remove_prefix");
        step.with("prefix", prefix).write(plain)
    }

    /// Reads the entries whose keys have a prefix, ordered by key.
    pub async fn items_with_prefix(&self, prefix: &str) -> Result<Listing<Entry<V>>, Error> {
        self.handle.items(Some(prefix), entry).await
    }

    /// Like [`Self::watch`], or with a cursor [`Self::watch_after`], for the keys with a prefix.
    pub async fn watch_prefix(
        &self,
        prefix: &str,
        after: Option<&Cursor>,
    ) -> Result<Watch<V>, Error> {
        self.handle.watch(Some(prefix), after).await
    }
}

fn put(step: Step, value: &impl Serialize, expiry: Option<Expiry>) -> Op<bool> {
    let (ttl, lease) = expiry.map(|it| (it.ttl, it.lease)).unwrap_or_default();
    let step = step.with("value", value).maybe("ttl", ttl.as_ref());
    step.maybe("lease", lease.as_ref()).write(plain)
}

fn entry<V, K>(item: &CollectionItem) -> Decoded<Entry<V, K>>
where
    V: DeserializeOwned + 'static,
    K: DeserializeOwned + 'static,
{
    Ok(Entry {
        key: item::key(item)?,
        value: item::value(item)?,
        modified: item.modified.clone(),
    })
}
