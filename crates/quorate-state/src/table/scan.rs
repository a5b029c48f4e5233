//! Scans of a table's rows, in both directions.

use std::ops::{Bound, Range, RangeBounds};

use serde::{Serialize, de::DeserializeOwned};

use super::{ItemError, Table, decode_row};
use crate::{
    collections::{Key, Lookup, encode_first_after, encode_key},
    machine::View,
};

impl<K: Key, V: Serialize + DeserializeOwned> Table<K, V> {
    /// Iterates over the rows whose keys are in `keys`, as [`Self::try_iter`] does. `rev` turns the
    /// order around. Costs O(log n) for each row that is taken.
    ///
    /// ```
    /// # use quorate_state::{ItemError, Table, View};
    /// const BY_SCORE: Table<(u32, String), ()> = Table::new(2);
    ///
    /// fn top_ten(state: View<'_>) -> Result<Vec<((u32, String), ())>, ItemError> {
    ///     BY_SCORE.try_range(state, ..).rev().take(10).collect()
    /// }
    /// ```
    pub fn try_range<'a, R: RangeBounds<K>>(
        &self,
        state: View<'a>,
        keys: R,
    ) -> impl DoubleEndedIterator<Item = Result<(K, V), ItemError>> + use<'a, K, V, R> {
        let successor = |key: &K| [encode_key(key), vec![0]].concat();
        let start = match keys.start_bound() {
            Bound::Included(key) => encode_key(key),
            Bound::Excluded(key) => successor(key),
            Bound::Unbounded => Vec::new(),
        };
        let end = match keys.end_bound() {
            Bound::Included(key) => Some(successor(key)),
            Bound::Excluded(key) => Some(encode_key(key)),
            Bound::Unbounded => None,
        };
        rows(state, state.ranks(&[self.number], &start, end.as_deref()))
    }
}

macro_rules! scan_by_first_field {
    ($($rest:ident),+) => {
        impl<A: Key, $($rest: Key,)+ V: Serialize + DeserializeOwned> Table<(A, $($rest),+), V> {
            /// As [`Self::try_range`], for the keys whose first field equals `first`.
            pub fn try_prefix<'a, Q: Lookup<A> + ?Sized>(
                &self,
                state: View<'a>,
                first: &Q,
            ) -> impl DoubleEndedIterator<Item = Result<((A, $($rest),+), V), ItemError>>
            + use<'a, A, $($rest,)+ V, Q> {
                let prefix = encode_first_after(vec![self.number], first);
                rows(state, state.ranks(&prefix, &[], None))
            }
        }
    };
}

scan_by_first_field!(B);
scan_by_first_field!(B, C);
scan_by_first_field!(B, C, D);

fn rows<K: Key, V: DeserializeOwned>(
    state: View<'_>,
    ranks: Range<u64>,
) -> impl DoubleEndedIterator<Item = Result<(K, V), ItemError>> {
    ranks
        .filter_map(move |rank| state.at_ranks(rank..rank + 1).next())
        .map(move |(key, value)| decode_row(state, key, value))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_core::Cursor;

    use super::*;
    use crate::{
        machine::ApplyContext,
        tree::{Salt, Tree},
    };

    type Pair = (String, String);

    crate::tables! {
        const BEFORE: Table<Pair, ()> = 1;
        const ROWS: Table<Pair, ()> = 2;
        const AFTER: Table<Pair, ()> = 3;
    }

    const TEXT: &str = "[a\0\x01]{0,2}";

    fn bound() -> impl Strategy<Value = Bound<Pair>> {
        prop_oneof![
            (TEXT, TEXT).prop_map(Bound::Included),
            (TEXT, TEXT).prop_map(Bound::Excluded),
            Just(Bound::Unbounded),
        ]
    }

    proptest! {
        #[test]
        fn scans_agree_with_a_filter(
            keys in prop::collection::btree_set((TEXT, TEXT), 0..40),
            range in (bound(), bound()),
            first in TEXT,
        ) {
            let mut tree = Tree::new(Salt([3; 32]));
            let mut cx = ApplyContext::new(&mut tree, Cursor::ZERO, 1, None);
            for table in [BEFORE, ROWS, AFTER] {
                keys.iter().for_each(|key| table.try_insert(&mut cx, key, &()).unwrap());
            }
            let row = |key: &Pair| Ok((key.clone(), ()));
            let expected = keys.iter().filter(|key| range.contains(*key)).map(row);
            prop_assert!(ROWS.try_range(cx.view(), range.clone()).eq(expected.clone()));
            prop_assert!(ROWS.try_range(cx.view(), range.clone()).rev().eq(expected.rev()));
            let expected = keys.iter().filter(|key| key.0 == first).map(row);
            prop_assert!(ROWS.try_prefix(cx.view(), first.as_str()).eq(expected));
        }
    }
}
