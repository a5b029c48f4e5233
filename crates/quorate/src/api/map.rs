//! [`Map`], the handle to a typed, ordered, replicated map.

mod conditions;
pub(crate) mod view;

use std::{future::Future, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_state::collections::{
    Command, Key, Kind, Lookup, MapOp, MapOutcome, Op, OpOutcome, Outcome, Raw, Refusal,
    encode_key, encode_lookup, encode_value,
    lease::{Expiry, LeaseId},
};
use serde::{Serialize, de::DeserializeOwned};

use self::view::{Entry, MapEvent, MapView};
use super::{
    collection::{
        ReadWrite,
        codec::{self, Encoded},
        collection,
        handle::Handle,
        many_items,
    },
    exchange::{self, Exchange},
    group::Group,
    read::{Read, Reading, mismatch},
    transaction::retry::Transact,
    watch::{Batch, Watch},
    write::{Rejected, Undecoded, Write},
};
use crate::{
    limits::BATCH_ITEMS,
    model::application::typed_values,
    model::{
        changes::{Changes, Since},
        query::{Answer, Query, ReadError, undecodable},
        range::{KeyRange, Page, PageQuery},
        snapshot::MapIter,
    },
};

/// A handle to a replicated, ordered map from `K` to `V`. Clones refer to the same map.
///
/// For the built-in [`Key`] types, keys are in the order of their `Ord`. The group does not store
/// the types of a map. A handle whose types do not match the data gets [`ReadError::Decoding`].
///
/// Values are encoded with postcard. Each write first decodes its value once, and fails with
/// [`crate::WriteError::Encoding`] unless the value comes back unchanged. Wrap `V` in `Cbor` for
/// JSON values, for serde attributes that need field names, and for structs that will gain fields.
pub struct Map<K, V, A = ReadWrite> {
    pub(crate) handle: Handle,
    types: PhantomData<fn(A) -> (K, V)>,
}

collection!(Map<K: [Key], V: [DeserializeOwned]>, MapView<K, V>, MapEvent<K, V>);
many_items!(Map<K, V>);

impl Group {
    /// Returns a handle to the map called `name`. Does no I/O.
    ///
    /// The first write creates the map. All peers of the group should use the same `K` and `V` for
    /// it.
    pub fn map<K, V>(&self, name: &str) -> Map<K, V>
    where
        K: Key,
        V: Serialize + DeserializeOwned,
    {
        Map {
            handle: Handle::new(self, name),
            types: PhantomData,
        }
    }
}

impl<K, V> Map<K, V>
where
    K: Key,
    V: Serialize + DeserializeOwned,
{
    /// Sets `key` to `value`. The outcome is the previous value. The key loses its TTL
    /// or its lease.
    ///
    /// Costs one round trip between the leader and a quorum, plus one to the leader if this peer is
    /// not the leader. See [`Write`] for cancellation.
    ///
    /// # Errors
    /// See [`crate::WriteError`].
    pub fn insert(&self, key: K, value: V) -> Write<(K, V), Option<V>> {
        let encoded = codec::encode(&value).map(|value| {
            self.command(MapOp::Insert {
                key: Raw(&encode_key(&key)),
                value: Raw(&value),
            })
        });
        self.handle
            .write_v1(encoded, (key, value), codec::maybe_value)
    }

    /// Inserts all `items` at one cursor, or none of them. The outcome is the number of inserts
    /// that replaced a value. If a key occurs twice, its last value stays.
    ///
    /// A batch holds at most [`BATCH_ITEMS`] items, whose [`Self::batch_size`]s add up to at most
    /// [`crate::limits::BATCH_BYTES`]. It costs the round trips of one [`Self::insert`], and a
    /// temporary copy of the values that it replaces.
    ///
    /// # Errors
    /// As [`Self::insert`]. A batch with too many items is [`crate::WriteError::Refused`], and a
    /// batch with too many bytes is [`crate::WriteError::TooLarge`].
    ///
    /// The leader's reply contains the replaced values. If they exceed 1 MiB, the reply may not
    /// reach this peer although the batch was applied. The error is then
    /// [`crate::WriteError::Unknown`], or [`crate::WriteError::Dropped`] through a
    /// [`crate::Client`]. Smaller batches avoid this.
    pub fn insert_many(&self, items: impl IntoIterator<Item = (K, V)>) -> Write<Vec<(K, V)>, u64> {
        let items: Vec<(K, V)> = items.into_iter().collect();
        self.handle.write_v1(self.batch(&items), items, replaced)
    }

    /// Returns the bytes that one item takes in [`Self::insert_many`], to split input into batches.
    ///
    /// Costs one encoding of the item. A value that cannot be encoded counts as empty, and
    /// `insert_many` reports the error.
    pub fn batch_size(&self, key: &K, value: &V) -> usize {
        // An operation is two tags and three byte strings, each with its length as a varint.
        let string = |len: usize| len + len.max(1).ilog2() as usize / 7 + 1;
        let value = encode_value(value).map_or(0, |value| value.len());
        2 + string(self.name().len()) + string(encode_key(key).len()) + string(value)
    }

    /// Removes `key`. The outcome is the previous value.
    ///
    /// Cost and errors are those of [`Self::insert`].
    pub fn remove(&self, key: K) -> Write<K, Option<V>> {
        let encoded = self.command(MapOp::Remove {
            key: Raw(&encode_key(&key)),
        });
        self.handle.write_v1(Ok(encoded), key, codec::maybe_value)
    }

    /// Atomically sets `key` to `value` if its current value is `expect`. `None` means absent, in
    /// both arguments. The key keeps its TTL or its lease. Cost and errors are those of
    /// [`Self::insert`].
    ///
    /// Peers compare encodings. If the stored value equals `expect` but has other bytes, as a
    /// `HashMap` or an older version of a `Cbor` struct may, the exchange is proposed again with
    /// those bytes, which costs a second round trip. An exchange with a [`Write::idempotency_key`]
    /// cannot be proposed twice and fails with [`crate::WriteError::Incomparable`] in that case.
    pub fn compare_exchange(
        &self,
        key: K,
        expect: Option<V>,
        value: Option<V>,
    ) -> Write<(K, Option<V>, Option<V>), Exchange<V>> {
        let command = exchange::encode(expect.as_ref(), value.as_ref(), |expect, value| {
            self.command(MapOp::CompareExchange {
                key: Raw(&encode_key(&key)),
                expect,
                value,
            })
        });
        self.handle
            .write_v1(command, (key, expect, value), codec::exchanged)
            .comparing(&self.handle.shared, |(_, expect, _), stored| {
                exchange::compare(expect.as_ref(), stored)
            })
    }

    /// Replaces the value of `key` with what `change` makes of it. `None` means absent, in the
    /// argument and in the result. The outcome is the new value. The key keeps its TTL or lease.
    ///
    /// If another writer changes the key in between, `change` runs again on the new value. Costs
    /// one read and one [`Self::compare_exchange`] per attempt, so the old and the new value must
    /// fit into one command together.
    ///
    /// ```no_run
    /// # async fn visit(visits: quorate::Map<String, u64>) -> Result<(), quorate::TransactError> {
    /// visits.update("/".to_owned(), |count| Some(count.unwrap_or(0) + 1)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`crate::TransactError`].
    pub fn update<'a>(
        &self,
        key: K,
        mut change: impl FnMut(Option<V>) -> Option<V> + Send + 'a,
    ) -> Transact<'a, Option<V>> {
        let (handle, key) = (self.handle.clone(), encode_key(&key));
        Transact::new(handle.clone(), move |snapshot| {
            let name = &handle.name;
            snapshot.check_kind(Kind::Map, name)?;
            let stored = snapshot.map(name).and_then(|map| map.get(&key));
            exchange::plan_update(name, stored, &mut change, |expect, value| {
                let key = Raw(&key);
                let op = MapOp::CompareExchange { key, expect, value };
                let command = Command::One(Op::Map { name, op }).encode();
                handle.write_v1(Ok(command), (), codec::swapped)
            })
        })
    }

    /// Sets `key` to `value` unless the key exists. The outcome is `None` if the value was
    /// inserted, and otherwise the existing value. Cost and errors are those of [`Self::insert`].
    pub fn insert_if_absent(&self, key: K, value: V) -> Write<(K, V), Option<V>> {
        self.put(key, value, None, true)
    }

    /// Like [`Self::insert`], but the key is removed `ttl` after this write.
    pub fn insert_with_ttl(&self, key: K, value: V, ttl: Duration) -> Write<(K, V), Option<V>> {
        self.insert_with(key, value, Expiry::Ttl(ttl))
    }

    /// Like [`Self::insert`], but the key is removed when `lease` expires or is revoked.
    pub fn insert_with_lease(
        &self,
        key: K,
        value: V,
        lease: impl Into<LeaseId>,
    ) -> Write<(K, V), Option<V>> {
        self.insert_with(key, value, Expiry::Lease(lease.into()))
    }

    /// Like [`Self::insert`], with a TTL or a lease. A zero TTL and a lease that has ended are
    /// refused with [`crate::WriteRefusal::Lease`].
    pub fn insert_with(&self, key: K, value: V, expiry: Expiry) -> Write<(K, V), Option<V>> {
        self.put(key, value, Some(expiry), false)
    }

    /// Inserts up to [`crate::limits::COMMAND_ITEMS`] items atomically. The outcome is the number
    /// of keys that are new.
    ///
    /// Unlike [`Self::insert_many`], this counts as one operation of a transaction, and the reply
    /// does not carry the replaced values. Cost and errors are those of [`Self::insert`].
    pub fn extend(&self, items: impl IntoIterator<Item = (K, V)>) -> Write<Vec<(K, V)>, u64> {
        let items = Vec::from_iter(items);
        let command = encode_items(&items).map(|encoded| {
            let raw = encoded.iter().map(|(key, value)| (Raw(key), Raw(value)));
            self.command(MapOp::Extend(raw.collect()))
        });
        self.handle.write(command, items, codec::count)
    }

    /// Removes up to [`crate::limits::COMMAND_ITEMS`] keys atomically. The outcome is the number of
    /// keys that were there. Cost and errors are those of [`Self::insert`].
    pub fn remove_many(&self, keys: impl IntoIterator<Item = K>) -> Write<Vec<K>, u64> {
        let (keys, encoded) = codec::keys(keys);
        let command = self.command(MapOp::RemoveMany(codec::raws(&encoded)));
        self.handle.write(Ok(command), keys, codec::count)
    }

    /// Removes all keys in `range` in O(log n). The outcome is their number. Errors are those of
    /// [`Self::insert`].
    pub fn remove_range(&self, range: &KeyRange<K>) -> Write<(), u64> {
        let command = self.command(MapOp::RemoveRange(range.bounds().raw()));
        self.handle.write(Ok(command), (), codec::count)
    }

    fn put(
        &self,
        key: K,
        value: V,
        expiry: Option<Expiry>,
        if_absent: bool,
    ) -> Write<(K, V), Option<V>> {
        let command = codec::encode(&value).map(|value| {
            self.command(MapOp::Put {
                key: Raw(&encode_key(&key)),
                value: Raw(&value),
                expiry,
                if_absent,
            })
        });
        self.handle.write(command, (key, value), codec::maybe_value)
    }

    fn batch(&self, items: &[(K, V)]) -> Result<Bytes, Rejected> {
        if items.len() > BATCH_ITEMS {
            return Err(Rejected::Refused(Refusal::TooMany));
        }
        let encoded = encode_items(items)?;
        let ops = encoded.iter().map(|(key, value)| Op::Map {
            name: self.name(),
            op: MapOp::Insert {
                key: Raw(key),
                value: Raw(value),
            },
        });
        Ok(Command::All(ops.collect()).encode())
    }
}

