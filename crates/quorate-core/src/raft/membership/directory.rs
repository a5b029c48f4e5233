//! The names, leader priorities and capabilities that the peers of a group have announced.
//!
//! An entry outlives its link, so the name and the release of a member that is down stay known
//! until this process ends. Nothing here is replicated or stored.

use std::collections::BTreeMap;

use crate::{id::PeerId, membership::MemberProfile, time::Time};

/// The announcements of this peer and of the peers that have connected to it.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Directory {
    pub(crate) own: MemberProfile,
    pub(crate) others: BTreeMap<PeerId, Contact>,
    /// Whether the group has access records, and so refuses every earlier release.
    pub(crate) uses_access: bool,
}

/// The announcements of one peer on its latest link.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Contact {
    pub(crate) profile: MemberProfile,
    /// Whether the peer has [`crate::wire::Capabilities::MEMBERSHIP`].
    pub(crate) capable: bool,
    /// Whether the peer has [`crate::wire::Capabilities::TREE_2`].
    pub(crate) reads_tree_2: bool,
    /// Whether the peer was refused a snapshot for lack of that capability.
    pub(crate) was_refused: bool,
    /// Whether the peer has [`crate::wire::Capabilities::SYNC_2`].
    pub(crate) shares_snapshots: bool,
    pub(crate) linked_at: Time,
}

impl Directory {
    /// Returns true if `peer` last connected with a release that knows no holds.
    pub(crate) fn is_too_old(&self, peer: PeerId) -> bool {
        self.others.get(&peer).is_some_and(|it| !it.capable)
    }
}
