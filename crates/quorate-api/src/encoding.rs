//! Text files as editors and shells save them.
//!
//! Notepad may put a byte order mark (BOM) before UTF-8, and `>` in Windows PowerShell writes
//! UTF-16 with a BOM.

/// Returns the content of a file without its BOM, and converted to UTF-8 if it is UTF-16.
///
/// Any other content is returned unchanged, so the result is not always valid UTF-8.
pub fn without_bom(bytes: Vec<u8>) -> Vec<u8> {
    let converted = match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, rest @ ..] => Some(rest.to_vec()),
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, u16::from_be_bytes),
        _ => None,
    };
    converted.unwrap_or(bytes)
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<Vec<u8>> {
    let (pairs, []) = bytes.as_chunks() else {
        return None;
    };
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    text.ok().map(String::into_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bom_selects_the_encoding_and_is_removed() {
        for file in [
            &b"a\xc3\xa9"[..],
            b"\xef\xbb\xbfa\xc3\xa9",
            b"\xff\xfea\0\xe9\0",
            b"\xfe\xff\0a\0\xe9",
        ] {
            assert_eq!(without_bom(file.to_vec()), "a\u{e9}".as_bytes());
        }
    }

    #[test]
    fn other_bytes_stay_unchanged() {
        for file in [&b""[..], b"\xff", b"\xff\xfeodd", b"\xff\xfe\x00\xd8"] {
            assert_eq!(without_bom(file.to_vec()), file);
        }
    }
}
