//! The messages of a call: a postcard header, then the payload, in one frame.
//!
//! A QUIC stream carries one call at a time and is reused after a complete call, because opening a
//! stream and a task per call costs a large part of a round trip. The caller cancels a call by
//! closing the stream.
//!
//! ```text
//! caller:  Call Ack*
//! handler: Refused | Reply | Item* (End | Error | Failed)
//! ```
//!
//! A request is not acknowledged before it runs, because that would double the latency. The outcome
//! of a call to a peer that has just crashed is therefore unknown. Deadlines travel as durations,
//! so clocks need not agree.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::limits::{CALL_DETAIL, CALL_PAYLOAD};

/// The largest frame: a payload, and a header with the longest name.
pub(super) const FRAME: usize = CALL_PAYLOAD + 256;

/// The header of a frame from a caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum ToHandler<'a> {
    /// Starts a call. The payload is the request.
    Call(#[serde(borrow)] Call<'a>),
    /// The caller has consumed another half window of streamed replies.
    Ack,
}

/// The parameters of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Call<'a> {
    pub(super) function: &'a str,
    /// The time until the deadline. It is relative, so the peers' clocks need not agree.
    pub(super) timeout_us: u64,
    /// How long the call may wait for a slot if the handler is at its concurrency limit.
    pub(super) queue_us: u64,
    pub(super) accepts_stream: bool,
}

/// The header of a frame from a handler.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct ToCaller {
    pub(super) kind: Answer,
    /// The number of other calls that the handler's peer is running or has queued.
    pub(super) load: u32,
    /// Asks the caller to close the stream after this call, which confirms the delivery.
    pub(super) confirm: bool,
}

/// The kind of a frame from a handler. Every kind but `Item` ends the call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    /// The payload is the only reply.
    Reply,
    /// The payload is one of several replies.
    Item,
    /// No more replies follow.
    End,
    /// The payload is the application's error.
    Error,
    /// The closure was not called. The payload is a description.
    Refused(Refusal),
    /// The closure was called. The payload is a description.
    Failed(Fault),
}

/// Why a handler did not start a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Refusal {
    NotOffered,
    Busy,
    Denied,
    /// The request does not decode, or the handler streams and the caller expects one reply.
    Incompatible,
}

/// Why a call that started has no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Fault {
    Panicked,
    Expired,
    Stopped,
    Unencodable,
}

/// Splits a frame into its header and its payload. Returns `None` for a malformed header.
pub(super) fn parse<'a, H: Deserialize<'a>>(frame: &'a Bytes) -> Option<(H, Bytes)> {
    let (header, payload) = postcard::take_from_bytes(frame).ok()?;
    Some((header, frame.slice(frame.len() - payload.len()..)))
}

/// Joins a header and a payload into a frame.
pub(super) fn frame(header: impl Serialize, payload: &[u8]) -> Bytes {
    let buffer = Vec::with_capacity(64 + payload.len());
    let mut frame = postcard::to_extend(&header, buffer).expect("a header always encodes");
    frame.extend_from_slice(payload);
    frame.into()
}

/// Converts a duration for the wire.
pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Returns the description in a payload, cut to [`CALL_DETAIL`] bytes.
pub(super) fn detail(payload: &[u8]) -> String {
    String::from_utf8_lossy(&payload[..payload.len().min(CALL_DETAIL)]).into_owned()
}

/// Decodes a frame as a caller's and as a handler's message, for fuzzing.
///
/// Returns the new encoding of each message that the frame is.
pub fn reencode(bytes: &Bytes) -> [Option<Bytes>; 2] {
    [
        parse::<ToHandler<'_>>(bytes).map(|(header, payload)| frame(header, &payload)),
        parse::<ToCaller>(bytes).map(|(header, payload)| frame(header, &payload)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wire_format_is_fixed() {
        let call = ToHandler::Call(Call {
            function: "f",
            timeout_us: 300,
            queue_us: 0,
            accepts_stream: true,
        });
        let frame = frame(call, b"hi");
        assert_eq!(frame, b"\0\x01f\xac\x02\0\x01hi"[..]);
        assert_eq!(parse(&frame), Some((call, Bytes::from("hi"))));

        let busy = ToCaller {
            kind: Answer::Refused(Refusal::Busy),
            load: 7,
            confirm: false,
        };
        let frame = Bytes::from_static(b"\x04\x01\x07\0");
        assert_eq!(parse(&frame), Some((busy, Bytes::new())));
    }

    #[test]
    fn malformed_headers_are_refused() {
        for frame in [&b""[..], b"\x09", b"\0\xff\xff\xff", b"\x04\x09\0"] {
            assert_eq!(reencode(&Bytes::from(frame)), [None, None]);
        }
    }

    #[test]
    fn a_long_description_is_cut() {
        assert_eq!(detail(&[b'x'; 2 * CALL_DETAIL]).len(), CALL_DETAIL);
    }
}
