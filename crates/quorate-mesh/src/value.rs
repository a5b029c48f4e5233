//! The encoding of stream items, requests and replies: the encoding of map values, with a limit.

use std::any::type_name;

use bytes::Bytes;
use postcard::ser_flavors::Size;
use quorate_state::value::{ValueError, decode_value, encode_checked, encode_value};
use serde::{Serialize, de::DeserializeOwned};

/// The largest encoding that is checked to read back as the same value.
///
/// The check copies a value three more times. Nothing is stored, so a large value that does not
/// decode costs only itself, and its receiver reports it.
const CHECKED_SIZE: usize = 4 << 10;

/// An item, a request or a reply cannot be encoded or decoded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PayloadError {
    /// The encoded value exceeds the limit.
    #[error("the value has {size} bytes and the limit is {limit}; send it in smaller parts")]
    TooLarge {
        /// The size of the encoding, in bytes.
        size: usize,
        /// The largest size allowed, in bytes.
        limit: usize,
    },
    /// The type cannot be encoded, or the bytes are not a value of the type.
    #[error(transparent)]
    Value(#[from] ValueError),
}

/// Encodes `value` into at most `limit` bytes. An oversized value is refused before it is copied.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(
    value: &T,
    limit: usize,
) -> Result<Bytes, PayloadError> {
    let size = postcard::serialize_with_flavor(value, Size::default()).map_err(ValueError::from)?;
    if size > limit {
        return Err(PayloadError::TooLarge { size, limit });
    }
    let encoded = if size <= CHECKED_SIZE && !is_plain::<T>() {
        encode_checked(value)?
    } else {
        encode_value(value)?
    };
    Ok(encoded.into())
}

/// Returns true for text and bytes, which always read back. `TypeId` would need `T: 'static`.
fn is_plain<T>() -> bool {
    let plain = [
        type_name::<String>(),
        type_name::<Vec<u8>>(),
        type_name::<Bytes>(),
    ];
    plain.contains(&type_name::<T>())
}

/// Decodes a value that fills `bytes` exactly.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, PayloadError> {
    Ok(decode_value(bytes)?)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[test]
    fn the_limit_is_inclusive() {
        let text = "x".repeat(9);
        assert_eq!(decode(&encode(&text, 10).unwrap()), Ok(text.clone()));
        let refused = PayloadError::TooLarge { size: 10, limit: 9 };
        assert_eq!(encode(&text, 9), Err(refused));
    }

    #[test]
    fn a_type_that_cannot_be_read_back_is_refused_with_the_fix() {
        #[derive(Serialize, Deserialize)]
        #[serde(untagged)]
        enum Untagged {
            Number(u8),
        }
        let error = encode(&Untagged::Number(1), 100).unwrap_err();
        assert!(error.to_string().contains("Cbor"), "{error}");
    }
}
