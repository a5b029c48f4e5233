//! [`Record`], one signed version of a peer's entry.
//!
//! ```text
//! signature:64  peer:32  version  instance  lifetime  content      (postcard after the signature)
//! ```
//!
//! The signature covers the network's id and all bytes after the signature. A record states a
//! lifetime and no time of day, so no clocks are compared. A lifetime of zero is a departure.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_core::{NetworkId, PeerId};
use quorate_net::mesh::{MeshTransport, verify};
use serde::{Deserialize, Serialize};

use super::Content;
use crate::limits::{RECORD_BYTES, STATED_LIFETIME};

const SIGNATURE: usize = 64;

/// Signs this peer's records and verifies those of others. Tests substitute a cheap signature.
pub(super) trait Keys {
    fn sign(&self, body: &[u8]) -> [u8; SIGNATURE];
    fn verify(&self, peer: PeerId, body: &[u8], signature: &[u8; SIGNATURE]) -> bool;
}

/// Ed25519 signatures by the peers' own keys, valid in one network.
pub(super) struct PeerKeys {
    pub(super) transport: Arc<MeshTransport>,
    pub(super) network: NetworkId,
}

/// The order of one peer's records. The instance breaks a tie between two starts of the peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub(super) version: u64,
    pub(super) instance: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) peer: PeerId,
    pub(super) stamp: Stamp,
    pub(super) lifetime_s: u32,
}

/// A record whose signature and limits have been checked.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) header: Header,
    pub(super) content: Arc<Content>,
    pub(super) bytes: Bytes,
}

impl PeerKeys {
    /// The context keeps a record's signature from being valid for TLS or pkarr, which use the
    /// same key.
    fn message(&self, body: &[u8]) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_derive_key("quorate 2026 catalog record");
        hasher
            .update(&self.network.0)
            .update(body)
            .finalize()
            .into()
    }
}

impl Keys for PeerKeys {
    fn sign(&self, body: &[u8]) -> [u8; SIGNATURE] {
        self.transport.sign(&self.message(body))
    }

    fn verify(&self, peer: PeerId, body: &[u8], signature: &[u8; SIGNATURE]) -> bool {
        verify(peer, &self.message(body), signature)
    }
}

impl Header {
    /// Reads the header of a record without verifying it.
    pub(super) fn peek(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.get(SIGNATURE..)?).ok()
    }

    /// Returns the stated lifetime, but at most [`STATED_LIFETIME`].
    pub(super) fn lifetime(&self) -> Duration {
        Duration::from_secs(self.lifetime_s.into()).min(STATED_LIFETIME)
    }

    pub(super) fn is_departure(&self) -> bool {
        self.lifetime_s == 0
    }
}

impl Record {
    pub(super) fn sign(keys: &impl Keys, header: Header, content: Arc<Content>) -> Self {
        let body = postcard::to_stdvec(&(header, &*content)).expect("every length is known");
        let bytes = [&keys.sign(&body), &body[..]].concat().into();
        Self {
            header,
            content,
            bytes,
        }
    }

    /// Decodes a record, or returns `None` if it is forged, malformed or over a limit.
    pub(super) fn verify(keys: &impl Keys, bytes: &[u8]) -> Option<Self> {
        let peer = Header::peek(bytes)?.peer;
        let (signature, body) = bytes.split_first_chunk()?;
        if bytes.len() > RECORD_BYTES || !keys.verify(peer, body, signature) {
            return None;
        }
        let (header, content): (Header, Content) = postcard::from_bytes(body).ok()?;
        content.is_valid().then(|| Self {
            header,
            content: Arc::new(content),
            // A copy, because a slice would keep its whole receive buffer alive.
            bytes: Bytes::copy_from_slice(bytes),
        })
    }
}
