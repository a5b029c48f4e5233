//! The extension messages that replace the heartbeats of quiescent groups.
//!
//! | Kind | Message | Payload |
//! |---|---|---|
//! | 0x30 | `Quiesce` | address; as varints slot, term, stream id, commit index, slack in ms |
//! | 0x31 | `Heartbeat` | a bitmap of slots, prefixed with its length in bytes |
//! | 0x32 | `Ack` | the same |
//!
//! Slot `n` is bit `n % 8` of byte `n / 8`.

use std::time::Duration;

use bytes::Bytes;

use super::{
    Address, Malformed, Reader, put_bytes, put_varint,
    replication::{put_address, take_address},
};
use crate::{
    cursor::{Index, Term},
    limits,
};

const QUIESCE: u8 = 0x30;
const HEARTBEAT: u8 = 0x31;
const ACK: u8 = 0x32;

/// The extension kinds of these messages.
pub(super) const KINDS: std::ops::RangeInclusive<u8> = QUIESCE..=ACK;

/// A group's number on its leader, below [`limits::GROUPS`]. A process never reuses a slot.
pub(crate) type Slot = usize;

/// A message about the quiescent groups of a link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum QuiescenceMessage {
    /// The leader stops a group's own heartbeats.
    Quiesce(Address, Quiesce),
    /// A link heartbeat: the sender still leads these groups, and nothing has changed in them.
    Heartbeat(Slots),
    /// The answer to a link heartbeat. It lists the slots that are *not* quiescent on the sender.
    Ack(Slots),
}

/// The state in which a leader's group has become quiescent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Quiesce {
    pub(crate) slot: Slot,
    pub(crate) term: Term,
    pub(crate) stream_id: u64,
    /// The commit index, which is also the end of the leader's log.
    pub(crate) commit: Index,
    /// How much longer than usual the link heartbeats to this follower may be apart.
    pub(crate) slack: Duration,
}

/// A set of slots, as a bitmap.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Slots(Vec<u8>);

impl Slots {
    pub(crate) fn insert(&mut self, slot: Slot) {
        self.0.resize(self.0.len().max(slot / 8 + 1), 0);
        self.0[slot / 8] |= 1 << (slot % 8);
    }

    pub(crate) fn remove(&mut self, slot: Slot) {
        if let Some(byte) = self.0.get_mut(slot / 8) {
            *byte &= !(1 << (slot % 8));
        }
    }

    /// Returns the slots that are not in `other`.
    pub(crate) fn without(&self, other: &Self) -> Self {
        let mut bytes = self.0.clone();
        for (byte, other) in bytes.iter_mut().zip(&other.0) {
            *byte &= !other;
        }
        let last = bytes.iter().rposition(|byte| *byte != 0);
        bytes.truncate(last.map_or(0, |last| last + 1));
        Self(bytes)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Slot> {
        (0..self.0.len() * 8).filter(|slot| self.0[slot / 8] & (1 << (slot % 8)) != 0)
    }

    fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        let bytes = reader.bytes()?;
        if bytes.len() > limits::GROUPS.div_ceil(8) {
            return Err(Malformed("too many slots"));
        }
        Ok(Self(bytes.into()))
    }
}

impl QuiescenceMessage {
    /// Appends the message's kind and payload.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Quiesce(address, it) => {
                out.push(QUIESCE);
                put_address(out, address);
                for number in [it.slot as u64, it.term.0, it.stream_id, it.commit.0] {
                    put_varint(out, number);
                }
                if !it.slack.is_zero() {
                    put_varint(out, it.slack.as_millis() as u64);
                }
            }
            Self::Heartbeat(slots) => {
                out.push(HEARTBEAT);
                put_bytes(out, &slots.0);
            }
            Self::Ack(slots) => {
                out.push(ACK);
                put_bytes(out, &slots.0);
            }
        }
    }

    /// Decodes the payload of a message whose kind is in [`KINDS`].
    pub(super) fn decode(kind: u8, payload: Bytes) -> Result<Self, Malformed> {
        let reader = &mut Reader::new(payload);
        match kind {
            HEARTBEAT => Slots::decode(reader).map(Self::Heartbeat),
            ACK => Slots::decode(reader).map(Self::Ack),
            _ => {
                let address = take_address(reader)?;
                let slot = Slot::try_from(reader.varint()?).ok();
                let slot = slot.filter(|slot| *slot < limits::GROUPS);
                let quiesce = Quiesce {
                    slot: slot.ok_or(Malformed("slot beyond the limit"))?,
                    term: Term(reader.varint()?),
                    stream_id: reader.varint()?,
                    commit: Index(reader.varint()?),
                    slack: match reader.remaining() {
                        0 => Duration::ZERO,
                        _ => Duration::from_millis(reader.varint()?).min(limits::IDLE_SLACK),
                    },
                };
                Ok(Self::Quiesce(address, quiesce))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        id::{GenesisId, GroupId, Incarnation},
        wire::Extension,
    };

    fn slots(numbers: &[Slot]) -> Slots {
        let mut slots = Slots::default();
        numbers.iter().for_each(|slot| slots.insert(*slot));
        slots
    }

    fn quiesce(slot: Slot) -> QuiescenceMessage {
        let address = Address {
            group: GroupId([1; 16]),
            genesis: GenesisId([2; 16]),
            to: Incarnation(3),
        };
        let quiesce = Quiesce {
            slot,
            term: Term(4),
            stream_id: 5,
            commit: Index(6),
            slack: Duration::ZERO,
        };
        QuiescenceMessage::Quiesce(address, quiesce)
    }

    #[test]
    fn messages_have_the_documented_bytes_and_a_truncated_one_is_refused() {
        let heartbeat = QuiescenceMessage::Heartbeat(slots(&[0, 9]));
        let cases: [(_, u8, &[u8]); 3] = [
            (quiesce(7), 0x30, &[7, 4, 5, 6]),
            (heartbeat, 0x31, &[2, 1, 2]),
            (QuiescenceMessage::Ack(slots(&[])), 0x32, &[0]),
        ];
        for (message, kind, end) in cases {
            let message = Extension::Quiescence(message);
            let frame = message.encode();
            assert!(frame.starts_with(&[0x40, kind]) && frame.ends_with(end));
            assert_eq!(Extension::decode(&frame), Ok(Some(message)));
            assert!((0..frame.len()).all(|end| Extension::decode(&frame[..end]).is_err()));
        }
    }

    #[test]
    fn slots_beyond_the_limit_are_refused() {
        for (slot, is_valid) in [(limits::GROUPS - 1, true), (limits::GROUPS, false)] {
            for message in [quiesce(slot), QuiescenceMessage::Heartbeat(slots(&[slot]))] {
                let frame = Extension::Quiescence(message).encode();
                assert_eq!(Extension::decode(&frame).is_ok(), is_valid);
            }
        }
    }

    #[test]
    fn a_difference_holds_for_bitmaps_of_any_two_lengths() {
        let (short, mut long) = (slots(&[1, 2]), slots(&[2, 30, 40]));
        long.remove(40);
        assert_eq!(short.without(&long), slots(&[1]));
        assert_eq!(Vec::from_iter(long.without(&short).iter()), [30]);
    }
}
