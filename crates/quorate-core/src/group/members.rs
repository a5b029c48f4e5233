//! Member profiles and operator membership requests in one group.
//!
//! A peer announces its profile on every new link, unless the profile is the default. Profiles
//! belong to the group and not to a history, so they survive a change of history.

use super::Group;
use crate::{
    id::{Member, PeerId},
    membership::MemberProfile,
    outbox::Outbox,
    raft::membership::directory::Contact,
    time::{Now, Time},
    wire::{Address, Capabilities, MemberMessage},
};

impl Group {
    /// Sets this peer's profile and announces it.
    pub(crate) fn set_member_profile(&mut self, profile: MemberProfile, out: &mut Outbox) {
        if self.directory.own != profile {
            let announce = |to: &Member| (*to, MemberMessage::Profile(profile.clone()));
            out.member_messages.extend(self.peers.iter().map(announce));
            self.directory.own = profile;
            self.publish_directory();
        }
    }

    /// Records whether the group has access records.
    pub(crate) fn set_uses_access(&mut self, uses_access: bool) {
        if std::mem::replace(&mut self.directory.uses_access, uses_access) != uses_access {
            self.publish_directory();
        }
    }

    /// Records a new link to `member`, which announces its profile again if it has one.
    pub(crate) fn add_contact(
        &mut self,
        now: Time,
        member: Member,
        capabilities: Capabilities,
        out: &mut Outbox,
    ) {
        let contact = Contact {
            profile: MemberProfile::default(),
            capable: capabilities.contains(Capabilities::MEMBERSHIP),
            reads_tree_2: capabilities.contains(Capabilities::TREE_2),
            was_refused: false,
            shares_snapshots: capabilities.contains(Capabilities::SYNC_2),
            linked_at: now,
        };
        // `links` is bounded, and keeps every member.
        let others = &mut self.directory.others;
        others.retain(|peer, _| self.links.contains_key(peer));
        others.insert(member.peer, contact);
        self.publish_directory();
        if self.directory.own != MemberProfile::default() {
            let message = MemberMessage::Profile(self.directory.own.clone());
            out.member_messages.push((member, message));
        }
    }

    /// Handles a membership message for this incarnation.
    pub(crate) fn on_member_message(
        &mut self,
        now: Now,
        from: Member,
        address: Address,
        message: MemberMessage,
        out: &mut Outbox,
    ) {
        match (message, &mut self.raft) {
            (MemberMessage::Profile(profile), _) => self.on_profile(from.peer, profile),
            _ if self.genesis != Some(address.genesis) => {}
            (MemberMessage::Digest { anchor, digest }, _) => {
                self.on_announced_digest(from, anchor, digest);
            }
            (message, Some(raft)) => raft.on_member_message(now.time, from, message, out),
            (_, None) => {}
        }
    }

    /// Returns the profiles of those `members` that this peer is or has had a link to.
    pub(super) fn profiles<'a>(
        &'a self,
        members: impl Iterator<Item = &'a Member>,
    ) -> impl Iterator<Item = (PeerId, &'a MemberProfile)> {
        members.filter_map(|member| match self.directory.others.get(&member.peer) {
            _ if member.peer == self.me.peer => Some((member.peer, &self.directory.own)),
            contact => Some((member.peer, &contact?.profile)),
        })
    }

    fn on_profile(&mut self, from: PeerId, profile: MemberProfile) {
        let contact = self.directory.others.get_mut(&from);
        if let Some(contact) = contact.filter(|it| it.profile != profile) {
            contact.profile = profile;
            self.publish_directory();
        }
    }

    fn publish_directory(&mut self) {
        if let Some(raft) = &mut self.raft {
            raft.set_directory(&self.directory);
        }
    }
}
