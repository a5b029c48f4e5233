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

use std::{fmt::Display, io::Write as _};

use bytes::{Buf as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};

/// The path of the route.
pub const PATH: &str = "/v1/batch";

/// The media type of both bodies.
pub const MEDIA_TYPE: &str = "application/octet-stream";

/// The status of an operation that has changed nothing, and needs a request of its own.
pub const SEND_ALONE: StatusCode = StatusCode::MISDIRECTED_REQUEST;

/// Headers of one message: several times what any route reads or writes.
const HEADERS: usize = 32;

/// The request or the response of one operation.
#[derive(Debug)]
pub struct Message {
    /// The method and the target of a request, or the index and the status of a response.
    pub start: [Bytes; 2],
    pub headers: HeaderMap,
    pub body: Bytes,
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
pub fn write_head(
    output: &mut Vec<u8>,
    [first, second]: [&dyn Display; 2],
    headers: &HeaderMap,
    length: usize,
) {
    writeln!(output, "{first} {second} {length}").expect("a vector takes every write");
    for (name, value) in headers {
        output.extend_from_slice(name.as_ref());
        output.extend_from_slice(b": ");
        output.extend_from_slice(value.as_bytes());
        output.push(b'\n');
    }
    output.push(b'\n');
}

/// Removes the first message from `input`. Returns `None` if that message is incomplete.
///
/// # Errors
/// A sentence that says how the message is malformed.
pub fn take(input: &mut BytesMut) -> Result<Option<Message>, &'static str> {
    const BAD_START: &str = "its first line is not two words and the length of the body";
    let Some(head_length) = input.windows(2).position(|pair| pair == b"\n\n") else {
        return Ok(None);
    };
    let head = str::from_utf8(&input[..head_length]).map_err(|_| "its head is not UTF-8")?;
    let line = head.split('\n').next().unwrap_or_default();
    let (first, rest) = line.split_once(' ').ok_or(BAD_START)?;
    let (second, length) = rest.split_once(' ').ok_or(BAD_START)?;
    let length: usize = length.parse().map_err(|_| BAD_START)?;
    match input[head_length + 2..].get(length) {
        None => return Ok(None),
        Some(b'\n') => {}
        Some(_) => return Err("no line feed follows a body of the given length"),
    }
    let words = [
        0..first.len(),
        first.len() + 1..first.len() + 1 + second.len(),
    ];
    let head = input.split_to(head_length).freeze();
    input.advance(2);
    let body = input.split_to(length).freeze();
    input.advance(1);
    Ok(Some(Message {
        start: words.map(|word| head.slice(word)),
        headers: headers(&head).ok_or("a header is not `name: value`, or there are too many")?,
        body,
    }))
}

fn headers(head: &Bytes) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    let mut lines = str::from_utf8(head).ok()?.split('\n').skip(1);
    for line in lines.by_ref().take(HEADERS) {
        let (name, value) = line.split_once(':')?;
        let value = head.slice_ref(value.trim_ascii().as_bytes());
        headers.append(
            HeaderName::try_from(name).ok()?,
            HeaderValue::from_maybe_shared(value).ok()?,
        );
    }
    lines.next().is_none().then_some(headers)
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
        write_head(&mut head, [&"PUT", &"/v1/kv/a"], &message.headers, 3);
        assert_eq!([&head[..], &message.body, b"\n"].concat(), text);
    }
}
