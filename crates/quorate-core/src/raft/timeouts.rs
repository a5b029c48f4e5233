//! Election timeouts that adapt to the network.
//!
//! Raft needs an election timeout well above the round-trip time (section 5.6). The profile's
//! timeouts are the lower bound, and two rules lengthen them:
//!
//! - **Measured round-trip time.** The timeout is drawn from [`ROUND_TRIPS`] to twice as many round
//!   trips. The round trip that counts is the longest one needed to reach a majority without the
//!   leader, so one distant voter among five does not slow the failover of the others.
//! - **Backoff.** From the third term in a row that commits nothing, each term doubles the timeout,
//!   up to [`MAX_DOUBLINGS`] times. Backoff covers delays that the transport does not measure. It
//!   counts terms and not pre-votes, so an isolated peer does not back off.
//!
//! The first burst of writes on a thin link delays heartbeats before any round trip has measured
//! the queue. Bulk data that is arriving from the leader therefore counts as a heartbeat, for at
//! most [`BULK_TIMEOUTS`] election timeouts after the last real message. The limit is needed
//! because the data may belong to another group.
//!
//! The heartbeat interval does not change: a follower with shorter timeouts, such as a peer of an
//! earlier release, keeps following. Check-quorum and leadership transfer use the adapted values.
//! No safety property depends on any of them.

use std::{
    collections::BTreeMap,
    ops::{Deref, Range},
    time::Duration,
};

use super::Raft;
use crate::{
    cursor::Term,
    id::{Member, PeerId},
    outbox::Outbox,
    profile::GroupProfile,
    time::Time,
};

/// Round trips in the shortest election timeout. A lost heartbeat blocks its stream for two to
/// three round trips.
const ROUND_TRIPS: u32 = 4;

/// Terms without a commit that cause no backoff: one election, and one more after a split vote.
const FREE_TERMS: u64 = 2;

/// How often backoff doubles the timeouts at most.
const MAX_DOUBLINGS: u64 = 3;

/// For how many of the longest election timeouts bulk data can stand in for heartbeats.
const BULK_TIMEOUTS: u32 = 4;

/// The group's profile with the election timeouts in effect. Other modules can only read it.
#[derive(Clone, Hash, Debug)]
pub(super) struct AdaptedProfile(GroupProfile);

impl From<GroupProfile> for AdaptedProfile {
    fn from(profile: GroupProfile) -> Self {
        Self(profile)
    }
}

impl Deref for AdaptedProfile {
    type Target = GroupProfile;

    fn deref(&self) -> &GroupProfile {
        &self.0
    }
}

/// The inputs from which the election timeouts follow.
#[derive(Clone, Hash, Debug)]
pub(super) struct Timeouts {
    /// The profile's own `election_min` and `election_max`.
    configured: Range<Duration>,
    /// Round-trip times of linked peers; a peer without an entry is near.
    round_trips: BTreeMap<PeerId, Duration>,
    /// The last term known to have committed an entry, or the term at the start.
    stable_term: Term,
    /// When bulk data from the leader last counted as a heartbeat.
    leader_traffic: Time,
}

impl Timeouts {
    pub(super) fn new(profile: &GroupProfile, term: Term) -> Self {
        Self {
            configured: profile.election_min..profile.election_max,
            round_trips: BTreeMap::new(),
            stable_term: term,
            leader_traffic: Time(0),
        }
    }

    /// Returns the profile's own `election_max`, which a congested link does not lengthen.
    pub(super) fn configured_max(&self) -> Duration {
        self.configured.end
    }

    /// Returns the round-trip time to `member`, or zero if it is short.
    pub(super) fn round_trip_to(&self, member: Member) -> Duration {
        let time = self.round_trips.get(&member.peer);
        time.copied().unwrap_or_default()
    }
}

impl Raft {
    /// Sets the round-trip times of the linked peers.
    pub(crate) fn set_round_trips(&mut self, round_trips: &BTreeMap<PeerId, Duration>) {
        let far = round_trips
            .iter()
            .filter(|(_, time)| self.is_long_round_trip(**time));
        self.timeouts.round_trips = far.map(|(peer, time)| (*peer, *time)).collect();
    }

    /// Returns true if a round trip of `time` could lengthen the election timeouts.
    pub(crate) fn is_long_round_trip(&self, time: Duration) -> bool {
        time * ROUND_TRIPS > self.timeouts.configured.start
    }

    /// Postpones the election if the data of `peer` was arriving at `at`, and `peer` is the leader
    /// or passes its frames on.
    pub(crate) fn on_bulk_traffic(&mut self, peer: PeerId, at: Time) {
        self.on_parent_traffic(peer);
        let path = self
            .leader()
            .map(|leader| *self.peers.tunnels().get(&leader).unwrap_or(&leader));
        let from_leader = path.is_some_and(|hop| hop.peer == peer);
        let limit = self.profile.election_max.saturating_mul(BULK_TIMEOUTS);
        if from_leader
            && at > self.last_leader_contact()
            && at.since(self.election.leader_contact()) < limit
        {
            self.timeouts.leader_traffic = at;
            self.put_off_election(at);
        }
    }

    /// Returns when the leader was last known to be sending.
    pub(super) fn last_leader_contact(&self) -> Time {
        self.election
            .leader_contact()
            .max(self.timeouts.leader_traffic)
    }

    /// Returns the profile with the election timeouts that are in effect.
    pub(crate) fn profile(&self) -> &GroupProfile {
        &self.profile
    }

    /// Recomputes the election timeouts, and moves a running election timer by the difference.
    pub(super) fn adapt_timeouts(&mut self, out: &mut Outbox) {
        let term = self.hard_state.term();
        if term != self.timeouts.stable_term && self.log.term_at(self.commit.index()) == Some(term)
        {
            self.timeouts.stable_term = term;
        }
        let current = self.profile.election_min..self.profile.election_max;
        let configured = &self.timeouts.configured;
        let failed = term.0.saturating_sub(self.timeouts.stable_term.0);
        if failed <= FREE_TERMS && self.timeouts.round_trips.is_empty() && current == *configured {
            return;
        }
        let factor = 1 << failed.saturating_sub(FREE_TERMS).min(MAX_DOUBLINGS);
        let measured = self.quorum_round_trip() * ROUND_TRIPS;
        let shortest = configured.start.saturating_mul(factor).max(measured);
        let longest = configured.end.saturating_mul(factor).max(measured * 2);
        let adapted = shortest..longest;
        if adapted == current {
            return;
        }
        if factor > 1 {
            out.mark("raft.election_backoff");
        }
        if !measured.is_zero() {
            out.mark("raft.timeouts_follow_round_trip");
        }
        self.profile.0.election_min = adapted.start;
        self.profile.0.election_max = adapted.end;
        self.redraw_election_wait();
    }

    /// Returns the round trip to the leader or to a majority of the other voters, whichever is
    /// longer.
    fn quorum_round_trip(&self) -> Duration {
        let time = |member| self.timeouts.round_trip_to(member);
        let voters = self.configurations.latest().1.all_voters();
        let linked = voters.iter().filter(|voter| self.peers.is_linked(**voter));
        let mut times: Vec<Duration> = linked.copied().map(time).collect();
        times.sort_unstable();
        // This peer is part of its own majority, so the count leaves room for one failed voter.
        times.truncate(voters.len() / 2 + 1);
        let longest = times.last().copied().max(self.leader().map(time));
        longest.unwrap_or_default()
    }
}
