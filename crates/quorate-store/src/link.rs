//! Links the records of a group to a chain.
//!
//! Checksums, the marker and the sequence number tell that a record is whole and that a batch lies
//! where it was meant to. They do not tell whose past it continues: a directory that was copied and
//! written to on both sides has two logs of one marker and one numbering, and a segment that
//! somebody brings back from such a copy fits in everywhere. So each record states a hash of the
//! group's record before it, which stated that of the one before: the last one vouches for all.
//!
//! Rejected: one chain for all groups, by which a bad record of one would put those of all others
//! in doubt; and a hash of each entry, equal at all peers, which costs the ordering of a small
//! write more than all the rest of it.

use std::collections::BTreeMap;

use quorate_core::GroupId;

/// Stands for a record and all those of its group before it: 16 bytes of the record's BLAKE3.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Link(pub [u8; 16]);

impl Link {
    /// Returns the link to a record, given all its bytes.
    pub fn to(record: &[u8]) -> Self {
        let mut link = Self::default();
        let hash = blake3::hash(record);
        link.0.copy_from_slice(&hash.as_bytes()[..16]);
        link
    }
}

/// The link to the last record of each group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Links(BTreeMap<GroupId, Link>);

impl Links {
    /// Returns the link to a group's last record, if that is known.
    pub(crate) fn last(&self, group: GroupId) -> Option<Link> {
        self.0.get(&group).copied()
    }

    /// Takes note of a group's next record.
    pub(crate) fn note(&mut self, group: GroupId, link: Link) {
        self.0.insert(group, link);
    }

    /// Takes over what is newer.
    pub(crate) fn extend(&mut self, newer: Self) {
        self.0.extend(newer.0);
    }
}
