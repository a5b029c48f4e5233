//! The set of blocked peers, with which tests simulate a network partition.

use std::{collections::BTreeSet, sync::RwLock};

use quorate_core::PeerId;

/// The reason why the lock is never poisoned.
const NEVER_POISONED: &str = "nothing panics while it holds the blocked peers";

/// The peers to which no link is allowed.
#[derive(Debug, Default)]
pub(crate) struct Blocked(RwLock<BTreeSet<PeerId>>);

impl Blocked {
    /// Replaces the set of blocked peers.
    pub(crate) fn set(&self, peers: BTreeSet<PeerId>) {
        *self.0.write().expect(NEVER_POISONED) = peers;
    }

    /// Returns true if `peer` is blocked.
    pub(crate) fn holds(&self, peer: PeerId) -> bool {
        self.0.read().expect(NEVER_POISONED).contains(&peer)
    }
}
