//! [`Map`], the handle to a typed, ordered, replicated map.

use std::{fmt, future::Future, marker::PhantomData, sync::Arc};

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_state::{
    collections::{
        self, Command, Key, Kind, Lookup, MapOp, MapOutcome, Op, OpOutcome, Outcome, Raw, Refusal,
        decode_value, encode_key, encode_lookup, encode_value,
    },
    value::{Comparison, compare, encode_checked},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::oneshot;

use super::{
    read::{Read, Reading, mismatch},
    write::{Rejected, Undecoded, Write},
};
use crate::{
    limits::BATCH_ITEMS,
    mailbox::{group_shared::GroupShared, request::Request, shared::Shared},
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
pub struct Map<K, V> {
    shared: Arc<Shared>,
    group_shared: Arc<GroupShared>,
    name: Arc<str>,
    types: PhantomData<fn() -> (K, V)>,
}

/// The outcome of [`Map::compare_exchange`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Exchange<V> {
    /// True if the stored value matched and was replaced.
    pub swapped: bool,
    /// The stored value after the operation.
    pub current: Option<V>,
}

impl<K, V> Map<K, V>
where
    K: Key,
    V: Serialize + DeserializeOwned,
{
    pub(crate) fn new(shared: Arc<Shared>, group_shared: Arc<GroupShared>, name: &str) -> Self {
        Self {
            shared,
            group_shared,
            name: name.into(),
            types: PhantomData,
        }
    }

    /// Returns the map's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sets `key` to `value`. The outcome is the previous value.
    ///
    /// Costs one round trip between the leader and a quorum, plus one to the leader if this peer is
    /// not the leader. See [`Write`] for cancellation.
    ///
    /// # Errors
    /// See [`crate::WriteError`].
    pub fn insert(&self, key: K, value: V) -> Write<(K, V), Option<V>> {
        let encoded = encode(&value).map(|value| {
            self.command(MapOp::Insert {
                key: Raw(&encode_key(&key)),
                value: Raw(&value),
            })
        });
        self.write(encoded, (key, value), previous)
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
        self.write(self.batch(&items), items, replaced)
    }

    /// Returns the bytes that one item takes in [`Self::insert_many`], to split input into batches.
    ///
    /// Costs one encoding of the item. A value that cannot be encoded counts as empty, and
    /// `insert_many` reports the error.
    pub fn batch_size(&self, key: &K, value: &V) -> usize {
        // An operation is two tags and three byte strings, each with its length as a varint.
        let string = |len: usize| len + len.max(1).ilog2() as usize / 7 + 1;
        let value = encode_value(value).map_or(0, |value| value.len());
        2 + string(self.name.len()) + string(encode_key(key).len()) + string(value)
    }

    /// Removes `key`. The outcome is the previous value.
    ///
    /// Cost and errors are those of [`Self::insert`].
    pub fn remove(&self, key: K) -> Write<K, Option<V>> {
        let encoded = self.command(MapOp::Remove {
            key: Raw(&encode_key(&key)),
        });
        self.write(Ok(encoded), key, previous)
    }

    /// Atomically sets `key` to `value` if its current value is `expect`. `None` means absent, in
    /// both arguments. Cost and errors are those of [`Self::insert`].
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
        // The expected value is not stored, so it does not have to be readable.
        let expected = expect.as_ref().map(encode_value).transpose();
        let encoded = expected.map_err(Rejected::encoding).and_then(|expect| {
            let value = value.as_ref().map(encode).transpose()?;
            Ok(self.command(MapOp::CompareExchange {
                key: Raw(&encode_key(&key)),
                expect: expect.as_deref().map(Raw),
                value: value.as_deref().map(Raw),
            }))
        });
        self.write(encoded, (key, expect, value), exchanged)
            .comparing(&self.shared, |(_, expect, _), stored| match expect {
                Some(expect) => compare(expect, stored),
                None => Comparison::Different,
            })
    }

    /// Returns the value of `key`, with the consistency of `read`.
    ///
    /// Costs O(log n) in addition to the cost of the [`Read`]. Cancel-safe.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn get<Q: Lookup<K> + ?Sized>(&self, key: &Q, read: Read) -> Reading<Option<V>> {
        let query = Query::Get {
            map: Arc::clone(&self.name),
            key: encode_lookup(key).into(),
        };
        Reading::new(
            &self.shared,
            &self.group_shared,
            read,
            query,
            |answer| match answer {
                Answer::Value(value) => value
                    .map(|value| decode_value(&value))
                    .transpose()
                    .map_err(undecodable),
                other => Err(mismatch(&other)),
            },
        )
    }

    /// Returns the number of items. Cost and errors are those of [`Self::get`].
    pub fn len(&self, read: Read) -> Reading<u64> {
        let query = Query::Len {
            map: Arc::clone(&self.name),
        };
        Reading::new(
            &self.shared,
            &self.group_shared,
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
            map: Arc::clone(&self.name),
            bounds: range.bounds(),
            limit,
        }));
        Reading::new(
            &self.shared,
            &self.group_shared,
            read,
            query,
            |answer| match answer {
                Answer::Page(snapshot, query) => {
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
    ) -> impl Future<Output = Result<MapIter<K, V>, ReadError>> + Send + use<K, V> {
        let (name, taking) = (
            Arc::clone(&self.name),
            Reading::snapshot(&self.shared, &self.group_shared, read),
        );
        async move { Ok(taking.await?.iter(&name)) }
    }

    /// Subscribes to the map's changes as this peer applies them.
    ///
    /// The subscription starts with this call, not with the first poll. A group buffers the last
    /// [`crate::limits::BUFFERED_CHANGES`] changes for subscribers that resume from a cursor. A
    /// peer with a data directory also replays older changes from its checkpoints and its log. For
    /// the errors in the stream, see [`crate::ChangesError`].
    pub fn changes(&self, since: Since) -> Changes<K, V> {
        self.subscribe(&[], since)
    }

    /// Like [`Self::changes`], but only for keys that begin with `prefix`. A string or byte string
    /// key matches if it begins with those characters or bytes.
    pub fn changes_under<Q: Lookup<K> + ?Sized>(&self, prefix: &Q, since: Since) -> Changes<K, V> {
        self.subscribe(&encode_lookup(prefix), since)
    }

    fn subscribe(&self, prefix: &[u8], since: Since) -> Changes<K, V> {
        let (reply, asked) = oneshot::channel();
        // No map has such a long name, so it has no changes: the dropped sender ends the stream,
        // as it does if the network is closed.
        let Some(mut keys) = collections::prefix(Kind::Map, &self.name) else {
            return Changes::new(asked, Bytes::new(), since);
        };
        keys.extend_from_slice(prefix);
        let prefix = Bytes::from(keys);
        let request = Request::Changes {
            group: self.group_shared.group,
            prefix: prefix.clone(),
            since,
            reply,
        };
        drop(self.shared.mailbox.enter(request));
        Changes::new(asked, prefix, since)
    }

    fn command(&self, op: MapOp<'_>) -> Bytes {
        Command::One(Op::Map {
            name: &self.name,
            op,
        })
        .encode()
    }

    fn batch(&self, items: &[(K, V)]) -> Result<Bytes, Rejected> {
        if items.len() > BATCH_ITEMS {
            return Err(Rejected::Refused(Refusal::TooMany));
        }
        let encoded = items
            .iter()
            .map(|(key, value)| Ok((encode_key(key), encode(value)?)))
            .collect::<Result<Vec<_>, Rejected>>()?;
        let ops = encoded.iter().map(|(key, value)| Op::Map {
            name: &self.name,
            op: MapOp::Insert {
                key: Raw(key),
                value: Raw(value),
            },
        });
        Ok(Command::All(ops.collect()).encode())
    }

    fn write<I, O>(
        &self,
        command: Result<Bytes, Rejected>,
        input: I,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Write<I, O> {
        Write::new(
            &self.shared,
            self.group_shared.group,
            command,
            input,
            decode,
        )
    }

    /// Returns the id of the group that holds the map.
    pub fn group(&self) -> GroupId {
        self.group_shared.group
    }
}

impl<K, V> Clone for Map<K, V> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            group_shared: Arc::clone(&self.group_shared),
            name: Arc::clone(&self.name),
            types: PhantomData,
        }
    }
}

