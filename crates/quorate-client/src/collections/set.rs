//! The operations and conditions of a [`Set`].

use std::borrow::Borrow;

use serde::{Serialize, de::DeserializeOwned};

use super::{
    Listing, Op, Set, Watch,
    item::{key, plain},
};
use crate::{error::Error, kv::Cursor, transaction::Condition};

impl<K> Set<K> {
    /// Changes the type of the keys, for a set that the peers' program exposes with that type.
    pub fn keyed<Key>(self) -> Set<Key> {
        Set::new(self.handle)
    }
}

impl<K: DeserializeOwned + 'static> Set<K> {
    /// Returns whether the set has this key.
    pub fn contains<Q: Serialize + ?Sized>(&self, key: &Q) -> Op<bool>
    where
        K: Borrow<Q>,
    {
        self.handle.at("contains", key).read(plain)
    }

    /// Adds a key. Returns whether it is new.
    pub fn insert<Q: Serialize + ?Sized>(&self, key: &Q) -> Op<bool>
    where
        K: Borrow<Q>,
    {
        self.handle.at("insert", key).write(plain)
    }

    /// Removes a key. Returns whether it existed.
    pub fn remove<Q: Serialize + ?Sized>(&self, key: &Q) -> Op<bool>
    where
        K: Borrow<Q>,
    {
        self.handle.at("remove", key).write(plain)
    }

    /// Reads all keys, in order.
    pub async fn items(&self) -> Result<Listing<K>, Error> {
        self.handle.items(None, key).await
    }

    /// Holds if the set has this key.
    pub fn exists<Q: Serialize + ?Sized>(&self, key: &Q) -> Condition
    where
        K: Borrow<Q>,
    {
        self.handle.at("exists", key).test()
    }
}

impl Set {
    /// Removes the keys with a prefix, which must not be empty, and returns their number.
    pub fn remove_prefix(&self, prefix: &str) -> Op<u64> {
        let step = self.handle.step("remove_prefix");
        step.with("prefix", prefix).write(plain)
    }

    /// Reads the keys with a prefix, in order.
    pub async fn items_with_prefix(&self, prefix: &str) -> Result<Listing<String>, Error> {
        self.handle.items(Some(prefix), key).await
    }

    /// Like [`Self::watch`], or with a cursor [`Self::watch_after`], for the keys with a prefix.
    pub async fn watch_prefix(
        &self,
        prefix: &str,
        after: Option<&Cursor>,
    ) -> Result<Watch<()>, Error> {
        self.handle.watch(Some(prefix), after).await
    }
}
