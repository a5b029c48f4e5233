//! The choice of the peers to dial now, by the [`Need`] of the groups.
//!
//! A connection costs about 15 kB each way. If all members of a large group connect to a joiner on
//! a thin link at once, no handshake ends before its timeout, and the retries keep the link full.
//! Three rules therefore slow down every dial on which no quorum depends:
//!
//! - A peer has only [`PACED_DIALS`] of them in progress, so they follow the rate of its link.
//!   A dial to a peer that runs on this machine is in progress until that peer answers. If more
//!   dials began whenever some were slow, a hundred local peers would never settle.
//! - A peer waits before a dial that the other side is expected to make.
//! - The backoff for such a dial is a quarter of the absence, and all peers that have long been
//!   absent share one backoff. A hundred dead peers then cost as much as one.

use std::time::Duration;

use super::{FIRST_BACKOFF, HANDSHAKE_TIMEOUT, Links, MAX_BACKOFF};
use crate::{
    group::links::Need,
    id::PeerId,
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

/// The shortest wait of a rare dial per known peer: the learners' turns at a new leader.
const RARE_WAIT_PER_PEER: Duration = Duration::from_millis(20);

/// The shortest wait of a rare dial, in which a learner learns of its new leader.
const RARE_WAIT: Duration = Duration::from_millis(500);

/// The shortest wait of a late dial per known peer: one handshake at 256 kbit/s beside a restore.
const LATE_WAIT_PER_PEER: Duration = Duration::from_secs(2);

/// The wait per known peer after a timeout on this machine: about ten times a handshake's work.
const OVERLOAD_WAIT_PER_PEER: Duration = Duration::from_millis(100);

/// The longest backoff, and half of the longest wait.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// The absence from which a peer shares its backoff with the other absent peers.
const LONG_ABSENCE: Duration = Duration::from_secs(15);

/// A peer that can be dialed.
#[derive(Clone, Hash, Debug)]
pub(super) struct Known {
    pub(super) need: Need,
    /// The number of peers that were known before this one. It orders the first dials.
    position: usize,
    /// The start of the dial in progress.
    dialed_at: Option<Time>,
    /// The end of the short backoff, which applies to every need.
    pub(super) dial_at: Time,
    pub(super) pause: Duration,
    /// The end of the wait or of the long backoff, which apply up to [`Need::Rare`].
    waits_until: Time,
    /// Since when the peer has had no link, if it had one or was dialed.
    absent_since: Option<Time>,
    /// Whether the dial is due, and waits for others to end.
    pub(super) is_queued: bool,
    /// Whether the last link was closed as idle. Only a higher need dials the peer again.
    pub(super) is_released: bool,
    /// Whether the peer has sent a `Hello`, or a dial has failed, since its address became known.
    pub(super) answered: bool,
    /// Whether the peer is known to be running on this machine.
    is_running: bool,
}

impl Known {
    pub(super) fn new(dial_at: Time, position: usize, answered: bool) -> Self {
        Self {
            need: Need::None,
            dialed_at: None,
            position,
            dial_at,
            pause: FIRST_BACKOFF,
            waits_until: Time(0),
            absent_since: None,
            is_queued: false,
            is_released: false,
            answered,
            is_running: false,
        }
    }

    /// Returns when the peer is to be dialed if it has no link.
    pub(super) fn due_at(&self) -> Time {
        match self.need {
            _ if self.dialed_at.is_some() || self.is_released => Time::NEVER,
            Need::None => Time::NEVER,
            Need::Late | Need::Rare => self.dial_at.max(self.waits_until),
            Need::Soon | Need::Now => self.dial_at,
        }
    }

    fn absence(&self, now: Time) -> Duration {
        self.absent_since
            .map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Ends the long backoff, because the peer has a link, has new addresses or has been seen.
    pub(super) fn end_absence(&mut self) {
        if self.absent_since.take().is_some() {
            self.waits_until = Time(0);
        }
    }
}

impl Links {
    /// Sets the need of each known peer. A need that rises ends the long backoff.
    pub(crate) fn set_needs(
        &mut self,
        now: Time,
        need_of: impl Fn(PeerId) -> Need,
        random: &mut Random,
    ) {
        let count = self.known.len();
        for (peer, known) in &mut self.known {
            let before = std::mem::replace(&mut known.need, need_of(*peer));
            // A joiner that has found its leader would otherwise go on to dial all other peers.
            let has_become_late =
                known.need == Need::Late && before > Need::Late && count > FEW_PEERS;
            if known.need <= before && !has_become_late {
                continue;
            }
            let wait = match known.need {
                _ if count <= FEW_PEERS => Duration::ZERO,
                Need::Late => (LATE_WAIT_PER_PEER * count as u32).min(WAIT_LIMIT),
                Need::Rare => RARE_WAIT + RARE_WAIT_PER_PEER * count as u32,
                _ => Duration::ZERO,
            };
            known.waits_until = match wait.is_zero() {
                true => Time(0),
                false => now.after(draw(wait * 2, random)),
            };
            if !has_become_late {
                known.absent_since = None;
                known.is_released = false;
            }
        }
        self.refresh();
    }

    /// Ends the wait for the other side's dial. Nobody knows of a joiner before its first link.
    pub(super) fn skip_dial_delay(&mut self, now: Time) {
        for known in self.known.values_mut().filter(|known| !known.answered) {
            known.dial_at = known.dial_at.min(now);
        }
    }

    /// Returns the peers to dial now, and postpones the others that are due.
    pub(crate) fn due(&mut self, now: Time) -> Vec<PeerId> {
        let (linked, dial_time) = (self.linked(), self.dial_time());
        let has_many = self.known.len() > FEW_PEERS;
        let is_paced = |known: &Known| has_many && known.need != Need::Now;
        let dials = self.known.values().filter(|it| is_paced(it));
        let time_for = |known: &Known| {
            if known.is_running {
                HANDSHAKE_TIMEOUT
            } else {
                dial_time
            }
        };
        let ends = dials.filter_map(|known| Some(known.dialed_at?.after(time_for(known))));
        let ends = ends.chain(self.local_handshake_ends());
        let mut ends = Vec::from_iter(ends.filter(|end| *end > now));
        let waiting = self.known.iter_mut();
        let waiting = waiting.filter(|(peer, it)| it.due_at() <= now && !linked.contains(peer));
        let mut waiting = Vec::from_iter(waiting);
        // Dead peers must not keep the turn from a peer that has waited longer.
        waiting.sort_by_key(|(_, known)| {
            let retry_at = known.answered.then_some(known.dial_at);
            (known.need < Need::Soon, retry_at, known.position)
        });
        let mut due = Vec::new();
        for (peer, known) in waiting {
            let absence = known.absence(now);
            let is_long_absent = known.need <= Need::Rare && absence >= LONG_ABSENCE;
            if is_long_absent && now < self.shared_backoff {
                (known.waits_until, known.is_queued) = (self.shared_backoff, false);
                continue;
            }
            known.is_queued = is_paced(known) && ends.len() >= PACED_DIALS;
            if known.is_queued {
                continue;
            }
            if is_long_absent {
                self.shared_backoff = now.after(long_backoff(absence));
            }
            ends.extend(is_paced(known).then(|| now.after(time_for(known))));
            known.dialed_at = Some(now);
            due.push(*peer);
        }
        self.dequeue_at = ends.into_iter().min().unwrap_or(now);
        self.refresh();
        due
    }

    pub(crate) fn note_running(&mut self, peer: PeerId) {
        if let Some(known) = self.known.get_mut(&peer) {
            known.is_running = true;
        }
    }

    /// Returns the timeouts of the dialed links to running peers that have sent no `Hello`.
    fn local_handshake_ends(&self) -> impl Iterator<Item = Time> {
        let is_running = |peer| self.known.get(peer).is_some_and(|known| known.is_running);
        self.links
            .values()
            .filter(move |link| {
                link.tls.dialed && link.incarnation.is_none() && is_running(&link.peer)
            })
            .map(|link| link.up_at.after(HANDSHAKE_TIMEOUT))
    }

    /// Gives a queued dial its turn, if it may have waited for a handshake with `peer`.
    pub(super) fn end_handshake(&mut self, peer: PeerId) {
        if self.known.get(&peer).is_some_and(|known| known.is_running) {
            self.dequeue_at = Time(0);
        }
    }

    /// Records that a dial has succeeded or failed, which gives a queued one its turn.
    pub(super) fn end_dial(&mut self, peer: PeerId, now: Time) {
        if let Some(known) = self.known.get_mut(&peer) {
            (known.dialed_at, self.dequeue_at) = (None, now);
        }
    }

    /// Schedules another attempt after a failed dial.
    ///
    /// The short backoff counts from the start of that dial. A dial that timed out is thus repeated
    /// at once, and a network that returns never waits for a backoff. There are two exceptions:
    ///
    /// - A peer with leaders leaves the hurry to a long absent peer, which dials when it returns.
    /// - No network fails within one machine, so there a timeout among many peers means overload.
    pub(crate) fn dial_failed(&mut self, peer: PeerId, now: Time, random: &mut Random) {
        let began = self.known.get(&peer).and_then(|known| known.dialed_at);
        self.end_dial(peer, now);
        self.dial_later(peer, now, MAX_BACKOFF, random);
        let others = self.known.len().saturating_sub(FEW_PEERS) as u32;
        if let (Some(known), Some(began)) = (self.known.get_mut(&peer), began) {
            if !self.has_leaders || known.absence(now) < LONG_ABSENCE {
                known.dial_at = began.after(known.dial_at.since(now)).max(now);
            }
            if known.is_running && others > 0 && now.since(began) >= MAX_BACKOFF {
                known.dial_at = now.after(draw(OVERLOAD_WAIT_PER_PEER * others, random));
            }
        }
        self.refresh();
    }

    /// Starts both backoffs. The short one doubles up to `most`.
    pub(super) fn dial_later(
        &mut self,
        peer: PeerId,
        now: Time,
        most: Duration,
        random: &mut Random,
    ) {
        if let Some(known) = self.known.get_mut(&peer) {
            let absence = now.since(*known.absent_since.get_or_insert(now));
            known.answered = true;
            known.dial_at = now.after(draw(known.pause, random));
            known.waits_until = now.after(long_backoff(absence));
            known.pause = (known.pause * 2).min(most);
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

fn long_backoff(absence: Duration) -> Duration {
    (absence / 4).min(WAIT_LIMIT)
}

/// Draws a time between half of `most` and `most`.
fn draw(most: Duration, random: &mut Random) -> Duration {
    let nanos = u64::try_from(most.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(random.between(Purpose::Dial, nanos / 2, nanos))
}
