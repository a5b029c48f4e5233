//! [`List`], the handle to a typed, replicated sequence.

use std::{
    marker::PhantomData,
    ops::{Bound, Range, RangeBounds},
};

use bytes::Bytes;
use quorate_state::collections::{self, Command, End, Event, Kind, ListOp, Op, Raw};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    collection::{
        ReadWrite,
        codec::{self, Mistyped},
        collection,
        handle::Handle,
        many_items, view,
    },
    group::Group,
    read::{Read, Reading},
    transaction::condition::Condition,
    write::{Undecoded, Write},
};
use crate::model::query::ReadError;

/// A handle to a replicated list of values, indexed from 0. Clones refer to the same list.
///
/// An operation on one value costs O(log n) at any index, in addition to the cost of its [`Write`]
/// or [`Read`]. Writes fail with a [`crate::WriteError`], and reads with a [`ReadError`]. A write
/// to an index out of range is refused with [`crate::WriteRefusal::OutOfRange`].
pub struct List<V, A = ReadWrite> {
    pub(super) handle: Handle,
    types: PhantomData<fn(A) -> V>,
}

collection!(List<V: [DeserializeOwned]>, ListView<V>, ListEvent<V>);
many_items!(List<V>);

view! {
    /// A [`List`] at one cursor. A value of another type is a [`ReadError::Decoding`].
    ListView<V>
}

/// One change of a [`List`]. An index refers to the list as the previous event left it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ListEvent<V> {
    /// A value was pushed or inserted.
    Inserted {
        /// The index of the new value.
        index: u64,
        /// The new value.
        value: V,
    },
    /// A value was replaced. A swap is two such events.
    Replaced {
        /// The index of the value.
        index: u64,
        /// The new value.
        value: V,
    },
    /// A value was popped or removed.
    Removed {
        /// The index that the value had.
        index: u64,
    },
    /// The list was shortened.
    Truncated {
        /// The new length.
        len: u64,
    },
    /// All values were removed.
    Cleared,
    /// The list was dropped.
    Dropped,
    /// This peer installed a snapshot in which the list differs. Read the list again.
    Changed,
}

impl Group {
    /// Returns a handle to the list called `name`. Does no I/O; the first write creates the list.
    pub fn list<V: Serialize + DeserializeOwned>(&self, name: &str) -> List<V> {
        List {
            handle: Handle::new(self, name),
            types: PhantomData,
        }
    }
}

impl<V: Serialize + DeserializeOwned> List<V> {
    /// Appends `value`. The outcome is the new length.
    pub fn push_back(&self, value: V) -> Write<V, u64> {
        self.put(value, |raw| ListOp::Push(End::Back, raw), codec::count)
    }

    /// Prepends `value`. The outcome is the new length.
    pub fn push_front(&self, value: V) -> Write<V, u64> {
        self.put(value, |raw| ListOp::Push(End::Front, raw), codec::count)
    }

    /// Removes the last value. The outcome is that value, or `None` if the list is empty.
    pub fn pop_back(&self) -> Write<(), Option<V>> {
        self.submit(ListOp::Pop(End::Back), codec::maybe_value)
    }

    /// Removes the first value. The outcome is that value, or `None` if the list is empty.
    pub fn pop_front(&self) -> Write<(), Option<V>> {
        self.submit(ListOp::Pop(End::Front), codec::maybe_value)
    }

    /// Inserts `value` at `index`, which may equal the length, and shifts the later values.
    pub fn insert(&self, index: u64, value: V) -> Write<V, ()> {
        self.put(value, |raw| ListOp::Insert(index, raw), codec::done)
    }

    /// Removes the value at `index`, and shifts the later values. The outcome is that value.
    pub fn remove(&self, index: u64) -> Write<(), V> {
        self.submit(ListOp::Remove(index), present)
    }

    /// Replaces the value at `index`. The outcome is the previous value.
    pub fn set(&self, index: u64, value: V) -> Write<V, V> {
        self.put(value, |raw| ListOp::Set(index, raw), present)
    }

    /// Exchanges the values at two indexes.
    pub fn swap(&self, a: u64, b: u64) -> Write<(), ()> {
        self.submit(ListOp::Swap(a, b), codec::done)
    }

    /// Keeps the first `len` values. The outcome is the number of values removed.
    pub fn truncate(&self, len: u64) -> Write<(), u64> {
        self.submit(ListOp::Truncate(len), codec::count)
    }

    /// Appends up to [`crate::limits::COMMAND_ITEMS`] values atomically. The outcome is the new
    /// length.
    pub fn extend(&self, values: impl IntoIterator<Item = V>) -> Write<Vec<V>, u64> {
        let values = Vec::from_iter(values);
        let encoded: Result<Vec<_>, _> = values.iter().map(codec::encode).collect();
        let command = encoded.map(|all| self.command(ListOp::Extend(codec::raws(&all))));
        self.handle.write(command, values, codec::count)
    }

