//! Typed items of a machine: tables of keys and values.
//!
//! A machine's state maps bytes to bytes, but most machines want a few typed maps. A table consists
//! of a number, which prefixes all its keys, and a key and a value type. It holds no data, so it
//! can be a constant.
//!
//! ```text
//! number  key      (within the machine's own keys)
//! ```
//!
//! A row does not decode if the table's types changed after it was written. The `try_` methods
//! return an error for such a row and leave it in place, on every peer alike.

mod scan;

use std::{cell::OnceCell, fmt, marker::PhantomData};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    collections::{Key, Lookup, decode_key, encode_lookup_after},
    machine::{ApplyContext, View},
    space::MACHINE,
    tree::{InsertError, ValueRef},
    value::{decode_value, encode_checked},
};

/// The initial capacity of a key buffer. Most prefixed keys fit, which avoids a reallocation.
const KEY_ROOM: usize = 32;

/// A map from `K` to `V` within a machine's items.
///
/// Each peer encodes values independently, so equal values must have equal bytes: in `V`, use
/// `BTreeMap` and never `HashMap`. Values are postcard; wrap `V` in `Cbor` if it will gain fields
/// or needs a self-describing format.
///
/// ```
/// use quorate_state::{ApplyContext, ItemError, Table};
///
/// const SEATS: Table<String, u32> = Table::new(1);
///
/// fn take(cx: &mut ApplyContext<'_>, hall: &str) -> Result<u32, ItemError> {
///     let taken = SEATS.try_get(cx.view(), hall)?.unwrap_or(0) + 1;
///     SEATS.try_insert(cx, hall, &taken)?;
///     Ok(taken)
/// }
/// ```
pub struct Table<K, V> {
    pub(crate) number: u8,
    types: PhantomData<fn() -> (K, V)>,
}

