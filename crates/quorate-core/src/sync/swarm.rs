//! Swarm restore: peers that restore the same snapshot serve each other their verified ranges.
//!
//! Without it, ten joining peers cost the members ten copies of the state.
//!
//! A session announces its snapshot to all connected peers. The peers that restore the same
//! snapshot form a *swarm*, and tell each other which ranks they hold ([`Message::Holds`]). Each
//! has one *stripe* of the ranks, chosen by its position in the swarm, and fetches that from the
//! full providers first. Everything else is fetched rarest first, as in BitTorrent, and from the
//! swarm unless a full provider is much faster. A swarm peer's chunks are verified like any other,
//! and its announcement does not confirm a digest.
//!
//! A swarm peer may be slow, see a different swarm, or lie. The peers agree on nothing and wait for
//! each other only once, briefly, so nothing needs repair. A peer that is in backoff or has lost
//! its link has no stripe.

use std::{collections::BTreeMap, time::Duration};

use super::{
    SyncOut,
    ranges::{Ranges, RankRange},
    sources::Sources,
};
use crate::{id::Member, limits, time::Time, wire::Message};

/// The number of announcements of a fast restore. More would flood a thin peer of the swarm.
const ANNOUNCEMENTS: u64 = 64;

/// The longest time for which new ranges stay unannounced.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(250);

/// The other peers that restore the same snapshot as this session.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct SwarmPeers {
    holds: BTreeMap<Member, Ranges>,
    /// The number of held ranks at the last announcement.
    announced: u64,
    /// When the ranks that were gained since then must be announced.
    announce_at: Option<Time>,
    /// Until when only the swarm is asked, once this session has its stripe; zero before that.
    pub(super) waits_until: Time,
}

/// The usable peers of a swarm at one moment, and this session's place among them.
pub(super) struct SwarmView<'a> {
    holds: Vec<(Member, &'a Ranges)>,
    place: u64,
}

impl SwarmPeers {
    /// Records the ranks that a swarm peer holds. Returns true if the peer was added.
    pub(super) fn note(&mut self, swarm_peer: Member, ranks: &[RankRange]) -> bool {
        if self.holds.len() >= limits::SWARM_PEERS && !self.holds.contains_key(&swarm_peer) {
            return false;
        }
        let holds = ranks.iter().copied().take(limits::HELD_RANGES).collect();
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

    /// Returns true if the swarm must be told now that this session holds `held` of `total` ranks.
    pub(super) fn take_announcement(&mut self, now: Time, held: u64, total: u64) -> bool {
        let gained = held.abs_diff(self.announced);
        if gained == 0 || self.holds.is_empty() {
            self.announce_at = None;
            return false;
        }
        let at = *self
            .announce_at
            .get_or_insert(now.after(ANNOUNCEMENT_DELAY));
        let is_due = gained >= total / ANNOUNCEMENTS || at <= now;
        if is_due {
            (self.announced, self.announce_at) = (held, None);
        }
        is_due
    }

    /// Returns when an announcement is due.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.announce_at
    }

    /// Sends a message to all swarm peers.
    pub(super) fn tell(&self, message: &Message, out: &mut Vec<SyncOut>) {
        out.extend(self.members().map(|to| SyncOut::Send {
            to,
            message: message.clone(),
        }));
    }

    /// Returns the swarm peers that are not in backoff, or `None` if there are none.
    pub(super) fn view(&self, now: Time, me: Member, sources: &Sources) -> Option<SwarmView<'_>> {
        let usable = |member: Member| sources.get(member).is_some_and(|it| it.is_usable(now));
        let all = self.holds.iter().map(|(member, holds)| (*member, holds));
        let holds: Vec<_> = all.filter(|(member, _)| usable(*member)).collect();
        let place = holds.iter().filter(|(member, _)| *member < me).count() as u64;
        (!holds.is_empty()).then_some(SwarmView { holds, place })
    }
}

impl SwarmView<'_> {
    /// Returns the number of peers in the swarm, including this one.
    pub(super) fn size(&self) -> u64 {
        self.holds.len() as u64 + 1
    }

    /// Returns the ranks of this session's stripe that are not `complete` here and that no peer
    /// holds.
    pub(super) fn stripe(&self, complete: &Ranges, total: u64) -> Ranges {
        let edges = (
            self.edge(total, self.place),
            self.edge(total, self.place + 1),
        );
        let stripe = Ranges::of(edges.0, edges.1).difference(complete);
        let others = self.holds.iter();
        others.fold(stripe, |rest, (_, holds)| rest.difference(holds))
    }

    /// Returns the ranks of `wanted` to request from `from`: those that few other peers hold.
    ///
    /// Ranks that follow `verified` ones come first, which keeps the held ranges few. Otherwise the
    /// peers of a swarm start at different places, so that they gain ranges to exchange.
    pub(super) fn rarest(&self, from: Member, wanted: &Ranges, verified: &Ranges) -> Ranges {
        let own = self.holds.iter().find(|(member, _)| *member == from);
        let mut ranks = own.map_or_else(|| wanted.clone(), |(_, holds)| wanted.intersection(holds));
        for (_, holds) in self.holds.iter().filter(|(member, _)| *member != from) {
            let rarer = ranks.difference(holds);
            if !rarer.is_empty() {
                ranks = rarer;
            }
        }
        let follows = |(start, _): &RankRange| *start > 0 && verified.contains(start - 1);
        let adjacent: Ranges = ranks.iter().filter(follows).collect();
        if !adjacent.is_empty() {
            return adjacent;
        }
        ranks.skip(self.edge(ranks.count(), self.place))
    }

    /// Returns where the share of the peer at `place` begins, among `count` ranks.
    fn edge(&self, count: u64, place: u64) -> u64 {
        (u128::from(count) * u128::from(place) / u128::from(self.size())) as u64
    }
}
