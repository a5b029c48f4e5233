//! The profiles and capabilities that the peers of a group have announced.
//!
//! An entry outlives its link, so the name and the release of a member that is down stay known
//! until this process ends. Nothing here is replicated or stored.
//!
//! Most members of a large group have no link to each other. Its leader has one to each, and passes
//! their entries on whenever they change.

use std::collections::BTreeMap;

use crate::{
    access::Progress,
    id::{Member, PeerId},
    input::Bootstrap,
    membership::MemberProfile,
    outbox::Outbox,
    raft::Raft,
    time::Time,
    wire::{Capabilities, DIRECTORY_ENTRIES, DirectoryEntry, PlacementMessage},
};

/// The announcements of this peer and of the other peers.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Directory {
    pub(crate) own: MemberProfile,
    pub(crate) others: BTreeMap<PeerId, Contact>,
    /// Whether the group has access records, and so refuses every earlier release.
    pub(crate) uses_access: bool,
    /// The number of peers that this peer expects for the bootstrap, or 0.
    pub(crate) expected: usize,
}

/// The announcements of one peer, from its latest link or from the leader.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Contact {
    pub(crate) profile: MemberProfile,
    pub(crate) capabilities: Capabilities,
    /// The part of the group's admission that the peer has stored.
    pub(crate) admission: Progress,
    /// Whether the peer was refused a snapshot, because it cannot read the tree's format.
    pub(crate) was_refused: bool,
    pub(crate) linked_at: Time,
    /// Whether a leader has last said that it has a link to the peer.
    pub(crate) is_linked_to_leader: bool,
    /// The limit of an absent peer that no longer counts for the quota.
    pub(crate) expired_limit: Option<u64>,
}

/// The entries that a leader passes on, each with the revision at which it last changed.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct SharedDirectory {
    entries: BTreeMap<PeerId, (DirectoryEntry, u64)>,
    revision: u64,
}

impl Directory {
    pub(crate) fn for_bootstrap(form: Bootstrap) -> Self {
        let expected = match form {
            Bootstrap::Expect(peers) => peers,
            _ => 0,
        };
        Self {
            expected,
            ..Self::default()
        }
    }

    /// Returns true if `peer` last connected with a release that knows no holds.
    pub(crate) fn is_too_old(&self, peer: PeerId) -> bool {
        self.lacks(peer, Capabilities::MEMBERSHIP)
    }

    /// Returns true if `peer` is known to have `capability`.
    pub(crate) fn has(&self, peer: PeerId, capability: Capabilities) -> bool {
        let contact = self.others.get(&peer);
        contact.is_some_and(|contact| contact.capabilities.contains(capability))
    }

    /// Returns true if `peer` is known to lack `capability`.
    pub(crate) fn lacks(&self, peer: PeerId, capability: Capabilities) -> bool {
        self.others.contains_key(&peer) && !self.has(peer, capability)
    }
}

impl Raft {
    /// Returns when the latest link to `member` came up.
    pub(crate) fn linked_at(&self, member: Member) -> Time {
        let contact = self.peers.directory().others.get(&member.peer);
        contact.map_or(Time(0), |contact| contact.linked_at)
    }

    /// On the leader of a large group: sends each follower the entries that it lacks.
    pub(in crate::raft) fn share_directory(&mut self, out: &mut Outbox) {
        let is_sparse = self.is_sparse();
        let Some(leader) = self.role.leader_mut().filter(|_| is_sparse) else {
            return;
        };
        let shared = &mut leader.membership.directory;
        let mut before = std::mem::take(&mut shared.entries);
        for member @ &Member { peer, .. } in leader.followers.keys() {
            let Some(contact) = self.peers.directory().others.get(&peer) else {
                continue;
            };
            let entry = DirectoryEntry {
                peer,
                capabilities: contact.capabilities,
                admission: contact.admission,
                is_linked: self
                    .peers
                    .linked()
                    .binary_search_by_key(&peer, |linked| linked.peer)
                    .is_ok()
                    || self.peers.tunnels().contains_key(member),
                profile: contact.profile.clone(),
            };
            // Two incarnations of a peer share one entry.
            shared.entries.entry(peer).or_insert_with(|| {
                let known = before.remove(&peer).filter(|old| old.0 == entry);
                shared.revision += u64::from(known.is_none());
                known.unwrap_or((entry, shared.revision))
            });
        }
        for (member, progress) in leader.followers.iter_mut() {
            if progress.versions().is_none() || progress.announced.directory == shared.revision {
                continue;
            }
            let known = std::mem::replace(&mut progress.announced.directory, shared.revision);
            let entries = shared.entries.values();
            let news = entries.filter(|(entry, at)| *at > known && entry.peer != member.peer);
            for entries in
                Vec::from_iter(news.map(|entry| entry.0.clone())).chunks(DIRECTORY_ENTRIES)
            {
                out.place(*member, PlacementMessage::Directory(entries.to_vec()));
            }
        }
    }
}
