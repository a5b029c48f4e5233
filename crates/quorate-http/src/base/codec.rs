//! Conversions between JSON and a collection's stored bytes.

use std::sync::Mutex;

use bytes::Bytes;
use data_encoding::BASE64;
use quorate::{
    Cbor, Key,
    unstable::{
        application::unknown_fields,
        json::{check_integers, parse},
    },
};
use quorate_state::{
    collections::{End, decode_key, decode_value, encode_key, encode_value},
    value::encode_checked,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{
    Value,
    value::{RawValue, to_raw_value},
};

use crate::base::{
    blob::Blob,
    limits::LARGE_BODY,
    representation::{Representation, digest},
};

/// How a collection's keys and values appear in requests and responses.
#[derive(Clone, Copy, Debug)]
pub struct Codec {
    pub(crate) format: Format,
    pub(crate) representation: Representation,
    pub(crate) key: Field,
    pub(crate) priority: Field,
    pub(crate) value: Field,
    /// The bounds of a counter.
    pub(crate) bounds: (i64, i64),
    /// The capacity of a priority queue, and the end at which it evicts.
    pub(crate) capacity: (Option<u64>, Option<End>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    /// Any JSON, in a collection that the group records as holding JSON.
    Json,
    /// The JSON of the types that the program has exposed.
    Typed,
    /// The byte strings of the map `kv`, as text.
    Text,
    /// Stored bytes of unknown types, which only an import writes.
    Bytes,
}

/// The conversions of keys, of priorities or of values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field {
    /// Converts JSON text into stored bytes. An error names the place of the mismatch.
    pub(crate) encode: fn(&str) -> Result<Vec<u8>, String>,
    pub(crate) decode: fn(&[u8]) -> Option<Box<RawValue>>,
    /// Returns the fields in stored bytes that `decode` leaves out.
    pub(crate) unknown: fn(&[u8]) -> Vec<String>,
    /// As `decode`, with those fields.
    pub(crate) decode_whole: fn(&[u8]) -> Option<Box<RawValue>>,
    /// Converts the content of a `_base64` field into stored bytes.
    pub(crate) wrap: fn(Vec<u8>) -> Vec<u8>,
    /// The reverse of `wrap`.
    unwrap: fn(&[u8]) -> Option<Vec<u8>>,
    /// Computes the digest of the type, if there is a type.
    pub(crate) digest: fn() -> Option<blake3::Hash>,
}

impl Format {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Typed => "typed",
            Self::Text => "text",
            Self::Bytes => "bytes",
        }
    }
}

impl Field {
    pub(crate) const BYTES: Self = Self {
        // Only a lookup gets here, and most keys are strings.
        encode: |json| Ok(encode_key(&parse::<String>(json)?)),
        decode: |_| None,
        unknown: |_| Vec::new(),
        decode_whole: |_| None,
        wrap: |bytes| bytes,
        unwrap: |_| None,
        digest: || None,
    };

    pub(crate) const fn key<K: Key + Serialize + DeserializeOwned>() -> Self {
        Self {
            encode: |json| {
                // A query and a command line can only pass text, so text may hold the key's JSON.
                let key = parse::<K>(json).or_else(|why| {
                    let text = parse::<String>(json).map_err(|_| why.clone())?;
                    parse(&text).map_err(|_| why)
                });
                Ok(encode_key(&key?))
            },
            decode: |bytes| to_raw_value(&decode_key::<K>(bytes)?).ok(),
            digest: || Some(digest::<K>()),
            ..Self::BYTES
        }
    }

    pub(crate) const fn value<V: Serialize + DeserializeOwned>() -> Self {
        Self {
            encode: |json| encode_checked(&parse::<V>(json)?).map_err(|error| error.to_string()),
            decode: |bytes| to_raw_value(&decode_value::<V>(bytes).ok()?).ok(),
            digest: || Some(digest::<V>()),
            unknown: unknown_fields::<V>,
            decode_whole: |bytes| {
                let known = to_raw_value(&decode_value::<V>(bytes).ok()?).ok()?;
                with_fields(&known, bytes, &unknown_fields::<V>(bytes)).or(Some(known))
            },
            ..Self::BYTES
        }
    }

    /// Returns stored bytes for their JSON field, or else for their `_base64` field.
    pub(crate) fn show(&self, bytes: &[u8]) -> (Option<Box<RawValue>>, Option<String>) {
        match (self.decode)(bytes) {
            Some(json) => (Some(json), None),
            None => (None, Some(self.base64(bytes))),
        }
    }

    pub(crate) fn base64(&self, bytes: &[u8]) -> String {
        BASE64.encode((self.unwrap)(bytes).as_deref().unwrap_or(bytes))
    }
}

