//! Positions and revisions as text, without `core::fmt`, which would cost more than a key's lookup.

use std::ops::Deref;

use quorate::{Cursor, Position, Revision};

/// The bytes of the longest position: 32 hexadecimal digits, and two numbers after slashes.
const CAPACITY: usize = 32 + 2 * 21;

/// ASCII text on the stack.
#[derive(Debug)]
pub(crate) struct ShortText {
    bytes: [u8; CAPACITY],
    length: usize,
}

impl ShortText {
    const EMPTY: Self = Self {
        bytes: [0; CAPACITY],
        length: 0,
    };

    pub(crate) fn position(position: Position) -> Self {
        let mut text = Self::EMPTY;
        text.length = 2 * position.genesis.0.len();
        let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
        let digits = position
            .genesis
            .0
            .map(|byte| [digit(byte >> 4), digit(byte & 0xf)]);
        text.bytes[..text.length].copy_from_slice(digits.as_flattened());
        text.push_cursor(b'/', position.cursor);
        text
    }

    /// Returns the revision in quotes, as an entity tag has it.
    pub(crate) fn tag(revision: Revision) -> Self {
        let mut text = Self::EMPTY;
        text.push_number(b'"', revision.epoch);
        text.push_cursor(b'.', revision.cursor);
        text.push(b'"');
        text
    }

    /// Returns the revision of a [`Self::tag`].
    pub(crate) fn unquoted(&self) -> &[u8] {
        &self.bytes[1..self.length - 1]
    }

    fn push_cursor(&mut self, separator: u8, cursor: Cursor) {
        self.push_number(separator, cursor.term.0);
        self.push_number(separator, cursor.index.0);
    }

    fn push_number(&mut self, separator: u8, number: u64) {
        self.push(separator);
        // Most epochs and terms have one digit.
        if let Ok(digit @ 0..10) = u8::try_from(number) {
            return self.push(b'0' + digit);
        }
        let mut buffer = itoa::Buffer::new();
        let digits = buffer.format(number).as_bytes();
        self.bytes[self.length..][..digits.len()].copy_from_slice(digits);
        self.length += digits.len();
    }

    fn push(&mut self, byte: u8) {
        self.bytes[self.length] = byte;
        self.length += 1;
    }
}

impl Deref for ShortText {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

#[cfg(test)]
mod tests {
    use quorate::{GenesisId, Index, Term};

    use super::*;

    #[test]
    fn the_text_is_that_of_display() {
        for number in [2, 11, u64::MAX] {
            let cursor = Cursor::new(Term(number - 1), Index(number - 2));
            let position = Position::new(GenesisId(u128::from(number).to_le_bytes()), cursor);
            assert_eq!(
                &*ShortText::position(position),
                position.to_string().as_bytes()
            );
            let revision = Revision::new(number, cursor);
            let tag = ShortText::tag(revision);
            assert_eq!(&*tag, format!("\"{revision}\"").as_bytes());
            assert_eq!(tag.unquoted(), revision.to_string().as_bytes());
        }
    }
}