impl<K, V, A> Map<K, V, A>
where
    K: Key,
    V: Serialize + DeserializeOwned,
{
    /// Returns the value of `key`, with the consistency of `read`.
    ///
    /// Costs O(log n) in addition to the cost of the [`Read`]. Cancel-safe.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn get<Q: Lookup<K> + ?Sized>(&self, key: &Q, read: Read) -> Reading<Option<V>> {
        let query = Query::Get {
            map: Arc::clone(&self.handle.name),
            key: encode_lookup(key).into(),
        };
        Reading::new(
            &self.handle.shared,
            &self.handle.group_shared,
            read,
            query,
            |answer| match answer {
                Answer::Value(value) => value
                    .map(|value| typed_values::decode(&value))
                    .transpose()
                    .map_err(undecodable),
                other => Err(mismatch(&other)),
            },
        )
    }

    /// Returns the number of items. Cost and errors are those of [`Self::get`].
    pub fn len(&self, read: Read) -> Reading<u64> {
        let query = Query::Len {
            map: Arc::clone(&self.handle.name),
        };
        Reading::new(
            &self.handle.shared,
            &self.handle.group_shared,
            read,
            query,
            |answer| match answer {
                Answer::Len(len) => Ok(len),
                other => Err(mismatch(&other)),
            },
        )
    }

    /// Returns the first `limit` items in `range`, with the consistency of `read`.
    ///
    /// Each call reads the current state, so consecutive pages may have different cursors. To read
    /// all pages at one cursor, use [`crate::Group::snapshot`] and [`crate::Snapshot::page`].
    ///
    /// Costs O(log n + page) in the calling task, in addition to the cost of the [`Read`].
    /// Cancel-safe.
    ///
    /// ```no_run
    /// # use quorate::{KeyRange, prelude::*};
    /// # async fn list(stock: Map<String, u64>) -> Result<(), ReadError> {
    /// let mut range = KeyRange::all().prefix("fruit/");
    /// loop {
    ///     let page = stock.page(&range, 100, Read::Linearizable).await?;
    ///     println!("{} items at {}", page.items.len(), page.cursor);
    ///     let Some(next) = page.next else { break };
    ///     range = range.start_at(&next);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn page(&self, range: &KeyRange<K>, limit: usize, read: Read) -> Reading<Page<K, V>> {
        let query = Query::Page(Arc::new(PageQuery {
            map: Arc::clone(&self.handle.name),
            bounds: range.bounds(),
            limit,
        }));
        Reading::new(
            &self.handle.shared,
            &self.handle.group_shared,
            read,
            query,
            |answer| match answer {
                Answer::Page(snapshot, query) => {
                    snapshot.check_kind(Kind::Map, &query.map)?;
                    query.bounds.page(&snapshot, &query.map, query.limit)
                }
                other => Err(mismatch(&other)),
            },
        )
    }

    /// Iterates in key order over one consistent snapshot of the map.
    ///
    /// Taking the snapshot is O(1), and later writes do not affect it. Cancel-safe.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn iter(
        &self,
        read: Read,
    ) -> impl Future<Output = Result<MapIter<K, V>, ReadError>> + Send + use<K, V, A> {
        let (name, taking) = (
            Arc::clone(&self.handle.name),
            Reading::items(&self.handle.shared, &self.handle.group_shared, read),
        );
        async move {
            let snapshot = taking.await?;
            snapshot.check_kind(Kind::Map, &name)?;
            Ok(snapshot.iter(&name))
        }
    }

    /// Subscribes to the map's changes as this peer applies them.
    ///
    /// The subscription starts with this call, not with the first poll. A group buffers the last
    /// [`crate::limits::BUFFERED_CHANGES`] changes for subscribers that resume from a cursor. A
    /// peer with a data directory also replays older changes from its checkpoints and its log. For
    /// the errors in the stream, see [`crate::ChangesError`].
    ///
    /// An expiry appears as a removal. [`Self::watch`] tells the two apart, and groups the changes
    /// of a transaction.
    pub fn changes(&self, since: Since) -> Changes<K, V> {
        self.subscribe(&[], since)
    }

    /// Like [`Self::changes`], but only for keys that begin with `prefix`. A string or byte string
    /// key matches if it begins with those characters or bytes.
    pub fn changes_under<Q: Lookup<K> + ?Sized>(&self, prefix: &Q, since: Since) -> Changes<K, V> {
        self.subscribe(&encode_lookup(prefix), since)
    }

    fn subscribe(&self, keys: &[u8], since: Since) -> Changes<K, V> {
        Changes::new(self.handle.feed(self.handle.prefix(Kind::Map, keys), since))
    }

    fn command(&self, op: MapOp<'_>) -> Bytes {
        let name = self.name();
        Command::One(Op::Map { name, op }).encode()
    }
}

