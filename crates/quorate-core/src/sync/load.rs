//! The choice of a provider for the next request, in a restore and in a replay.
//!
//! Each request goes to the provider that should answer it soonest, judging by its response time
//! and its load. Response times compare, because a request is never much larger than the provider's
//! batch, which grows only with quick answers.
//!
//! - The leader counts as slower than it is, because it must order writes. It has only one fetch in
//!   flight while another provider works whose own link is not the bottleneck.
//! - A provider that owes an answer for two target delays is *late*, and gets no further request.
//! - A provider that has missed an answer has one fetch in flight, until it answers again.

use std::time::Duration;

use super::sources::{LEADER_WEIGHT, Source};
use crate::{
    id::{Member, SessionId},
    limits,
    time::Time,
};

/// The most bytes in flight to one provider: half of a connection's send window.
pub(super) const PROVIDER_BYTES: u64 = 4 * limits::FETCH_BYTES;

/// The fetches in flight to one provider.
#[derive(Clone, Copy)]
pub(super) struct Load<'a> {
    pub(super) member: Member,
    pub(super) source: &'a Source,
    /// Whether the provider has all the data, unlike a peer of the swarm.
    pub(super) is_full: bool,
    pub(super) fetches: usize,
    pub(super) bytes: u64,
    /// The limit on `bytes`.
    pub(super) most_bytes: u64,
    /// When the oldest unanswered fetch was sent.
    pub(super) oldest: Option<Time>,
}

/// The inputs of the choice, apart from the loads.
pub(super) struct Ranking {
    pub(super) session: SessionId,
    pub(super) leader: Option<Member>,
    pub(super) fetch_timeout: Duration,
    /// The factor by which a full provider counts as slower than it is.
    pub(super) full_weight: u64,
}

impl Ranking {
    /// Returns the providers that can take a fetch, best first.
    pub(super) fn free<'s>(&self, now: Time, loads: &[Load<'s>]) -> Vec<Load<'s>> {
        let leader = loads.iter().find(|load| self.leads(load));
        let is_slow =
            |load: &Load<'_>| leader.is_some_and(|it| load.source.is_slower_than(it.source));
        let has_help = (loads.iter()).any(|load| self.helps(now, load) && !is_slow(load));
        let mut free: Vec<_> = (0_u64..)
            .zip(loads)
            .filter(|(_, load)| {
                let is_limited = load.source.missed() > 0 || (self.leads(load) && has_help);
                let credit = if is_limited {
                    1
                } else {
                    limits::FETCHES_IN_FLIGHT
                };
                load.works(now) && load.fetches < credit && load.has_room()
            })
            .map(|(at, load)| {
                let leads = self.leads(load);
                let weight = if load.is_full { self.full_weight } else { 1 };
                let weight = weight * if leads { LEADER_WEIGHT } else { 1 };
                let cost = load.source.cost(now, load.fetches as u64, weight);
                let is_suspect = load.source.has_missed_within(now, self.fetch_timeout);
                // Sessions start with different providers.
                let turn = at.wrapping_add(self.session.0) % loads.len() as u64;
                ((is_suspect, cost, leads, turn), *load)
            })
            .collect();
        free.sort_by_key(|(order, _)| *order);
        free.into_iter().map(|(_, load)| load).collect()
    }

    /// Returns true if this provider can take the leader's place.
    pub(super) fn helps(&self, now: Time, load: &Load<'_>) -> bool {
        load.is_full && !self.leads(load) && load.works(now) && load.source.missed() == 0
    }

    pub(super) fn leads(&self, load: &Load<'_>) -> bool {
        self.leader == Some(load.member)
    }
}

impl Load<'_> {
    pub(super) fn works(&self, now: Time) -> bool {
        self.source.is_open(now) && !self.is_late(now)
    }

    /// Returns true if the provider's bytes in flight allow another fetch.
    fn has_room(&self) -> bool {
        // Fetches are a little smaller than asked for, so two of them never quite fill a bound.
        let is_bounded = self.most_bytes < PROVIDER_BYTES;
        let reserve = if is_bounded { self.most_bytes / 4 } else { 0 };
        self.bytes + reserve < self.most_bytes
    }

    pub(super) fn late_at(&self) -> Option<Time> {
        Some(self.oldest?.after(self.source.target() * 2))
    }

    pub(super) fn is_late(&self, now: Time) -> bool {
        self.late_at().is_some_and(|at| at <= now)
    }

    /// Returns since when the provider has owed an answer and sent nothing.
    fn silent_since(&self) -> Option<Time> {
        Some(self.oldest?.max(self.source.heard))
    }

    /// Returns true if that silence has lasted for two target delays.
    pub(super) fn has_paused(&self, now: Time) -> bool {
        let silence = self.silent_since().map(|since| now.since(since));
        silence >= Some(self.source.target() * 2)
    }

    pub(super) fn stall_time(&self, fetch_timeout: Duration) -> Duration {
        (self.source.target() * 4).min(fetch_timeout / 2)
    }

    pub(super) fn stalled_at(&self, fetch_timeout: Duration) -> Option<Time> {
        Some(self.silent_since()?.after(self.stall_time(fetch_timeout)))
    }

    pub(super) fn is_stalled(&self, now: Time, fetch_timeout: Duration) -> bool {
        self.stalled_at(fetch_timeout).is_some_and(|at| at <= now)
    }
}
