//! The extension messages of catch-up.
//!
//! They have one kind, whose payload is the [`Address`] of a group and a message, both in postcard.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Address, Capabilities, DelegatedAppend, Malformed};
use crate::{
    cursor::{Cursor, Index},
    id::{Member, SessionId},
    selection::Query,
};

/// The extension kind of this module.
pub(super) const KIND: u8 = 0x70;

/// A message about a catch-up.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum SyncMessage {
    /// The leader asks the receiver to offer its snapshot at `anchor` to one more session.
    Share {
        anchor: Cursor,
        member: Member,
        session: SessionId,
    },
    /// The sender's session no longer waits for this fetch.
    Cancel { session: SessionId, fetch: u64 },
    /// Entries that the leader has delegated are arriving at the sender.
    Replaying,
    /// The sender has measured its lag while the entries after `after` up to `upto` were committed.
    /// `outrun` has the bytes per second that are written and received, if it cannot catch up.
    Lag {
        after: Index,
        upto: Index,
        outrun: Option<(u64, u64)>,
    },
    /// The leader's answer: the size of the measured entries.
    Written { upto: Index, bytes: u64 },
    /// Asks for fingerprints or items of a snapshot. It is answered like a `Fetch`.
    Select {
        session: SessionId,
        fetch: u64,
        anchor: Cursor,
        query: Query,
        /// Each range's distance from the previous one, and its length.
        runs: Vec<(u64, u64)>,
        max_bytes: u64,
    },
    /// As [`super::Message::Refer`], with the sizes.
    Delegate(Box<DelegatedAppend>, DelegatedSizes),
    /// Asks for a range of the bytes of these entries, encoded one after the other. The answer is a
    /// chunk whose anchor is `last`. It is empty if the receiver lacks the entries.
    FetchPiece {
        session: SessionId,
        fetch: u64,
        previous: Cursor,
        last: Cursor,
        range: (u64, u64),
    },
}

/// The sizes that a leader states with a delegated append.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct DelegatedSizes {
    /// The exact bytes of the encoded entries.
    pub(crate) encoded: u64,
    /// About how many bytes the committed entries after them have.
    pub(crate) later: u64,
}

impl SyncMessage {
    /// Returns the capability that the receiver must have announced.
    pub(crate) fn requires(&self) -> Capabilities {
        match self {
            Self::Share { .. } | Self::Cancel { .. } | Self::Replaying => Capabilities::SYNC_2,
            Self::Lag { .. } | Self::Written { .. } | Self::Select { .. } => Capabilities::SYNC_3,
            Self::Delegate(..) | Self::FetchPiece { .. } => Capabilities::REPLAY,
        }
    }
}

pub(super) fn encode(head: [u8; 2], address: &Address, message: &SyncMessage) -> Bytes {
    let frame = postcard::to_extend(&(address, message), head.to_vec());
    frame.expect("plain data has an encoding").into()
}

pub(super) fn decode(payload: &[u8]) -> Result<(Address, SyncMessage), Malformed> {
    let decoded = postcard::take_from_bytes(payload);
    let (message, _) = decoded.map_err(|_| Malformed("malformed catch-up message"))?;
    Ok(message)
}
