//! The set of reachable peers that have proven the group's key.
//!
//! A key that is derived from a public name proves little, because any peer on the network can
//! derive it. In such a group, a peer from another machine is *untrusted* unless the application
//! has named it. An untrusted peer can be a learner, but the leader never promotes it.

use std::time::Duration;

use super::Group;
use crate::{
    id::{Member, PeerId},
    limits,
    outbox::Outbox,
    time::{Now, Time},
    wire::Message,
};

impl Group {
    /// Handles a new link to a peer, or the proof of this group's key on an existing link.
    ///
    /// A peer that is not `trusted` can be a learner but not a voter.
    pub(crate) fn on_peer(&mut self, now: Now, member: Member, trusted: bool, out: &mut Outbox) {
        self.on_tunnel_link(member.peer, out);
        self.peers.retain(|other| other.peer != member.peer);
        self.peers.push(member);
        self.peers.sort_unstable();
        self.note_link(now.time, member.peer);
        self.untrusted.remove(&member.peer);
        self.untrusted.extend((!trusted).then_some(member.peer));
        out.send(member, Message::Standing(self.announcement()));
        if let Some(raft) = &mut self.raft {
            raft.set_links(&self.peers, &self.untrusted);
            raft.on_link(now.time, member);
        }
        self.on_source_up(now, member, out);
        self.tell_of_divergence(member, out);
        self.follow_up(now, out);
    }

    /// Sets the round-trip time of the link to `peer`.
    pub(crate) fn set_round_trip(&mut self, peer: PeerId, time: Duration) {
        if time.is_zero() {
            self.round_trips.remove(&peer);
        } else if self.round_trips.insert(peer, time).is_none() {
            self.on_first_round_trip(peer, time);
        }
        if let Some(raft) = &mut self.raft {
            raft.set_round_trips(&self.round_trips);
        }
    }

    /// Returns true if a round trip of `time` to `peer` could change the election timeouts.
    pub(crate) fn depends_on_round_trip(&self, peer: PeerId, time: Duration) -> bool {
        let before = self.round_trips.get(&peer).copied().unwrap_or_default();
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.is_long_round_trip(before.max(time)))
    }

    /// Records when a link opened or closed, for status output.
    fn note_link(&mut self, now: Time, peer: PeerId) {
        self.links.insert(peer, now);
        self.link_needs.reviewed = None;
        self.refused_by.take_if(|it| *it == peer);
        if self.links.len() > limits::PEERS {
            let configuration = self.raft.as_ref().map(|raft| raft.configuration().1);
            let peers = &self.peers;
            self.links.retain(|peer, _| {
                peers.iter().any(|other| other.peer == *peer)
                    || configuration.is_some_and(|members| members.life_of(*peer).is_some())
            });
        }
    }

    /// Handles the loss of the link to a peer. `goodbye` is true if the peer shut down cleanly.
    pub(crate) fn on_peer_gone(&mut self, now: Now, peer: PeerId, goodbye: bool, out: &mut Outbox) {
        let Some(place) = self.peers.iter().position(|other| other.peer == peer) else {
            return;
        };
        let member = self.peers.remove(place);
        self.note_link(now.time, peer);
        self.on_tunnel_link(peer, out);
        self.untrusted.remove(&peer);
        self.set_round_trip(peer, Duration::ZERO);
        self.formation.on_gone(peer);
        if let Some(raft) = &mut self.raft {
            raft.set_links(&self.peers, &self.untrusted);
            if goodbye {
                raft.on_goodbye(now.time, member, out);
            }
        }
        self.on_source_gone(now, member, out);
        self.follow_up(now, out);
    }
}
