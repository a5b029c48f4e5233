//! The format of `POST /v1/batch`, whose request and response are sequences of messages.
//!
//! ```text
//! METHOD TARGET LENGTH      (in a response: INDEX STATUS LENGTH)
//! name: value               (any number of headers)
//!
//! BODY                      (LENGTH bytes, and a line feed)
//! ```
//!
//! Lines end with a line feed. Bodies are not encoded, so a value costs what it costs alone.

use std::iter;

use bytes::{Buf as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use memchr::{memchr, memchr_iter};

/// The path of the route.
pub const PATH: &str = "/v1/batch";

/// The media type of both bodies.
pub const MEDIA_TYPE: &str = "application/octet-stream";

/// The status of an operation that has changed nothing, and needs a request of its own.
pub const SEND_ALONE: StatusCode = StatusCode::MISDIRECTED_REQUEST;

/// Headers of one message: several times what any route reads or writes.
const HEADERS: usize = 32;

const BAD_HEADER: &str = "a header is not `name: value`, or there are too many";

/// The request or the response of one operation.
#[derive(Debug)]
pub struct Message {
    /// The method and the target of a request, or the index and the status of a response.
    pub start: [Bytes; 2],
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// A message that borrows from its input.
#[derive(Debug)]
pub struct MessageRef<'a> {
    /// As [`Message::start`].
    pub start: [&'a str; 2],
    /// The lines of the headers, each with its line feed.
    lines: &'a str,
    pub body: &'a [u8],
    /// The bytes of the whole message.
    pub length: usize,
}

/// Returns true if a batch may have a request for `target`. Such a request neither waits, streams,
/// lists nor runs the program's code.
pub fn accepts(target: &str) -> bool {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    let route = path
        .strip_prefix(crate::escaped_path::PREFIX)
        .or(path.strip_prefix("/v1/"));
    let route = route.unwrap_or_default();
    match route.strip_prefix("collections/") {
        Some("transaction") => true,
        Some(rest) => (rest.split('/').nth(2))
            .is_some_and(|name| !matches!(name, "watch" | "list" | "claim" | "available")),
        None => route.starts_with("kv/") || route == "txn",
    }
}

/// Appends everything before a body of `length` bytes. A line feed must follow that body.
pub fn write_head(output: &mut Vec<u8>, start: [&str; 2], headers: &HeaderMap, length: usize) {
    write_start(output, start, length);
    for (name, value) in headers {
        write_header(output, name, value.as_bytes());
    }
    output.push(b'\n');
}

/// Appends the first line of a message.
#[inline]
pub fn write_start(output: &mut Vec<u8>, start: [&str; 2], length: usize) {
    for word in start {
        output.extend_from_slice(word.as_bytes());
        output.push(b' ');
    }
    output.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
    output.push(b'\n');
}

/// Appends the line of one header.
#[inline]
pub fn write_header(output: &mut Vec<u8>, name: &HeaderName, value: &[u8]) {
    output.extend_from_slice(name.as_ref());
    output.extend_from_slice(b": ");
    output.extend_from_slice(value);
    output.push(b'\n');
}

/// Reads the first message of `input`. Returns `None` if that message is incomplete.
///
/// # Errors
/// A sentence that says how the message is malformed.
pub fn parse(input: &[u8]) -> Result<Option<MessageRef<'_>>, &'static str> {
    const BAD_START: &str = "its first line is not two words and the length of the body";
    let is_last = |end: &usize| input.get(end + 1) == Some(&b'\n');
    let Some(head_end) = memchr_iter(b'\n', input).find(is_last) else {
        return Ok(None);
    };
    let head = str::from_utf8(&input[..=head_end]).map_err(|_| "its head is not UTF-8")?;
    let (line, lines) = split(head, b'\n').ok_or(BAD_START)?;
    let (first, rest) = split(line, b' ').ok_or(BAD_START)?;
    let (second, length) = split(rest, b' ').ok_or(BAD_START)?;
    let length: usize = length.parse().map_err(|_| BAD_START)?;
    let rest = &input[head.len() + 1..];
    match rest.get(length) {
        None => Ok(None),
        Some(b'\n') => Ok(Some(MessageRef {
            start: [first, second],
            lines,
            body: &rest[..length],
            length: head.len() + length + 2,
        })),
        Some(_) => Err("no line feed follows a body of the given length"),
    }
}

impl<'a> MessageRef<'a> {
    /// Iterates over the names and the values of the headers. No value has a control character.
    pub fn headers(&self) -> impl Iterator<Item = Result<(&'a str, &'a str), &'static str>> {
        let (mut rest, mut count) = (self.lines, 0);
        iter::from_fn(move || {
            let (line, after) = split(rest, b'\n')?;
            rest = after;
            count += 1;
            let header = split(line, b':').map(|(name, value)| (name, value.trim_ascii()));
            let header = header.filter(|(_, value)| count <= HEADERS && !has_control(value));
            Some(header.ok_or(BAD_HEADER))
        })
    }
}

/// As [`parse`], and removes the message from `input`.
///
/// # Errors
/// A sentence that says how the message is malformed.
pub fn take(input: &mut BytesMut) -> Result<Option<Message>, &'static str> {
    let Some(message) = parse(input)? else {
        return Ok(None);
    };
    // A value that the caller keeps must not keep the whole input.
    let copy = Bytes::copy_from_slice(&input[..message.length]);
    let share = |part: &[u8]| {
        let start = part.as_ptr().addr() - input.as_ptr().addr();
        copy.slice(start..start + part.len())
    };
    let mut headers = HeaderMap::new();
    for header in message.headers() {
        let (name, value) = header?;
        let value = HeaderValue::from_maybe_shared(share(value.as_bytes()));
        let name = HeaderName::try_from(name).map_err(|_| BAD_HEADER)?;
        headers.append(name, value.map_err(|_| BAD_HEADER)?);
    }
    let message = Message {
        start: message.start.map(|word| share(word.as_bytes())),
        headers,
        body: share(message.body),
    };
    input.advance(copy.len());
    Ok(Some(message))
}

/// As [`str::split_once`] for an ASCII character, at a third of its cost.
#[inline]
pub fn split(text: &str, separator: u8) -> Option<(&str, &str)> {
    let at = memchr(separator, text.as_bytes())?;
    Some((text.get(..at)?, text.get(at + 1..)?))
}

fn has_control(value: &str) -> bool {
    // The compiler vectorizes only a loop without an early exit.
    let is_control = |byte: u8| byte.is_ascii_control() && byte != b'\t';
    value
        .bytes()
        .fold(false, |found, byte| found | is_control(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_taken_only_once_it_is_complete() {
        let text = b"PUT /v1/kv/a 3\nif-match: \"1\"\n\n\n\n\xff\n";
        let mut input = BytesMut::new();
        for byte in text {
            assert!(take(&mut input).unwrap().is_none());
            input.extend([byte]);
        }
        let message = take(&mut input).unwrap().unwrap();
        assert!(input.is_empty());
        assert_eq!(message.start, ["PUT", "/v1/kv/a"]);
        let mut head = Vec::new();
        write_head(&mut head, ["PUT", "/v1/kv/a"], &message.headers, 3);
        assert_eq!([&head[..], &message.body, b"\n"].concat(), text);
    }
}