impl Codec {
    pub(crate) const BYTES: Self = Self {
        format: Format::Bytes,
        representation: Representation::Stored,
        key: Field::BYTES,
        priority: Field::BYTES,
        value: Field::BYTES,
        bounds: (i64::MIN, i64::MAX),
        capacity: (None, None),
    };

    pub(crate) const JSON: Self = Self {
        format: Format::Json,
        key: Field::key::<String>(),
        priority: Field::key::<i64>(),
        value: Field {
            encode: |json| {
                let value = Cbor(parse::<Value>(json)?);
                check_integers(json)?;
                encode_value(&value).map_err(|error| error.to_string())
            },
            decode: decode_json,
            ..Field::BYTES
        },
        ..Self::BYTES
    };

    /// A `String` has the encoding of its bytes, as a key and as a value.
    pub(crate) const TEXT: Self = Self {
        format: Format::Text,
        key: Field {
            wrap: |bytes| encode_key(&bytes),
            unwrap: decode_key,
            ..Field::key::<String>()
        },
        value: Field {
            wrap: |bytes| encode_value(&Blob(Bytes::from(bytes))).expect("bytes always encode"),
            unwrap: |bytes| Some(decode_value::<Blob>(bytes).ok()?.0.into()),
            ..Field::value::<String>()
        },
        ..Self::BYTES
    };
}

/// Adds the fields with these paths from a stored `Cbor` value to its JSON.
fn with_fields(known: &RawValue, stored: &[u8], paths: &[String]) -> Option<Box<RawValue>> {
    fn copy(from: &Value, to: &mut Value, path: &str) {
        let (name, rest) = path.split_once('.').unwrap_or((path, ""));
        match (from, to) {
            (Value::Array(from), Value::Array(to)) => {
                from.iter()
                    .zip(to)
                    .for_each(|(from, to)| copy(from, to, path));
            }
            (Value::Object(from), Value::Object(to)) => match (from.get(name), to.get_mut(name)) {
                (Some(from), Some(to)) => copy(from, to, rest),
                (Some(from), None) => drop(to.insert(name.to_owned(), from.clone())),
                (None, _) => {}
            },
            _ => {}
        }
    }
    paths.first()?;
    let Cbor(stored) = decode_value::<Cbor<Value>>(stored).ok()?;
    let mut json = serde_json::from_str(known.get()).ok()?;
    paths.iter().for_each(|path| copy(&stored, &mut json, path));
    to_raw_value(&json).ok()
}

/// A parsed value can take a hundred times its size, so only one thread at a time has a large one.
fn decode_json(bytes: &[u8]) -> Option<Box<RawValue>> {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = (bytes.len() as u64 > LARGE_BODY).then(|| TURN.lock());
    to_raw_value(&decode_value::<Cbor<Value>>(bytes).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[test]
    fn json_has_one_encoding_and_keeps_every_number() {
        let Field { encode, decode, .. } = Codec::JSON.value;
        assert_eq!(encode(r#"{"b":1, "a":[]}"#), encode(r#"{"a":[],"b":1}"#));
        for json in [
            "18446744073709551615",
            "-9223372036854775808",
            "[0.21291890726713458,1.0,true,null]",
            r#"["\"","99999999999999999999999","\\"]"#,
        ] {
            assert_eq!(decode(&encode(json).unwrap()).unwrap().get(), json);
        }
        for json in ["18446744073709551616", r#"["\\",-9223372036854775809]"#] {
            assert!(encode(json).unwrap_err().contains("64 bits"), "{json}");
        }
    }

    #[test]
    fn the_parsers_own_marker_is_refused_in_any_spelling() {
        for dollar in ["$", "\\u0024"] {
            let json = format!(r#"[1,{{"{dollar}serde_json::private::RawValue":"[1]"}}]"#);
            assert!(
                (Codec::JSON.value.encode)(&json)
                    .unwrap_err()
                    .contains("reserved")
            );
        }
    }

    #[test]
    fn a_type_names_the_field_that_does_not_fit() {
        #[derive(Serialize, Deserialize)]
        struct Line {
            count: u8,
        }
        let encode = Field::value::<Vec<Line>>().encode;
        assert_eq!(encode(r#"[{"count":7}]"#), Ok(vec![1, 7]));
        let refusal = |json| encode(json).unwrap_err();
        assert!(refusal(r#"[{"count":256}]"#).starts_with("[0].count: invalid value"));
        assert_eq!(
            refusal(r#"[{"count":1,"cont":2}]"#),
            "0.cont: unknown field"
        );
    }

    #[test]
    fn text_holds_the_json_of_a_key_only_if_the_key_is_no_text() {
        assert_eq!((Field::key::<u8>().encode)(r#""7""#), Ok(vec![7]));
        assert_eq!((Codec::JSON.key.encode)(r#""7""#), Ok(b"7".to_vec()));
        assert!((Codec::JSON.key.encode)("7").is_err());
    }
}
