//! The newest voters that a peer without a leader knows of.
//!
//! The log of a peer that has been away shows the voters of an earlier day. Those may all be
//! running, while the group waits for another machine. A peer that does not reach a quorum
//! therefore tells its linked peers the voters of the most recent log that it knows of, with each
//! request to join. Logs are compared as in an election.
//!
//! The result only informs the status and the dials. A quorum is always counted by the own log.

use super::Group;
use crate::{
    configuration::Configuration,
    id::PeerId,
    outbox::Outbox,
    wire::{LastVoters, MemberMessage},
};

impl Group {
    /// Returns the voters of another peer's log, if that log is more recent than this peer's and
    /// no leader is known.
    pub(super) fn newer_voters(&self) -> Option<&LastVoters> {
        let heard = self.heard_voters.as_ref()?;
        let is_newer = (self.raft.as_ref())
            .is_none_or(|raft| raft.leader().is_none() && raft.log().last() < heard.last);
        is_newer.then_some(heard)
    }

    /// Returns true if `peer` votes by a newer log, and not by this peer's.
    pub(super) fn is_new_voter(&self, peer: PeerId) -> bool {
        let own = self.raft.as_ref().map(|raft| raft.configuration().1);
        let voter = (self.newer_voters()).and_then(|newer| newer.configuration.life_of(peer));
        voter.is_some_and(|voter| own.is_none_or(|own| !own.is_voter(voter)))
    }

    /// Without a leader: sends the newest voters to all linked peers, unless a quorum is linked.
    pub(super) fn tell_newest_voters(&self, out: &mut Outbox) {
        let Some(raft) = self.raft.as_ref().filter(|_| !self.is_bare()) else {
            return;
        };
        let own = raft.configuration().1;
        let newest = self.newer_voters().cloned().unwrap_or_else(|| LastVoters {
            last: raft.log().last(),
            configuration: Configuration {
                voters: own.voters.clone(),
                outgoing: own.outgoing.clone(),
                learners: Vec::new(),
            },
        });
        let linked = self.presence.linked();
        if !(newest.configuration).quorum(|voter| voter == self.me || linked.contains(&voter)) {
            let message = |to: &_| (*to, MemberMessage::Voters(newest.clone()));
            out.member_messages.extend(linked.iter().map(message));
        }
    }

    pub(super) fn on_voters(&mut self, heard: LastVoters) {
        let is_newer = (self.heard_voters.as_ref()).is_none_or(|known| known.last < heard.last);
        if is_newer && heard.configuration.is_valid() {
            self.heard_voters = Some(heard);
            self.link_needs.reviewed = None;
        }
    }
}
