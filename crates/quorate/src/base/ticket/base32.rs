//! Base 32 for tickets: RFC 4648, in lower case and without padding.
//!
//! Hexadecimal would be longer. Base 64 has characters that a shell interprets or that end a
//! double-click selection.

use data_encoding::{BASE32_NOPAD, DecodeError};

/// Returns `bytes` as text.
pub(crate) fn encode(bytes: &[u8]) -> String {
    BASE32_NOPAD.encode(bytes).to_ascii_lowercase()
}

/// Returns the complete bytes in `text`, which may have been cut anywhere, and whether `text` is
/// exactly their encoding.
pub(super) fn decode(text: &str) -> Result<(Vec<u8>, bool), DecodeError> {
    // The letter A stands for zero bits, which complete the last group of eight letters.
    let mut letters = text.to_ascii_uppercase().into_bytes();
    letters.resize(text.len().next_multiple_of(8), b'A');
    let mut bytes = BASE32_NOPAD.decode(&letters)?;
    bytes.truncate(text.len() * 5 / 8);
    let is_exact = encode(&bytes) == text;
    Ok((bytes, is_exact))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standard_examples_hold() {
        for (plain, text) in [
            ("", ""),
            ("f", "my"),
            ("fo", "mzxq"),
            ("foo", "mzxw6"),
            ("foob", "mzxw6yq"),
            ("fooba", "mzxw6ytb"),
            ("foobar", "mzxw6ytboi"),
        ] {
            assert_eq!(encode(plain.as_bytes()), text);
            assert_eq!(decode(text), Ok((plain.as_bytes().to_vec(), true)));
        }
        assert_eq!(decode("mzxw6y"), Ok((b"foo".to_vec(), false)));
        assert_eq!(decode("mz"), Ok((b"f".to_vec(), false)));
        assert!(decode("m1").is_err());
    }
}
