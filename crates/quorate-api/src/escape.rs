//! Makes stored bytes safe and unambiguous on a terminal.
//!
//! Ordinary text prints as it is. Anything else prints in double quotes with Rust's escapes. Plain
//! text never starts with a quote, so different bytes never print alike, apart from distinct
//! letters that a font draws the same.

use std::fmt::Write as _;

use icu_normalizer::ComposingNormalizerBorrowed;
use icu_properties::{
    CodePointMapData, CodePointSetData,
    props::{DefaultIgnorableCodePoint, GeneralCategory, GeneralCategoryGroup},
};

/// Shows bytes on one line.
pub fn line(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if is_plain(text) => text.to_owned(),
        _ => quoted(bytes),
    }
}

/// Shows bytes as one word, for a key that other text follows on the same line.
pub fn word(bytes: &[u8]) -> String {
    match bytes.contains(&b' ') {
        true => quoted(bytes),
        false => line(bytes),
    }
}

/// Shows a value that has the screen to itself, with a final newline.
///
/// A text of several complete lines keeps its line breaks. Every other value takes exactly one
/// line, so the two forms cannot be confused.
pub fn block(bytes: &[u8]) -> String {
    let text = std::str::from_utf8(bytes).unwrap_or_default();
    let lines = text.strip_suffix('\n').unwrap_or_default();
    match lines.contains('\n') && lines.split('\n').all(is_visible) {
        true => text.to_owned(),
        false => line(bytes) + "\n",
    }
}

/// Shows bytes in double quotes.
pub fn quoted(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        // A decomposed letter looks like its composed form.
        let ambiguous = !is_composed(chunk.valid());
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' | '\n' | '\r' | '\t' => out.extend(c.escape_default()),
                _ if is_hidden(c) || (ambiguous && !c.is_ascii()) => out.extend(c.escape_unicode()),
                _ => out.push(c),
            }
        }
        for byte in chunk.invalid() {
            write!(out, "\\x{byte:02x}").expect("writing to a String cannot fail");
        }
    }
    out.push('"');
    out
}

/// Replaces control and invisible characters, except newlines, with JSON escapes.
///
/// JSON keeps its meaning. This function is for text that is already formatted, such as JSON output
/// and a peer's messages.
pub fn inert(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let ambiguous = !is_composed(text);
    for c in text.chars() {
        if (c != '\n' && is_hidden(c)) || (ambiguous && !c.is_ascii()) {
            for unit in c.encode_utf16(&mut [0; 2]) {
                write!(out, "\\u{unit:04x}").expect("writing to a String cannot fail");
            }
        } else {
            out.push(c);
        }
    }
    out
}

fn is_plain(text: &str) -> bool {
    !text.is_empty() && !text.starts_with(['"', ' ']) && is_visible(text)
}

/// Returns true if a reader can see every character of a line.
fn is_visible(line: &str) -> bool {
    !line.ends_with(' ') && !line.chars().any(is_hidden) && is_composed(line)
}

fn is_composed(text: &str) -> bool {
    text.is_ascii() || ComposingNormalizerBorrowed::new_nfc().is_normalized(text)
}

/// Returns true for a character that a terminal executes, omits, or draws like a space.
fn is_hidden(c: char) -> bool {
    const BLANK_BRAILLE: char = '\u{2800}';
    if c.is_ascii() {
        return c.is_ascii_control();
    }
    let category = CodePointMapData::<GeneralCategory>::new().get(c);
    GeneralCategoryGroup::Other.contains(category)
        || GeneralCategoryGroup::Separator.contains(category)
        || CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(c)
        || c == BLANK_BRAILLE
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ordinary_text_stays_as_it_is() {
        let hindi = "\u{939}\u{93f}\u{902}\u{926}\u{940}";
        for text in ["two words", "caf\u{e9}", hindi, r#"{"a":"\n"}"#, r"C:\x"] {
            assert_eq!(line(text.as_bytes()), text);
        }
        assert_eq!(block(b"{\n  \"a\": 1\n}\n"), "{\n  \"a\": 1\n}\n");
    }

    #[test]
    fn invisible_characters_are_escaped() {
        for (text, shown) in [
            ("", r#""""#),
            ("a ", r#""a ""#),
            ("a\n", r#""a\n""#),
            ("\u{1b}[2J", r#""\u{1b}[2J""#),
            ("\u{9b}2J", r#""\u{9b}2J""#),
            ("a\u{202e}b", r#""a\u{202e}b""#),
            ("a\u{a0}b", r#""a\u{a0}b""#),
            ("a\u{fe0f}", r#""a\u{fe0f}""#),
            ("cafe\u{301}", r#""cafe\u{301}""#),
        ] {
            assert_eq!(line(text.as_bytes()), shown);
        }
        assert_eq!(line(b"a\xff"), r#""a\xff""#);
    }

    #[test]
    fn different_bytes_never_print_alike() {
        let alphabet = b"an \n\t\"\\\x1b\xff";
        let mut values = vec![Vec::new()];
        for length in 0..4 {
            let shorter = values.iter().filter(|value| value.len() == length);
            let longer =
                shorter.flat_map(|value| alphabet.map(|byte| [value, &[byte][..]].concat()));
            values.extend(longer.collect::<Vec<_>>());
        }
        for show in [line, word, block] {
            let screen = |value: &Vec<u8>| {
                let shown = show(value);
                assert!(!shown.contains(['\x1b', '\t']), "{shown:?}");
                let rows = shown.lines().map(|row| row.trim_end().to_owned());
                rows.collect::<Vec<_>>()
            };
            let screens: BTreeSet<_> = values.iter().map(screen).collect();
            assert_eq!(screens.len(), values.len());
        }
    }

    #[test]
    fn inert_json_keeps_its_meaning() {
        let text = "\u{7f}\u{9b}\u{e0041}\u{1b}";
        let json = inert(&serde_json::to_string(text).unwrap());
        assert!(json.chars().all(|c| c.is_ascii_graphic()), "{json}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
