//! [`Counter`], the handle to a replicated integer.

use std::marker::PhantomData;

use quorate_state::collections::{self, Compare, CounterOp, Event, Op, OpOutcome, Test};

use super::{
    collection::{Named, ReadWrite, codec::Mistyped, collection, handle::Handle, view},
    group::Group,
    read::{Read, Reading},
    transaction::condition::Condition,
    write::{Undecoded, Write, single},
};

/// A handle to a replicated `i64` that starts at 0. Clones refer to the same counter.
///
/// Writes fail with a [`crate::WriteError`], and reads with a [`crate::ReadError`]. Send an
/// addition through a [`crate::Client`] if a retry must not count twice.
pub struct Counter<A = ReadWrite> {
    pub(super) handle: Handle,
    types: PhantomData<fn(A)>,
}

collection!(Counter, CounterView, CounterEvent);

view! {
    /// A [`Counter`] at one cursor.
    CounterView<>
}

/// One change of a [`Counter`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum CounterEvent {
    /// The counter has this new value.
    Changed(i64),
    /// The counter was dropped, and reads as 0.
    Dropped,
}

impl Group {
    /// Returns a handle to the counter called `name`. Does no I/O; the first write creates it.
    pub fn counter(&self, name: &str) -> Counter {
        Counter {
            handle: Handle::new(self, name),
            types: PhantomData,
        }
    }
}

impl Named<Counter> {
    /// Declares the counter with bounds; see [`Counter::with_bounds`].
    #[must_use]
    pub const fn with_bounds(mut self, min: i64, max: i64) -> Self {
        self.limits.bounds = (min, max);
        self
    }
}

impl Counter {
    /// Makes this handle's additions fail unless their result is in `min..=max`.
    ///
    /// The bounds travel with each addition and are not stored. They do not restrict other handles
    /// or [`Self::set`]. Programs can share them in a [`Named`].
    #[must_use]
    pub fn with_bounds(mut self, min: i64, max: i64) -> Self {
        self.handle.limits.bounds = (min, max);
        self
    }

    /// Adds `delta`, which may be negative. The outcome is the new value.
    ///
    /// # Errors
    /// The refusals [`crate::WriteRefusal::Overflow`] and [`crate::WriteRefusal::OutOfBounds`]
    /// hold the current value, which stays.
    pub fn add(&self, delta: i64) -> Write<(), i64> {
        let (min, max) = self.handle.limits.bounds;
        self.submit(CounterOp::Add { delta, min, max })
    }

    /// Sets the counter. The outcome is the previous value.
    pub fn set(&self, value: i64) -> Write<(), i64> {
        self.submit(CounterOp::Set(value))
    }
}

impl<A: 'static> Counter<A> {
    /// Returns the value.
    pub fn get(&self, read: Read) -> Reading<i64> {
        self.look(read, |counter| Ok(counter.get()))
    }
}

impl<A> Counter<A> {
    /// Like [`Self::get`], as an operation of a [`crate::Transaction`].
    pub fn fetch(&self) -> Write<(), i64> {
        self.submit(CounterOp::Get)
    }

    /// Returns the condition that the counter equals `value`.
    pub fn value_is(&self, value: i64) -> Condition {
        self.compare(Compare::Equal, value)
    }

    /// Returns the condition that the counter is `value` or more.
    pub fn at_least(&self, value: i64) -> Condition {
        !self.compare(Compare::Less, value)
    }

    /// Returns the condition that the counter is `value` or less.
    pub fn at_most(&self, value: i64) -> Condition {
        !self.compare(Compare::Greater, value)
    }

    fn compare(&self, compare: Compare, value: i64) -> Condition {
        self.handle.condition(Test::Counter {
            name: self.name(),
            compare,
            value,
        })
    }

    fn submit(&self, op: CounterOp) -> Write<(), i64> {
        let name = self.name();
        let op = Op::Counter { name, op };
        self.handle.submit(op, (), |it| match single(it)? {
            OpOutcome::Number(value) => Ok(value),
            _ => Err(Undecoded::unexpected()),
        })
    }
}

impl CounterView {
    /// Returns the value.
    pub fn get(&self) -> i64 {
        let counter = collections::CounterView::new(self.source.state(), &self.source.name);
        counter.map_or(0, |counter| counter.get())
    }
}

impl CounterEvent {
    fn decode(event: Event<'_>) -> Result<Option<Self>, Mistyped> {
        Ok(match event {
            Event::Counter(value) => Some(Self::Changed(value)),
            Event::Removed { .. } | Event::Cleared => Some(Self::Changed(0)),
            Event::Dropped => Some(Self::Dropped),
            _ => None,
        })
    }
}
