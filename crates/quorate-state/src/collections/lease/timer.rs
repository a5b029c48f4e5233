//! [`ExpiryTimer`], the sans-IO source of [`Tick`] commands that the driver and the simulator
//! share.
//!
//! The leader adds time from its own monotonic clock to the lease clock. Every rule here counts
//! less time than has passed and never more, so an expiry can be late but not early.
//!
//! - Elections must not renew leases for ever. A new leader continues from the stored clock. It
//!   ticks soon and then doubles the interval, so about half of even a short term counts.
//! - A stalled former leader must not revoke live leases. A tick is void outside its term, and adds
//!   little more than its planned interval.
//! - Leases must not expire for lack of a quorum. The clock stops while a tick is uncommitted, and
//!   an interval is at most a quarter of the time to the next deadline.

mod planted;

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Bug, Cursor, Planted, Term, Time};

use self::planted::PlantedBugs;
use super::{LeaseOp, Tick, records, tick::Agenda};
use crate::{
    collections::{Command, Op},
    limits::{MAX_TICK_INTERVAL, MIN_TICK_INTERVAL, TICK_RESEND, TICK_TOLERANCE},
    machine::View,
};

/// Decides when the leader proposes a [`Tick`]. Each peer has one for each group of collections.
///
/// The timer proposes nothing while the group has no lease and no key with a TTL.
#[derive(Clone, Default, Debug)]
pub struct ExpiryTimer {
    leader: Option<Leader>,
    bugs: PlantedBugs,
}

/// The timer's state during one term of leadership.
#[derive(Clone, Debug)]
struct Leader {
    term: Term,
    since: Time,
    /// The lease clock as of `counted`.
    clock: Duration,
    /// Time before this instant has been added to `clock` or skipped.
    counted: Time,
    in_flight: Option<InFlight>,
    /// The commit latencies of the last ticks.
    latencies: [Duration; 4],
    /// The agenda, and the cursor of the state that it was read from.
    agenda: (Cursor, Agenda),
    deadline: Option<Time>,
    /// The delay that counts in full, besides the usual commit latency.
    tolerance: Duration,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    tick: Tick,
    sent: Time,
}

impl ExpiryTimer {
    /// Plants a bug for a simulation. Has no effect without the feature `canary`.
    #[must_use]
    pub fn with_planted(mut self, planted: Planted) -> Self {
        self.bugs = PlantedBugs::new(planted);
        self
    }

    /// Returns a command to propose on this peer now, if one is due. Its reply is not needed.
    ///
    /// `leading` is the current term if this peer is the leader, and `state` is the state at
    /// `applied`. Call this method whenever one of them changes, and at [`Self::deadline`].
    /// Costs O(log n).
    pub fn poll(
        &mut self,
        now: Time,
        leading: Option<Term>,
        applied: Cursor,
        state: View<'_>,
    ) -> Option<Bytes> {
        let planted = self.bugs.poll(now, leading, state);
        // Only a state that includes an entry of this term has all ticks of earlier leaders.
        let Some(term) = leading.filter(|term| *term == applied.term) else {
            self.leader = None;
            return planted.map(encode);
        };
        self.leader.take_if(|leader| leader.term != term);
        let leader = self.leader.get_or_insert_with(|| {
            let mut leader = Leader::new(term, now, state);
            leader.counted = self.bugs.counts_from(now, state);
            if self.bugs.has(Bug::ExpiresWithoutQuorum) {
                leader.tolerance = Duration::from_secs(u32::MAX.into());
            }
            leader
        });
        leader.poll(now, applied, state).map(encode)
    }

    /// Returns when [`Self::poll`] is due even if nothing changes.
    pub fn deadline(&self) -> Option<Time> {
        self.leader.as_ref()?.deadline
    }
}

fn encode(tick: Tick) -> Bytes {
    Command::One(Op::Lease(LeaseOp::Tick(tick))).encode()
}

impl Leader {
    fn new(term: Term, now: Time, state: View<'_>) -> Self {
        Self {
            term,
            since: now,
            clock: Duration::from_millis(records::clock(state).now),
            counted: now,
            in_flight: None,
            latencies: [Duration::ZERO; 4],
            agenda: (Cursor::ZERO, Agenda::default()),
            deadline: None,
            tolerance: TICK_TOLERANCE,
        }
    }

    fn poll(&mut self, now: Time, applied: Cursor, state: View<'_>) -> Option<Tick> {
        if let Some(InFlight { tick, sent }) = self.in_flight {
            if records::clock(state).seen < tick.seen.0 {
                // The proposal may have been refused. A duplicate does not advance the clock.
                let due = self.deadline.is_none_or(|deadline| deadline <= now);
                return due.then(|| self.send(tick, now));
            }
            self.committed(sent, now);
        }
        if self.agenda.0 != applied {
            self.agenda = (applied, Agenda::of(state));
        }
        let (agenda, interval) = (self.agenda.1, self.interval());
        let wait = match agenda {
            Agenda { backlog: true, .. } => Some(Duration::ZERO),
            Agenda { pending: true, .. } => Some(MIN_TICK_INTERVAL),
            _ => interval,
        };
        self.deadline = wait.map(|wait| self.counted.after(wait));
        if self.deadline? > now {
            return None;
        }
        if let Some(interval) = interval {
            // A longer time means that this peer was stalled, and could not take keep-alives.
            self.clock += now.since(self.counted).min(interval + self.grace());
        }
        self.counted = now;
        let tick = Tick {
            term: self.term,
            seen: applied.index,
            now: u64::try_from(self.clock.as_millis()).unwrap_or(u64::MAX),
        };
        self.in_flight = Some(InFlight { tick, sent: now });
        Some(self.send(tick, now))
    }

    fn send(&mut self, tick: Tick, now: Time) -> Tick {
        self.deadline = Some(now.after(TICK_RESEND));
        tick
    }

    /// Notes that the tick in flight was applied. Keep-alives could not commit any faster, so an
    /// unusual delay is skipped.
    fn committed(&mut self, sent: Time, now: Time) {
        let latency = now.since(sent);
        self.counted = sent.after(latency.saturating_sub(self.grace()));
        self.latencies.rotate_left(1);
        self.latencies[0] = latency;
        self.in_flight = None;
    }

    /// Returns the longest delay that counts in full. Steady latency counts, or the lease clock of
    /// a group on slow links would run slow.
    fn grace(&self) -> Duration {
        let usual = self.latencies.iter().min().copied().unwrap_or_default();
        self.tolerance + 2 * usual
    }

    /// Returns the time between two ticks, if a timer is running.
    fn interval(&self) -> Option<Duration> {
        let remaining = Duration::from_millis(self.agenda.1.deadline?).saturating_sub(self.clock);
        let interval = (remaining / 4).min(self.counted.since(self.since));
        Some(interval.clamp(MIN_TICK_INTERVAL, MAX_TICK_INTERVAL))
    }
}
