//! The deprecated, lenient methods of [`Table`] and [`Sequence`], and the alarm that they raise.
//!
//! These methods treat an undecodable row as absent and store values that cannot be read back. They
//! run inside `apply`, so their results and bytes must never change: stored logs would replay to
//! another state. They only count the rows they skip, and the count is not part of the state.

use std::{
    fmt,
    ops::RangeBounds,
    sync::{
        OnceLock,
        atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
    },
};

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    ApplyContext, ItemError, ItemId, Sequence, SequenceError, Table, View,
    collections::{Key, Lookup},
    value::{decode_value, encode_value},
};

/// Counts the undecodable rows that deprecated methods of [`Table`] and [`Sequence`] treated as
/// absent. Its `Display` describes the problem and the fix.
///
/// See [`ApplyContext::undecodable_rows`] and [`View::reporting_to`].
#[derive(Default, Debug)]
pub struct UndecodableRows {
    // Atomics keep `View` both `Copy` and `Sync`.
    count: AtomicU64,
    number: AtomicU8,
    /// The table and the encoded key of the first row that any method could not decode.
    pub(crate) first: OnceLock<(u8, Vec<u8>)>,
}

impl UndecodableRows {
    /// Returns how many times a row was treated as absent.
    pub fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    pub(crate) fn record(&self, number: u8) {
        self.count.fetch_add(1, Relaxed);
        self.number.store(number, Relaxed);
    }
}

impl fmt::Display for UndecodableRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a row of table or sequence {} does not decode, and a deprecated method treated it as \
             absent; read it as the type that wrote it, and use the `try_` methods",
            self.number.load(Relaxed)
        )
    }
}

/// Turns an error into an absent row, and reports it.
fn lenient<T, E>(state: View<'_>, number: u8, row: Result<T, E>) -> Option<T> {
    row.inspect_err(|_| state.report_undecodable(number)).ok()
}

fn unchecked<V: Serialize>(value: &V) -> Result<Vec<u8>, ItemError> {
    encode_value(value).map_err(|_| ItemError::Encoding)
}

impl<K: Key, V: Serialize + DeserializeOwned> Table<K, V> {
    /// Returns the value of `key`, or `None` if it is absent or undecodable.
    #[deprecated(note = "treats an undecodable row as absent; use `try_get`")]
    pub fn get(&self, state: View<'_>, key: &(impl Lookup<K> + ?Sized)) -> Option<V> {
        lenient(state, self.number, self.try_get(state, key))?
    }

    /// Stores `value` without checking that it can be read back.
    ///
    /// # Errors
    /// See [`ItemError`].
    #[deprecated(note = "stores values that cannot be read back; use `try_insert`")]
    pub fn insert(
        &self,
        cx: &mut ApplyContext<'_>,
        key: &(impl Lookup<K> + ?Sized),
        value: &V,
    ) -> Result<(), ItemError> {
        self.put(cx, key, &unchecked(value)?)
    }

    /// Replaces the value of `key` by the result of `change`, which gets `None` for an absent or
    /// undecodable row.
    ///
    /// # Errors
    /// See [`ItemError`].
    #[deprecated(note = "overwrites an undecodable row; use `try_update`")]
    pub fn update(
        &self,
        cx: &mut ApplyContext<'_>,
        key: &(impl Lookup<K> + ?Sized),
        change: impl FnOnce(Option<V>) -> V,
    ) -> Result<V, ItemError> {
        let mut undecodable = false;
        let updated = self.replace(cx, key, |before| {
            undecodable = before.is_err();
            let after = change(before.unwrap_or(None));
            Ok((unchecked(&after)?, after))
        });
        if undecodable {
            cx.view().report_undecodable(self.number);
        }
        updated
    }

    /// Removes `key`. Returns its value, or `None` if it was absent or undecodable.
    #[deprecated(note = "discards an undecodable row; use `try_remove` or `delete`")]
    pub fn remove(&self, cx: &mut ApplyContext<'_>, key: &(impl Lookup<K> + ?Sized)) -> Option<V> {
        let value = cx.remove_own(&self.own(key))?;
        lenient(cx.view(), self.number, decode_value(&value.into_bytes()))
    }

    /// Iterates over the decodable items in the order of their keys.
    #[deprecated(note = "skips undecodable rows; use `try_iter`")]
    pub fn iter<'a>(&self, state: View<'a>) -> impl Iterator<Item = (K, V)> + use<'a, K, V> {
        let number = self.number;
        self.try_iter(state)
            .filter_map(move |row| lenient(state, number, row))
    }
}

