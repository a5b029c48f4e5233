//! The extension message that reads the voters' wall clocks. Earlier releases skip its kind.
//!
//! The fields after the address are the requester's peer id (32 bytes) and the round (varint). A
//! reply continues with 1, the voter's peer id and its time in milliseconds, and a request with 0.

use super::{Malformed, Reader, put_varint};
use crate::{id::PeerId, time::Wall};

pub(super) const KIND: u8 = 0x73;

/// A request for the voters' clocks, or one voter's reply.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ClockMessage {
    pub(crate) requester: PeerId,
    pub(crate) round: u64,
    /// The voter and its time, in a reply.
    pub(crate) reading: Option<(PeerId, Wall)>,
}

impl ClockMessage {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.requester.0);
        put_varint(out, self.round);
        out.push(self.reading.is_some().into());
        if let Some((voter, wall)) = self.reading {
            out.extend_from_slice(&voter.0);
            put_varint(out, wall.0);
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self {
            requester: PeerId(reader.array()?),
            round: reader.varint()?,
            reading: match reader.u8()? {
                0 => None,
                _ => Some((PeerId(reader.array()?), Wall(reader.varint()?))),
            },
        })
    }
}
