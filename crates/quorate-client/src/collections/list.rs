//! The operations and conditions of a [`List`].

use serde::{Serialize, de::DeserializeOwned};

use super::{
    List, Listing, Op, Step,
    item::{self, optional_value, plain},
};
use crate::{error::Error, transaction::Condition};

/// An end of a list or of a priority queue.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::exhaustive_enums, reason = "a sequence has two ends")]
pub enum End {
    /// The index 0, or the lowest priority.
    Front,
    /// The last index, or the highest priority.
    Back,
}

impl End {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Front => "front",
            Self::Back => "back",
        }
    }
}

/// A write to an index that the list does not have is refused with the code `out_of_range`.
impl<V: Serialize + DeserializeOwned + 'static> List<V> {
    /// Returns the value at an index.
    pub fn get(&self, index: u64) -> Op<Option<V>> {
        self.at("get", index).read(optional_value)
    }

    /// Adds a value at one end. Returns the new size.
    pub fn push(&self, end: End, value: &V) -> Op<u64> {
        let step = self.handle.step("push").with("end", end.name());
        step.with("value", value).write(plain)
    }

    /// Removes the value at one end, and returns it.
    pub fn pop(&self, end: End) -> Op<Option<V>> {
        let step = self.handle.step("pop").with("end", end.name());
        step.write(optional_value)
    }

    /// Inserts a value before an index, or at the size.
    pub fn insert(&self, index: u64, value: &V) -> Op<()> {
        self.at("insert", index).with("value", value).write(plain)
    }

    /// Replaces the value at an index.
    pub fn set(&self, index: u64, value: &V) -> Op<()> {
        self.at("set", index).with("value", value).write(plain)
    }

    /// Removes the value at an index, and returns it.
    pub fn remove(&self, index: u64) -> Op<V> {
        let step = self.at("remove", index);
        step.write(|json| item::value(&plain(json)?))
    }

    /// Keeps the first `size` values. Returns the number of removed ones.
    pub fn truncate(&self, size: u64) -> Op<u64> {
        let step = self.handle.step("truncate");
        step.with("size", &size).write(plain)
    }

    /// Reads all values, from the front.
    pub async fn items(&self) -> Result<Listing<V>, Error> {
        self.handle.items(None, item::value).await
    }

    /// Holds if the list has this value at this index.
    pub fn equals(&self, index: u64, value: &V) -> Condition {
        self.at("equals", index).with("value", value).test()
    }

    fn at(&self, operation: &'static str, index: u64) -> Step {
        self.handle.step(operation).with("index", &index)
    }
}
