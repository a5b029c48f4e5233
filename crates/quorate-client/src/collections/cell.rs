//! The operations and conditions of a [`Cell`] and of a [`Once`].

use serde::{Serialize, de::DeserializeOwned};

use super::{
    Cell, Exchange, Once, Op,
    item::{exchange, optional_value, plain},
};
use crate::transaction::Condition;

impl<V: Serialize + DeserializeOwned + 'static> Cell<V> {
    /// Returns the value.
    pub fn get(&self) -> Op<Option<V>> {
        self.handle.step("get").read(optional_value)
    }

    /// Sets the value.
    pub fn set(&self, value: &V) -> Op<()> {
        self.handle.step("set").with("value", value).write(plain)
    }

    /// Removes the value. Returns whether there was one.
    pub fn clear(&self) -> Op<bool> {
        self.handle.step("clear").write(plain)
    }

    /// Sets the cell to `value` if it has the value `expect`. `None` stands for an empty cell.
    pub fn compare_exchange(&self, expect: Option<&V>, value: Option<&V>) -> Op<Exchange<V>> {
        let step = self.handle.step("compare_exchange").maybe("expect", expect);
        step.maybe("value", value).write(exchange)
    }

    /// Holds if the cell has a value.
    pub fn exists(&self) -> Condition {
        self.handle.step("exists").test()
    }

    /// Holds if the cell has this value.
    pub fn equals(&self, value: &V) -> Condition {
        self.handle.step("equals").with("value", value).test()
    }
}

impl<V: Serialize + DeserializeOwned + 'static> Once<V> {
    /// Returns the value.
    pub fn get(&self) -> Op<Option<V>> {
        self.handle.step("get").read(optional_value)
    }

    /// Sets the value unless there is one. Returns whether this write was the first.
    pub fn set(&self, value: &V) -> Op<bool> {
        self.handle.step("set").with("value", value).write(plain)
    }

    /// Holds if the cell has a value.
    pub fn exists(&self) -> Condition {
        self.handle.step("exists").test()
    }

    /// Holds if the cell has this value.
    pub fn equals(&self, value: &V) -> Condition {
        self.handle.step("equals").with("value", value).test()
    }
}
