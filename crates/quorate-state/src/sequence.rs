//! Sequences: typed lists and queues in a machine's state.
//!
//! The tree orders items by key, but a list item has no natural key: its rank changes with each
//! insert before it, and its value need not be unique. So each item gets a permanent id as its key:
//! the index of the entry that created it, and an ordinal. Node boundaries thus depend on the ids
//! and not on the values. The order of the ids is stored separately in *pages*, which are items of
//! the same tree. Digests, snapshots and checkpoints therefore need no special support for
//! sequences.
//!
//! ```text
//! number 0                  the head: the last id, the last page's number, the top page
//! number 1 !height page     a page; those of the top first, which change most often
//! number 2 index ordinal    a value
//! ```
//!
//! A change at any position writes one value and at most two pages per height, and never moves
//! another value. That is O(log n) tree items in the worst case, or about five for a million items.
//! Each takes one descent of the tree, so strictly the cost is O(log^2 n) nodes. Ids and pages
//! depend on the command history. All peers therefore agree, but the same values built by other
//! commands have a different digest.
//!
//! Two alternatives were rejected. Tree nodes ordered by rank alone would need no pages, but
//! proofs, chunks and outlines rely on key order, and each would need a second form. Fractional
//! keys either grow with each insert at the same position, or must be respaced occasionally.
//! Respacing is cheap on average, but one command then moves a large share of the values on every
//! peer at once, and each lagging peer must fetch them again.

mod order;
#[cfg(test)]
mod tests;

use std::{
    fmt,
    marker::PhantomData,
    ops::{Bound, RangeBounds},
};

use quorate_core::Index;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    machine::{ApplyContext, View},
    table::{ItemError, encode, refusal},
    value::decode_value,
};
use order::{Order, value_key};

/// A list of `T` within a machine's items. An item's *rank* is its zero-based position.
///
/// An operation by rank costs O(log n) tree lookups, at any position. As in a [`crate::Table`],
/// equal values must have equal bytes, and an undecodable item is an error.
///
/// ```
/// use quorate_state::{ApplyContext, Sequence, SequenceError};
///
/// const SONGS: Sequence<String> = Sequence::new(2);
///
/// fn play_next(cx: &mut ApplyContext<'_>, rank: u64) -> Result<(), SequenceError> {
///     let song = SONGS.remove(cx, rank)?;
///     SONGS.try_push_front(cx, &song)?;
///     Ok(())
/// }
/// ```
pub struct Sequence<T> {
    pub(crate) number: u8,
    types: PhantomData<fn() -> T>,
}

/// An item's stable id, which stays the same when its rank changes. A sequence never reuses an id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ItemId {
    /// The index of the entry that created the item. If log indexes have restarted at a lower
    /// value, this is the index in the previous id instead.
    pub index: Index,
    /// The number of earlier items of the sequence with the same `index`.
    pub ordinal: u64,
}

/// Why a sequence could not be read or changed. The error is deterministic on every peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum SequenceError {
    /// The sequence is too short.
    #[error("there is no rank {rank} among {len} items")]
    OutOfRange {
        /// The requested rank.
        rank: u64,
        /// The length of the sequence.
        len: u64,
    },
    /// The value cannot be stored.
    #[error(transparent)]
    Item(#[from] ItemError),
    /// An item does not decode as the sequence's type, or a table has the same number.
    #[error("the stored sequence does not decode: read it as the type that wrote it")]
    Unreadable,
}

impl<T> Sequence<T> {
    /// Declares the sequence with this number, which must be unique among the machine's tables and
    /// sequences.
    pub const fn new(number: u8) -> Self {
        Self {
            number,
            types: PhantomData,
        }
    }

    /// Returns the number of items.
    ///
    /// # Errors
    /// Only [`SequenceError::Unreadable`].
    pub fn try_len(&self, state: View<'_>) -> Result<u64, SequenceError> {
        Ok(Order::read(state, self.number)?.len())
    }

    /// Returns the id of the item at `rank`, or `None` beyond the end.
    ///
    /// # Errors
    /// Only [`SequenceError::Unreadable`].
    pub fn try_id(&self, state: View<'_>, rank: u64) -> Result<Option<ItemId>, SequenceError> {
        match Order::read(state, self.number)?.id(rank) {
            Err(SequenceError::OutOfRange { .. }) => Ok(None),
            other => other.map(Some),
        }
    }

    // The next two methods take the result of encoding, because a bad rank takes precedence over a
    // bad value, and the error may be part of a replicated outcome.

    pub(crate) fn insert_encoded(
        &self,
        cx: &mut ApplyContext<'_>,
        rank: u64,
        encoded: Result<Vec<u8>, ItemError>,
    ) -> Result<ItemId, SequenceError> {
        let (id, writes) = Order::read(cx.view(), self.number)?.insert(rank, cx.cursor().index)?;
        self.put(cx, id, &encoded?)?;
        writes.apply(cx);
        Ok(id)
    }

    pub(crate) fn set_encoded(
        &self,
        cx: &mut ApplyContext<'_>,
        rank: u64,
        encoded: Result<Vec<u8>, ItemError>,
    ) -> Result<(), SequenceError> {
        let id = Order::read(cx.view(), self.number)?.id(rank)?;
        Ok(self.put(cx, id, &encoded?)?)
    }

    fn put(&self, cx: &mut ApplyContext<'_>, id: ItemId, encoded: &[u8]) -> Result<(), ItemError> {
        cx.put_own(&value_key(self.number, id), encoded)
            .map_err(refusal)
    }
}

