//! Member profiles and operator membership requests in one group.
//!
//! A peer announces its profile on every new link, unless the profile is the default. Profiles
//! belong to the group and not to a history, so they survive a change of history.

use super::Group;
use crate::{
    access::Progress,
    id::{Member, PeerId},
    limits,
    membership::{MemberProfile, Reports},
    outbox::Outbox,
    raft::membership::directory::Contact,
    time::{Now, Time},
    wire::{Address, Capabilities, DirectoryEntry, MemberMessage, PlacementMessage, TreeMessage},
};

impl Group {
    /// Sets this peer's profile and announces it.
    pub(crate) fn set_member_profile(&mut self, mut profile: MemberProfile, out: &mut Outbox) {
        profile.reports = self.directory.own.reports;
        self.replace_profile(profile, out);
    }

    pub(crate) fn update_reports(&mut self, out: &mut Outbox, update: impl FnOnce(&mut Reports)) {
        let mut profile = self.directory.own.clone();
        update(&mut profile.reports);
        self.replace_profile(profile, out);
    }

    /// Drops the default limits of the peers that have stayed away. A small device that has gone
    /// for good may keep its vote, and would otherwise set the quota for ever.
    pub(super) fn expire_limits(&mut self, now: Time) {
        for peer in self.presence.take_long_absent(now) {
            if !self.is_idle_member(peer)
                && let Some(contact) = self.directory.others.get_mut(&peer)
            {
                contact.expired_limit = contact.profile.max_state_bytes.take();
                self.publish_directory();
            }
        }
    }

    /// Returns true if `peer` has announced a default limit that is below this peer's limit.
    pub(super) fn has_lower_default_limit(&self, peer: PeerId) -> bool {
        let limit = |profile: &MemberProfile| profile.max_state_bytes.unwrap_or(u64::MAX);
        self.directory.others.get(&peer).is_some_and(|contact| {
            contact.profile.is_default_limit && limit(&contact.profile) < limit(&self.directory.own)
        })
    }

    fn replace_profile(&mut self, profile: MemberProfile, out: &mut Outbox) {
        if self.directory.own != profile {
            let announce = |to: &Member| (*to, MemberMessage::Profile(profile.clone()));
            out.member_messages
                .extend(self.presence.linked().iter().map(announce));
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
        if let Some(contact) = self.contact(member.peer) {
            *contact = Contact {
                capabilities,
                linked_at: now,
                admission: contact.admission,
                is_linked_to_leader: contact.is_linked_to_leader,
                ..Contact::default()
            };
        }
        self.publish_directory();
        self.announce_profile(member, out);
    }

    /// Sends this peer's profile to `member`, unless it is the default.
    pub(super) fn announce_profile(&self, member: Member, out: &mut Outbox) {
        if self.directory.own != MemberProfile::default() {
            let message = MemberMessage::Profile(self.directory.own.clone());
            out.member_messages.push((member, message));
        }
    }

    /// Records the capabilities of the other end of a tunnel.
    pub(super) fn note_capabilities(&mut self, peer: PeerId, capabilities: Capabilities) {
        if let Some(contact) = self
            .contact(peer)
            .filter(|it| it.capabilities != capabilities)
        {
            contact.capabilities = capabilities;
            self.publish_directory();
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
            (MemberMessage::Profile(profile), raft) => {
                if let Some(raft) = raft
                    && profile.reports.is_stopping
                    && self.history.genesis() == Some(address.genesis)
                {
                    raft.on_stop_announced(from, out);
                }
                self.on_profile(from.peer, profile);
            }
            (MemberMessage::Placement(PlacementMessage::Full), _) => {
                self.joining.on_refused(from.peer);
            }
            (MemberMessage::Voters(voters), None)
                if !self.split_brain.is_dissolved(address.genesis) =>
            {
                self.on_voters(voters);
            }
            _ if self.history.genesis() != Some(address.genesis) => {}
            (MemberMessage::Voters(voters), _) => self.on_voters(voters),
            (MemberMessage::Placement(PlacementMessage::Directory(entries)), _) => {
                if (self.raft.as_ref()).is_some_and(|it| it.is_stream_leader(from)) {
                    self.on_directory(entries);
                }
            }
            (MemberMessage::Clock(message), _) => self.on_clock(now, from, message, out),
            (MemberMessage::Digest { anchor, digest }, _) => {
                self.on_announced_digest(from, anchor, digest);
            }
            (message, Some(raft)) => {
                if matches!(
                    message,
                    MemberMessage::Placement(PlacementMessage::Connect(_))
                ) {
                    self.link_needs.reviewed = None;
                }
                let may_poison = matches!(message, MemberMessage::Tree(TreeMessage::Check { .. }));
                let unpins_log = matches!(
                    message,
                    MemberMessage::Tree(
                        TreeMessage::Received { .. } | TreeMessage::Unsubscribe { .. }
                    )
                );
                raft.on_member_message(now.time, from, message, out);
                // An idle parent has neither a tick nor an apply at which to compact.
                if unpins_log && raft.log().last() == self.applier.applied {
                    self.compact_log(out);
                }
                if may_poison {
                    self.follow_up(now, out);
                }
            }
            (_, None) => {}
        }
    }

    /// Returns the profiles of those `members` that are known.
    pub(super) fn profiles<'a>(
        &'a self,
        members: impl Iterator<Item = &'a Member>,
    ) -> impl Iterator<Item = (PeerId, &'a MemberProfile)> {
        members.filter_map(|member| match self.directory.others.get(&member.peer) {
            _ if member.peer == self.me.peer => Some((member.peer, &self.directory.own)),
            contact => Some((member.peer, &contact?.profile)),
        })
    }

    /// Records the part of the group's admission that a linked peer has stored.
    pub(crate) fn note_admission(&mut self, peer: PeerId, admission: Progress) {
        if let Some(contact) = self.directory.others.get_mut(&peer) {
            contact.admission = admission;
            self.publish_directory();
        }
    }

    /// Returns what the leader has passed on of the members to which only it has a link.
    pub(crate) fn relayed_contacts(&self) -> impl Iterator<Item = (PeerId, &Contact)> {
        let contacts = self.directory.others.iter().map(|(peer, it)| (*peer, it));
        contacts.filter(|(peer, it)| it.is_linked_to_leader && !self.is_linked(*peer))
    }

    /// Takes the leader's entries. A linked peer's own announcements count instead.
    fn on_directory(&mut self, entries: Vec<DirectoryEntry>) {
        let me = self.me.peer;
        for entry in entries.into_iter().filter(|it| it.peer != me) {
            let is_linked = self.is_linked(entry.peer);
            let Some(contact) = self.contact(entry.peer) else {
                continue;
            };
            contact.is_linked_to_leader = entry.is_linked;
            if !is_linked {
                (contact.capabilities, contact.admission) = (entry.capabilities, entry.admission);
                contact.profile = entry.profile;
            }
        }
        self.publish_directory();
    }

    /// Returns the entry of `peer`, which is created if there is room. Members and linked peers are
    /// never evicted.
    fn contact(&mut self, peer: PeerId) -> Option<&mut Contact> {
        if self.directory.others.len() >= limits::PEERS {
            let members = self.raft.as_ref().map(|raft| raft.configuration().1);
            self.directory.others.retain(|other, _| {
                self.presence.linked().iter().any(|it| it.peer == *other)
                    || members.is_some_and(|it| it.life_of(*other).is_some())
            });
        }
        let others = &mut self.directory.others;
        (others.len() < 2 * limits::PEERS).then(|| others.entry(peer).or_default())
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
