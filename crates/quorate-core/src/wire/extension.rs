//! Extension messages: control-lane messages that were added after wire version 1.
//!
//! An extension fills one frame: the byte 0x40, which starts no [`super::Control`] message, one
//! byte for its kind, and a payload. A peer of release 0.1.0 closes the link on such a frame, so an
//! extension is sent only to a peer that announced its [`Capabilities`]. The receiver skips an
//! unknown kind and ignores bytes after the fields that it knows.

use std::time::Duration;

use bytes::Bytes;

use super::{
    AccessState, Address, Capabilities, FragmentHash, Malformed, MemberMessage, QuiescenceMessage,
    Reader, SyncMessage, Tunneled, access, clock, fragment, membership, quiescence,
    replication::{put_address, take_address},
    sync, tunnel, voters,
};

/// The first byte of an extension frame.
pub(crate) const TAG: u8 = 0x40;

/// The kind of [`Extension::RoundTrip`]. Its payload is microseconds (u32, little-endian).
const ROUND_TRIP: u8 = 0;

/// The kind of [`Extension::Release`], which has no payload.
const RELEASE: u8 = 0x33;

/// The kind of a roster, which drivers exchange. The core skips it.
pub(crate) const ROSTER: u8 = 0x75;

/// The kinds of [`Extension::Ping`] and [`Extension::Pong`], which have no payload.
const PING: u8 = 0x76;
const PONG: u8 = 0x77;

/// The kind of a driver's announcement about crash detection. The core skips it.
pub(crate) const CRASH_DETECTION: u8 = 0x78;

/// A message that only some peers understand.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Extension {
    /// The sender's estimate of the link's round-trip time.
    RoundTrip(Duration),
    /// A membership message of one group.
    Member(Address, MemberMessage),
    /// A message about the link's quiescent groups.
    Quiescence(QuiescenceMessage),
    /// The state of one group's admission on the sender.
    Access(AccessState),
    /// A message about a catch-up in one group.
    Sync(Address, SyncMessage),
    /// The sender does not need the link.
    Release,
    /// A control frame between two peers that have no link.
    Tunnel(Address, Tunneled),
    /// The sender wants large frames in fragments, and holds those with these hashes.
    Resume(Vec<FragmentHash>),
    /// The sender suspects that the receiver has crashed.
    Ping,
    /// The answer to [`Self::Ping`].
    Pong,
}

impl Extension {
    /// Returns the capability that the receiver must have announced.
    pub(crate) fn requires(&self) -> Capabilities {
        match self {
            Self::RoundTrip(_) => Capabilities::ROUND_TRIP,
            Self::Member(_, MemberMessage::Placement(_)) | Self::Release => Capabilities::PLACEMENT,
            Self::Member(_, MemberMessage::Tree(_)) | Self::Tunnel(..) => {
                Capabilities::REPLICATION_TREE
            }
            Self::Member(..) => Capabilities::MEMBERSHIP,
            Self::Quiescence(_) => Capabilities::QUIESCENCE,
            Self::Access(_) => Capabilities::ACCESS,
            Self::Sync(_, message) => message.requires(),
            Self::Resume(_) => Capabilities::FRAGMENTS,
            Self::Ping | Self::Pong => Capabilities::CRASH_HINTS,
        }
    }

