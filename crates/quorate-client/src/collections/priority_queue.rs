//! The operations and conditions of a [`PriorityQueue`].

use std::borrow::Borrow;

use quorate_api::wire::CollectionItem;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    End, Listing, Op, PriorityQueue,
    item::{self, Decoded, field, optional, plain, required},
};
use crate::{error::Error, transaction::Condition};

/// An item of a priority queue.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Prioritized<V, K = String, P = i64> {
    /// The key.
    pub key: K,
    /// The priority.
    pub priority: P,
    /// The value.
    pub value: V,
}

impl<V, K, P> PriorityQueue<V, K, P> {
    /// Changes the types of keys and priorities, for a queue that the peers' program exposes.
    pub fn keyed<Key, Priority>(self) -> PriorityQueue<V, Key, Priority> {
        PriorityQueue::new(self.handle)
    }
}

impl<V, K, P> PriorityQueue<V, K, P>
where
    V: Serialize + DeserializeOwned + 'static,
    K: DeserializeOwned + 'static,
    P: Serialize + DeserializeOwned + 'static,
{
    /// Returns the item with this key.
    pub fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Op<Option<Prioritized<V, K, P>>>
    where
        K: Borrow<Q>,
    {
        self.handle.at("get", key).read(Self::optional)
    }

    /// Returns the item at one end.
    pub fn peek(&self, end: End) -> Op<Option<Prioritized<V, K, P>>> {
        let step = self.handle.step("peek").with("end", end.name());
        step.read(Self::optional)
    }

    /// Removes the item at one end, and returns it.
    pub fn pop(&self, end: End) -> Op<Option<Prioritized<V, K, P>>> {
        let step = self.handle.step("pop").with("end", end.name());
        step.write(Self::optional)
    }

    /// Adds or replaces an item. Returns the item that was replaced or evicted.
    pub fn insert<Q>(&self, key: &Q, priority: P, value: &V) -> Op<Option<Prioritized<V, K, P>>>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let step = self.handle.at("insert", key).with("priority", &priority);
        step.with("value", value).write(Self::optional)
    }

    /// Changes the priority of a key. Returns whether the key exists.
    pub fn set_priority<Q: Serialize + ?Sized>(&self, key: &Q, priority: P) -> Op<bool>
    where
        K: Borrow<Q>,
    {
        let step = self.handle.at("set_priority", key);
        step.with("priority", &priority).write(plain)
    }

    /// Removes a key, and returns its item.
    pub fn remove<Q: Serialize + ?Sized>(&self, key: &Q) -> Op<Option<Prioritized<V, K, P>>>
    where
        K: Borrow<Q>,
    {
        self.handle.at("remove", key).write(Self::optional)
    }

    /// Reads all items, from the front.
    pub async fn items(&self) -> Result<Listing<Prioritized<V, K, P>>, Error> {
        self.handle.items(None, Self::item).await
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

    fn optional(json: &str) -> Decoded<Option<Prioritized<V, K, P>>> {
        optional(json, Self::item)
    }

    fn item(item: &CollectionItem) -> Decoded<Prioritized<V, K, P>> {
        let priority = field("priority", &item.priority, &item.priority_base64)?;
        Ok(Prioritized {
            key: item::key(item)?,
            priority: required("priority", priority)?,
            value: item::value(item)?,
        })
    }
}
