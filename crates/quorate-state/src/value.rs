//! The encoding of values, commands and outcomes, and the check that a value can be read back.
//!
//! Values are postcard, which stores neither field names nor types. Serde lets a type write data
//! that it cannot read without them (`serde_json::Value`, `#[serde(untagged)]`), or that it reads
//! as another value (`skip_serializing_if`). No trait bound excludes such types, so
//! [`encode_checked`] decodes each value once and compares the result with the original.
//!
//! Rejected alternative: encoding the decoded value again and comparing the bytes. A skipped field
//! shifts the following bytes into other fields, and that other value has the same bytes.
//!
//! Strict table methods call `encode_checked` inside `apply`, so its verdict must never change
//! within a machine version.

#[cfg(feature = "cbor")]
mod cbor;
#[cfg(test)]
mod tests;
mod trace;

use std::fmt;

use postcard::ser_flavors::Size;
use serde::{Serialize, de::DeserializeOwned};

#[cfg(feature = "cbor")]
pub use cbor::Cbor;
use trace::{Sorting, Trace};

/// A value cannot be encoded or read back, or bytes are not a value of the requested type.
///
/// The message names the cause and the fix.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ValueError(Cause);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Cause {
    Encode(postcard::Error),
    Decode(Undecodable),
    /// The value's own encoding does not decode.
    Unreadable(Undecodable),
    /// The value's own encoding decodes as another value.
    Altered,
    /// The value does not read back, and its encoding omits this field.
    Skipped(&'static str),
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Undecodable {
    Postcard(postcard::Error),
    Trailing(usize),
}

/// How a value compares with one that was decoded from other bytes; see [`compare`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Comparison {
    /// Both serialize the same data, apart from the order within hash maps and hash sets.
    Equal,
    /// The values differ, or the bytes do not decode.
    Different,
    /// Decoding the same bytes twice gave values that serialize differently.
    Unstable,
}

/// Returns the encoding of a value, without checking that it can be read back.
///
/// # Errors
///
/// Postcard refuses a value that contains a collection of unknown length.
pub fn encode_value(value: &impl Serialize) -> Result<Vec<u8>, ValueError> {
    encode_value_after(&[], value)
}

/// Like [`encode_value`], with the prefix `before`.
///
/// Serializes twice, first only to compute the size. That is cheaper than growing a buffer, and
/// leaves no spare capacity, which would cost an extra allocation in the conversion to `Bytes`.
pub(crate) fn encode_value_after(
    before: &[u8],
    value: &impl Serialize,
) -> Result<Vec<u8>, ValueError> {
    let size = postcard::serialize_with_flavor(value, Size::default())?;
    let mut bytes = Vec::with_capacity(before.len() + size);
    bytes.extend_from_slice(before);
    Ok(postcard::to_extend(value, bytes)?)
}

/// Returns the same bytes as [`encode_value`], after checking that they decode to the same value.
///
/// Two values count as the same if they serialize the same fields, variants and contents. The
/// order within collections is ignored, so the result does not depend on any hash order. Costs one
/// decoding and two more serializations, except for plain integers, strings and bytes.
///
/// # Errors
///
/// The value cannot be encoded, its encoding does not decode, or it decodes as another value.
pub fn encode_checked<V: Serialize + DeserializeOwned>(value: &V) -> Result<Vec<u8>, ValueError> {
    let bytes = encode_value(value)?;
    if always_round_trips::<V>() {
        return Ok(bytes);
    }
    let original = Trace::of(value, Sorting::None, bytes.len())?;
    let same = |decoded: &V| -> postcard::Result<bool> {
        let trace = |value, sorting| Trace::of(value, sorting, bytes.len()).map(|it| it.bytes);
        // Most values keep their order, and sorting costs more than the rest of the check.
        Ok(trace(decoded, Sorting::None)? == original.bytes
            || trace(decoded, Sorting::All)? == trace(value, Sorting::All)?)
    };
    let cause = match decode(&bytes) {
        Ok(decoded) if same(&decoded) == Ok(true) => return Ok(bytes),
        Ok(_) => Cause::Altered,
        Err(error) => Cause::Unreadable(error),
    };
    Err(ValueError(original.skipped.map_or(cause, Cause::Skipped)))
}

