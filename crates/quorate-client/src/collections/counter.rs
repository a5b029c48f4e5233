//! The operations and conditions of a [`Counter`].

use std::ops::RangeInclusive;

use super::{Counter, Op, item::plain};
use crate::transaction::Condition;

impl Counter {
    /// Returns the number.
    pub fn get(&self) -> Op<i64> {
        self.handle.step("get").read(plain)
    }

    /// Adds `delta`, and returns the new number. An overflow has the code `out_of_bounds`.
    pub fn add(&self, delta: i64) -> Op<i64> {
        self.handle.step("add").with("delta", &delta).write(plain)
    }

    /// Like [`Self::add`], but also refuses a result outside `bounds`.
    pub fn add_within(&self, delta: i64, bounds: RangeInclusive<i64>) -> Op<i64> {
        let step = self.handle.step("add").with("delta", &delta);
        let step = step.with("min", bounds.start()).with("max", bounds.end());
        step.write(plain)
    }

    /// Sets the number, and returns the previous one.
    pub fn set(&self, number: i64) -> Op<i64> {
        self.handle.step("set").with("value", &number).write(plain)
    }

    /// Holds if the counter equals `number`.
    pub fn equals(&self, number: i64) -> Condition {
        self.handle.step("equals").with("value", &number).test()
    }

    /// Holds if the counter is less than `number`.
    pub fn less(&self, number: i64) -> Condition {
        self.handle.step("less").with("value", &number).test()
    }

    /// Holds if the counter is greater than `number`.
    pub fn greater(&self, number: i64) -> Condition {
        self.handle.step("greater").with("value", &number).test()
    }
}