impl<T> Sequence<T> {
    /// Returns the number of items, or 0 if the sequence is undecodable.
    #[deprecated(note = "treats an undecodable sequence as empty; use `try_len`")]
    pub fn len(&self, state: View<'_>) -> u64 {
        lenient(state, self.number, self.try_len(state)).unwrap_or(0)
    }

    /// Returns true if the sequence is empty or undecodable.
    #[deprecated(note = "treats an undecodable sequence as empty; use `try_len`")]
    #[allow(deprecated)]
    pub fn is_empty(&self, state: View<'_>) -> bool {
        self.len(state) == 0
    }

    /// Returns the id of the item at `rank`, or `None` if it is absent or undecodable.
    #[deprecated(note = "treats an undecodable sequence as empty; use `try_id`")]
    pub fn id(&self, state: View<'_>, rank: u64) -> Option<ItemId> {
        lenient(state, self.number, self.try_id(state, rank))?
    }
}

#[allow(deprecated)] // The deprecated methods call each other.
impl<T: Serialize + DeserializeOwned> Sequence<T> {
    /// Returns the value at `rank`, or `None` if it is absent or undecodable.
    #[deprecated(note = "treats an undecodable item as absent; use `try_get`")]
    pub fn get(&self, state: View<'_>, rank: u64) -> Option<T> {
        lenient(state, self.number, self.try_get(state, rank))?
    }

    /// Returns the value of an item, or `None` if it is absent or undecodable.
    #[deprecated(note = "treats an undecodable item as absent; use `try_get_by_id`")]
    pub fn get_by_id(&self, state: View<'_>, id: ItemId) -> Option<T> {
        lenient(state, self.number, self.try_get_by_id(state, id))?
    }

    /// Iterates over the decodable values, from the front.
    #[deprecated(note = "skips undecodable items; use `try_iter`")]
    pub fn iter<'a>(&self, state: View<'a>) -> impl Iterator<Item = T> + use<'a, T> {
        self.range(state, ..)
    }

    /// Iterates over the decodable values with these ranks.
    #[deprecated(note = "skips undecodable items; use `try_range`")]
    pub fn range<'a, R: RangeBounds<u64>>(
        &self,
        state: View<'a>,
        ranks: R,
    ) -> impl Iterator<Item = T> + use<'a, T, R> {
        let number = self.number;
        self.try_range(state, ranks)
            .filter_map(move |item| lenient(state, number, item))
    }

    /// Inserts `value` at `rank` without checking that it can be read back.
    ///
    /// # Errors
    /// See [`SequenceError`].
    #[deprecated(note = "stores values that cannot be read back; use `try_insert`")]
    pub fn insert(
        &self,
        cx: &mut ApplyContext<'_>,
        rank: u64,
        value: &T,
    ) -> Result<ItemId, SequenceError> {
        self.insert_encoded(cx, rank, unchecked(value))
    }

    /// Inserts `value` at the front without checking that it can be read back.
    ///
    /// # Errors
    /// See [`SequenceError`].
    #[deprecated(note = "stores values that cannot be read back; use `try_push_front`")]
    pub fn push_front(
        &self,
        cx: &mut ApplyContext<'_>,
        value: &T,
    ) -> Result<ItemId, SequenceError> {
        self.insert(cx, 0, value)
    }

    /// Appends `value` without checking that it can be read back.
    ///
    /// # Errors
    /// See [`SequenceError`].
    #[deprecated(note = "stores values that cannot be read back; use `try_push_back`")]
    pub fn push_back(&self, cx: &mut ApplyContext<'_>, value: &T) -> Result<ItemId, SequenceError> {
        self.insert(cx, self.try_len(cx.view())?, value)
    }

    /// Replaces the value at `rank` without checking that the new value can be read back.
    ///
    /// # Errors
    /// See [`SequenceError`].
    #[deprecated(note = "stores values that cannot be read back; use `try_set`")]
    pub fn set(
        &self,
        cx: &mut ApplyContext<'_>,
        rank: u64,
        value: &T,
    ) -> Result<(), SequenceError> {
        self.set_encoded(cx, rank, unchecked(value))
    }
}

#[cfg(test)]
#[allow(deprecated)]
mod tests {
    use quorate_core::Cursor;
    use serde_json::{Value, json};

    use super::*;
    use crate::tree::{Salt, Tree};