impl<K: Key + 'static, V: DeserializeOwned + 'static, A: 'static> Map<K, V, A> {
    /// Returns true if the map has `key`. Cost and errors are those of [`Self::get`].
    pub fn contains_key<Q: Lookup<K> + ?Sized>(&self, key: &Q, read: Read) -> Reading<bool> {
        let key = Encoded::new(key);
        self.look(read, move |map| Ok(map.contains_key(&key)))
    }

    /// Returns the value of `key` with the revisions of its creation and its last write. Cost and
    /// errors are those of [`Self::get`].
    pub fn entry<Q: Lookup<K> + ?Sized>(&self, key: &Q, read: Read) -> Reading<Option<Entry<V>>> {
        let key = Encoded::new(key);
        self.look(read, move |map| map.entry(&key))
    }

    /// Like [`Self::watch`], but only for keys that begin with `prefix`.
    pub fn watch_under<Q: Lookup<K> + ?Sized>(
        &self,
        prefix: &Q,
        since: Since,
    ) -> Watch<Batch<MapEvent<K, V>>> {
        Watch::of::<Self>(&self.handle, &encode_lookup(prefix), since)
    }
}

/// The encodings of a key and a value.
type EncodedItem = (Vec<u8>, Vec<u8>);

fn encode_items<K: Key, V: Serialize + DeserializeOwned>(
    items: &[(K, V)],
) -> Result<Vec<EncodedItem>, Rejected> {
    let encode = |(key, value): &(K, V)| Ok((encode_key(key), codec::encode(value)?));
    items.iter().map(encode).collect()
}

/// Counts the inserts of a batch that replaced a value. The old values are not decoded, so a batch
/// can overwrite values of another type.
fn replaced(outcome: &Bytes) -> Result<u64, Undecoded> {
    match Outcome::decode(outcome).map_err(Undecoded::foreign)? {
        Outcome::All(outcomes) => {
            let replacing = outcomes
                .iter()
                .filter(|outcome| matches!(outcome, OpOutcome::Map(MapOutcome::Previous(Some(_)))));
            Ok(replacing.count() as u64)
        }
        Outcome::Refused(refusal) => Err(Undecoded::Refused(refusal)),
        _ => Err(Undecoded::unexpected()),
    }
}
