//! [`Contacts`]: when to join the overlay through which peer, sans-IO.
//!
//! HyParView never merges two overlays by itself. So a peer keeps joining through *candidates*:
//! the peers that it knows of, but does not hear from through gossip. A join evicts neighbors
//! elsewhere, so joins are rate-limited, and the backoff grows with the time that a candidate has
//! been missing. A partition therefore heals within a quarter of its duration.
//!
//! Candidates that the catalog has lost, or that have long been missing, share one backoff, so a
//! hundred dead peers cost as much as one. It grows from the last loss of a neighbor, because that
//! is how a partition begins. News of a peer from discovery, or a new own address, ends it.
//!
//! The peers of an overlay share one rate of joins. Under overload, all of them miss the same
//! records, and a rate per peer would let their handshakes sustain that overload.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::PeerId;
use tokio::time::Instant;

use crate::limits::{CATALOG_TICK, JOIN_BACKOFF, JOINS_PER_TICK};

/// The size up to which an overlay's joins are too few to need a shared rate.
const SMALL_OVERLAY: usize = 4;

/// The mean time between two joins of a larger overlay, by any of its peers.
const OVERLAY_INTERVAL: Duration = Duration::from_millis(500);

/// The time after which a missing candidate shares its backoff.
const LONG_ABSENCE: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(super) struct Contacts {
    attempts: BTreeMap<PeerId, Attempt>,
    /// The start of the current rate-limit window, and the joins in it.
    window: (Instant, usize),
    /// The candidates whose records are overdue or have expired.
    pub(super) lost: BTreeSet<PeerId>,
    /// The candidates of which there has been news since the last selection.
    fresh: BTreeSet<PeerId>,
    neighbor_lost_at: Instant,
    shared_backoff: Instant,
}

#[derive(Debug)]
struct Attempt {
    since: Instant,
    due: Instant,
    count: u32,
    /// Whether news of the peer has begun these attempts.
    is_fresh: bool,
}

impl Contacts {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            attempts: BTreeMap::new(),
            window: (now, 0),
            lost: BTreeSet::new(),
            fresh: BTreeSet::new(),
            neighbor_lost_at: now,
            shared_backoff: now,
        }
    }

    /// Ends the backoff of `peers`, of which discovery has news.
    pub(super) fn reset(&mut self, peers: BTreeSet<PeerId>) {
        self.attempts.retain(|peer, _| !peers.contains(peer));
        self.fresh = peers;
    }

    /// Returns true if `peer` has long been a candidate.
    pub(super) fn is_long_missing(&self, peer: PeerId, now: Instant) -> bool {
        (self.attempts.get(&peer)).is_some_and(|it| now >= it.since + LONG_ABSENCE)
    }

    /// Starts the shared backoff anew.
    pub(super) fn restart_shared_backoff(&mut self, now: Instant) {
        (self.neighbor_lost_at, self.shared_backoff) = (now, now);
    }

    /// Returns true if the shared backoff has ended, and then starts the next one.
    pub(super) fn take_shared_turn(&mut self, now: Instant) -> bool {
        let is_due = self.shared_backoff <= now;
        if is_due {
            // This peer has a neighbor, which dials too.
            self.shared_backoff = now + backoff(now - self.neighbor_lost_at) * 2;
        }
        is_due
    }

    /// Returns the candidates to join through now. `reached` is the number of other peers in this
    /// peer's overlay, and `pending` the number of dials that wait for an answer.
    pub(super) fn select(
        &mut self,
        candidates: &BTreeSet<PeerId>,
        reached: usize,
        pending: usize,
        now: Instant,
        mut random: impl FnMut() -> u64,
    ) -> Vec<PeerId> {
        self.attempts.retain(|peer, _| candidates.contains(peer));
        let others = reached.saturating_sub(SMALL_OVERLAY) as u32;
        let interval = (CATALOG_TICK + OVERLAY_INTERVAL * others).min(JOIN_BACKOFF);
        for peer in candidates {
            self.attempts.entry(*peer).or_insert_with(|| {
                // All peers discover a new one at the same moment, and usually its record arrives
                // before any has to dial it.
                let delay = match reached {
                    0 => Duration::ZERO,
                    _ => CATALOG_TICK + interval * (random() % 1_000) as u32 / 1_000,
                };
                Attempt {
                    since: now,
                    due: now + delay,
                    count: 0,
                    is_fresh: self.fresh.contains(peer),
                }
            });
        }
        self.fresh.clear();
        if self.window.1 == 0 || now >= self.window.0 + interval {
            self.window = (now, 0);
        }
        let due = self.attempts.iter_mut().filter(|(_, it)| it.due <= now);
        let shares_backoff = |peer: &PeerId, it: &Attempt| {
            let is_lost = self.lost.contains(peer) && !it.is_fresh;
            reached > 0 && (is_lost || now >= it.since + LONG_ABSENCE)
        };
        let (sharing, mut due): (Vec<_>, Vec<_>) = due.partition(|it| shares_backoff(it.0, it.1));
        // New candidates go first, so that many dead ones do not delay a live one.
        due.sort_by_cached_key(|(_, attempt)| (attempt.count, random()));
        // A candidate's share of the turns falls with its absence.
        let absence = |it: &Attempt| (now - it.since).as_millis().max(1);
        let overdue = |it: &Attempt| (now - it.due).as_millis() * 1_000 / absence(it);
        let next = sharing.into_iter().max_by_key(|(_, it)| overdue(it));
        let next = next.filter(|_| self.shared_backoff <= now);
        let shared_turn = next.as_ref().map(|it| *it.0);
        due.extend(next);
        let most = if others == 0 { JOINS_PER_TICK } else { 1 };
        due.truncate(most.saturating_sub(self.window.1));
        due.truncate(JOINS_PER_TICK.saturating_sub(pending));
        self.window.1 += due.len();
        let start = |(peer, attempt): (&PeerId, &mut Attempt)| {
            attempt.due = now + backoff(now - attempt.since);
            attempt.count = attempt.count.saturating_add(1);
            *peer
        };
        let selected = Vec::from_iter(due.into_iter().map(start));
        if shared_turn.is_some_and(|peer| selected.contains(&peer)) {
            self.take_shared_turn(now);
        }
        selected
    }
}

