//! The tunnels of one group: a learner without a link to the leader reaches it through a voter.
//!
//! The learner chooses the voter, and the leader answers through the voter that it last heard the
//! learner through. A tunnel has no handshake and no end of its own. If it fails, the learner loses
//! its leader and chooses again. `peer::tunnel` wraps and passes on the frames.

use std::{collections::BTreeMap, time::Duration};

use super::Group;
use crate::{
    id::{Member, PeerId},
    limits,
    outbox::Outbox,
    time::Time,
    wire::{Capabilities, Message, Origin},
};

/// How long a learner dials the leader before it uses a tunnel, and how long it tries each voter.
const TRIAL: Duration = Duration::from_secs(3);

/// The round trips that a long path adds to that time: a dial, a handshake and a retry of both.
const TRIAL_ROUND_TRIPS: u32 = 8;

/// The tunnels that end at this peer.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Tunnels {
    /// The voter through which each other end is reached. A learner has at most one entry.
    routes: BTreeMap<Member, Member>,
    /// Whether the routes are those of a leader.
    leads: bool,
    /// The announced leader to which this peer has no link, and since when.
    unreached: Option<(Member, Time)>,
    /// The leader to which this learner last needed a tunnel, unless a link has opened since.
    last_remote: Option<PeerId>,
}

impl Tunnels {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// Returns the voter through which `remote` is reached.
    pub(crate) fn via(&self, remote: Member) -> Option<Member> {
        self.routes.get(&remote).copied()
    }

    /// Returns true if a tunnel needs the link to `peer`.
    pub(super) fn uses(&self, peer: PeerId) -> bool {
        self.routes.values().any(|it| it.peer == peer)
    }
}

impl Group {
    /// Without a leader: asks to join through a peer that announces one to which there is no link.
    pub(super) fn ask_through_tunnel(&mut self, now: Time, out: &mut Outbox) {
        let hosts = self.formation.established_peers();
        let mut hosts = Vec::from_iter(hosts.filter_map(|(host, it)| {
            let (leader, genesis) = it.leader.zip(it.genesis)?;
            let is_ours = self.history.genesis().is_none_or(|own| own == genesis);
            let is_able = (self.directory).has(host.peer, Capabilities::REPLICATION_TREE);
            let is_unreached = leader.peer != self.me.peer && !self.is_linked(leader.peer);
            let is_usable = is_ours && is_able && !self.split_brain.is_dissolved(genesis);
            (is_usable && is_unreached).then_some((host, leader, genesis))
        }));
        let before = self.tunnels.unreached.take();
        let before = before.filter(|it| hosts.iter().any(|host| host.1 == it.0));
        let round_trips = hosts
            .iter()
            .filter_map(|it| self.presence.round_trips().get(&it.0.peer));
        let trial = TRIAL + round_trips.max().copied().unwrap_or_default() * TRIAL_ROUND_TRIPS;
        let first = hosts.first().map(|&(_, leader, _)| {
            // On a link that keeps failing, a new wait would take a part of each working period.
            let is_known = self.tunnels.last_remote == Some(leader.peer);
            let waited = if is_known { trial.as_nanos() as u64 } else { 0 };
            (leader, Time(now.0.saturating_sub(waited)))
        });
        let Some((leader, since)) = before.or(first) else {
            return;
        };
        self.tunnels.unreached = Some((leader, since));
        let Some(turn) = (now.since(since).as_millis() / trial.as_millis()).checked_sub(1) else {
            return;
        };
        // This log may be old, so the peers that it does not list as voters get their turns too.
        let members = self.raft.as_ref().map(|it| it.configuration().1);
        hosts.sort_by_key(|(host, ..)| {
            let declines = self.declines_children(*host);
            // The last key spreads the learners over the voters.
            let distance = host.peer.0[0] ^ self.me.peer.0[0];
            (
                !members.is_some_and(|it| it.is_voter(*host)),
                declines,
                distance,
            )
        });
        let (via, leader, genesis) = hosts[(turn % hosts.len() as u128) as usize];
        if self.tunnels.via(leader) != Some(via) {
            out.mark("tunnel.tried");
            self.close_tunnels(|_, _| true);
            self.tunnels.routes.insert(leader, via);
            self.publish_tunnels();
            self.link_needs.reviewed = None;
        }
        self.tunnels.last_remote = Some(leader.peer);
        self.joining.on_join_sent();
        out.send_to_history(leader, genesis, Message::Join { member: self.me });
        self.announce_profile(leader, out);
    }

    fn declines_children(&self, member: Member) -> bool {
        let contact = self.directory.others.get(&member.peer);
        contact.is_some_and(|it| it.profile.declines_children)
    }

    /// Returns true if this learner's tunnel passes a voter that declines children. A joiner may
    /// have known no other one.
    pub(super) fn seeks_other_voter(&self) -> bool {
        let mut voters = self.tunnels.routes.values();
        !self.tunnels.leads && voters.any(|it| self.declines_children(*it))
    }

    /// Moves the tunnel to a voter that follows the same leader and does not decline children.
    fn move_tunnel(&mut self, leader: Member) {
        let members = self.raft.as_ref().map(|it| it.configuration().1);
        let other = self.formation.established_peers().find(|(host, it)| {
            it.leader == Some(leader)
                && members.is_some_and(|it| it.is_voter(*host))
                && (self.directory).has(host.peer, Capabilities::REPLICATION_TREE)
                && !self.declines_children(*host)
        });
        if let Some((via, _)) = other {
            self.tunnels.routes.insert(leader, via);
            self.link_needs.reviewed = None;
            self.publish_tunnels();
        }
    }