impl<K, V> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Map")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

fn encode<V: Serialize + DeserializeOwned>(value: &V) -> Result<Vec<u8>, Rejected> {
    encode_checked(value).map_err(Rejected::encoding)
}

fn previous<V: DeserializeOwned>(outcome: &Bytes) -> Result<Option<V>, Undecoded> {
    match single(outcome)? {
        MapOutcome::Previous(value) => optional(value),
        _ => Err(Undecoded::foreign(
            "it is the outcome of a different operation",
        )),
    }
}

fn exchanged<V: DeserializeOwned>(outcome: &Bytes) -> Result<Exchange<V>, Undecoded> {
    match single(outcome)? {
        MapOutcome::Exchanged { swapped, current } => Ok(Exchange {
            swapped,
            current: optional(current)?,
        }),
        _ => Err(Undecoded::foreign(
            "it is the outcome of a different operation",
        )),
    }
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
        _ => Err(Undecoded::foreign(
            "it is the outcome of a different command",
        )),
    }
}

fn single(outcome: &Bytes) -> Result<MapOutcome<'_>, Undecoded> {
    match Outcome::decode(outcome) {
        Ok(Outcome::One(OpOutcome::Map(outcome))) => Ok(outcome),
        Ok(Outcome::Refused(refusal)) => Err(Undecoded::Refused(refusal)),
        Ok(_) => Err(Undecoded::foreign(
            "it is the outcome of a different command",
        )),
        Err(error) => Err(Undecoded::foreign(error)),
    }
}

fn optional<V: DeserializeOwned>(value: Option<Raw<'_>>) -> Result<Option<V>, Undecoded> {
    value
        .map(|value| decode_value(value.0))
        .transpose()
        .map_err(Undecoded::foreign)
}
