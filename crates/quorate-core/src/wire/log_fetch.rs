//! The messages with which an application reads committed entries from another peer's log.
//!
//! Both messages need [`super::Capabilities::LOG_FETCH`], and neither affects consensus. Numbers
//! are varints.
//!
//! ```text
//! request, an extension frame on the control lane
//!   0x40, 32, group (16 bytes), genesis (16 bytes), id, after, last, hash only (0 or 1)
//! reply, a frame on the bulk lane
//!   0x40, 33, "quorate log", three zero bytes, id, and one of
//!     0, term of the entry at `after`, count, entries
//!     1, hash (32 bytes)
//!     2, index before the first entry of the log
//!     3 (not applied yet), 4 (busy), 5 (another history)
//! ```
//!
//! A snapshot chunk starts with a group id, which is a hash and so never equals the reply's first
//! 16 bytes.

use bytes::Bytes;

use super::codec::{Malformed, Reader, decode_entry, encode_entry, put_varint};
use crate::{
    cursor::{Index, Term},
    effect::Lane,
    entries::Entries,
    id::{GenesisId, GroupId},
    limits,
};

const REQUEST: &[u8; 2] = b"\x40\x20";
const REPLY: &[u8; 16] = b"\x40\x21quorate log\0\0\0";

/// A request for the committed entries after `after`, up to `last`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LogRequest {
    /// The group.
    pub group: GroupId,
    /// The history that the indexes refer to.
    pub genesis: GenesisId,
    /// The index before the first wanted entry.
    pub after: Index,
    /// The last wanted entry.
    pub last: Index,
    /// Asks for [`LogReply::Hash`] instead of the entries.
    pub hash_only: bool,
}

impl LogRequest {
    /// Creates a request for entries.
    pub fn new(group: GroupId, genesis: GenesisId, after: Index, last: Index) -> Self {
        Self {
            group,
            genesis,
            after,
            last,
            hash_only: false,
        }
    }
}

/// The reply to a [`LogRequest`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum LogReply {
    /// The first of the requested entries: as many as fit into one frame, and at least one.
    Entries {
        /// The term of the entry at `after`.
        previous: Term,
        /// The entries.
        entries: Entries,
    },
    /// The [`LogReply::hash_of`] exactly the requested entries.
    Hash([u8; 32]),
    /// The log was compacted, and now starts after this index.
    Compacted(Index),
    /// The peer has not applied the requested entries yet.
    Behind,
    /// The peer has reached its limit on serving.
    Busy,
    /// The peer does not have the requested history.
    OtherHistory,
}

impl LogReply {
    /// Hashes consecutive entries together with the term of the entry before them.
    pub fn hash_of(previous: Term, entries: &Entries) -> [u8; 32] {
        let mut encoded = Vec::new();
        put_entries(&mut encoded, previous, entries);
        blake3::derive_key("quorate 2026 log fetch", &encoded)
    }
}

/// A request or a reply, with the id that the requester chose.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum LogFetch {
    /// A request.
    Request(u64, LogRequest),
    /// The reply to the request with this id.
    Reply(u64, LogReply),
}

impl LogFetch {
    /// Returns true if the frame is one of these messages, which a driver must handle itself
    /// instead of passing them to [`crate::Peer::handle`].
    pub fn is_frame(lane: Lane, frame: &[u8]) -> bool {
        match lane {
            Lane::Control => frame.starts_with(REQUEST),
            Lane::Bulk => frame.starts_with(REPLY),
            Lane::Entries(_) => false,
        }
    }

    /// Returns the message's lane and frame.
    pub fn encode(&self) -> (Lane, Bytes) {
        match self {
            Self::Request(id, request) => {
                let mut out = [&REQUEST[..], &request.group.0, &request.genesis.0].concat();
                for number in [*id, request.after.0, request.last.0] {
                    put_varint(&mut out, number);
                }
                out.push(request.hash_only.into());
                (Lane::Control, out.into())
            }
            Self::Reply(id, reply) => {
                let mut out = REPLY.to_vec();
                put_varint(&mut out, *id);
                put_reply(&mut out, reply);
                (Lane::Bulk, out.into())
            }
        }
    }

