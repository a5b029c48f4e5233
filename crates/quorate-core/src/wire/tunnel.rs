//! A frame that a voter passes on between the leader and a learner that have no link.
//!
//! The outer frame uses the lane of the inner one. After its address and kind come a peer, an
//! incarnation, flags, capabilities, the revision of the sender's admission, the round trip of its
//! link in milliseconds, and the inner frame.

use std::time::Duration;

use bytes::Bytes;

use super::{Capabilities, Malformed, Reader, put_varint};
use crate::{
    access::Progress,
    id::{Incarnation, Member, PeerId},
    limits,
};

/// The extension kind on the control lane.
pub(super) const KIND: u8 = 0x71;

const IS_PASSED_ON: u8 = 1;
const IS_TRUSTED: u8 = 2;
const HAS_SECRET: u8 = 4;

/// A frame on one of the two links of a tunnel.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Tunneled {
    /// The receiver on the first link, and the sender on the second.
    pub(crate) remote: Member,
    /// On the second link: what the voter knows of the sender.
    pub(crate) origin: Option<Origin>,
    pub(crate) frame: Bytes,
}

/// The facts that a handshake would have given the receiver.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Origin {
    pub(crate) capabilities: Capabilities,
    pub(crate) is_trusted: bool,
    pub(crate) admission: Progress,
    /// The round-trip time of the first link.
    pub(crate) round_trip: Duration,
}

impl Tunneled {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.remote.peer.0);
        put_varint(out, self.remote.incarnation.0);
        let flag = |is_set, bit| if is_set { bit } else { 0 };
        let flags = |it: Origin| {
            IS_PASSED_ON
                | flag(it.is_trusted, IS_TRUSTED)
                | flag(it.admission.has_secret, HAS_SECRET)
        };
        out.push(self.origin.map_or(0, flags));
        put_varint(out, self.origin.map_or(0, |it| it.capabilities.0));
        put_varint(out, self.origin.map_or(0, |it| it.admission.revision));
        let round_trip = self.origin.map(|it| it.round_trip).unwrap_or_default();
        put_varint(out, round_trip.as_millis() as u64);
        out.extend_from_slice(&self.frame);
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        let (peer, incarnation) = (PeerId(reader.array()?), Incarnation(reader.varint()?));
        let (flags, capabilities) = (reader.u8()?, Capabilities(reader.varint()?));
        let origin = Origin {
            capabilities,
            is_trusted: flags & IS_TRUSTED != 0,
            admission: Progress {
                revision: reader.varint()?,
                has_secret: flags & HAS_SECRET != 0,
            },
            round_trip: Duration::from_millis(reader.varint()?).min(limits::ROUND_TRIP),
        };
        Ok(Self {
            remote: Member { peer, incarnation },
            origin: (flags & IS_PASSED_ON != 0).then_some(origin),
            frame: reader.take_rest(),
        })
    }
}
