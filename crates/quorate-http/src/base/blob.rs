//! The keys and values of the map `kv`, which are raw bytes.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The map that the key routes serve.
pub const KV: &str = "kv";

/// A value: any bytes. Encoded as a `Vec<u8>` is, so that applications can open the same map.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Blob(pub Bytes);

impl Blob {
    /// Returns the stored form.
    pub(crate) fn encode(&self) -> Vec<u8> {
        // The length takes at most ten bytes.
        let encoded = Vec::with_capacity(self.0.len() + 10);
        postcard::to_extend(self, encoded).expect("a vector takes every write")
    }
}

/// Returns the stored form of a key.
pub(crate) fn encode_key(key: &[u8]) -> Vec<u8> {
    quorate_state::collections::encode_lookup::<Vec<u8>>(key)
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl de::Visitor<'_> for Visitor {
            type Value = Blob;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Blob, E> {
                Ok(Blob(Bytes::copy_from_slice(bytes)))
            }

            fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Blob, E> {
                Ok(Blob(bytes.into()))
            }
        }

        deserializer.deserialize_byte_buf(Visitor)
    }
}

/// Returns the lowest key that is greater than all keys with `prefix`.
pub(crate) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

/// Returns a stored value of an unknown type, if it is an object or an array in CBOR. No string
/// starts as those do, whereas many strings are also the CBOR of some number or other string.
pub fn structured_json(stored: &[u8]) -> Option<serde_json::Value> {
    use quorate_state::value::{decode_value, encode_checked};
    let value: quorate::Cbor<serde_json::Value> = decode_value(stored).ok()?;
    let is_exact = encode_checked(&value).is_ok_and(|bytes| bytes == stored);
    Some(value.0).filter(|json| is_exact && (json.is_object() || json.is_array()))
}
