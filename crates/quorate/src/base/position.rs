//! [`Position`], a cursor together with the id of its history.
//!
//! A cursor that leaves the process, in an HTTP header or a file, may come back after the group was
//! bootstrapped again. The same term and index then name a different entry, so the genesis id
//! travels with the cursor.

use std::{fmt, str::FromStr};

use quorate_core::{Cursor, GenesisId, Index, Term};

/// A cursor together with the id of its history, for storing outside the process.
///
/// The text form is `GENESIS/TERM/INDEX`, with the genesis in lower-case hexadecimal:
///
/// ```
/// use quorate::Position;
///
/// let text = "00112233445566778899aabbccddeeff/2/17";
/// let position: Position = text.parse()?;
/// assert_eq!(position.cursor.index.0, 17);
/// assert_eq!(position.to_string(), text);
/// # Ok::<(), quorate::PositionError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Position {
    /// The history.
    pub genesis: GenesisId,
    /// The log position within that history.
    pub cursor: Cursor,
}

/// A string is not a valid [`Position`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PositionError {
    /// The string does not have three `/`-separated parts.
    #[error("expected a position of the form GENESIS/TERM/INDEX")]
    Parts,
    /// `GENESIS` is not 32 lower-case hexadecimal digits.
    #[error("the GENESIS of a position must be 32 lower-case hexadecimal digits")]
    Genesis,
    /// `TERM` or `INDEX` is not a decimal number below 2^64.
    #[error("the TERM and INDEX of a position must be decimal numbers below 2^64")]
    Number,
}

impl Position {
    /// Creates a position from a history and a cursor in it.
    pub const fn new(genesis: GenesisId, cursor: Cursor) -> Self {
        Self { genesis, cursor }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cursor { term, index } = self.cursor;
        write!(f, "{}/{}/{}", self.genesis, term.0, index.0)
    }
}

impl FromStr for Position {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<Self, PositionError> {
        let mut parts = text.split('/');
        let mut part = || parts.next().ok_or(PositionError::Parts);
        let (genesis, term, index) = (part()?, part()?, part()?);
        if parts.next().is_some() {
            return Err(PositionError::Parts);
        }
        let genesis = parse_genesis(genesis).ok_or(PositionError::Genesis)?;
        let number = |text| parse_number(text).ok_or(PositionError::Number);
        let cursor = Cursor::new(Term(number(term)?), Index(number(index)?));
        Ok(Self::new(genesis, cursor))
    }
}

/// Parses a genesis id. Only the displayed spelling is accepted, so that ids can be compared as
/// text.
pub(crate) fn parse_genesis(text: &str) -> Option<GenesisId> {
    let digits: &[u8; 32] = text.as_bytes().try_into().ok()?;
    // Every idempotency key has an id, and the compiler vectorizes only loops without an exit.
    let is_digit = |byte: &u8| byte.is_ascii_digit() | (b'a'..=b'f').contains(byte);
    let is_valid = digits.iter().fold(true, |all, byte| all & is_digit(byte));
    let values = digits.map(|byte| (byte & 0xf) + 9 * u8::from(byte > b'9'));
    let genesis = std::array::from_fn(|at| values[2 * at] << 4 | values[2 * at + 1]);
    is_valid.then_some(GenesisId(genesis))
}

/// Parses a decimal number that consists only of digits, without a sign.
pub(crate) fn parse_number(text: &str) -> Option<u64> {
    let digits = text.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| text.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_read_as_they_are_shown() {
        for (genesis, term, index) in [(0, 0, 0), (0xab, 7, 9_000), (0xff, u64::MAX, u64::MAX)] {
            let cursor = Cursor::new(Term(term), Index(index));
            let position = Position::new(GenesisId([genesis; 16]), cursor);
            assert_eq!(position.to_string().parse(), Ok(position));
        }
    }

    #[test]
    fn invalid_positions_are_refused_with_a_reason() {
        let genesis = "00112233445566778899aabbccddeeff";
        let cases = [
            (String::new(), PositionError::Parts),
            (format!("{genesis}/1"), PositionError::Parts),
            (format!("{genesis}/1/2/3"), PositionError::Parts),
            (format!("{}/1/2", &genesis[1..]), PositionError::Genesis),
            (format!("{genesis}0/1/2"), PositionError::Genesis),
            (
                format!("{}/1/2", genesis.to_uppercase()),
                PositionError::Genesis,
            ),
            (format!("{genesis}/+1/2"), PositionError::Number),
            (format!("{genesis}/1/"), PositionError::Number),
            (
                format!("{genesis}/1/18446744073709551616"),
                PositionError::Number,
            ),
        ];
        for (text, error) in cases {
            assert_eq!(text.parse::<Position>(), Err(error), "{text}");
        }
    }
}
