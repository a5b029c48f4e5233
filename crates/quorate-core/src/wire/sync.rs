//! The extension messages of catch-up, for peers with [`super::Capabilities::SYNC_2`].
//!
//! They have one kind, whose payload is the [`Address`] of a group and a message, both in postcard.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Address, Malformed};
use crate::{
    cursor::Cursor,
    id::{Member, SessionId},
};

/// The extension kind of this module.
pub(super) const KIND: u8 = 0x70;

/// A message about a catch-up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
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
