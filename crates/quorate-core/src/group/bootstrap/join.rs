//! Requests to join or leave the group.
//!
//! The peer repeats a request until a leader replicates to it or confirms its removal. The request
//! goes to the leader if one is known, and otherwise to members, which forward it.
//! [`crate::raft::membership`] handles it on the leader.

use std::time::Duration;

use super::split_brain::preference;
use crate::{
    group::Group,
    id::{GenesisId, Member},
    limits,
    outbox::Outbox,
    raft::Raft,
    time::Time,
    wire::{GroupAnnouncement, Message},
};

/// The interval at which a join or leave request is repeated.
pub(super) const ASK_EVERY: Duration = Duration::from_millis(200);

/// The interval for a joiner whose requests burden other peers than the leader. A hundred waiting
/// joiners must leave their machine the time to admit them.
const ASK_SELDOM: Duration = Duration::from_secs(1);

impl Group {
    /// Returns true if this peer has no leader and is not leaving, so it should ask to join.
    pub(in crate::group) fn wants_in(&self) -> bool {
        !self.left
            && self.raft.as_ref().is_none_or(|raft| {
                raft.leader().is_none() && !raft.is_leaving() && !raft.has_left()
            })
    }

    /// Returns true if this peer waits for its removal.
    pub(in crate::group) fn wants_out(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::wants_out)
    }

    fn ask_interval(&self) -> Duration {
        let announcements = self.formation.established_peers();
        let mut leaders = announcements.filter_map(|(_, announcement)| announcement.leader);
        let is_forwarded =
            self.raft.is_none() && leaders.any(|leader| !self.is_linked(leader.peer));
        let has_many_links = self.peers.len() > limits::FULL_MESH;
        if self.wants_in() && (is_forwarded || has_many_links) {
            ASK_SELDOM
        } else {
            ASK_EVERY
        }
    }

    /// Sends a join or leave request if one is due.
    pub(in crate::group) fn ask_the_group(&mut self, now: Time, out: &mut Outbox) {
        let wants_out = self.wants_out();
        if !(wants_out || self.wants_in()) || now < self.ask_at {
            return;
        }
        self.ask_at = now.after(self.ask_interval());
        // Repeat the announcement with each request, in case the last one was lost.
        self.told = None;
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
        if !wants_out {
            self.ask_through_tunnel(now, out);
        }
        let genesis = self.genesis;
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
            self.asked += 1;
            self.asked % hosts.len().max(1)
        } else {
            0
        };
        // This stays false if there are established peers but none is suitable. Otherwise each
        // reply to this peer's announcement would trigger another request at once.
        self.found_nobody = self.formation.established_peers().next().is_none();
        if let Some((host, announcement)) = hosts.get(place) {
            let history = announcement.genesis.unwrap_or(GenesisId([0; 16]));
            let message = if wants_out {
                Message::Leave {
                    member,
                    wish: number,
                }
            } else {
                self.has_asked = true;
                Message::Join { member }
            };
            out.send_to_history(*host, history, message);
        }
    }
}