fn backoff(absence: Duration) -> Duration {
    (absence / 4).clamp(CATALOG_TICK, JOIN_BACKOFF)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(numbers: impl IntoIterator<Item = u8>) -> BTreeSet<PeerId> {
        numbers.into_iter().map(|n| PeerId([n; 32])).collect()
    }

    #[test]
    fn joins_are_rate_limited_and_a_new_candidate_goes_first() {
        let now = Instant::now();
        let mut contacts = Contacts::new(now);
        assert_eq!(contacts.select(&peers(0..3), 0, 0, now, || 0).len(), 3);
        assert_eq!(contacts.select(&peers(0..4), 0, 0, now, || 0), []);
        let later = contacts.select(&peers(0..4), 0, 0, now + CATALOG_TICK, || 0);
        assert_eq!((later.len(), later[0]), (JOINS_PER_TICK, PeerId([3; 32])));
        let busy = contacts.select(&peers(0..4), 0, 2, now + CATALOG_TICK * 2, || 0);
        assert_eq!(busy.len(), 1);
    }

    #[test]
    fn a_peer_in_an_overlay_waits_for_a_new_peer_to_join_by_itself() {
        let now = Instant::now();
        let mut contacts = Contacts::new(now);
        let mut select = |after| contacts.select(&peers([1]), 14, 0, now + after, || 500);
        assert_eq!(select(Duration::ZERO), []);
        assert_eq!(select(Duration::from_secs(2)), []);
        assert_eq!(select(Duration::from_secs(3)).len(), 1);
    }

    #[test]
    fn the_joins_of_an_overlay_do_not_grow_with_its_size() {
        for size in [12, 25, 50] {
            let start = Instant::now();
            let mut contacts = Contacts::new(start);
            // Under overload the candidates change, so none is missing for long.
            let joins = (0..400).map(|tick| {
                let (now, first) = (start + CATALOG_TICK * tick, (tick / 2) as u8);
                contacts
                    .select(&peers(first..first + 20), size, 0, now, || 0)
                    .len()
            });
            let in_100_seconds = joins.sum::<usize>() * size;
            assert!((100..=300).contains(&in_100_seconds), "{in_100_seconds}");
        }
    }

    #[test]
    fn many_dead_candidates_cost_as_much_as_one_until_their_backoff_ends() {
        let start = Instant::now();
        let mut contacts = Contacts::new(start);
        let mut select =
            |tick| contacts.select(&peers(0..100), 4, 0, start + CATALOG_TICK * tick, || 0);
        (0..480).for_each(|tick| drop(select(tick)));
        assert_eq!((480..960).flat_map(select).count(), 2);
        contacts.lost = peers(0..100);
        contacts.reset(peers([7]));
        let ticks = (960..964).map(|tick| start + CATALOG_TICK * tick);
        let mut joins = ticks.flat_map(|now| contacts.select(&peers(0..100), 4, 0, now, || 0));
        assert!(joins.any(|peer| peer.0[0] == 7));
    }

    #[test]
    fn the_backoff_grows_to_its_limit() {
        let start = Instant::now();
        let mut contacts = Contacts::new(start);
        let ticks = (0..4_000).map(|tick| start + CATALOG_TICK * tick);
        let is_due = |now: &Instant| !contacts.select(&peers([1]), 0, 0, *now, || 0).is_empty();
        let attempts: Vec<_> = ticks.filter(is_due).collect();
        let gaps: Vec<_> = attempts.windows(2).map(|it| it[1] - it[0]).collect();
        assert!(gaps.is_sorted());
        assert_eq!(
            (gaps[0], gaps[gaps.len() - 1]),
            (CATALOG_TICK, JOIN_BACKOFF)
        );
    }
}