/// Declares a machine's [`Table`]s, and fails to compile if two of them have one number.
///
/// ```
/// # use quorate_state::{Table, tables};
/// tables! {
///     const BALANCES: Table<String, i64> = 1;
///     pub const BY_BALANCE: Table<(i64, String), ()> = 2;
/// }
/// ```
///
/// ```compile_fail,E0081
/// # use quorate_state::{Table, tables};
/// tables! {
///     const BALANCES: Table<String, i64> = 1;
///     const LIMITS: Table<String, i64> = 1;
/// }
/// ```
#[macro_export]
macro_rules! tables {
    ($($(#[$attribute:meta])* $visibility:vis const $name:ident: $table:ty = $number:expr;)+) => {
        $($(#[$attribute])* $visibility const $name: $table = $crate::Table::new($number);)+
        // The compiler's error for equal discriminants points at both tables.
        const _: () = {
            #[allow(dead_code, non_camel_case_types, clippy::upper_case_acronyms)]
            #[repr(u8)]
            enum TableNumbers { $($name = $number),+ }
        };
    };
}

/// An item cannot be stored or read. Every peer gets the same error, and nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ItemError {
    /// The key is longer than [`crate::limits::KEY`].
    #[error("the key is too long")]
    Key,
    /// The value is longer than [`crate::limits::VALUE`].
    #[error("the value is too long")]
    Value,
    /// The value cannot be encoded, because it contains a collection of unknown length.
    #[error("the value cannot be encoded")]
    Encoding,
    /// The stored row does not decode as the table's types.
    #[error("the stored row does not decode: read it as the type that wrote it")]
    Undecodable,
    /// The value cannot be encoded so that it reads back unchanged. [`encode_checked`] names the
    /// cause; this error carries no text because it may become part of a replicated outcome.
    #[error(
        "the value cannot be read back (usual causes: `serde_json::Value`, `skip_serializing_if`, \
         `tag`, `untagged`, `flatten`): wrap its type in `quorate::Cbor`"
    )]
    NoRoundTrip,
}

impl<K, V> Table<K, V> {
    /// Declares the table with this number, which must be unique within the machine.
    /// [`tables!`](crate::tables) checks that.
    pub const fn new(number: u8) -> Self {
        Self {
            number,
            types: PhantomData,
        }
    }

    /// Returns how many items there are; O(log n).
    pub fn len(&self, state: View<'_>) -> u64 {
        state.count(&[self.number])
    }

    /// Tells whether there is no item.
    pub fn is_empty(&self, state: View<'_>) -> bool {
        self.len(state) == 0
    }

    /// Removes `key` without decoding its value, so it also removes an undecodable row. Returns
    /// true if there was a row. O(log n).
    pub fn delete(&self, cx: &mut ApplyContext<'_>, key: &(impl Lookup<K> + ?Sized)) -> bool {
        cx.remove_own(&self.own(key)).is_some()
    }

    /// Returns the full tree key of an item.
    pub(crate) fn own(&self, key: &(impl Lookup<K> + ?Sized)) -> Vec<u8> {
        let mut own = Vec::with_capacity(KEY_ROOM);
        own.extend_from_slice(&[MACHINE, self.number]);
        encode_lookup_after(own, key)
    }
}

impl<K: Key, V: Serialize + DeserializeOwned> Table<K, V> {
    /// Returns the value of `key`, or `None` if there is no row; O(log n).
    ///
    /// # Errors
    /// [`ItemError::Undecodable`] if the row is not a `V`.
    pub fn try_get(
        &self,
        state: View<'_>,
        key: &(impl Lookup<K> + ?Sized),
    ) -> Result<Option<V>, ItemError> {
        let own = self.own(key);
        let row = state.get_own(&own).map(decode).transpose();
        row.inspect_err(|_| state.locate_undecodable(self.number, &own[KEY_START..]))
    }

    /// Stores `value` under `key` and replaces any row there, without reading that row. Costs
    /// O(log n) and one [`encode_checked`].
    ///
    /// # Errors
    /// [`ItemError::NoRoundTrip`], [`ItemError::Key`] or [`ItemError::Value`].
    pub fn try_insert(
        &self,
        cx: &mut ApplyContext<'_>,
        key: &(impl Lookup<K> + ?Sized),
        value: &V,
    ) -> Result<(), ItemError> {
        self.put(cx, key, &encode(value)?)
    }

    /// Replaces the value of `key` by the result of `change`, and returns that result. Costs
    /// O(log n), less than a [`Self::try_get`] and a [`Self::try_insert`].
    ///
    /// ```
    /// # use quorate_state::{ApplyContext, ItemError, Table};
    /// const SEATS: Table<String, u32> = Table::new(1);
    ///
    /// fn take(cx: &mut ApplyContext<'_>, hall: &str) -> Result<u32, ItemError> {
    ///     SEATS.try_update(cx, hall, |taken| taken.unwrap_or(0) + 1)
    /// }
    /// ```
    ///
    /// # Errors
    /// The errors of both methods. `change` is not called for an undecodable row.
    pub fn try_update(
        &self,
        cx: &mut ApplyContext<'_>,
        key: &(impl Lookup<K> + ?Sized),
        change: impl FnOnce(Option<V>) -> V,
    ) -> Result<V, ItemError> {
        self.replace(cx, key, |before| {
            let after = change(before?);
            Ok((encode(&after)?, after))
        })
    }

    /// Removes `key` and returns its value; O(log n).
    ///
    /// # Errors
    /// [`ItemError::Undecodable`] if the row is not a `V`. The row stays; see [`Self::delete`].
    pub fn try_remove(
        &self,
        cx: &mut ApplyContext<'_>,
        key: &(impl Lookup<K> + ?Sized),
    ) -> Result<Option<V>, ItemError> {
        let value = self.try_get(cx.view(), key)?;
        self.delete(cx, key);
        Ok(value)
    }

    /// Iterates over all rows in the order of their keys. A row whose key or value does not decode
    /// yields [`ItemError::Undecodable`], and the iteration continues after it.
    pub fn try_iter<'a>(
        &self,
        state: View<'a>,
    ) -> impl Iterator<Item = Result<(K, V), ItemError>> + use<'a, K, V> {
        state
            .prefix(&[self.number])
            .map(move |(key, value)| decode_row(state, key, value))
    }

    pub(crate) fn put(
        &self,
        cx: &mut ApplyContext<'_>,
        key: &(impl Lookup<K> + ?Sized),
        encoded: &[u8],
    ) -> Result<(), ItemError> {
        cx.put_own(&self.own(key), encoded).map_err(refusal)
    }

    /// Reads and replaces a row in one descent of the tree. `change` returns the new value with its
    /// encoding.
    pub(crate) fn replace(
        &self,
        cx: &mut ApplyContext<'_>,
        key: &(impl Lookup<K> + ?Sized),
        change: impl FnOnce(Result<Option<V>, ItemError>) -> Result<(Vec<u8>, V), ItemError>,
    ) -> Result<V, ItemError> {
        // The tree skips the closure only for a key that is too long.
        let mut result = Err(ItemError::Key);
        let encoded = OnceCell::new();
        let own = self.own(key);
        let updated = cx.update_own(&own, |before| {
            result = change(before.map(decode).transpose()).map(|(bytes, after)| {
                encoded.get_or_init(|| bytes);
                after
            });
            encoded.get().map(Vec::as_slice)
        });
        updated.map_err(refusal)?;
        if matches!(result, Err(ItemError::Undecodable)) {
            cx.view().locate_undecodable(self.number, &own[KEY_START..]);
        }
        result
    }
}

