//! Values as they are: bytes, in whatever form they came.

use std::fmt;

use bytes::Bytes;
use quorate::limits::COMMAND;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::limits::AROUND_VALUE;

/// The map that `up` serves.
pub(crate) const KV: &str = "kv";

/// Returns the bytes of the largest value that can be written under `key`: a command holds both.
pub(crate) fn largest(key: &[u8]) -> usize {
    COMMAND.saturating_sub(AROUND_VALUE + key_bytes(key))
}

/// Returns the size of `key` as it is stored, where a zero takes two bytes.
pub(crate) fn key_bytes(key: &[u8]) -> usize {
    key.len() + key.iter().filter(|byte| **byte == 0).count()
}

/// A value: any bytes. Encoded as a `Vec<u8>` is, so that applications can open the same map.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Blob(pub(crate) Bytes);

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