    /// Returns the capabilities of `peer`, if a tunnel leads to it.
    pub(crate) fn tunneled_capabilities(&self, peer: PeerId) -> Option<Capabilities> {
        let is_tunneled = self.tunnels.routes.keys().any(|it| it.peer == peer);
        let contact = self.directory.others.get(&peer).filter(|_| is_tunneled);
        contact.map(|it| it.capabilities)
    }

    /// Returns whether this peer, as a voter, trusts `from`, if it may pass a frame on to `to`.
    pub(crate) fn passes_on(&self, from: Member, to: Member) -> Option<bool> {
        let raft = self.raft.as_ref()?;
        let is_allowed = raft.configuration().1.is_voter(self.me)
            && raft.leader().is_some_and(|it| it == from || it == to);
        is_allowed.then(|| !self.presence.untrusted().contains(&from.peer))
    }

    /// Returns true if the frames that `via` passes on from `remote` count. On the leader, the
    /// first such frame opens the tunnel.
    pub(crate) fn accepts_tunneled(
        &mut self,
        now: Time,
        (remote, via): (Member, Member),
        origin: Origin,
        out: &mut Outbox,
    ) -> bool {
        let is_accepted = self.open_tunnel(now, (remote, via), origin, out);
        let round_trip = |it: Member| {
            self.presence
                .round_trips()
                .get(&it.peer)
                .copied()
                .unwrap_or_default()
        };
        let total = round_trip(via) + origin.round_trip;
        if is_accepted && round_trip(remote) != total {
            self.set_round_trip(remote.peer, total);
        }
        is_accepted
    }

    fn open_tunnel(
        &mut self,
        now: Time,
        (remote, via): (Member, Member),
        origin: Origin,
        out: &mut Outbox,
    ) -> bool {
        let leading = self.raft.as_ref().filter(|it| it.is_leader());
        let Some(members) = leading.map(|it| it.configuration().1) else {
            let is_own = !self.tunnels.leads && self.tunnels.via(remote).is_some();
            if is_own {
                self.note_capabilities(remote.peer, origin.capabilities);
            }
            return is_own;
        };
        if !members.is_voter(via) || members.is_voter(remote) || self.is_linked(remote.peer) {
            return false;
        }
        if self.tunnels.leads && self.tunnels.via(remote) == Some(via) {
            return true;
        }
        let (members, is_stale) = (members.clone(), !self.tunnels.leads);
        let is_full = self.tunnels.routes.len() >= limits::PEERS;
        self.close_tunnels(|it, _| {
            is_stale || it.peer == remote.peer || (is_full && !members.contains(it))
        });
        out.mark("tunnel.opened");
        self.tunnels.leads = true;
        self.tunnels.routes.insert(remote, via);
        if !origin.is_trusted {
            self.presence.set_trust(remote.peer, false);
        }
        self.note_capabilities(remote.peer, origin.capabilities);
        self.announce_profile(remote, out);
        self.publish_tunnels();
        if let Some(raft) = &mut self.raft {
            raft.on_link(now, remote);
        }
        true
    }

    /// Closes the tunnels to and through `peer`, because a link to it has opened or closed.
    pub(super) fn on_tunnel_link(&mut self, peer: PeerId, out: &mut Outbox) {
        let voter = self.leader().and_then(|leader| self.tunnels.via(leader));
        if voter.is_some_and(|voter| voter.peer == peer)
            && let Some(raft) = &mut self.raft
        {
            raft.on_tunnel_lost(out);
        }
        self.tunnels.unreached.take_if(|it| it.0.peer == peer);
        self.tunnels.last_remote.take_if(|remote| *remote == peer);
        // The round trip of a new link is already in place of the tunnel's.
        let round_trip = self.presence.round_trips().get(&peer).copied();
        self.close_tunnels(|remote, via| remote.peer == peer || via.peer == peer);
        self.set_round_trip(peer, round_trip.unwrap_or_default());
    }

    /// Closes the tunnels that belong to a role which this peer no longer has, and looks for a
    /// better voter.
    #[inline]
    pub(super) fn review_tunnels(&mut self) {
        if self.tunnels.is_empty() {
            return;
        }
        let (leader, led) = (self.leader(), self.tunnels.leads);
        let leads = leader == Some(self.me);
        self.close_tunnels(|remote, _| match led {
            true => !leads,
            false => leader.is_some_and(|it| it != remote),
        });
        if let Some(leader) = leader.filter(|_| self.seeks_other_voter()) {
            self.move_tunnel(leader);
        }
    }

    fn close_tunnels(&mut self, is_closed: impl Fn(Member, Member) -> bool) {
        let routes = &mut self.tunnels.routes;
        let closed = Vec::from_iter(routes.extract_if(.., |remote, via| is_closed(*remote, *via)));
        self.tunnels.leads &= !routes.is_empty();
        if !closed.is_empty() {
            for (remote, _) in closed {
                self.presence.set_trust(remote.peer, true);
                self.set_round_trip(remote.peer, Duration::ZERO);
            }
            self.link_needs.reviewed = None;
            self.publish_tunnels();
        }
    }

    fn publish_tunnels(&mut self) {
        if let Some(raft) = &mut self.raft {
            raft.set_links(self.presence.linked(), self.presence.untrusted());
            raft.set_tunnels(&self.tunnels.routes);
        }
    }
}
