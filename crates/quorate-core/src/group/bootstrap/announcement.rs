//! The announcement of this peer's status in a group, sent to every peer that has proven the key.

use crate::{
    group::Group,
    id::{GenesisId, Member},
    outbox::Outbox,
    raft::Raft,
    time::Time,
    wire::{BootstrapIntent, GroupAnnouncement, Message},
};

impl Group {
    /// Returns where this peer stands.
    pub(in crate::group) fn announcement(&self) -> GroupAnnouncement {
        GroupAnnouncement {
            genesis: self.lasting_genesis(),
            established: self.is_established(),
            used: self.history_status.is_used(),
            leader: self.raft.as_ref().and_then(Raft::leader),
            founding: self.bootstrap_intent(),
        }
    }

    /// Tells whether the history here exists: the log holds anything after its genesis.
    fn is_established(&self) -> bool {
        let held = self
            .raft
            .as_ref()
            .is_some_and(|raft| !raft.log().is_empty());
        held && !self.is_bare() && self.lasting_genesis().is_some()
    }

    /// Returns whether and how this peer founds; never again after a group that it has ended.
    fn bootstrap_intent(&self) -> BootstrapIntent {
        if self.has_ended() {
            BootstrapIntent::Never
        } else {
            self.formation.bootstrap_intent()
        }
    }

    /// Returns the history here, unless this peer was its last voter and has ended it: then nobody
    /// is to look for it, or to wait on its account.
    pub(in crate::group) fn lasting_genesis(&self) -> Option<GenesisId> {
        self.genesis.filter(|_| !self.has_ended())
    }

    fn has_ended(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::has_ended)
    }

    /// Tells whether everybody was told where this peer stands: asked at the end of every turn, so
    /// that it is compared where it is kept and not put together for that.
    fn is_told(&self) -> bool {
        self.told.as_ref().is_some_and(|told| {
            told.used == self.history_status.is_used()
                && told.established == self.is_established()
                && told.founding == self.bootstrap_intent()
                && told.genesis == self.lasting_genesis()
                && told.leader == self.raft.as_ref().and_then(Raft::leader)
        })
    }

    /// Tells everybody where this peer stands, when that has changed.
    pub(in crate::group) fn announce(&mut self, out: &mut Outbox) {
        if self.is_told() {
            return;
        }
        let announcement = self.announcement();
        self.told = Some(announcement);
        for peer in &self.peers {
            out.send(*peer, Message::Standing(announcement));
        }
    }

    /// Takes note of where a peer stands; one that looks for the history is told where it is.
    pub(in crate::group) fn on_announcement(
        &mut self,
        now: Time,
        from: Member,
        announcement: GroupAnnouncement,
        out: &mut Outbox,
    ) {
        // From a link that another one has replaced: nobody would take note of that peer's going.
        if !self.peers.contains(&from) {
            return out.mark("formation.word_of_one_who_has_gone");
        }
        self.formation.on_announcement(from, announcement);
        if announcement.established && std::mem::take(&mut self.found_nobody) {
            self.ask_at = now;
        }
        let other = announcement.genesis.filter(|_| announcement.established);
        if let Some(other) = other.filter(|_| announcement.genesis != self.genesis) {
            self.formation.on_met(other, out);
        }
        self.on_foreign_genesis(now, from, announcement, out);
        let mine = self.announcement();
        // Only to whoever knows less: two that know the same would answer each other for ever.
        let news =
            !announcement.established || (announcement.leader.is_none() && mine.leader.is_some());
        if mine.established && news {
            out.send(from, Message::Standing(mine));
        }
    }
}