    #[test]
    fn lenient_table_methods_treat_undecodable_rows_as_absent_and_count_them() {
        let (numbers, flags) = (Table::<u8, u8>::new(4), Table::<u8, bool>::new(4));
        let mut tree = Tree::new(Salt([3; 32]));
        let cx = &mut ApplyContext::new(&mut tree, Cursor::ZERO, 1, None);
        for (key, value) in [(1, 1), (2, 9), (3, 9)] {
            numbers.insert(cx, &key, &value).unwrap();
        }
        assert_eq!(flags.get(cx.view(), &1), Some(true));
        assert_eq!(flags.get(cx.view(), &7), None);
        assert_eq!(flags.update(cx, &1, |flag| flag.unwrap()), Ok(true));
        assert_eq!(cx.undecodable_rows().count(), 0);

        assert_eq!(flags.get(cx.view(), &2), None);
        assert!(flags.iter(cx.view()).eq([(1, true)]));
        assert_eq!(flags.update(cx, &2, |flag| flag.is_some()), Ok(false));
        assert_eq!(flags.remove(cx, &3), None);
        assert_eq!(cx.undecodable_rows().count(), 5);
        assert!(cx.undecodable_rows().to_string().contains("sequence 4 "));
        assert!(numbers.iter(cx.view()).eq([(1, 1), (2, 0)]));

        // Replaying an old log must still store this unreadable value.
        assert_eq!(Table::<u8, Value>::new(4).insert(cx, &5, &json!(7)), Ok(()));
        assert_eq!(numbers.get(cx.view(), &5), Some(7));
    }

    #[test]
    fn lenient_sequence_methods_treat_undecodable_items_as_absent_and_count_them() {
        let (values, flags) = (Sequence::<Value>::new(4), Sequence::<bool>::new(4));
        let mut tree = Tree::new(Salt([3; 32]));
        let cx = &mut ApplyContext::new(&mut tree, Cursor::ZERO, 1, None);
        values.push_back(cx, &json!(5)).unwrap();
        let id = values.push_front(cx, &json!(9)).unwrap();
        values.insert(cx, 2, &json!(0)).unwrap();
        values.set(cx, 1, &json!(1)).unwrap();
        assert_eq!(
            (flags.len(cx.view()), flags.id(cx.view(), 0)),
            (3, Some(id))
        );
        assert_eq!(flags.get(cx.view(), 3), None);
        assert_eq!(cx.undecodable_rows().count(), 0);

        assert_eq!(flags.get(cx.view(), 0), None);
        assert_eq!(flags.get_by_id(cx.view(), id), None);
        assert!(flags.iter(cx.view()).eq([true, false]));
        assert!(flags.range(cx.view(), ..2).eq([true]));
        assert_eq!(cx.undecodable_rows().count(), 4);

        // The key 0 of a table with the same number is the head of the sequence.
        Table::<u8, ()>::new(4).insert(cx, &0, &()).unwrap();
        assert!(flags.is_empty(cx.view()));
        assert_eq!(flags.iter(cx.view()).count(), 0);
        assert_eq!(flags.push_back(cx, &true), Err(SequenceError::Unreadable));
        assert_eq!(cx.undecodable_rows().count(), 6);
    }
}

pub(crate) mod root {
    #[deprecated(note = "use `BlockingJob`")]
    #[doc(hidden)]
    pub type Errand = crate::BlockingJob;
}

pub(crate) mod replica {
    #[deprecated(note = "use `BlockingJob`")]
    #[doc(hidden)]
    pub type Errand = crate::replica::BlockingJob;
}

pub(crate) mod tree {
    #[deprecated(note = "use `DropQueue`")]
    #[doc(hidden)]
    pub type Graveyard = crate::tree::DropQueue;
    #[deprecated(note = "use `LocalNodeIndex`")]
    #[doc(hidden)]
    pub type Familiar = crate::tree::LocalNodeIndex;
}

impl crate::tree::DropQueue {
    #[deprecated(note = "use `defer_drop`")]
    #[doc(hidden)]
    pub fn bury(&mut self, tree: crate::tree::Tree) {
        self.defer_drop(tree);
    }

    #[deprecated(note = "use `defer_drop_assembly`")]
    #[doc(hidden)]
    pub fn bury_assembly(&mut self, assembly: crate::tree::Assembly) {
        self.defer_drop_assembly(assembly);
    }

    #[deprecated(note = "use `defer_drop_index`")]
    #[doc(hidden)]
    pub fn bury_familiar(&mut self, index: crate::tree::LocalNodeIndex) {
        self.defer_drop_index(index);
    }
}

impl crate::Replica {
    #[deprecated(note = "use `peek_tree`")]
    #[doc(hidden)]
    pub fn tree_apart(&self) -> crate::tree::Tree {
        self.peek_tree()
    }

    #[deprecated(note = "use `with_blocking_jobs`")]
    #[doc(hidden)]
    pub fn with_errands(self) -> Self {
        self.with_blocking_jobs()
    }

    #[deprecated(note = "use `take_blocking_job`")]
    #[doc(hidden)]
    pub fn take_errand(&mut self) -> Option<crate::BlockingJob> {
        self.take_blocking_job()
    }
}
