//! The messages of a catalog session, each one frame of postcard.
//!
//! A message that does not decode is ignored, so a later release may append variants.

use bytes::Bytes;
use quorate_core::PeerId;
use serde::{Deserialize, Serialize};

use super::record::Stamp;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Message<'a> {
    /// A message of iroh-gossip. Its broadcasts carry `Record` and `Suspect`.
    Gossip(&'a [u8]),
    /// A signed record, with the rest of its lifetime as the sender counts it.
    Record { bytes: &'a [u8], ttl_ms: u32 },
    /// Peer `by` has lost `peer`. `by` only keeps gossip from dropping a repeated suspicion.
    Suspect {
        peer: PeerId,
        stamp: Stamp,
        by: PeerId,
    },
    /// A hash of the sender's summary.
    Digest([u8; 32]),
    /// The sender's live records. It answers a `Digest` that differs, and asks for what is newer.
    Summary(Vec<(PeerId, Stamp)>),
    /// The end of the answer to a `Summary`.
    Complete,
}

impl<'a> Message<'a> {
    pub(super) fn encode(&self) -> Bytes {
        let encoded = postcard::to_stdvec(self);
        encoded.expect("every length is known").into()
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}
