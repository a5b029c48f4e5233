//! Conversions between a handle's types and the bytes of commands, outcomes and items.

use bytes::Bytes;
use quorate_state::{
    collections::{
        Key, KeyWriter, Lookup, MapOutcome, OpOutcome, Raw, decode_key, encode_key, encode_lookup,
        encode_value,
    },
    tree::ValueRef,
    value::encode_checked,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    api::{
        exchange::Exchange,
        write::{Rejected, Undecoded, single},
    },
    model::{
        application::typed_values,
        query::{ReadError, undecodable},
    },
};

/// Stored bytes do not decode as a handle's types.
#[derive(Debug)]
pub struct Mistyped(pub(crate) String);

impl From<Mistyped> for ReadError {
    fn from(Mistyped(reason): Mistyped) -> Self {
        undecodable(reason)
    }
}

impl From<Mistyped> for Undecoded {
    fn from(Mistyped(reason): Mistyped) -> Self {
        Self::Foreign(reason)
    }
}

/// A key that was encoded in advance, so that a read does not borrow its argument.
pub(crate) struct Encoded(Vec<u8>);

impl Encoded {
    pub(crate) fn new<K>(key: &(impl Lookup<K> + ?Sized)) -> Self {
        Self(encode_lookup(key))
    }
}

impl<K> Lookup<K> for Encoded {
    fn write(&self, out: &mut KeyWriter) {
        out.put_fixed(&self.0);
    }
}

/// Encodes a value to store, and checks that it reads back.
pub(crate) fn encode<V: Serialize + DeserializeOwned>(value: &V) -> Result<Vec<u8>, Rejected> {
    let bytes = encode_checked(value).map_err(Rejected::encoding)?;
    typed_values::note_encoded::<V>(&bytes);
    Ok(bytes)
}

/// Encodes a value to compare with. It is not stored, so it does not have to read back.
pub(crate) fn encode_expected(value: &impl Serialize) -> Result<Vec<u8>, Rejected> {
    encode_value(value).map_err(Rejected::encoding)
}

/// Returns the keys and their encodings.
pub(crate) fn keys<K: Key>(keys: impl IntoIterator<Item = K>) -> (Vec<K>, Vec<Vec<u8>>) {
    let keys = Vec::from_iter(keys);
    let encoded = keys.iter().map(encode_key).collect();
    (keys, encoded)
}

pub(crate) fn raws(encoded: &[Vec<u8>]) -> Vec<Raw<'_>> {
    encoded.iter().map(|bytes| Raw(bytes)).collect()
}

pub(crate) fn key<K: Key>(bytes: &[u8]) -> Result<K, Mistyped> {
    decode_key(bytes).ok_or_else(|| Mistyped("the stored key has a different type".to_owned()))
}

pub(crate) fn value<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, Mistyped> {
    typed_values::decode(bytes).map_err(|error| Mistyped(error.to_string()))
}

pub(crate) fn stored<V: DeserializeOwned>(stored: ValueRef<'_>) -> Result<V, ReadError> {
    Ok(value(&stored.to_bytes())?)
}

fn optional<V: DeserializeOwned>(raw: Option<Raw<'_>>) -> Result<Option<V>, Undecoded> {
    Ok(raw.map(|raw| value(raw.0)).transpose()?)
}

pub(crate) fn done(outcome: &Bytes) -> Result<(), Undecoded> {
    match single(outcome)? {
        OpOutcome::Done => Ok(()),
        _ => Err(Undecoded::unexpected()),
    }
}

pub(crate) fn flag(outcome: &Bytes) -> Result<bool, Undecoded> {
    match single(outcome)? {
        OpOutcome::Flag(flag) => Ok(flag),
        _ => Err(Undecoded::unexpected()),
    }
}

pub(crate) fn count(outcome: &Bytes) -> Result<u64, Undecoded> {
    match single(outcome)? {
        OpOutcome::Count(count) => Ok(count),
        _ => Err(Undecoded::unexpected()),
    }
}

pub(crate) fn maybe_value<V: DeserializeOwned>(outcome: &Bytes) -> Result<Option<V>, Undecoded> {
    match single(outcome)? {
        OpOutcome::Value(raw) | OpOutcome::Map(MapOutcome::Previous(raw)) => optional(raw),
        _ => Err(Undecoded::unexpected()),
    }
}

pub(crate) fn exchanged<V: DeserializeOwned>(outcome: &Bytes) -> Result<Exchange<V>, Undecoded> {
    match single(outcome)? {
        OpOutcome::Map(MapOutcome::Exchanged { swapped, current }) => Ok(Exchange {
            swapped,
            current: optional(current)?,
        }),
        _ => Err(Undecoded::unexpected()),
    }
}

/// Like [`exchanged`], without decoding the current value.
pub(crate) fn swapped(outcome: &Bytes) -> Result<bool, Undecoded> {
    match single(outcome)? {
        OpOutcome::Map(MapOutcome::Exchanged { swapped, .. }) => Ok(swapped),
        _ => Err(Undecoded::unexpected()),
    }
}
