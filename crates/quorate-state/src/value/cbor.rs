//! A wrapper that stores a value as canonical CBOR, inside a postcard byte string.
//!
//! Peers encode the rows of a table independently and compare digests, so these bytes are a
//! storage format: a golden test pins them.

use std::{
    fmt,
    marker::PhantomData,
    ops::{Deref, DerefMut},
};

use ciborium::Value;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned},
    ser,
};

use super::trace::CBOR;
use crate::limits::CBOR_DEPTH;

/// Stores `T` in a self-describing encoding: CBOR with field names.
///
/// Use it for `serde_json::Value`, for types with `#[serde(tag)]`, `untagged`, `flatten` or
/// `skip_serializing_if`, and for structs that will gain fields. It works as the value of a map,
/// table or sequence, as a command or outcome, or as one field of any of them. In a human-readable
/// format such as JSON, the wrapper serializes as `T` does.
///
/// The encoding is deterministic (RFC 8949, section 4.2.1): map keys are sorted, lengths are
/// definite, and numbers take their shortest form. Equal `HashMap`s therefore have equal bytes.
/// Serde presents a `HashSet` as a list, which is not sorted, so use `BTreeSet` in a state machine.
/// Values nest at most [`CBOR_DEPTH`] levels deep.
///
/// `Cbor<T>` cannot read a value that was stored as a plain `T`.
///
/// ```
/// use quorate_state::{Cbor, value::{decode_value, encode_checked}};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Old { name: String }
///
/// #[derive(Serialize, Deserialize)]
/// struct New { name: String, #[serde(default)] visits: u32 }
///
/// let stored = encode_checked(&Cbor(Old { name: "Ada".into() }))?;
/// let user: Cbor<New> = decode_value(&stored)?;
/// assert_eq!((user.name.as_str(), user.visits), ("Ada", 0));
/// # Ok::<(), quorate_state::value::ValueError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Cbor<T>(pub T);

impl<T> From<T> for Cbor<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl<T> Deref for Cbor<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Cbor<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Serialize> Serialize for Cbor<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(CBOR, &Body(&self.0))
    }
}

struct Body<'a, T>(&'a T);

impl<T: Serialize> Serialize for Body<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return self.0.serialize(serializer);
        }
        let mut value = Value::serialized(self.0).map_err(ser::Error::custom)?;
        sort_keys(&mut value);
        serializer.serialize_bytes(&encode(&value))
    }
}

fn sort_keys(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(sort_keys),
        Value::Tag(_, tagged) => sort_keys(tagged),
        Value::Map(entries) => {
            for (key, value) in entries.iter_mut() {
                sort_keys(key);
                sort_keys(value);
            }
            entries.sort_by_cached_key(|(key, _)| encode(key));
        }
        _ => {}
    }
}

fn encode(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).expect("every CBOR value can be written to a Vec");
    bytes
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Cbor<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_newtype_struct(CBOR, Visitor(PhantomData))
    }
}

struct Visitor<T>(PhantomData<T>);

impl<'de, T: DeserializeOwned> de::Visitor<'de> for Visitor<T> {
    type Value = Cbor<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a byte string that contains CBOR")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, body: D) -> Result<Cbor<T>, D::Error> {
        if body.is_human_readable() {
            return T::deserialize(body).map(Cbor);
        }
        body.deserialize_byte_buf(self)
    }

    fn visit_bytes<E: de::Error>(self, mut bytes: &[u8]) -> Result<Cbor<T>, E> {
        let value = ciborium::de::from_reader_with_recursion_limit(&mut bytes, CBOR_DEPTH);
        let value = value.map_err(E::custom)?;
        if !bytes.is_empty() {
            return Err(E::custom("bytes follow the CBOR value"));
        }
        Ok(Cbor(value))
    }
}
