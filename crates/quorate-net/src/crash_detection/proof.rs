//! The proofs that tie a TCP connection to an authenticated link.
//!
//! Each proof is a keyed hash under keying material of the link's TLS session, which only the two
//! peers know. An observer can repeat a proof while that link lasts, and gains at most a false or a
//! missing hint.

use blake3::Hash;
use quorate_core::PeerId;

use crate::link::Link;

const LABEL: &[u8] = b"quorate crash detection 1";

/// What a proof says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// The dialer wants to hold the connection.
    Hold = 1,
    /// The dialer only tests whether the listener runs.
    Probe = 2,
    /// The listener knows the link.
    Answer = 3,
}

/// The proofs of both ends of one link. A [`Hash`] is compared in constant time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proofs {
    own: [Hash; 3],
    others: [Hash; 3],
}

impl Proofs {
    pub(super) fn of(link: &Link, me: PeerId) -> Option<Self> {
        let key = link.exporter(LABEL).ok()?;
        let of_sender = |sender: PeerId| {
            [Purpose::Hold, Purpose::Probe, Purpose::Answer].map(|purpose| {
                let mut hasher = blake3::Hasher::new_keyed(&key);
                hasher.update(&[purpose as u8]).update(&sender.0).finalize()
            })
        };
        Some(Self {
            own: of_sender(me),
            others: of_sender(link.peer),
        })
    }

    /// Returns the proof that this peer sends.
    pub(super) fn own(&self, purpose: Purpose) -> [u8; 32] {
        self.own[purpose as usize - 1].into()
    }

    /// Returns true if the other peer has made `proof` for `purpose`.
    pub(super) fn accepts(&self, proof: [u8; 32], purpose: Purpose) -> bool {
        self.others[purpose as usize - 1] == proof
    }
}
