//! The choice of the peers to dial now.
//!
//! A connection costs about 15 kB each way. If all members of a large group connect to a joiner on
//! a thin link at once, no handshake ends before its timeout, and the retries keep the link full.
//! Two rules therefore slow down the dials between peers that do not vote:
//!
//! - A peer has only [`PACED_DIALS`] of them in progress, so they follow the rate of its link.
//! - A learner that follows a leader waits before each, so that a joiner can dial it first.
//!
//! A dial by a voter or to a voter is never delayed, because a quorum may depend on it.

use std::{collections::BTreeSet, time::Duration};

use super::{HANDSHAKE_TIMEOUT, Links, MAX_BACKOFF};
use crate::{
    id::PeerId,
    peer::Peer,
    random::{Purpose, Random},
    time::Time,
};

/// The number of known peers up to which their handshakes fit any link together.
const FEW_PEERS: usize = 5;

/// The dials in progress above which a paced dial waits.
const PACED_DIALS: usize = 2;

/// The round trips for which a dial counts as in progress. A dead peer must not delay the others
/// for a whole timeout.
const DIAL_ROUND_TRIPS: u32 = 8;

/// The least time for which a dial counts as in progress.
const LEAST_DIAL_TIME: Duration = Duration::from_millis(250);

/// A learner's shortest wait per known peer: one handshake at 256 kbit/s beside a restore.
const WAIT_PER_PEER: Duration = Duration::from_secs(2);

/// A learner's longest wait is twice this time.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// The facts by which a peer that does not vote slows its dials down.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The known voters of all groups.
    pub(super) voters: BTreeSet<PeerId>,
    /// Whether this peer is a learner with a leader and without a catch-up, in all groups.
    pub(super) is_following: bool,
}

impl Peer {
    /// Returns the peers to dial now.
    pub(in crate::peer) fn due_dials(&mut self, now: Time) -> Vec<PeerId> {
        let pacing = self.pacing();
        self.links.due(now, pacing.as_ref(), &mut self.random)
    }

    /// Returns `None` if this peer votes, or would bootstrap a group unless others answer in time.
    fn pacing(&self) -> Option<Pacing> {
        let (mut voters, mut is_following) = (BTreeSet::new(), true);
        for group in self.groups.values() {
            let raft = group.raft.as_ref();
            let members = raft.map(|raft| raft.configuration().1);
            if group.looks_around() || members.is_some_and(|it| it.is_voter(self.me)) {
                return None;
            }
            let more = members.into_iter().flat_map(|it| it.all_voters());
            voters.extend(more.map(|it| it.peer));
            is_following &= members.is_some_and(|it| it.contains(self.me))
                && raft.is_some_and(|raft| raft.leader().is_some())
                && !group.awaits_data();
        }
        Some(Pacing {
            voters,
            is_following,
        })
    }
}

impl Links {
    /// Returns the peers to dial now, and postpones the others that are due.
    pub(super) fn due(
        &mut self,
        now: Time,
        pacing: Option<&Pacing>,
        random: &mut Random,
    ) -> Vec<PeerId> {
        let pacing = pacing.filter(|_| self.known.len() > FEW_PEERS);
        let wait = (WAIT_PER_PEER * self.known.len() as u32).min(WAIT_LIMIT);
        let (linked, dial_time) = (self.linked(), self.dial_time());
        let is_paced = |peer: &PeerId| pacing.is_some_and(|it| !it.voters.contains(peer));
        let dials = self.known.iter().filter(|(peer, _)| is_paced(peer));
        let ends = dials.filter_map(|(_, it)| Some(it.dialed_at?.after(dial_time)));
        let mut ends = Vec::from_iter(ends.filter(|end| *end > now));
        let mut waiting = Vec::from_iter(self.known.iter_mut().filter(|(peer, it)| {
            it.dialed_at.is_none() && it.dial_at <= now && !linked.contains(peer)
        }));
        if pacing.is_some() {
            // Dead peers must not keep the turn from a peer that has waited longer.
            waiting.sort_by_key(|(_, it)| (it.answered, it.dial_at));
        }
        let mut due = Vec::new();
        for (peer, known) in waiting {
            known.is_queued = false;
            if is_paced(peer) && pacing.is_some_and(|it| it.is_following) {
                let nanos = wait.as_nanos() as u64;
                let draw = || Time(now.0 + random.between(Purpose::Dial, nanos, 2 * nanos));
                let until = *known.waits_until.get_or_insert_with(draw);
                if now < until {
                    // Either peer's role may change meanwhile.
                    known.dial_at = until.min(now.after(MAX_BACKOFF));
                    continue;
                }
            }
            if is_paced(peer) {
                known.is_queued = ends.len() >= PACED_DIALS;
                if known.is_queued {
                    continue;
                }
                ends.push(now.after(dial_time));
            }
            (known.dialed_at, known.waits_until) = (Some(now), None);
            due.push(*peer);
        }
        self.dequeue_at = ends.into_iter().min().unwrap_or(now);
        self.refresh();
        due
    }

    /// Records that a dial has succeeded or failed, which gives a queued one its turn.
    pub(super) fn end_dial(&mut self, peer: PeerId, now: Time) {
        if let Some(known) = self.known.get_mut(&peer) {
            (known.dialed_at, self.dequeue_at) = (None, now);
        }
    }

    /// Returns how long a dial counts as in progress, judging by the nearest linked peer.
    fn dial_time(&self) -> Duration {
        let routes = self.routes.values().filter_map(|id| self.links.get(id));
        // A new link has no estimate yet, and neither has one within a LAN.
        let times = routes.map(|it| it.round_trip.get());
        let nearest = times.filter(|it| !it.is_zero()).min().unwrap_or_default();
        (nearest * DIAL_ROUND_TRIPS).clamp(LEAST_DIAL_TIME, HANDSHAKE_TIMEOUT)
    }
}
