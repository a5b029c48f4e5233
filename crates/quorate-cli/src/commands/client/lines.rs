//! Reads text line by line, as editors and shells on any system save it.
//!
//! The input may be UTF-8 or UTF-16, with or without a byte order mark, and its lines may end in
//! LF, CRLF or CR. Invalid text is an error, because a replacement character would change a key.

use std::io::{self, BufRead, BufReader, Chain, Cursor, Read as _};

/// The lines of one input.
pub(super) struct Lines<R> {
    input: Chain<Cursor<Vec<u8>>, R>,
    encoding: Encoding,
    /// The longest line, in code units.
    limit: usize,
    /// Whether the last line ended in CR, so that an LF belongs to it.
    after_cr: bool,
    number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Encoding {
    Utf8,
    Utf16 { big_endian: bool },
}

impl<R> Lines<BufReader<R>> {
    /// Returns true if the next line has not begun to arrive, so that reading it may block.
    pub(super) fn is_drained(&self) -> bool {
        let (_, rest) = self.input.get_ref();
        let is_blank = |byte: &u8| *byte == 0 || byte.is_ascii_whitespace();
        rest.buffer().iter().all(is_blank)
    }
}

impl<R: BufRead> Lines<R> {
    /// Detects the encoding. Without a byte order mark, the first character must be ASCII.
    pub(super) fn new(mut input: R, limit: usize) -> io::Result<Self> {
        let mut start = Vec::new();
        input.by_ref().take(4).read_to_end(&mut start)?;
        let encoding = match start[..] {
            [_, _, 0, 0] | [0, 0, _, _] => {
                return Err(invalid("the input is neither UTF-8 nor UTF-16"));
            }
            [0x1f, 0x8b, ..] => return Err(invalid("the input is compressed with gzip")),
            [0xff, 0xfe, ..] | [_, 0, ..] => Encoding::Utf16 { big_endian: false },
            [0xfe, 0xff, ..] | [0, _, ..] => Encoding::Utf16 { big_endian: true },
            _ => Encoding::Utf8,
        };
        Ok(Self {
            input: Cursor::new(start).chain(input),
            encoding,
            limit,
            after_cr: false,
            number: 0,
        })
    }

    /// Returns the number of the line that was read last or failed to be read, starting at 1.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the next line that is not blank, without the white space around it.
    pub(super) fn next(&mut self) -> io::Result<Option<String>> {
        loop {
            self.number += 1;
            let line = match self.encoding {
                Encoding::Utf8 => self.utf8()?,
                Encoding::Utf16 { big_endian } => self.utf16(big_endian)?,
            };
            let Some(line) = line else { return Ok(None) };
            // Concatenated files have a byte order mark in the middle, and DOS tools add Ctrl-Z.
            let padding = |c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{1a}');
            let line = line.trim_matches(padding);
            if !line.is_empty() {
                return Ok(Some(line.to_owned()));
            }
        }
    }

    fn utf8(&mut self) -> io::Result<Option<String>> {
        if std::mem::take(&mut self.after_cr) && self.input.fill_buf()?.starts_with(b"\n") {
            self.input.consume(1);
        }
        let mut line = Vec::new();
        loop {
            let buffer = self.input.fill_buf()?;
            if buffer.is_empty() {
                if line.is_empty() {
                    return Ok(None);
                }
                break;
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let taken = end.unwrap_or(buffer.len());
            line.extend_from_slice(&buffer[..taken]);
            self.after_cr = buffer.get(taken) == Some(&b'\r');
            self.input.consume(taken + usize::from(end.is_some()));
            self.check_length(line.len())?;
            if end.is_some() {
                break;
            }
        }
        let line = String::from_utf8(line).map_err(|error| {
            let at = error.utf8_error().valid_up_to() + 1;
            invalid(&format!("byte {at} of the line is not UTF-8"))
        });
        line.map(Some)
    }

    fn utf16(&mut self, big_endian: bool) -> io::Result<Option<String>> {
        const LF: u16 = b'\n' as u16;
        const CR: u16 = b'\r' as u16;
        let mut line = Vec::new();
        loop {
            if self.input.fill_buf()?.is_empty() {
                if line.is_empty() {
                    return Ok(None);
                }
                break;
            }
            let mut pair = [0; 2];
            let read = self.input.read_exact(&mut pair);
            read.map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => invalid("the input ends inside a UTF-16 character"),
                _ => error,
            })?;
            let unit = match big_endian {
                true => u16::from_be_bytes(pair),
                false => u16::from_le_bytes(pair),
            };
            let after_cr = std::mem::replace(&mut self.after_cr, unit == CR);
            match unit {
                LF if after_cr => {}
                LF | CR => break,
                _ => line.push(unit),
            }
            self.check_length(line.len())?;
        }
        let line = String::from_utf16(&line).map_err(|_| invalid("the line is not valid UTF-16"));
        line.map(Some)
    }

    fn check_length(&self, length: usize) -> io::Result<()> {
        if length <= self.limit {
            return Ok(());
        }
        let limit = self.limit;
        Err(invalid(&format!("the line is longer than {limit} bytes")))
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn read(input: &[u8]) -> io::Result<Vec<(u64, String)>> {
        // A buffer of one byte splits every line ending and every character.
        let mut lines = Lines::new(BufReader::with_capacity(1, input), 10)?;
        let mut found = Vec::new();
        while let Some(line) = lines.next()? {
            found.push((lines.number(), line));
        }
        Ok(found)
    }

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_lines() {
        let wanted = [(1, "a\u{10a}".to_owned()), (3, "\u{1f980}".to_owned())];
        for ending in ["\n", "\r\n", "\r"] {
            for (mark, last) in [("", ""), ("\u{feff}", ending)] {
                let text = format!("{mark}a\u{10a}{ending} {ending}\u{1f980}{last}");
                let little = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
                for bytes in [text.into_bytes(), little, big] {
                    assert_eq!(read(&bytes).unwrap(), wanted, "{bytes:?}");
                }
            }
        }
        assert_eq!(read(b"").unwrap(), []);
    }

    #[test]
    fn invalid_text_is_an_error() {
        for (input, cause) in [
            (&b"caf\xe9\n"[..], "byte 4 of the line is not UTF-8"),
            (b"\xff\xfea\0\0\xd8\n\0", "not valid UTF-16"),
            (b"\xff\xfea\0b", "ends inside"),
            (b"\xff\xfe\0\0a\0\0\0", "neither"),
            (b"\x1f\x8b\x08\0", "gzip"),
            (b"01234567890", "longer than 10 bytes"),
        ] {
            let error = read(input).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
