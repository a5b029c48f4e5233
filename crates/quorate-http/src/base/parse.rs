//! Parsers for the leases, names and cursors in requests and on the command line.
//!
//! An error says what was expected and does not repeat the value.

use quorate::{Cursor, GenesisId, Index, LeaseId, Position, Term, limits::NAME_BYTES};

pub(crate) use quorate_api::parse::{duration_in, seconds, ttl};

/// Parses the id of a lease without a tag.
pub fn lease(text: &str) -> Result<LeaseId, String> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '"');
    let parsed = text.to_ascii_lowercase().parse();
    parsed.map_err(|_| "expected the 16 hex digits that `quorate lease grant` prints".to_owned())
}

/// Parses a boolean. An empty text is a parameter's bare name, which means true.
pub(crate) fn flag(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "false" | "0" => Ok(false),
        "" | "true" | "1" => Ok(true),
        _ => Err("expected true or false".to_owned()),
    }
}

/// Checks the name of a lock or an election. White space is part of the name, as it is of a key.
pub fn lock_name(text: &str) -> Result<String, String> {
    match text.len() {
        1..=NAME_BYTES => Ok(text.to_owned()),
        _ => Err(format!("expected a name of 1 to {NAME_BYTES} bytes")),
    }
}

/// Parses a cursor in any form that the command prints, and returns its genesis if it has one.
///
/// The full form is `GENESIS/TERM/INDEX`. The short form, `(TERM, INDEX)`, has no genesis and
/// refers to the group's current history. `TERM,INDEX` and `TERM/INDEX` mean the same and need no
/// quotes in a shell.
pub fn cursor(text: &str) -> Result<(Option<GenesisId>, Cursor), String> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '"' || c == '\'');
    if text.matches('/').count() == 2 {
        let position = text.to_ascii_lowercase().parse::<Position>();
        let position = position.map_err(|error| error.to_string())?;
        return Ok((Some(position.genesis), position.cursor));
    }
    let inner = text.strip_prefix('(').and_then(|it| it.strip_suffix(')'));
    let short = inner.unwrap_or(text).split_once([',', '/']);
    match short.map(|(term, index)| (term.trim().parse(), index.trim().parse())) {
        Some((Ok(term), Ok(index))) => Ok((None, Cursor::new(Term(term), Index(index)))),
        _ => Err("expected GENESIS/TERM/INDEX, \"(TERM, INDEX)\" or TERM/INDEX".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_printed_form_of_a_cursor_is_accepted() {
        let short = Cursor::new(Term(2), Index(17));
        for text in [&short.to_string(), "(2,17)", "2,17", "2/17", " '(2, 17)'\n"] {
            assert_eq!(cursor(text), Ok((None, short)), "{text}");
        }
        let genesis = GenesisId([0xab; 16]);
        let full = Position::new(genesis, short).to_string();
        for text in [format!("\"{full}\"\r\n"), full.to_uppercase(), full] {
            assert_eq!(cursor(&text), Ok((Some(genesis), short)), "{text}");
        }
        for text in ["", "17", "(2, 17", "2,17,3", "2/-1", "abab/2/17", "a/b/c/d"] {
            assert!(cursor(text).is_err(), "{text}");
        }
    }
}
