//! The messages of the stream protocol.
//!
//! A consumer opens one QUIC stream per request. The first frame is a [`Request`], the producer's
//! peer answers with [`Reply`] frames, and a subscribed consumer sends [`Feedback`].
//!
//! Every frame is a postcard message. `Reply::Items` is followed, in the same frame, by records:
//! the subject's length (`u8`), the value's length (`u32`, little-endian), the subject, the value.

use bytes::{BufMut, Bytes};
use quorate_net::mesh::{ConnectError, StreamError};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::subject::SubjectFilter;
use crate::limits::{STREAM_BATCH, STREAM_FILTERS, STREAM_ITEM, STREAM_PRODUCERS, SUBJECT_BYTES};

/// The largest frame that a consumer sends.
pub(super) const REQUEST_FRAME: usize = (STREAM_FILTERS + 4) * (SUBJECT_BYTES + 1);

/// The largest frame that a producer sends: an almost full batch, one more item, and headers.
pub(super) const REPLY_FRAME: usize = STREAM_BATCH + STREAM_ITEM + (1 << 10);

/// The largest list of producers: two varints for each.
pub(super) const LIST_FRAME: usize = 20 * (STREAM_PRODUCERS + 1);

/// A frame is not a message that the protocol allows at this point.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the peer violated the stream protocol: {0}")]
pub(super) struct Violation(pub(super) &'static str);

/// The reason why a session ended early. The consumer retries after each of them.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error(transparent)]
    Violation(#[from] Violation),
}

/// A consumer's place in the items of one producer.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Position {
    /// The sequence number of the next item, among all items of the producer.
    pub(super) sequence: u64,
    /// The number of earlier items that the consumer subscribed to, whether received or missed.
    pub(super) count: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Asks for the peer's producers of a stream, now and after each change.
    List {
        name: String,
    },
    Subscribe(Subscribe),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Subscribe {
    pub(super) producer: u64,
    pub(super) consumer: u64,
    /// Subject filters, separated by spaces. Empty selects every item.
    pub(super) filters: String,
    pub(super) start: Start,
    pub(super) credit: u64,
}

impl Subscribe {
    pub(super) fn parse_filters(&self) -> Result<Vec<SubjectFilter>, Violation> {
        let texts = self.filters.split_terminator(' ');
        if texts.clone().count() > STREAM_FILTERS {
            return Err(Violation("too many filters"));
        }
        let filters: Result<_, _> = texts.map(str::parse).collect();
        filters.map_err(|_| Violation("invalid filter"))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Start {
    /// Starts at a time on the producer's clock or, with `replay`, at any older buffered item.
    Since { micros: u64, replay: bool },
    /// Continues at a position or, with `skip`, reports everything after it as missed.
    Resume { position: Position, skip: bool },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Feedback {
    /// Acknowledges what is queued. The producer may start a frame while it has sent fewer than
    /// `credit` bytes in this session, as counted by [`cost`].
    Ack { position: Position, credit: u64 },
    /// The consumer will not resume.
    Unsubscribe,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The ids of producers, each with the microseconds since it started.
    Producers(Vec<(u64, u64)>),
    /// The subscription starts at this sequence number.
    Accepted(u64),
    Items(Advance),
    Closed(Reason, Advance),
    /// The peer has no such producer.
    Gone,
}

/// How a frame moves the consumer's position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Advance {
    /// The sequence number after the frame.
    pub(super) sequence: u64,
    /// The number of items that the consumer missed before the frame's records.
    pub(super) missed: u64,
    /// False if `missed` is an upper bound.
    pub(super) exact: bool,
}

/// The reason why a producer ends a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Reason {
    Finished,
    TooSlow,
    /// The consumer's peer no longer meets the producer's requirement.
    Excluded,
}

/// Returns the credit that a frame with this many bytes of records uses.
///
/// The constant covers the frame's slot in the consumer's queue.
pub(super) fn cost(records: usize) -> u64 {
    records as u64 + 256
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    let encoded = postcard::to_stdvec(message);
    encoded.expect("every message has a known length").into()
}

/// Returns the message at the start of `frame`, and the bytes after it.
pub(super) fn decode<M: DeserializeOwned>(frame: &Bytes) -> Result<(M, Bytes), Violation> {
    let (message, rest) =
        postcard::take_from_bytes(frame).map_err(|_| Violation("undecodable message"))?;
    Ok((message, frame.slice(frame.len() - rest.len()..)))
}

/// Appends a record without its value. The producer has checked both lengths.
pub(super) fn put_record_header(records: &mut Vec<u8>, subject: &str, value_len: usize) {
    records.put_u8(subject.len() as u8);
    records.put_u32_le(value_len as u32);
    records.put_slice(subject.as_bytes());
}

/// Removes the first record from `records`, and returns its subject and value.
pub(super) fn take_record<'a>(records: &mut &'a [u8]) -> Option<(&'a str, &'a [u8])> {
    let (&subject_len, rest) = records.split_first()?;
    let (value_len, rest) = rest.split_first_chunk()?;
    let (subject, rest) = rest.split_at_checked(subject_len.into())?;
    let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*value_len) as usize)?;
    let subject = std::str::from_utf8(subject).ok()?;
    *records = rest;
    Some((subject, value))
}

const _: () = assert!(SUBJECT_BYTES <= u8::MAX as usize && STREAM_ITEM <= u32::MAX as usize);
