//! Subjects, and the filters that select items by them.
//!
//! The syntax is that of NATS: tokens separated by dots, `*` for one token and `>` for the rest.

use std::{fmt, str::FromStr};

use crate::limits::SUBJECT_BYTES;

/// A subject or a subject filter is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubjectError {
    /// The text has this many bytes, which exceeds [`SUBJECT_BYTES`].
    #[error("the subject has {0} bytes and the limit is {SUBJECT_BYTES}")]
    TooLong(usize),
    /// A token is empty, or contains white space or a control character.
    #[error("a subject consists of words that are separated by single dots, as in `eu.paris`")]
    Token,
    /// The subject of an item contains a wildcard.
    #[error("`*` and `>` are allowed only in filters; give the item a subject such as `eu.paris`")]
    Wildcard,
    /// A wildcard is only part of a token, or `>` is not the last token.
    #[error("`*` stands for a whole word and `>` for all the remaining words, as in `*.paris.>`")]
    MisplacedWildcard,
}

/// Checks that an item can have this subject. The empty string means no subject.
///
/// # Errors
///
/// The subject is too long, or has an empty token, white space or a wildcard.
pub fn check_subject(subject: &str) -> Result<(), SubjectError> {
    if subject.is_empty() {
        return Ok(());
    }
    check_tokens(subject)?;
    match subject.contains(['*', '>']) {
        true => Err(SubjectError::Wildcard),
        false => Ok(()),
    }
}

fn check_tokens(text: &str) -> Result<(), SubjectError> {
    if text.len() > SUBJECT_BYTES {
        return Err(SubjectError::TooLong(text.len()));
    }
    let is_blank = |c: char| c.is_whitespace() || c.is_control();
    match text.contains(is_blank) || text.split('.').any(str::is_empty) {
        true => Err(SubjectError::Token),
        false => Ok(()),
    }
}

/// A pattern of subjects, such as `eu.*.temperature` or `eu.>`.
///
/// `*` matches exactly one token, and a final `>` matches one or more. An item without a subject
/// matches no filter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SubjectFilter(String);

impl SubjectFilter {
    /// Returns true if the filter selects `subject`.
    pub fn matches(&self, subject: &str) -> bool {
        let mut tokens = subject.split_terminator('.');
        for wanted in self.0.split('.') {
            match tokens.next() {
                Some(_) if wanted == ">" => return true,
                Some(token) if wanted == "*" || wanted == token => {}
                _ => return false,
            }
        }
        tokens.next().is_none()
    }
}

impl FromStr for SubjectFilter {
    type Err = SubjectError;

    fn from_str(text: &str) -> Result<Self, SubjectError> {
        check_tokens(text)?;
        let is_valid = |token: &str| token == "*" || !token.contains(['*', '>']);
        let before_rest = text.strip_suffix(".>").unwrap_or(text);
        match text == ">" || before_rest.split('.').all(is_valid) {
            true => Ok(Self(text.to_owned())),
            false => Err(SubjectError::MisplacedWildcard),
        }
    }
}

impl fmt::Display for SubjectFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_whole_tokens() {
        let subjects = ["", "a", "ab", "a.b", "a.b.c", "x.b"];
        for (filter, wanted) in [
            ("a", &["a"][..]),
            ("*", &["a", "ab"]),
            ("a.*", &["a.b"]),
            ("*.b", &["a.b", "x.b"]),
            ("a.>", &["a.b", "a.b.c"]),
            (">", &subjects[1..]),
        ] {
            let filter: SubjectFilter = filter.parse().unwrap();
            let found: Vec<_> = subjects.into_iter().filter(|s| filter.matches(s)).collect();
            assert_eq!(found, wanted, "{filter}");
        }
    }

    #[test]
    fn invalid_text_is_refused() {
        for filter in ["", "a.", ".a", "a..b", "a b", "a*", "a>", ">.a", ">.>"] {
            assert!(filter.parse::<SubjectFilter>().is_err(), "{filter}");
        }
        assert_eq!(check_subject("a.*"), Err(SubjectError::Wildcard));
        assert_eq!(check_subject(&"a".repeat(SUBJECT_BYTES)), Ok(()));
        assert!(check_subject(&"a".repeat(SUBJECT_BYTES + 1)).is_err());
    }
}