    /// Encodes the message as one frame.
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::RoundTrip(time) => {
                let micros = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
                let [a, b, c, d] = micros.to_le_bytes();
                Bytes::copy_from_slice(&[TAG, ROUND_TRIP, a, b, c, d])
            }
            Self::Member(address, message) => {
                let mut frame = vec![TAG];
                message.encode(address, &mut frame);
                frame.into()
            }
            Self::Tunnel(address, tunneled) => {
                let mut frame = vec![TAG, tunnel::KIND];
                put_address(&mut frame, address);
                tunneled.encode(&mut frame);
                frame.into()
            }
            Self::Resume(hashes) => {
                let mut frame = vec![TAG, fragment::RESUME];
                fragment::put_hashes(&mut frame, hashes);
                frame.into()
            }
            Self::Release => Bytes::from_static(&[TAG, RELEASE]),
            Self::Ping => Bytes::from_static(&[TAG, PING]),
            Self::Pong => Bytes::from_static(&[TAG, PONG]),
            Self::Access(message) => access::encode([TAG, access::STATE], message),
            Self::Sync(address, message) => sync::encode([TAG, sync::KIND], address, message),
            Self::Quiescence(message) => {
                let mut frame = vec![TAG];
                message.encode(&mut frame);
                frame.into()
            }
        }
    }

    /// Returns true if a control-lane frame is an extension frame.
    pub(crate) fn is_frame(frame: &[u8]) -> bool {
        frame.first() == Some(&TAG)
    }

    /// Decodes an extension frame; returns `None` for a kind that this build does not know.
    pub(crate) fn decode(frame: &[u8]) -> Result<Option<Self>, Malformed> {
        match *frame {
            [TAG, ROUND_TRIP, a, b, c, d, ..] => {
                let micros = u32::from_le_bytes([a, b, c, d]);
                Ok(Some(Self::RoundTrip(Duration::from_micros(micros.into()))))
            }
            [TAG, kind, ref payload @ ..]
                if membership::KINDS.contains(&kind)
                    || matches!(kind, clock::KIND | voters::KIND) =>
            {
                let (address, message) =
                    MemberMessage::decode(kind, Bytes::copy_from_slice(payload))?;
                Ok(Some(Self::Member(address, message)))
            }
            [TAG, kind, ref payload @ ..] if quiescence::KINDS.contains(&kind) => {
                let message = QuiescenceMessage::decode(kind, Bytes::copy_from_slice(payload))?;
                Ok(Some(Self::Quiescence(message)))
            }
            [TAG, access::STATE, ref payload @ ..] => {
                Ok(Some(Self::Access(access::decode(payload)?)))
            }
            [TAG, sync::KIND, ref payload @ ..] => {
                let (address, message) = sync::decode(payload)?;
                Ok(Some(Self::Sync(address, message)))
            }
            [TAG, tunnel::KIND, ref payload @ ..] => {
                let reader = &mut Reader::new(Bytes::copy_from_slice(payload));
                Ok(Some(Self::Tunnel(
                    take_address(reader)?,
                    Tunneled::decode(reader)?,
                )))
            }
            [TAG, fragment::RESUME, ref payload @ ..] => {
                let reader = &mut Reader::new(Bytes::copy_from_slice(payload));
                Ok(Some(Self::Resume(fragment::take_hashes(reader)?)))
            }
            [TAG, RELEASE, ..] => Ok(Some(Self::Release)),
            [TAG, PING, ..] => Ok(Some(Self::Ping)),
            [TAG, PONG, ..] => Ok(Some(Self::Pong)),
            [TAG, kind, ..] if kind != ROUND_TRIP => Ok(None),
            _ => Err(Malformed("truncated extension message")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_trip_has_the_documented_bytes() {
        let message = Extension::RoundTrip(Duration::from_micros(0x0102_0304));
        assert_eq!(message.encode()[..], [0x40, 0, 4, 3, 2, 1]);
        assert_eq!(Extension::decode(&message.encode()), Ok(Some(message)));
    }

    #[test]
    fn later_kinds_and_fields_are_skipped_and_a_truncated_frame_is_refused() {
        assert_eq!(Extension::decode(&[TAG, 200, 1, 2]), Ok(None));
        let longer = Extension::decode(&[TAG, ROUND_TRIP, 1, 0, 0, 0, 9]);
        let known = Extension::RoundTrip(Duration::from_micros(1));
        assert_eq!(longer, Ok(Some(known)));
        assert!(Extension::decode(&[TAG]).is_err());
        assert!(Extension::decode(&[TAG, ROUND_TRIP, 1]).is_err());
    }
}
