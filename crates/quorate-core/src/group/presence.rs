//! The set of reachable peers that have proven the group's key.
//!
//! A key that is derived from a public name proves little, because any peer on the network can
//! derive it. In such a group, a peer from another machine is *untrusted* unless the application
//! has named it. An untrusted peer can be a learner, but the leader never promotes it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::Group;
use crate::{
    id::{Member, PeerId},
    invariant::{Checked, ensure},
    limits,
    outbox::Outbox,
    raft::Raft,
    time::{Now, Time},
    wire::Message,
};

/// The links of one group.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Presence {
    linked: Vec<Member>,
    /// The time at which each peer's link last went up or down.
    changed_at: BTreeMap<PeerId, Time>,
    untrusted: BTreeSet<PeerId>,
    /// The round-trip times that are not negligible.
    round_trips: BTreeMap<PeerId, Duration>,
    /// The unlinked voters that may set the quota, each with the time at which it no longer does.
    limit_expiries: BTreeMap<PeerId, Time>,
}

impl Presence {
    /// Returns the reachable peers, sorted.
    pub(super) fn linked(&self) -> &[Member] {
        &self.linked
    }

    pub(super) fn changed_at(&self, peer: PeerId) -> Option<Time> {
        self.changed_at.get(&peer).copied()
    }

    pub(super) fn untrusted(&self) -> &BTreeSet<PeerId> {
        &self.untrusted
    }

    pub(super) fn round_trips(&self) -> &BTreeMap<PeerId, Duration> {
        &self.round_trips
    }

    /// Returns when [`Self::take_long_absent`] is due.
    pub(super) fn deadline(&self) -> Time {
        let expiries = self.limit_expiries.values();
        expiries.copied().min().unwrap_or(Time::NEVER)
    }

    pub(super) fn take_long_absent(&mut self, now: Time) -> Vec<PeerId> {
        let expired = self.limit_expiries.extract_if(.., |_, at| *at <= now);
        expired.map(|(peer, _)| peer).collect()
    }

    pub(super) fn set_trust(&mut self, peer: PeerId, is_trusted: bool) {
        if is_trusted {
            self.untrusted.remove(&peer);
        } else {
            self.untrusted.insert(peer);
        }
    }
}

impl Group {
    pub(super) fn check_presence(&self) -> Checked {
        let linked = self.presence.linked();
        ensure(
            linked.is_sorted_by(|one, next| one.peer < next.peer),
            "the linked peers are sorted, and each has one incarnation",
        )?;
        ensure(
            (self.raft.as_ref()).is_none_or(|raft| raft.linked() == linked),
            "Raft knows the current links",
        )
    }

    /// Handles a new link to a peer, or the proof of this group's key on an existing link.
    ///
    /// A peer that is not `trusted` can be a learner but not a voter.
    pub(crate) fn on_peer(&mut self, now: Now, member: Member, trusted: bool, out: &mut Outbox) {
        self.on_tunnel_link(member.peer, out);
        self.presence
            .linked
            .retain(|other| other.peer != member.peer);
        self.presence.limit_expiries.remove(&member.peer);
        self.presence.linked.push(member);
        self.presence.linked.sort_unstable();
        self.note_link(now.time, member.peer);
        self.presence.set_trust(member.peer, trusted);
        out.send(member, Message::Standing(self.announcement()));
        if let Some(raft) = &mut self.raft {
            raft.set_links(&self.presence.linked, &self.presence.untrusted);
            raft.on_link(now.time, member);
        }
        self.on_source_up(now, member, out);
        self.tell_of_divergence(member, out);
        self.follow_up(now, out);
    }

    /// Sets the round-trip time of the link to `peer`.
    pub(crate) fn set_round_trip(&mut self, peer: PeerId, time: Duration) {
        if time.is_zero() {
            self.presence.round_trips.remove(&peer);
        } else if self.presence.round_trips.insert(peer, time).is_none() {
            self.on_first_round_trip(peer, time);
        }
        if let Some(raft) = &mut self.raft {
            raft.set_round_trips(&self.presence.round_trips);
        }
    }

    /// Returns true if a round trip of `time` to `peer` could change the election timeouts.
    pub(crate) fn depends_on_round_trip(&self, peer: PeerId, time: Duration) -> bool {
        let before = self
            .presence
            .round_trips
            .get(&peer)
            .copied()
            .unwrap_or_default();
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.is_long_round_trip(before.max(time)))
    }

    /// Records when a link opened or closed, for status output.
    fn note_link(&mut self, now: Time, peer: PeerId) {
        self.presence.changed_at.insert(peer, now);
        self.link_needs.reviewed = None;
        self.joining.forget_refusal(|leader| leader == peer);
        if self.presence.changed_at.len() > limits::PEERS {
            let configuration = self.raft.as_ref().map(|raft| raft.configuration().1);
            let peers = &self.presence.linked;
            self.presence.changed_at.retain(|peer, _| {
                peers.iter().any(|other| other.peer == *peer)
                    || configuration.is_some_and(|members| members.life_of(*peer).is_some())
            });
        }
    }

    /// Handles the loss of the link to a peer. `goodbye` is true if the peer shut down cleanly.
    pub(crate) fn on_peer_gone(&mut self, now: Now, peer: PeerId, goodbye: bool, out: &mut Outbox) {
        let Some(place) = self
            .presence
            .linked
            .iter()
            .position(|other| other.peer == peer)
        else {
            return;
        };
        let member = self.presence.linked.remove(place);
        self.note_link(now.time, peer);
        self.on_tunnel_link(peer, out);
        self.presence.untrusted.remove(&peer);
        self.set_round_trip(peer, Duration::ZERO);
        self.formation.on_gone(peer);
        let votes = |raft: &Raft| raft.configuration().1.is_voter(member);
        if self.has_lower_default_limit(peer) && self.raft.as_ref().is_some_and(votes) {
            let at = now.time.after(self.profile.replace_after);
            self.presence.limit_expiries.insert(peer, at);
        }
        if let Some(raft) = &mut self.raft {
            raft.set_links(&self.presence.linked, &self.presence.untrusted);
            if goodbye {
                raft.on_goodbye(now.time, member, out);
            }
        }
        self.on_source_gone(now, member, out);
        self.follow_up(now, out);
    }
}
