//! The stop of a peer that wants to give up its vote, so that the others can go on writing.
//!
//! The peer does not ask for its removal, which would be an order. Its profile says that it stops,
//! and the leader decides at its next change:
//!
//! | The leader | The peer sees | and then |
//! |---|---|---|
//! | replaces or removes the voter | a configuration without its vote | confirms with `Leave` |
//! | lets it keep the vote | the record of its stop | ends its wait |
//!
//! The leader sends no entries to a removed peer, so a slow one may never see that configuration. A
//! stopping voter without a leader therefore repeats its profile. Any member answers with `Left` if
//! its committed configuration lacks the peer.
//!
//! The record is in the configuration, so it outlasts leaders and restarts. A later stop or
//! departure may remove the recorded voters too, and a learner replaces them without a wait. The
//! leader drops a record when the voter is back.
//!
//! A leader of an earlier release ignores the profile, and no leader writes records beside a member
//! of 0.1.0. The peer sends such a leader `Leave` at once, unless that leader is in memory and so
//! might be left with the only vote.

use super::{
    leave::{Removal, say_left},
    placement::{AtStop, Reason},
};
use crate::{
    client::Reply, configuration::holds::Decoded, id::Member, outbox::Outbox, raft::Raft,
    time::Time, wire::Capabilities,
};

/// The request number of a `Left` that answers the announcement of a stop.
pub(super) const STOP_REQUEST: u64 = u64::MAX;

impl Raft {
    /// Returns true if this peer has announced its stop.
    pub(super) fn is_stopping(&self) -> bool {
        self.peers.directory().own.reports.is_stopping
    }

    /// Returns false while a `Leave` would take a vote that the leader has not decided to take.
    pub(super) fn may_ask_to_leave(&self) -> bool {
        !self.is_stopping()
            || !self.configurations.latest().1.voters.contains(&self.me)
            || self.is_stop_an_order()
    }

    /// Returns true if a stopping voter asks for its removal, because the leader cannot decide.
    pub(super) fn is_stop_an_order(&self) -> bool {
        (self.leader_without_records()).is_some_and(|leader| !self.is_in_memory(leader))
    }

    /// Returns true if this stopping voter hears no leader, and so may have been removed.
    pub(crate) fn may_have_missed_removal(&self) -> bool {
        self.is_leaving() && !self.may_ask_to_leave() && self.leader().is_none()
    }

    /// Tells a peer that has announced its stop if its removal is committed.
    pub(crate) fn on_stop_announced(&self, member: Member, out: &mut Outbox) {
        let (index, configuration) = self.configurations.latest();
        if index <= self.commit.index() && !configuration.contains(member) {
            let removal = Removal {
                member,
                number: STOP_REQUEST,
                term: self.hard_state.term(),
                index,
            };
            say_left(member, removal, out);
        }
    }

    /// Ends the wait of a stopping voter that keeps its vote.
    pub(in crate::raft) fn finish_stop(&mut self, out: &mut Outbox) {
        if !self.is_leaving()
            || !self.is_stopping()
            || !self.configurations.latest().1.voters.contains(&self.me)
        {
            return;
        }
        let must_stay = (self.leader_without_records()).is_some_and(|it| self.is_in_memory(it));
        if must_stay || self.configurations.holds().has_stopped(self.me.peer) {
            out.mark("stop.vote_kept");
            self.close_leaving(&Reply::LastVoter, out);
        }
    }

    /// On the leader: returns the configuration that answers a stopping voter, if one waits.
    pub(super) fn next_stop(&self, now: Time, out: &mut Outbox) -> Option<Decoded> {
        let (current, holds) = (self.configurations.latest().1, self.configurations.holds());
        // The last voter either finds a successor or is refused, like any that leaves.
        let waits = |voter: &&Member| {
            self.assess(now, **voter).is_stopping
                && !holds.has_stopped(voter.peer)
                && current.voters.len() > 1
        };
        current.voters.iter().filter(waits).find_map(|voter| {
            let placement = self.placement(now);
            // A replacement is an automatic change, which waits for the learner's links.
            if placement.replace(*voter, Reason::Stop).is_some() {
                return None;
            }
            match placement.at_stop(*voter) {
                // A leader transfers the leadership before it is removed.
                AtStop::Leaves(_) if *voter == self.me => None,
                AtStop::Leaves(approved) => {
                    out.mark("stop.voters_removed");
                    Some(self.joint_of(&approved, None))
                }
                AtStop::Waits => None,
                AtStop::Stays => self.with_stop_of(*voter),
            }
        })
    }

    fn with_stop_of(&self, voter: Member) -> Option<Decoded> {
        let current = self.configurations.latest().1;
        let mut next = self.with_members(current.clone());
        next.holds.record_stop(voter.peer);
        next.holds.make_room(current, current.learners.len());
        (self.may_write_records() && next.holds.has_stopped(voter.peer)).then_some(next)
    }

    /// Returns the leader, if it cannot record a stop.
    fn leader_without_records(&self) -> Option<Member> {
        self.leader().filter(|leader| {
            self.peers.lacks(leader.peer, Capabilities::STOPS) || !self.may_write_records()
        })
    }

    fn is_in_memory(&self, member: Member) -> bool {
        (self.profile_of(member)).is_some_and(|profile| profile.is_in_memory)
    }
}