    /// Decodes a frame, and ignores bytes after the known fields.
    ///
    /// # Errors
    /// The frame is not one of these messages, or is truncated.
    pub fn decode(frame: &Bytes) -> Result<Self, Malformed> {
        if frame.starts_with(REPLY) {
            let mut reader = Reader::new(frame.slice(REPLY.len()..));
            return Ok(Self::Reply(reader.varint()?, take_reply(&mut reader)?));
        }
        let mut reader = Reader::new(frame.clone());
        if reader.array()? != *REQUEST {
            return Err(Malformed("not a log request"));
        }
        let (group, genesis) = (GroupId(reader.array()?), GenesisId(reader.array()?));
        let id = reader.varint()?;
        let request = LogRequest {
            group,
            genesis,
            after: Index(reader.varint()?),
            last: Index(reader.varint()?),
            hash_only: reader.u8()? != 0,
        };
        Ok(Self::Request(id, request))
    }
}

fn put_entries(out: &mut Vec<u8>, previous: Term, entries: &Entries) {
    out.reserve(entries.bytes() + 32);
    put_varint(out, previous.0);
    put_varint(out, entries.len() as u64);
    for entry in entries {
        encode_entry(out, entry);
    }
}

fn put_reply(out: &mut Vec<u8>, reply: &LogReply) {
    match reply {
        LogReply::Entries { previous, entries } => {
            out.push(0);
            put_entries(out, *previous, entries);
        }
        LogReply::Hash(hash) => {
            out.push(1);
            out.extend_from_slice(hash);
        }
        LogReply::Compacted(base) => {
            out.push(2);
            put_varint(out, base.0);
        }
        LogReply::Behind => out.push(3),
        LogReply::Busy => out.push(4),
        LogReply::OtherHistory => out.push(5),
    }
}

fn take_reply(reader: &mut Reader) -> Result<LogReply, Malformed> {
    Ok(match reader.u8()? {
        0 => {
            let (previous, count) = (Term(reader.varint()?), reader.varint()?);
            if count == 0 || count > limits::APPEND_ENTRIES as u64 {
                return Err(Malformed("invalid number of entries in a log reply"));
            }
            let entries = (0..count).map(|_| decode_entry(reader));
            let entries = entries.collect::<Result<Vec<_>, _>>()?.into();
            LogReply::Entries { previous, entries }
        }
        1 => LogReply::Hash(reader.array()?),
        2 => LogReply::Compacted(Index(reader.varint()?)),
        3 => LogReply::Behind,
        4 => LogReply::Busy,
        5 => LogReply::OtherHistory,
        _ => return Err(Malformed("unknown kind of log reply")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Body, Entry};

    fn request() -> LogFetch {
        let request = LogRequest::new(GroupId([1; 16]), GenesisId([2; 16]), Index(3), Index(4));
        LogFetch::Request(9, request)
    }

    fn entries() -> LogFetch {
        let (term, body) = (Term(2), Body::Command(Bytes::from_static(b"x")));
        let (previous, entries) = (Term(1), vec![Entry { term, body }].into());
        LogFetch::Reply(9, LogReply::Entries { previous, entries })
    }

    #[test]
    fn the_messages_have_the_documented_bytes() {
        let expected = [&[0x40, 32][..], &[1; 16], &[2; 16], &[9, 3, 4, 0]].concat();
        assert_eq!(request().encode(), (Lane::Control, expected.into()));
        let (lane, frame) = entries().encode();
        assert_eq!(lane, Lane::Bulk);
        assert!(frame.starts_with(b"\x40\x21quorate log\0\0\0\x09\0\x01\x01"));
    }

    #[test]
    fn every_message_decodes_and_no_truncated_one_does() {
        let replies = [
            LogReply::Hash([7; 32]),
            LogReply::Compacted(Index(300)),
            LogReply::Behind,
            LogReply::Busy,
            LogReply::OtherHistory,
        ];
        let replies = replies.map(|reply| LogFetch::Reply(u64::MAX, reply));
        for message in replies.into_iter().chain([request(), entries()]) {
            let (lane, frame) = message.encode();
            assert!(LogFetch::is_frame(lane, &frame));
            assert_eq!(LogFetch::decode(&frame), Ok(message));
            for cut in 0..frame.len() {
                assert!(LogFetch::decode(&frame.slice(..cut)).is_err(), "{cut}");
            }
        }
    }
}