pub(crate) fn encode<V: Serialize + DeserializeOwned>(value: &V) -> Result<Vec<u8>, ItemError> {
    encode_checked(value).map_err(|_| ItemError::NoRoundTrip)
}

/// The offset of a row's key in the tree's key, after [`MACHINE`] and the table's number.
const KEY_START: usize = 2;

/// Decodes a row whose `key` begins with its table's number.
fn decode_row<K: Key, V: DeserializeOwned>(
    state: View<'_>,
    key: &[u8],
    value: ValueRef<'_>,
) -> Result<(K, V), ItemError> {
    let (table, key) = key.split_first().ok_or(ItemError::Undecodable)?;
    decode_key(key).zip(decode(value).ok()).ok_or_else(|| {
        state.locate_undecodable(*table, key);
        ItemError::Undecodable
    })
}

fn decode<V: DeserializeOwned>(value: ValueRef<'_>) -> Result<V, ItemError> {
    decode_value(&value.in_one_piece()).map_err(|_| ItemError::Undecodable)
}

pub(crate) fn refusal(error: InsertError) -> ItemError {
    match error {
        InsertError::KeyTooLong { .. } => ItemError::Key,
        InsertError::ValueTooLong { .. } => ItemError::Value,
    }
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

impl<K, V> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.number).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use quorate_core::{Cursor, Index, Term};

    use super::*;
    use crate::{
        limits,
        tree::{Salt, Tree},
    };

    const NAMES: Table<String, u16> = Table::new(1);
    const COUNTS: Table<u16, String> = Table::new(2);

    fn with<T>(tree: &mut Tree, work: impl FnOnce(&mut ApplyContext<'_>) -> T) -> T {
        work(&mut ApplyContext::new(
            tree,
            Cursor::new(Term(2), Index(2)),
            1,
            None,
        ))
    }

    proptest! {
        #[test]
        fn tables_are_maps_that_do_not_see_each_other(
            steps in prop::collection::vec(("[a\0]{0,3}", any::<Option<u16>>()), 0..40)
        ) {
            let mut tree = Tree::new(Salt([3; 32]));
            let (mut names, mut counts) = (BTreeMap::new(), BTreeMap::new());
            with(&mut tree, |cx| {
                for (name, count) in steps {
                    match count {
                        Some(count) => {
                            NAMES.try_insert(cx, &name, &count).unwrap();
                            COUNTS.try_insert(cx, &count, &name).unwrap();
                            counts.insert(count, name.clone());
                            names.insert(name.clone(), count);
                            // `try_update` gives the same result in one descent.
                            let seen = NAMES.try_update(cx, &name, |seen| seen.unwrap_or(0) ^ 1);
                            assert_eq!(seen, Ok(count ^ 1));
                            names.insert(name, count ^ 1);
                        }
                        None => {
                            assert_eq!(NAMES.try_remove(cx, &name), Ok(names.remove(&name)));
                            let made = NAMES.try_update(cx, &name, |none| none.unwrap_or(7));
                            assert_eq!(made, Ok(7));
                            names.insert(name, 7);
                        }
                    }
                }
                for name in names.keys() {
                    let found = NAMES.try_get(cx.view(), name.as_str());
                    assert_eq!(found, Ok(names.get(name).copied()));
                }
            });
            let state = View::new(&tree);
            prop_assert_eq!(NAMES.len(state), names.len() as u64);
            prop_assert_eq!(NAMES.is_empty(state), names.is_empty());
            prop_assert!(NAMES.try_iter(state).map(Result::unwrap).eq(names));
            prop_assert!(COUNTS.try_iter(state).map(Result::unwrap).eq(counts));
        }
    }

    #[test]
    fn oversized_keys_and_values_are_refused() {
        let mut tree = Tree::new(Salt([3; 32]));
        with(&mut tree, |cx| {
            let long = "k".repeat(limits::KEY);
            assert_eq!(NAMES.try_insert(cx, &long, &1), Err(ItemError::Key));
            assert_eq!(NAMES.try_update(cx, &long, |_| 1), Err(ItemError::Key));
            let too_much = |_| "v".repeat(limits::VALUE as usize);
            assert_eq!(COUNTS.try_update(cx, &1, too_much), Err(ItemError::Value));
            assert_eq!(
                COUNTS.try_update(cx, &1, |absent| absent.unwrap_or_default()),
                Ok(String::new())
            );
        });
    }

    #[test]
    fn an_undecodable_row_is_an_error_and_stays() {
        let mut tree = Tree::new(Salt([3; 32]));
        with(&mut tree, |cx| NAMES.try_insert(cx, "apple", &300)).unwrap();
        let before = tree.digest();
        // The row type has gained a field.
        let grown: Table<String, (u16, bool)> = Table::new(1);
        with(&mut tree, |cx| {
            let error = ItemError::Undecodable;
            assert_eq!(grown.try_get(cx.view(), "apple"), Err(error));
            assert_eq!(grown.try_get(cx.view(), "pear"), Ok(None));
            assert_eq!(grown.try_update(cx, "apple", |_| (0, true)), Err(error));
            assert_eq!(grown.try_remove(cx, "apple"), Err(error));
            assert!(grown.try_iter(cx.view()).eq([Err(error)]));
            assert!(
                Table::<u8, u16>::new(1)
                    .try_iter(cx.view())
                    .eq([Err(error)])
            );
            assert_eq!(cx.undecodable_rows().count(), 0);
        });
        assert_eq!(tree.digest(), before);
        assert!(with(&mut tree, |cx| grown.delete(cx, "apple")));
        assert!(tree.is_empty());
    }

    #[test]
    fn each_read_records_the_place_of_an_undecodable_row() {
        const GROWN: Table<String, (u16, bool)> = Table::new(1);
        let mut tree = Tree::new(Salt([3; 32]));
        with(&mut tree, |cx| NAMES.try_insert(cx, "apple", &300)).unwrap();
        let reads: [fn(&mut ApplyContext<'_>) -> bool; 3] = [
            |cx| GROWN.try_get(cx.view(), "apple").is_ok(),
            |cx| GROWN.try_update(cx, "apple", |_| (0, true)).is_ok(),
            |cx| GROWN.try_iter(cx.view()).all(|row| row.is_ok()),
        ];
        for read in reads {
            with(&mut tree, |cx| {
                assert!(!read(cx));
                let (table, key) = cx.undecodable_rows().first.get().unwrap();
                assert_eq!((*table, decode_key(key)), (1, Some("apple".to_owned())));
            });
        }
    }

    #[test]
    fn a_value_that_cannot_be_read_back_is_not_stored() {
        let mut tree = Tree::new(Salt([3; 32]));
        let (table, value) = (Table::<u8, _>::new(1), serde_json::json!({"a": 1}));
        with(&mut tree, |cx| {
            assert_eq!(
                table.try_insert(cx, &1, &value),
                Err(ItemError::NoRoundTrip)
            );
            assert_eq!(
                table.try_update(cx, &1, |_| value),
                Err(ItemError::NoRoundTrip)
            );
        });
        assert!(tree.is_empty());
    }
}
