//! Requests to join or leave the group.
//!
//! The peer repeats a request until a leader replicates to it or confirms its removal. The request
//! goes to the leader if one is known, and otherwise to members, which forward it.
//! [`crate::raft::membership`] handles it on the leader.

use std::time::Duration;

use super::split_brain::preference;
use crate::{
    group::Group,
    id::{GenesisId, Member, PeerId},
    invariant::{Checked, ensure},
    limits,
    outbox::Outbox,
    raft::Raft,
    time::Time,
    wire::{GroupAnnouncement, Message},
};

/// The interval at which a join or leave request is repeated.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// The interval for a joiner whose requests burden other peers than the leader. A hundred waiting
/// joiners must leave their machine the time to admit them.
const ASK_SELDOM: Duration = Duration::from_secs(1);

/// This peer's requests to join and to leave.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::group) struct Joining {
    /// The time of the next request.
    ask_at: Time,
    /// Whether no connected peer had a history at the last request.
    found_nobody: bool,
    /// Whether this incarnation has asked to join, or may have done so before a restart.
    may_be_member: bool,
    /// The number of requests to leave that were sent through a peer other than the leader.
    forwarded_leaves: usize,
    /// The leader that has no room for this peer.
    refused_by: Option<PeerId>,
    /// Whether this peer has left while it had no history.
    has_left: bool,
}

impl Joining {
    pub(in crate::group) fn new(may_be_member: bool) -> Self {
        Self {
            may_be_member,
            ..Self::default()
        }
    }

    pub(in crate::group) fn may_be_member(&self) -> bool {
        self.may_be_member
    }

    pub(in crate::group) fn has_left(&self) -> bool {
        self.has_left
    }

    pub(in crate::group) fn is_refused(&self) -> bool {
        self.refused_by.is_some()
    }

    pub(in crate::group) fn leave(&mut self) {
        self.has_left = true;
    }

    pub(in crate::group) fn on_join_sent(&mut self) {
        self.may_be_member = true;
    }

    pub(super) fn on_dissolved(&mut self) {
        self.may_be_member = false;
    }

    pub(in crate::group) fn on_refused(&mut self, leader: PeerId) {
        self.refused_by = Some(leader);
    }

    /// Forgets the refusal if `is_outdated` returns true for its sender.
    pub(in crate::group) fn forget_refusal(&mut self, is_outdated: impl Fn(PeerId) -> bool) {
        self.refused_by.take_if(|leader| is_outdated(*leader));
    }

    /// Ends a long interval, because a request can now go to the leader itself.
    pub(super) fn on_leader_found(&mut self, now: Time) {
        self.ask_at = self.ask_at.min(now.after(ASK_EVERY));
    }

    /// Asks at once if the last request had no receiver.
    pub(super) fn on_history_found(&mut self, now: Time) {
        if std::mem::take(&mut self.found_nobody) {
            self.ask_at = now;
        }
    }

    pub(in crate::group) fn check_invariants(&self, raft: Option<&Raft>) -> Checked {
        ensure(
            !self.has_left || raft.is_none(),
            "a peer that has left enters no history",
        )
    }
}

impl Group {
    /// Returns when [`Self::ask_the_group`] is due.
    pub(in crate::group) fn join_deadline(&self) -> Time {
        if self.wants_in() || self.wants_out() || self.repeats_stop() {
            self.joining.ask_at
        } else {
            Time::NEVER
        }
    }

    /// Returns true if this peer has no leader and is not leaving, so it should ask to join.
    pub(in crate::group) fn wants_in(&self) -> bool {
        !self.joining.has_left()
            && self.raft.as_ref().is_none_or(|raft| {
                raft.leader().is_none() && !raft.is_leaving() && !raft.has_left()
            })
    }

    /// Returns true if this peer waits for its removal.
    pub(in crate::group) fn wants_out(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::wants_out)
    }

    /// Returns true if this peer announces its stop again, in place of a request to leave.
    fn repeats_stop(&self) -> bool {
        (self.raft.as_ref()).is_some_and(Raft::may_have_missed_removal)
    }

    fn ask_interval(&self) -> Duration {
        let announcements = self.formation.established_peers();
        let mut leaders = announcements.filter_map(|(_, announcement)| announcement.leader);
        let is_forwarded =
            self.raft.is_none() && leaders.any(|leader| !self.is_linked(leader.peer));
        let has_many_links = self.presence.linked().len() > limits::FULL_MESH;
        if self.wants_in() && (is_forwarded || has_many_links) {
            ASK_SELDOM
        } else {
            ASK_EVERY
        }
    }

    /// Sends a join or leave request if one is due.
    pub(in crate::group) fn ask_the_group(&mut self, now: Time, out: &mut Outbox) {
        if now < self.join_deadline() {
            return;
        }
        self.joining.ask_at = now.after(self.ask_interval());
        if self.repeats_stop() {
            for member in self.presence.linked() {
                self.announce_profile(*member, out);
            }
            return;
        }
        let wants_out = self.wants_out();
        // Repeat the announcement with each request, in case the last one was lost.
        self.announcer.repeat();
        let member = self.me;
        let number = self.raft.as_ref().map_or(0, Raft::leave_request);
        if let Some(leader) = self.raft.as_ref().and_then(Raft::leader) {
            out.send(
                leader,
                Message::Leave {
                    member,
                    wish: number,
                },
            );
            return;
        }
        if let Some(raft) = &mut self.raft {
            raft.exchange_full_disks(now, out);
        }
        self.tell_newest_voters(out);
        if !wants_out {
            self.ask_through_tunnel(now, out);
        }
        let genesis = self.history.genesis();
        let mut hosts: Vec<(Member, GroupAnnouncement)> = self
            .formation
            .established_peers()
            .filter(|(_, announcement)| match genesis {
                None => !announcement
                    .genesis
                    .is_some_and(|one| self.split_brain.is_dissolved(one)),
                _ => announcement.genesis == genesis,
            })
            .collect();
        hosts.sort_by_key(|(member, announcement)| preference(*member, announcement));
        // A leaving peer tries the members in turn, because not every member will vouch for it.
        let place = if wants_out {
            self.joining.forwarded_leaves += 1;
            self.joining.forwarded_leaves % hosts.len().max(1)
        } else {
            0
        };
        // This stays false if there are established peers but none is suitable. Otherwise each
        // reply to this peer's announcement would trigger another request at once.
        self.joining.found_nobody = self.formation.established_peers().next().is_none();
        if let Some((host, announcement)) = hosts.get(place) {
            let history = announcement.genesis.unwrap_or(GenesisId([0; 16]));
            let message = if wants_out {
                Message::Leave {
                    member,
                    wish: number,
                }
            } else {
                self.joining.on_join_sent();
                Message::Join { member }
            };
            out.send_to_history(*host, history, message);
        }
    }
}
