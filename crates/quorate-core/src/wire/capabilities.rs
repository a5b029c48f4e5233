//! Capability negotiation: which messages beyond wire version 1 a peer understands.
//!
//! A peer of release 0.1.0 demands version 1 in a [`Hello`], and closes the link on any message or
//! field that it does not know. It does ignore a [`Proof`] whose label belongs to none of its
//! groups. A newer peer therefore announces its capabilities as one more proof in its `Hello`:
//!
//! ```text
//! label   "quorate" and a zero byte
//! proof   oldest wire version that the sender speaks (u16, little-endian)
//!         capability bits (u64, little-endian)
//!         22 reserved bytes, written as zero and ignored
//! ```
//!
//! A `Hello` without this proof announces no capability. Unknown bits are ignored.
//!
//! Rejected alternative: a second ALPN. An application that mounts Quorate on its own router
//! registers one ALPN, and would never be offered the new one.

use super::{Hello, PROTOCOL_VERSION, Proof};

/// The label of the announcement. A group's label is a hash, so no group has this one.
const LABEL: [u8; 8] = *b"quorate\0";

/// The optional parts of the protocol that a peer understands.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Capabilities(pub(super) u64);

impl Capabilities {
    /// The capabilities of release 0.1.0.
    pub const NONE: Self = Self(0);
    /// The peer accepts its counterpart's estimate of the link's round-trip time.
    pub const ROUND_TRIP: Self = Self(1);
    /// The peer exchanges names, takes operator membership requests and honours holds.
    pub const MEMBERSHIP: Self = Self(2);
    /// The peer accepts one heartbeat per link in place of those of its idle groups.
    pub const QUIESCENCE: Self = Self(1 << 3);
    /// The peer answers a [`super::LogRequest`] for committed entries.
    pub const LOG_FETCH: Self = Self(1 << 4);
    /// The peer may answer a request for an outline with a sketch.
    pub const SKETCH: Self = Self(1 << 6);
    /// The peer reads snapshots in the second tree format.
    pub const TREE_2: Self = Self(1 << 7);
    /// The peer applies changes of access records, and enforces them.
    pub const ACCESS: Self = Self(1 << 8);
    /// The peer shares snapshots in use, and takes cancellations of fetches.
    pub(crate) const SYNC_2: Self = Self(1 << 9);
    /// The peer's transport reads bulk messages that are compressed with zstd.
    pub(crate) const ZSTD: Self = Self(1 << 10);
    /// The peer reports and releases links, takes slow heartbeats, and places votes by zones.
    pub(crate) const PLACEMENT: Self = Self(1 << 11);
    /// The peer takes entries from a parent, serves children, and passes on frames of tunnels.
    pub(crate) const REPLICATION_TREE: Self = Self(1 << 12);
    /// The peer serves fingerprints and single items, and exchanges measurements of a lag.
    pub(crate) const SYNC_3: Self = Self(1 << 13);
    /// The peer sends large frames in fragments if it is asked to.
    pub(crate) const FRAGMENTS: Self = Self(1 << 14);
    /// The peer echoes padding, and takes over from a slow leader.
    pub(crate) const TAKEOVER: Self = Self(1 << 15);
    /// The peer decodes tokens that have the grant `Monitor`.
    pub const MONITOR: Self = Self(1 << 16);
    /// The peer, as the leader, decides whether a stopping voter gives up its vote.
    pub(crate) const STOPS: Self = Self(1 << 18);
    /// The peer serves evicted entries and pieces of entries. It takes entries on the bulk lane,
    /// and chooses their provider.
    pub(crate) const REPLAY: Self = Self(1 << 19);
    /// The peer answers the ping that checks a crash hint.
    pub(crate) const CRASH_HINTS: Self = Self(1 << 20);

    /// The peer announces whether it runs an application.
    pub(crate) const PROGRAMS: Self = Self(1 << 21);
    /// All capabilities of this build that do not depend on its transport.
    pub const SUPPORTED: Self = Self(
        Self::ROUND_TRIP.0
            | Self::MEMBERSHIP.0
            | Self::QUIESCENCE.0
            | Self::LOG_FETCH.0
            | Self::SKETCH.0
            | Self::TREE_2.0
            | Self::ACCESS.0
            | Self::MONITOR.0
            | Self::SYNC_2.0
            | Self::SYNC_3.0
            | Self::FRAGMENTS.0
            | Self::TAKEOVER.0
            | Self::STOPS.0
            | Self::REPLAY.0
            | Self::CRASH_HINTS.0
            | Self::PROGRAMS.0
            | Self::PLACEMENT.0
            | Self::REPLICATION_TREE.0,
    );

    /// Returns the capabilities of `self` and of `other`.
    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the capabilities of `self` that `other` lacks.
    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Returns true if `self` includes every capability of `other`.
    pub fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns the proof that announces these capabilities in a [`Hello`].
    pub(crate) fn announcement(self) -> Proof {
        let mut proof = [0; 32];
        proof[..2].copy_from_slice(&PROTOCOL_VERSION.to_le_bytes());
        proof[2..10].copy_from_slice(&self.0.to_le_bytes());
        Proof {
            label: LABEL,
            proof,
        }
    }

    /// Returns the capabilities that the sender of `hello` shares with `self`, or `None` if the two
    /// have no wire version in common.
    pub(crate) fn negotiate(self, hello: &Hello) -> Option<Self> {
        let announced = hello.proofs.iter().find(|proof| proof.label == LABEL);
        let (oldest, bits) = announced.map_or((hello.version, 0), |announced| {
            let [low, high, a, b, c, d, e, f, g, h, ..] = announced.proof;
            let bits = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
            (u16::from_le_bytes([low, high]), bits)
        });
        let common = Self(bits & self.0);
        (oldest..=hello.version)
            .contains(&PROTOCOL_VERSION)
            .then_some(common)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        boot::Lineage,
        id::{Incarnation, NetworkId},
    };

    fn negotiate(version: u16, proofs: &[Proof]) -> Option<Capabilities> {
        Capabilities::SUPPORTED.negotiate(&Hello {
            version,
            network: NetworkId::from_name("test"),
            incarnation: Incarnation(1),
            lineage: Lineage::unborn(),
            proofs: proofs.to_vec(),
        })
    }

    #[test]
    fn the_announcement_has_the_documented_bytes() {
        let Proof { label, proof } = Capabilities::ROUND_TRIP.announcement();
        assert_eq!(&label, b"quorate\0");
        assert_eq!(proof[..10], [1, 0, 1, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(proof[10..], [0; 22]);
    }

    #[test]
    fn a_released_peer_has_no_capabilities() {
        assert_eq!(negotiate(1, &[]), Some(Capabilities::NONE));
    }

    #[test]
    fn a_newer_peer_is_accepted_while_it_speaks_this_version() {
        let mut newer = Capabilities(u64::MAX).announcement();
        newer.proof[31] = 7;
        assert_eq!(negotiate(3, &[newer]), Some(Capabilities::SUPPORTED));
        newer.proof[0] = 2;
        assert_eq!(negotiate(3, &[newer]), None);
        assert_eq!(negotiate(2, &[]), None);
        assert_eq!(negotiate(0, &[]), None);
    }
}
