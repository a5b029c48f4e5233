//! Typed items of a machine in an order of its choosing: lists and queues.
//!
//! The tree orders by key, and a list has none: an item's rank changes with each insert before it,
//! and its value may be everybody's. So each item gets an id, the index of the entry that made it
//! and an ordinal, and that is its key for life. Ids make the boundaries of nodes, whatever the
//! values are. Their order is kept beside them in *pages*, which are items of the same tree: so
//! digests, snapshots and checkpoints cover a sequence without knowing of it.
//!
//! ```text
//! number 0                  the head: the last id, the last page's number, the top page
//! number 1 !height page     a page; those of the top first, which change most often
//! number 2 index ordinal    a value
//! ```
//!
//! Wherever it is made, a change writes one value and at most two pages of each height, never
//! another value: O(log n) items of the tree in the worst case, five or so in a million. Each is a
//! way down the tree, so strictly that is O(log^2 n) nodes. Ids and pages follow from the commands:
//! peers agree, but equal values that came about otherwise have another digest.
//!
//! *Alternatives, rejected.* Nodes that are ordered by rank alone would save the pages, but proofs,
//! chunks and outlines rest on the order of keys, and all would need a second form. Keys between
//! those of the neighbours either grow with each insert at one spot, or must be spread out now and
//! then: cheap on average, but then one command moves a good part of all values, on every peer at
//! once, and each late peer fetches them again.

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
    collections::{decode_value, encode_value},
    machine::{ApplyContext, View},
    table::{ItemError, refusal},
};
use order::{Order, value_key};

/// A list of `T` within a machine's items; an item's *rank* is how many stand before it.
///
/// What is done by rank costs O(log n) looks into the tree, at the ends as in the middle. As in a
/// [`crate::Table`], equal values need equal bytes, and one that does not decode reads as absent.
///
/// ```
/// use quorate_state::{ApplyContext, Sequence, SequenceError};
///
/// const SONGS: Sequence<String> = Sequence::new(2);
///
/// fn play_next(cx: &mut ApplyContext<'_>, rank: u64) -> Result<(), SequenceError> {
///     let song = SONGS.remove(cx, rank)?;
///     SONGS.push_front(cx, &song)?;
///     Ok(())
/// }
/// ```
pub struct Sequence<T> {
    number: u8,
    types: PhantomData<fn() -> T>,
}

/// What an item is known by while its rank changes; no other of its sequence ever has the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ItemId {
    /// The entry that made it; that of the item made before, if indexes began anew and are lower.
    pub index: Index,
    /// How many items of the sequence were made with this index before it.
    pub ordinal: u64,
}

/// Why a sequence was not changed; every peer refuses the same, and would again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum SequenceError {
    /// The sequence is too short.
    #[error("there is no rank {rank} among {len} items")]
    OutOfRange {
        /// What was asked for.
        rank: u64,
        /// How many items there are.
        len: u64,
    },
    /// The value cannot be stored.
    #[error(transparent)]
    Item(#[from] ItemError),
    /// The sequence's number was also given to a table, or to a sequence of another type.
    #[error("what is under this number is no such sequence")]
    Unreadable,
}

impl<T> Sequence<T> {
    /// Names the sequence with this number, which no table or other sequence of the machine has.
    pub const fn new(number: u8) -> Self {
        Self {
            number,
            types: PhantomData,
        }
    }

    /// Returns how many items there are.
    pub fn len(&self, state: View<'_>) -> u64 {
        Order::read(state, self.number).map_or(0, |order| order.len())
    }

    /// Tells whether there is no item.
    pub fn is_empty(&self, state: View<'_>) -> bool {
        self.len(state) == 0
    }

    /// Returns the id of the item at `rank`.
    pub fn id(&self, state: View<'_>, rank: u64) -> Option<ItemId> {
        Order::read(state, self.number).ok()?.id(rank).ok()
    }
}

impl<T: Serialize + DeserializeOwned> Sequence<T> {
    /// Returns the value at `rank`.
    pub fn get(&self, state: View<'_>, rank: u64) -> Option<T> {
        self.get_by_id(state, self.id(state, rank)?)
    }