    fn put<O>(
        &self,
        value: V,
        op: impl FnOnce(Raw<'_>) -> ListOp<'_>,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Write<V, O> {
        let command = codec::encode(&value).map(|encoded| self.command(op(Raw(&encoded))));
        self.handle.write(command, value, decode)
    }
}

impl<V: DeserializeOwned + 'static, A: 'static> List<V, A> {
    /// Returns the value at `index`, or `None` if the index is out of range.
    pub fn get(&self, index: u64, read: Read) -> Reading<Option<V>> {
        self.look(read, move |list| list.get(index))
    }

    /// Returns the first value.
    pub fn front(&self, read: Read) -> Reading<Option<V>> {
        self.look(read, |list| list.front())
    }

    /// Returns the last value.
    pub fn back(&self, read: Read) -> Reading<Option<V>> {
        self.look(read, |list| list.back())
    }

    /// Returns the number of values.
    pub fn len(&self, read: Read) -> Reading<u64> {
        self.look(read, |list| Ok(list.len()))
    }

    /// Returns the values at those indexes in `range` that exist.
    pub fn range(&self, range: impl RangeBounds<u64>, read: Read) -> Reading<Vec<V>> {
        let range = half_open(&range);
        self.look(read, move |list| list.range(range).collect())
    }
}

impl<V: Serialize + DeserializeOwned, A> List<V, A> {
    /// Like [`Self::get`], as an operation of a [`crate::Transaction`].
    pub fn fetch(&self, index: u64) -> Write<(), Option<V>> {
        self.submit(ListOp::Get(index), codec::maybe_value)
    }

    /// Returns the condition that the list has `value` at `index`.
    pub fn value_is(&self, index: u64, value: &V) -> Condition {
        self.handle
            .value_condition(Kind::List, &index.to_be_bytes(), value)
    }

    fn submit<O>(
        &self,
        op: ListOp<'_>,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Write<(), O> {
        self.handle.write(Ok(self.command(op)), (), decode)
    }

    fn command(&self, op: ListOp<'_>) -> Bytes {
        let name = self.name();
        Command::One(Op::List { name, op }).encode()
    }
}

impl<V: DeserializeOwned> ListView<V> {
    /// Returns the value at `index`, or `None` if the index is out of range.
    pub fn get(&self, index: u64) -> Result<Option<V>, ReadError> {
        let value = self.raw().and_then(|list| list.get(index));
        value.map(codec::stored).transpose()
    }

    /// Returns the first value.
    pub fn front(&self) -> Result<Option<V>, ReadError> {
        self.get(0)
    }

    /// Returns the last value.
    pub fn back(&self) -> Result<Option<V>, ReadError> {
        self.get(self.len().saturating_sub(1))
    }

    /// Returns the number of values.
    pub fn len(&self) -> u64 {
        self.source.len()
    }

    /// Returns true if the list has no values.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates from the front to the back.
    pub fn iter(&self) -> impl Iterator<Item = Result<V, ReadError>> + use<'_, V> {
        self.range(..)
    }

    /// Iterates from the back to the front.
    pub fn iter_rev(&self) -> impl Iterator<Item = Result<V, ReadError>> + use<'_, V> {
        let values = self.raw().map(|list| list.range_rev(0..list.len()));
        values.into_iter().flatten().map(codec::stored)
    }

    /// Iterates over the values at those indexes in `range` that exist.
    pub fn range<R: RangeBounds<u64>>(
        &self,
        range: R,
    ) -> impl Iterator<Item = Result<V, ReadError>> + use<'_, V, R> {
        let Range { start, end } = half_open(&range);
        let values = self.raw().map(|list| {
            let end = end.min(list.len());
            list.range(start.min(end)..end)
        });
        values.into_iter().flatten().map(codec::stored)
    }

    fn raw(&self) -> Option<collections::ListView<'_>> {
        collections::ListView::new(self.source.state(), &self.source.name)
    }
}

impl<V: DeserializeOwned> ListEvent<V> {
    fn decode(event: Event<'_>) -> Result<Option<Self>, Mistyped> {
        Ok(Some(match event {
            Event::ListInserted { index, value } => {
                let value = codec::value(value)?;
                Self::Inserted { index, value }
            }
            Event::ListSet { index, value } => {
                let value = codec::value(value)?;
                Self::Replaced { index, value }
            }
            Event::ListRemoved { index } => Self::Removed { index },
            Event::ListTruncated { len } => Self::Truncated { len },
            Event::ListChanged => Self::Changed,
            Event::Cleared => Self::Cleared,
            Event::Dropped => Self::Dropped,
            _ => return Ok(None),
        }))
    }
}

fn present<V: DeserializeOwned>(outcome: &Bytes) -> Result<V, Undecoded> {
    codec::maybe_value(outcome)?.ok_or_else(Undecoded::unexpected)
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
