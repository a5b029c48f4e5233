//! The links, tunnels and announcements of the other peers, as the group has last reported them.
//!
//! Raft only reads them. They inform the leader's proposals, and never a quorum.

use std::collections::{BTreeMap, BTreeSet};

use super::{Raft, membership::directory::Directory};
use crate::{
    id::{Member, PeerId},
    wire::Capabilities,
};

/// This peer's knowledge of the others, apart from the log.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Peers {
    /// The incarnations that have a link to this peer, sorted.
    linked: Vec<Member>,
    /// The other ends of this peer's tunnels, each with the voter that passes its frames on.
    tunnels: BTreeMap<Member, Member>,
    /// The linked peers that may be learners but not voters.
    untrusted: BTreeSet<PeerId>,
    /// The voters that have announced their stop, and have had no link since.
    stopped: Vec<Member>,
    directory: Directory,
}

impl Peers {
    pub(super) fn linked(&self) -> &[Member] {
        &self.linked
    }

    pub(super) fn tunnels(&self) -> &BTreeMap<Member, Member> {
        &self.tunnels
    }

    pub(super) fn directory(&self) -> &Directory {
        &self.directory
    }

    pub(super) fn is_linked(&self, member: Member) -> bool {
        self.linked.binary_search(&member).is_ok()
    }

    /// Returns true if a link or a tunnel leads to `member`.
    pub(super) fn has_path(&self, member: Member) -> bool {
        self.is_linked(member) || self.tunnels.contains_key(&member)
    }

    pub(super) fn has_stopped(&self, voter: Member) -> bool {
        self.stopped.contains(&voter)
    }

    pub(super) fn is_trusted(&self, peer: PeerId) -> bool {
        !self.untrusted.contains(&peer)
    }

    /// Returns true if `peer` is known to have `capability`.
    pub(super) fn has(&self, peer: PeerId, capability: Capabilities) -> bool {
        self.directory.has(peer, capability)
    }

    /// Returns true if `peer` is known to lack `capability`.
    pub(super) fn lacks(&self, peer: PeerId, capability: Capabilities) -> bool {
        self.directory.lacks(peer, capability)
    }
}

impl Raft {
    /// Sets the linked members, which must be sorted, and the untrusted ones among them.
    pub(crate) fn set_links(&mut self, linked: &[Member], untrusted: &BTreeSet<PeerId>) {
        self.peers.linked = linked.to_vec();
        self.peers.untrusted.clone_from(untrusted);
        self.peers.stopped.retain(|voter| !linked.contains(voter));
        self.on_links_changed();
    }

    pub(super) fn note_stop(&mut self, member: Member) {
        let configuration = self.configurations.latest().1;
        self.peers.stopped.push(member);
        (self.peers.stopped).retain(|member| configuration.is_voter(*member));
    }

    pub(crate) fn linked(&self) -> &[Member] {
        &self.peers.linked
    }

    /// Returns true if `member` serves pieces of entries.
    pub(crate) fn serves_pieces(&self, member: Member) -> bool {
        self.peers.has(member.peer, Capabilities::REPLAY)
    }

    pub(crate) fn set_tunnels(&mut self, tunnels: &BTreeMap<Member, Member>) {
        self.peers.tunnels.clone_from(tunnels);
    }

    /// Sets the names, priorities and capabilities of the group's peers.
    pub(crate) fn set_directory(&mut self, directory: &Directory) {
        self.peers.directory.clone_from(directory);
    }
}