/// Returns the value that `bytes` encode.
///
/// # Errors
///
/// Refuses bytes that encode no value of this type.
pub fn decode_value<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, ValueError> {
    decode(bytes).map_err(|error| ValueError(Cause::Decode(error)))
}

/// Compares `value` with the value that `stored` encodes.
///
/// Equal values have different bytes if they contain a hash map, or if an earlier version of the
/// type wrote them. Hash containers are recognized by their type names, which may differ between
/// compilers, so a state machine must not call this function.
pub fn compare<V: Serialize + DeserializeOwned>(value: &V, stored: &[u8]) -> Comparison {
    let trace = |value: &V| Some(Trace::of(value, Sorting::Hashed, stored.len()).ok()?.bytes);
    let read = || trace(&decode(stored).ok()?);
    match read() {
        None => Comparison::Different,
        found if found == trace(value) => Comparison::Equal,
        found if found == read() => Comparison::Different,
        _ => Comparison::Unstable,
    }
}

/// Returns true for the common standard types that postcard always reads back unchanged. `TypeId`
/// would require `V: 'static`. The compiler evaluates the comparisons.
fn always_round_trips<V>() -> bool {
    fn is<V, T>() -> bool {
        std::any::type_name::<V>() == std::any::type_name::<T>()
    }
    let is_integer = is::<V, u32>() || is::<V, u64>() || is::<V, i32>() || is::<V, i64>();
    let is_bytes = is::<V, Vec<u8>>() || std::any::type_name::<V>().starts_with("[u8; ");
    is_integer || is_bytes || is::<V, bool>() || is::<V, String>()
}

fn decode<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, Undecodable> {
    match postcard::take_from_bytes(bytes).map_err(Undecodable::Postcard)? {
        (value, []) => Ok(value),
        (_, rest) => Err(Undecodable::Trailing(rest.len())),
    }
}

impl From<postcard::Error> for ValueError {
    fn from(error: postcard::Error) -> Self {
        Self(Cause::Encode(error))
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use postcard::Error::{SerializeSeqLengthUnknown, WontImplement};

        const WRAP: &str = "wrap the type in `quorate::Cbor`";
        const MATCH: &str = "make the type's `Serialize` and `Deserialize` agree";
        match self {
            Self::Encode(SerializeSeqLengthUnknown) => write!(
                f,
                "postcard cannot encode a collection of unknown length, which \
                 `#[serde(flatten)]` produces; {WRAP}"
            ),
            Self::Encode(_) => f.write_str("the type's `Serialize` returned an error"),
            Self::Decode(Undecodable::Postcard(WontImplement))
            | Self::Unreadable(Undecodable::Postcard(WontImplement)) => write!(
                f,
                "postcard cannot read a type that needs a self-describing format, such as \
                 `serde_json::Value` or an enum with `#[serde(tag)]` or `#[serde(untagged)]`; \
                 {WRAP}"
            ),
            Self::Decode(error) => write!(f, "{error}; read it as the type that wrote it"),
            Self::Unreadable(error) => write!(f, "the value cannot be read back: {error}; {MATCH}"),
            Self::Altered => write!(
                f,
                "the value would be read back as a different value (usual causes: a skipped \
                 variant, overlapping untagged variants, or `Some` of a null in `Cbor`); {MATCH}"
            ),
            Self::Skipped(field) => write!(
                f,
                "the value cannot be read back because `skip_serializing_if` omits the field \
                 `{field}`; remove the attribute, or {WRAP}"
            ),
        }
    }
}

impl fmt::Display for Undecodable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Trailing(count) => write!(f, "the type leaves {count} byte(s) unread"),
            Self::Postcard(postcard::Error::DeserializeUnexpectedEnd) => {
                f.write_str("the data ends before the type's last field")
            }
            // Postcard drops the message of a custom error.
            Self::Postcard(postcard::Error::SerdeDeCustom) => write!(
                f,
                "the type's `Deserialize` rejects the data (usual causes: an unknown variant, a \
                 missing field, or more than {} levels of nesting in `Cbor`)",
                crate::limits::CBOR_DEPTH
            ),
            Self::Postcard(error) => write!(f, "the data is of another type ({error})"),
        }
    }
}
