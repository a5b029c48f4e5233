//! A hash chain over each group's records.
//!
//! Checksums, the marker and the sequence number show that a record is intact and that its batch is
//! in the right place. They do not show which earlier records it follows. If a directory is copied
//! and both copies are written to, their logs share a marker and a numbering, and a segment from
//! one copy would pass all those checks in the other. Each record therefore holds the hash of the
//! group's previous record, so the last record verifies all earlier ones.
//!
//! Two alternatives were rejected. With one chain for all groups, a bad record of one group would
//! invalidate the records of all others. A hash per entry, equal on all peers, would more than
//! double the cost of ordering a small write.

use std::collections::BTreeMap;

use quorate_core::GroupId;

/// Identifies a record and all earlier records of its group: 16 bytes of the record's BLAKE3 hash.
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

    /// Sets the link to a group's last record.
    pub(crate) fn note(&mut self, group: GroupId, link: Link) {
        self.0.insert(group, link);
    }

    /// Merges in `newer`, whose links replace the existing ones.
    pub(crate) fn extend(&mut self, newer: Self) {
        self.0.extend(newer.0);
    }
}