    /// Returns the value of an item, wherever it stands by now; one look into the tree.
    pub fn get_by_id(&self, state: View<'_>, id: ItemId) -> Option<T> {
        let value = state.get_own(&value_key(self.number, id))?;
        decode_value(&value.in_one_piece()).ok()
    }

    /// Iterates over all values, from the front.
    pub fn iter<'a>(&self, state: View<'a>) -> impl Iterator<Item = T> + use<'a, T> {
        self.range(state, ..)
    }

    /// Iterates over the values with these ranks, clamped to what there is; one look for each.
    pub fn range<'a, R: RangeBounds<u64>>(
        &self,
        state: View<'a>,
        ranks: R,
    ) -> impl Iterator<Item = T> + use<'a, T, R> {
        let start = match ranks.start_bound() {
            Bound::Included(&rank) => rank,
            Bound::Excluded(rank) => rank.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let sequence = *self;
        let order = Order::read(state, self.number).into_iter();
        (start..u64::MAX)
            .take_while(move |rank| ranks.contains(rank))
            .zip(order.flat_map(move |order| order.ids_from(start)))
            .filter_map(move |(_, id)| sequence.get_by_id(state, id))
    }

    /// Puts `value` before the item at `rank`, or behind the last if that is their number.
    ///
    /// # Errors
    /// See [`SequenceError`].
    pub fn insert(
        &self,
        cx: &mut ApplyContext<'_>,
        rank: u64,
        value: &T,
    ) -> Result<ItemId, SequenceError> {
        let (id, writes) = Order::read(cx.view(), self.number)?.insert(rank, cx.cursor().index)?;
        self.put(cx, id, value)?;
        writes.apply(cx);
        Ok(id)
    }

    /// Puts `value` before all others.
    ///
    /// # Errors
    /// See [`SequenceError`].
    pub fn push_front(
        &self,
        cx: &mut ApplyContext<'_>,
        value: &T,
    ) -> Result<ItemId, SequenceError> {
        self.insert(cx, 0, value)
    }

    /// Puts `value` behind all others.
    ///
    /// # Errors
    /// See [`SequenceError`].
    pub fn push_back(&self, cx: &mut ApplyContext<'_>, value: &T) -> Result<ItemId, SequenceError> {
        self.insert(cx, self.len(cx.view()), value)
    }

    /// Gives the item at `rank` another value; it keeps its id.
    ///
    /// # Errors
    /// See [`SequenceError`].
    pub fn set(
        &self,
        cx: &mut ApplyContext<'_>,
        rank: u64,
        value: &T,
    ) -> Result<(), SequenceError> {
        let id = Order::read(cx.view(), self.number)?.id(rank)?;
        Ok(self.put(cx, id, value)?)
    }

    /// Removes the item at `rank`; returns its value.
    ///
    /// # Errors
    /// See [`SequenceError`].
    pub fn remove(&self, cx: &mut ApplyContext<'_>, rank: u64) -> Result<T, SequenceError> {
        let (id, writes) = Order::read(cx.view(), self.number)?.remove(rank)?;
        let value = self.get_by_id(cx.view(), id);
        let value = value.ok_or(SequenceError::Unreadable)?;
        cx.remove_own(value_key(self.number, id));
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
        self.pop(cx, self.len(cx.view()).saturating_sub(1))
    }

    fn pop(&self, cx: &mut ApplyContext<'_>, rank: u64) -> Result<Option<T>, SequenceError> {
        match self.remove(cx, rank) {
            Err(SequenceError::OutOfRange { .. }) => Ok(None),
            other => other.map(Some),
        }
    }

    fn put(&self, cx: &mut ApplyContext<'_>, id: ItemId, value: &T) -> Result<(), ItemError> {
        let value = encode_value(value).map_err(|_| ItemError::Encoding)?;
        cx.put_own(value_key(self.number, id), &value)
            .map_err(refusal)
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
