//! Swarm restore: peers that restore the same snapshot serve each other their verified ranges.
//!
//! Without it, ten joining peers cost the members ten copies of the state.
//!
//! A session announces its snapshot to all connected peers. The peers that restore the same
//! snapshot form a *swarm*, and tell each other which ranks they hold ([`Message::Holds`]). Each
//! fetches one *stripe* of the ranks from the full providers, chosen by its position in the swarm,
//! and the rest from the swarm. A swarm peer's chunks are verified like any other, and its
//! announcement does not confirm a digest.
//!
//! A swarm peer may be slow, see a different swarm, or lie. The peers agree on nothing, so nothing
//! needs repair. A session waits for the other stripes only as long as it would have needed to
//! fetch everything itself, judging by its own stripe, and never until the snapshots expire. A
//! swarm therefore doubles the time of a catch-up at worst. A peer that is in backoff or has lost
//! its link has no stripe.
//!
//! Rejected alternative: rarest first, as in BitTorrent. That needs one bit per part and peer. With
//! stripes each peer holds a few ranges, which fit in one small message.

use std::{collections::BTreeMap, time::Duration};

use super::{SyncOut, ranges::Ranges, sources::Sources};
use crate::{id::Member, limits, time::Time, wire::Message};

/// The other peers that restore the same snapshot as this session.
#[derive(Clone, Hash, Debug)]
pub(super) struct SwarmPeers {
    holds: BTreeMap<Member, Ranges>,
    began: Time,
    /// When to stop waiting for the other stripes. It is set once the local stripe has arrived.
    until: Option<Time>,
}

impl SwarmPeers {
    pub(super) fn new(now: Time) -> Self {
        Self {
            holds: BTreeMap::new(),
            began: now,
            until: None,
        }
    }

    /// Records the ranks that a swarm peer holds. Returns true if the peer was added.
    pub(super) fn note(&mut self, swarm_peer: Member, ranks: &[(u64, u64)]) -> bool {
        if self.holds.len() >= limits::SWARM_PEERS && !self.holds.contains_key(&swarm_peer) {
            return false;
        }
        let mut holds = Ranges::default();
        for (start, end) in ranks.iter().take(limits::HELD_RANGES) {
            holds.insert(*start, *end);
        }
        self.holds.insert(swarm_peer, holds).is_none()
    }

    /// Removes a peer from the swarm.
    pub(super) fn forget(&mut self, swarm_peer: Member) {
        self.holds.remove(&swarm_peer);
    }

    /// Stops fetching from a peer until its next announcement. The peer is installing its snapshot,
    /// or has moved to another anchor.
    pub(super) fn pause(&mut self, swarm_peer: Member) {
        if let Some(holds) = self.holds.get_mut(&swarm_peer) {
            *holds = Ranges::default();
        }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = Member> + '_ {
        self.holds.keys().copied()
    }

    /// Returns the ranks that `member` holds, if it is in the swarm.
    pub(super) fn holds(&self, member: Member) -> Option<&Ranges> {
        self.holds.get(&member)
    }

    /// Sends a message to all swarm peers.
    pub(super) fn tell(&self, message: impl Fn() -> Message, out: &mut Vec<SyncOut>) {
        out.extend(self.members().map(|to| SyncOut::Send {
            to,
            message: message(),
        }));
    }

    /// Returns the ranks that `me` fetches from the full providers, or `None` for no restriction.
    pub(super) fn stripe(
        &self,
        now: Time,
        me: Member,
        total: u64,
        sources: &Sources,
    ) -> Option<Ranges> {
        let usable = |member: &Member| sources.get(*member).is_some_and(|it| it.is_usable(now));
        let others = || self.holds.iter().filter(|(member, _)| usable(member));
        let all = others().count() as u128 + 1;
        if all == 1 || self.until.is_some_and(|until| until <= now) {
            return None;
        }
        let place = others().filter(|(member, _)| **member < me).count() as u128;
        let edge = |place: u128| (u128::from(total) * place / all) as u64;
        let mut stripe = Ranges::of(edge(place), edge(place + 1));
        for (start, end) in others().flat_map(|(_, holds)| holds.iter()) {
            stripe.remove(start, end);
        }
        Some(stripe)
    }

    /// Records that the local stripe has arrived, and waits at most `longest` for the others.
    pub(super) fn stripe_is_here(&mut self, now: Time, longest: Duration) {
        let others = u32::try_from(self.holds.len()).unwrap_or(u32::MAX);
        let alone = now.since(self.began).saturating_mul(others);
        let wait = alone.min(longest).max(Duration::from_nanos(1));
        self.until.get_or_insert(now.after(wait));
    }

    /// Returns when the wait for the other stripes ends, if that is after `now`.
    pub(super) fn deadline(&self, now: Time) -> Option<Time> {
        self.until.filter(|until| *until > now)
    }
}
