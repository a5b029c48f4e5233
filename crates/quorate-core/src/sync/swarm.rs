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

/// Those who restore the same snapshot as one session.
#[derive(Clone, Hash, Debug)]
pub(super) struct SwarmPeers {
    holds: BTreeMap<Member, Ranges>,
    began: Time,
    /// Until when their stripes are left to them; known once the own one is here.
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

    /// Takes note of what a fellow holds; tells whether it is a new one.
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

    /// Forgets one that has lost its link.
    pub(super) fn forget(&mut self, swarm_peer: Member) {
        self.holds.remove(&swarm_peer);
    }

    /// Asks one for nothing until it speaks again: it puts its state in place, or has moved on.
    pub(super) fn pause(&mut self, swarm_peer: Member) {
        if let Some(holds) = self.holds.get_mut(&swarm_peer) {
            *holds = Ranges::default();
        }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = Member> + '_ {
        self.holds.keys().copied()
    }

    /// Returns what a member holds, if it is a fellow.
    pub(super) fn holds(&self, member: Member) -> Option<&Ranges> {
        self.holds.get(&member)
    }

    /// Sends all of them a message.
    pub(super) fn tell(&self, message: impl Fn() -> Message, out: &mut Vec<SyncOut>) {
        out.extend(self.members().map(|to| SyncOut::Send {
            to,
            message: message(),
        }));
    }

    /// Returns which of `total` ranks `me` fetches from those who offer the whole; nothing if any.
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

    /// Takes note that the own stripe is here; the others' are waited for for `longest` at most.
    pub(super) fn stripe_is_here(&mut self, now: Time, longest: Duration) {
        let others = u32::try_from(self.holds.len()).unwrap_or(u32::MAX);
        let alone = now.since(self.began).saturating_mul(others);
        let wait = alone.min(longest).max(Duration::from_nanos(1));
        self.until.get_or_insert(now.after(wait));
    }

    /// Returns when, after `now`, their stripes are left to them no more.
    pub(super) fn deadline(&self, now: Time) -> Option<Time> {
        self.until.filter(|until| *until > now)
    }
}
