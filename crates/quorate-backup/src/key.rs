//! The user's backup key, and the file that holds it.

use std::{fmt, fs::File, io::Read, path::Path};

use crate::{
    error::{Result, StoreError},
    hash::Hash,
    limits,
};

/// A 256-bit key that encrypts a backup. A backup cannot be read without its key.
///
/// The key never appears in `Debug` output or in an error.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupKey(pub(crate) [u8; 32]);

impl BackupKey {
    /// Generates a random key.
    ///
    /// # Errors
    /// The system has no source of randomness.
    pub fn generate() -> Result<Self> {
        Ok(Self(Hash::random()?.0))
    }

    /// Uses 32 random bytes as a key.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Parses the content of a key file: 64 hexadecimal digits, 32 bytes in base64, or 32 raw
    /// bytes. Text may be UTF-8 or UTF-16, with a byte order mark, whitespace and `#` comments.
    ///
    /// # Errors
    /// The content has none of these forms. A passphrase is not a key.
    pub fn parse(content: &[u8]) -> Result<Self> {
        let text = decode_text(content).unwrap_or_default();
        let lines = text.lines().filter(|line| !line.trim().starts_with('#'));
        let text: String = lines.flat_map(str::split_whitespace).collect();
        let key = Hash::parse(&text).map(|hash| hash.0);
        let key = key.or_else(|| decode_base64(&text));
        // A raw key is never trimmed, because any of its bytes may look like whitespace.
        let key = key.or_else(|| content.try_into().ok());
        key.map(Self).ok_or_else(|| {
            StoreError::Key(format!(
                "expected 64 hexadecimal digits, 32 bytes in base64 or 32 raw bytes, \
                 but found {} other bytes",
                content.len()
            ))
        })
    }

    /// Reads a key file; see [`BackupKey::parse`].
    ///
    /// # Errors
    /// The file cannot be read or holds no key.
    pub fn read(path: &Path) -> Result<Self> {
        let mut content = Vec::new();
        let limit = limits::SMALL_BYTES as u64;
        File::open(path)
            .and_then(|file| file.take(limit).read_to_end(&mut content))
            .map_err(|source| StoreError::Io {
                path: path.to_owned(),
                action: "read the backup key file",
                source,
            })?;
        Self::parse(&content).map_err(|error| match error {
            StoreError::Key(reason) => StoreError::Key(format!("{}: {reason}", path.display())),
            other => other,
        })
    }

    /// Returns the key as 64 hexadecimal digits, for a key file.
    pub fn to_text(&self) -> String {
        Hash(self.0).to_string()
    }
}

impl fmt::Debug for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BackupKey(..)")
    }
}

fn decode_text(content: &[u8]) -> Option<String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = rest.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok()
    };
    match content {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    }
}

fn decode_base64(text: &str) -> Option<[u8; 32]> {
    let text = text
        .trim_end_matches('=')
        .replace('-', "+")
        .replace('_', "/");
    let bytes = data_encoding::BASE64_NOPAD.decode(text.as_bytes()).ok()?;
    bytes.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_accepted_as_people_save_it() {
        let key = BackupKey::from_bytes([0xfb; 32]);
        let (hex, base64) = (key.to_text(), data_encoding::BASE64.encode(&key.0));
        let utf16 = format!("\u{feff}{hex}\r\n");
        for content in [
            format!("{hex}\n").into_bytes(),
            format!("\u{feff}# shop\r\n  {} \r\n", hex.to_uppercase()).into_bytes(),
            format!("{}\n{}\n", &hex[..60], &hex[60..]).into_bytes(),
            utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            format!("{base64}\n").into_bytes(),
            data_encoding::BASE64URL_NOPAD.encode(&key.0).into_bytes(),
            key.0.to_vec(),
        ] {
            assert_eq!(BackupKey::parse(&content).unwrap(), key, "{content:?}");
        }
    }

    #[test]
    fn other_content_is_refused_without_being_shown() {
        for content in ["", "\n", "hunter2\n", &"ab".repeat(31), &"ab".repeat(33)] {
            let message = BackupKey::parse(content.as_bytes())
                .unwrap_err()
                .to_string();
            assert!(!message.contains("hunter2") && !message.contains("abab"));
        }
    }
}
