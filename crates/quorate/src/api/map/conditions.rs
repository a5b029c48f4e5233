//! A map's part in a transaction: its conditions, and its reads as operations.

use quorate_state::collections::{
    Compare, End, Key, Kind, Lookup, MapOp, OpOutcome, Raw, Revision, Test, encode_lookup,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{Map, view::Entry};
use crate::{
    api::{
        collection::codec,
        transaction::condition::Condition,
        write::{Undecoded, Write, single},
    },
    model::range::KeyRange,
};

impl<K: Key, V: Serialize + DeserializeOwned, A> Map<K, V, A> {
    /// Like [`Self::entry`], as an operation of a [`crate::Transaction`].
    pub fn fetch<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Write<(), Option<Entry<V>>> {
        let command = self.command(MapOp::Get(Raw(&encode_lookup(key))));
        self.handle.write(Ok(command), (), |outcome| {
            let OpOutcome::Entry(found) = single(outcome)? else {
                return Err(Undecoded::unexpected());
            };
            let entry = found.map(|(value, metadata)| Entry::decode(value.0, metadata));
            Ok(entry.transpose()?)
        })
    }

    /// Reads the first `limit` items in `range`, as an operation of a [`crate::Transaction`].
    pub fn fetch_range(&self, range: &KeyRange<K>, limit: u32) -> Write<(), Vec<(K, V)>> {
        let bounds = range.bounds();
        let command = self.command(MapOp::Range {
            range: bounds.raw(),
            from: if bounds.reverse {
                End::Back
            } else {
                End::Front
            },
            limit,
        });
        self.handle.write(Ok(command), (), |outcome| {
            let OpOutcome::Items(items) = single(outcome)? else {
                return Err(Undecoded::unexpected());
            };
            let typed = |(Raw(key), Raw(value))| Ok((codec::key(key)?, codec::value(value)?));
            items.into_iter().map(typed).collect()
        })
    }

    /// Returns the condition that `key` has `value`.
    pub fn value_is<Q: Lookup<K> + ?Sized>(&self, key: &Q, value: &V) -> Condition {
        self.handle
            .value_condition(Kind::Map, &encode_lookup(key), value)
    }

    /// Returns the condition that the map has `key`.
    pub fn has_key<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Condition {
        self.handle.exists_condition(Kind::Map, &encode_lookup(key))
    }

    /// Returns the condition that the map does not have `key`.
    pub fn lacks_key<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Condition {
        !self.has_key(key)
    }

    /// Returns the condition that `key` exists and [`Entry::modified`] is still `revision`.
    pub fn modified_at<Q: Lookup<K> + ?Sized>(
        &self,
        key: &Q,
        revision: impl Into<Option<Revision>>,
    ) -> Condition {
        self.modified(key, Compare::Equal, revision.into())
    }

    /// Returns the condition that `key` exists and was last written after `revision`.
    pub fn modified_after<Q: Lookup<K> + ?Sized>(&self, key: &Q, revision: Revision) -> Condition {
        self.modified(key, Compare::Greater, Some(revision))
    }

    /// Returns the condition that `key` exists and [`Entry::created`] is `revision`, so the key has
    /// not been removed and inserted again.
    pub fn created_at<Q: Lookup<K> + ?Sized>(
        &self,
        key: &Q,
        revision: impl Into<Option<Revision>>,
    ) -> Condition {
        self.handle.condition(Test::Created {
            name: self.name(),
            key: Raw(&encode_lookup(key)),
            compare: Compare::Equal,
            revision: revision.into().unwrap_or(Revision::ZERO),
        })
    }

    fn modified<Q: Lookup<K> + ?Sized>(
        &self,
        key: &Q,
        compare: Compare,
        revision: Option<Revision>,
    ) -> Condition {
        self.handle.condition(Test::Modified {
            name: self.name(),
            key: Raw(&encode_lookup(key)),
            compare,
            revision: revision.unwrap_or(Revision::ZERO),
        })
    }
}
