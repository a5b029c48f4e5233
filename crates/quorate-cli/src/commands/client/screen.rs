//! Keys and values within a line of output for people.

use quorate_api::escape;

use crate::base::output;

/// Bytes of a value that are shown within a line.
const SHOWN: usize = 200;

/// Bytes of a binary value that are shown. Most of them take four columns.
const SHOWN_BINARY: usize = 24;

/// Shows a key at the start of a sentence on stdout.
pub(super) fn key(key: &str) -> String {
    match output::is_terminal() {
        true => escape::word(key.as_bytes()),
        false => key.escape_debug().to_string(),
    }
}

/// Shows a number of keys.
pub(super) fn key_count(count: u64) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}

/// Shows a key and its value on one line of a terminal.
pub(super) fn assignment(key: &[u8], value: &[u8]) -> String {
    let value = shortened(value).unwrap_or_else(|| escape::line(value));
    format!("{} = {value}\n", escape::word(key))
}

/// Shows the beginning of a long value. The hash tells values with the same beginning apart.
pub(super) fn shortened(value: &[u8]) -> Option<String> {
    let shown = std::str::from_utf8(value).map_or(SHOWN_BINARY, |_| SHOWN);
    if value.len() <= shown {
        return None;
    }
    let starts_a_character = |at: &usize| value[*at] & 0xc0 != 0x80;
    let end = (shown - 3..=shown).rfind(starts_a_character);
    Some(format!(
        "{}... ({} bytes, blake3 {})",
        escape::quoted(&value[..end.unwrap_or(shown)]),
        value.len(),
        &blake3::hash(value).to_hex()[..16],
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_separator_cannot_be_confused_with_content() {
        assert_eq!(assignment(b"a", b"b = c"), "a = b = c\n");
        assert_eq!(assignment(b"a = b", b"c"), "\"a = b\" = c\n");
    }

    #[test]
    fn long_values_with_one_beginning_differ() {
        let long = |end: &str| format!("x{}{end}", "\u{e9}".repeat(SHOWN));
        let [one, other] = ["1", "2"].map(|end| shortened(long(end).as_bytes()).unwrap());
        assert_ne!(one, other);
        assert!(one.contains("\u{e9}\"... (402 bytes, blake3 "), "{one}");
    }
}