impl<T: Serialize + DeserializeOwned> Sequence<T> {
    /// Returns the value at `rank`, or `None` beyond the end.
    ///
    /// # Errors
    /// Only [`SequenceError::Unreadable`].
    pub fn try_get(&self, state: View<'_>, rank: u64) -> Result<Option<T>, SequenceError> {
        let id = self.try_id(state, rank)?;
        id.map(|id| self.listed(state, id)).transpose()
    }

    /// Returns the value of an item at whatever rank, or `None` if it was removed; O(log n).
    ///
    /// # Errors
    /// Only [`SequenceError::Unreadable`].
    pub fn try_get_by_id(&self, state: View<'_>, id: ItemId) -> Result<Option<T>, SequenceError> {
        let value = state.get_own(&value_key(self.number, id));
        let value = value.map(|value| decode_value(&value.in_one_piece()));
        value.transpose().map_err(|_| SequenceError::Unreadable)
    }

    /// Iterates over all values, from the front; see [`Self::try_range`].
    pub fn try_iter<'a>(
        &self,
        state: View<'a>,
    ) -> impl Iterator<Item = Result<T, SequenceError>> + use<'a, T> {
        self.try_range(state, ..)
    }

    /// Iterates over the values with these ranks, clamped to the length; O(log n) for each.
    ///
    /// An undecodable item yields [`SequenceError::Unreadable`], and the iteration continues. If
    /// the order of the items is undecodable, the same error ends the iteration.
    pub fn try_range<'a, R: RangeBounds<u64>>(
        &self,
        state: View<'a>,
        ranks: R,
    ) -> impl Iterator<Item = Result<T, SequenceError>> + use<'a, T, R> {
        let start = match ranks.start_bound() {
            Bound::Included(&rank) => rank,
            Bound::Excluded(rank) => rank.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let sequence = *self;
        let order = Order::read(state, self.number);
        let end = order.as_ref().map_or(u64::MAX, Order::len);
        let ids = order.into_iter().flat_map(move |it| it.ids_from(start));
        // The ids run out before `end` only if the head or a page is undecodable.
        let ids = ids.map(Ok).chain([Err(SequenceError::Unreadable)]);
        (start..end)
            .take_while(move |rank| ranks.contains(rank))
            .zip(ids)
            .map(move |(_, id)| sequence.listed(state, id?))
    }

    /// Inserts `value` before the item at `rank`, or at the end if `rank` is the length.
    ///
    /// # Errors
    /// See [`SequenceError`]. A value that cannot be read back is [`ItemError::NoRoundTrip`].
    pub fn try_insert(
        &self,
        cx: &mut ApplyContext<'_>,
        rank: u64,
        value: &T,
    ) -> Result<ItemId, SequenceError> {
        self.insert_encoded(cx, rank, encode(value))
    }

    /// Inserts `value` at the front.
    ///
    /// # Errors
    /// As [`Self::try_insert`].
    pub fn try_push_front(
        &self,
        cx: &mut ApplyContext<'_>,
        value: &T,
    ) -> Result<ItemId, SequenceError> {
        self.try_insert(cx, 0, value)
    }

    /// Appends `value`.
    ///
    /// # Errors
    /// As [`Self::try_insert`].
    pub fn try_push_back(
        &self,
        cx: &mut ApplyContext<'_>,
        value: &T,
    ) -> Result<ItemId, SequenceError> {
        self.try_insert(cx, self.try_len(cx.view())?, value)
    }

    /// Replaces the value at `rank` without reading it. The item keeps its id.
    ///
    /// # Errors
    /// As [`Self::try_insert`].
    pub fn try_set(
        &self,
        cx: &mut ApplyContext<'_>,
        rank: u64,
        value: &T,
    ) -> Result<(), SequenceError> {
        self.set_encoded(cx, rank, encode(value))
    }

    /// Removes the item at `rank`; returns its value.
    ///
    /// # Errors
    /// See [`SequenceError`].
    pub fn remove(&self, cx: &mut ApplyContext<'_>, rank: u64) -> Result<T, SequenceError> {
        let (id, writes) = Order::read(cx.view(), self.number)?.remove(rank)?;
        let value = self.listed(cx.view(), id)?;
        cx.remove_own(&value_key(self.number, id));
        writes.apply(cx);
        Ok(value)
    }

    /// Removes the first item, if there is one; returns its value.
    ///
    /// # Errors
    /// Only [`SequenceError::Unreadable`].
    pub fn pop_front(&self, cx: &mut ApplyContext<'_>) -> Result<Option<T>, SequenceError> {
        self.pop(cx, 0)
    }

    /// Removes the last item, if there is one; returns its value.
    ///
    /// # Errors
    /// Only [`SequenceError::Unreadable`].
    pub fn pop_back(&self, cx: &mut ApplyContext<'_>) -> Result<Option<T>, SequenceError> {
        self.pop(cx, self.try_len(cx.view())?.saturating_sub(1))
    }

    fn pop(&self, cx: &mut ApplyContext<'_>, rank: u64) -> Result<Option<T>, SequenceError> {
        match self.remove(cx, rank) {
            Err(SequenceError::OutOfRange { .. }) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Returns the value of an item that the order lists, and that therefore must exist.
    fn listed(&self, state: View<'_>, id: ItemId) -> Result<T, SequenceError> {
        self.try_get_by_id(state, id)?
            .ok_or(SequenceError::Unreadable)
    }
}

impl<T> Clone for Sequence<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Sequence<T> {}

impl<T> fmt::Debug for Sequence<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sequence").field(&self.number).finish()
    }
}
