//! The announcement of this peer's status in a group, sent to every peer that has proven the key.

use crate::{
    group::Group,
    id::{GenesisId, Member},
    outbox::Outbox,
    raft::Raft,
    time::Time,
    wire::{BootstrapIntent, GroupAnnouncement, Message},
};

/// The announcement that the connected peers have.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::group) struct Announcer {
    sent: Option<GroupAnnouncement>,
}

impl Announcer {
    /// Makes the next announcement due, even if nothing has changed.
    pub(super) fn repeat(&mut self) {
        self.sent = None;
    }
}

impl Group {
    /// Returns this peer's current status in the group.
    pub(in crate::group) fn announcement(&self) -> GroupAnnouncement {
        GroupAnnouncement {
            genesis: self.lasting_genesis(),
            established: self.is_established(),
            used: self.history.status().is_used(),
            leader: self.raft.as_ref().and_then(Raft::leader),
            founding: self.bootstrap_intent(),
        }
    }

    /// Returns true if the local history is established: the log has an entry after its genesis.
    fn is_established(&self) -> bool {
        let held = self
            .raft
            .as_ref()
            .is_some_and(|raft| !raft.log().is_empty());
        held && !self.is_bare() && self.lasting_genesis().is_some()
    }

    /// Returns whether and how this peer would bootstrap. A peer that ended its group never does.
    fn bootstrap_intent(&self) -> BootstrapIntent {
        if self.has_ended() {
            BootstrapIntent::Never
        } else {
            self.formation.bootstrap_intent()
        }
    }

    /// Returns the local history, unless this peer ended it as its last voter. Other peers must not
    /// look for an ended history or wait for it.
    pub(in crate::group) fn lasting_genesis(&self) -> Option<GenesisId> {
        self.history.genesis().filter(|_| !self.has_ended())
    }

    fn has_ended(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::has_ended)
    }

    /// Returns true if the last announcement is still current. This runs at the end of every turn,
    /// so it compares field by field instead of building a new announcement.
    fn is_told(&self) -> bool {
        self.announcer.sent.as_ref().is_some_and(|told| {
            told.used == self.history.status().is_used()
                && told.established == self.is_established()
                && told.founding == self.bootstrap_intent()
                && told.genesis == self.lasting_genesis()
                && told.leader == self.raft.as_ref().and_then(Raft::leader)
        })
    }

    /// Announces this peer's status to all connected peers, if it has changed.
    pub(in crate::group) fn announce(&mut self, out: &mut Outbox) {
        if self.is_told() {
            return;
        }
        let announcement = self.announcement();
        self.announcer.sent = Some(announcement);
        for peer in self.presence.linked() {
            out.send(*peer, Message::Standing(announcement));
        }
    }

    /// Handles a peer's announcement, and replies if that peer is looking for the history or its
    /// leader.
    pub(in crate::group) fn on_announcement(
        &mut self,
        now: Time,
        from: Member,
        announcement: GroupAnnouncement,
        out: &mut Outbox,
    ) {
        // The message came over a replaced link. No disconnect would ever remove this announcement.
        if !self.presence.linked().contains(&from) {
            return out.mark("formation.word_of_one_who_has_gone");
        }
        if self.formation.on_announcement(from, announcement) {
            self.link_needs.reviewed = None;
            if announcement.leader == Some(from) {
                self.joining.on_leader_found(now);
            }
        }
        if announcement.established {
            self.joining.on_history_found(now);
        }
        let other = announcement.genesis.filter(|_| announcement.established);
        if let Some(other) = other.filter(|_| announcement.genesis != self.history.genesis()) {
            self.formation.on_met(other, out);
        }
        self.on_foreign_genesis(now, from, announcement, out);
        let mine = self.announcement();
        // Reply only to a peer that knows less, or two peers would answer each other for ever.
        let news =
            !announcement.established || (announcement.leader.is_none() && mine.leader.is_some());
        if mine.established && news {
            out.send(from, Message::Standing(mine));
        }
    }
}
