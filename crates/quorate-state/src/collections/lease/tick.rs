//! The [`Tick`] command: it advances the lease clock, starts timers and expires what is due.
//!
//! A tick names no lease. What expires follows from the state at the tick's own log position, so a
//! keep-alive that precedes the tick in the log always counts.

use quorate_core::{Bug, Index, Term};
use serde::{Deserialize, Serialize};

use super::{
    LeaseOutcome, end, expire,
    records::{self, Class, Clock, ItemRecord, LeaseKey, LeaseRecord, Timer},
    release_batch,
};
use crate::{
    limits::EXPIRY_BATCH,
    machine::{ApplyContext, View},
};

/// A reading of the leader's lease clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Tick {
    /// The term of the leader that read the clock.
    pub(super) term: Term,
    /// The last entry that the leader had applied before the reading.
    pub(super) seen: Index,
    /// The reading, in milliseconds.
    pub(super) now: u64,
}

/// The work that waits for a tick.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Agenda {
    /// A tick has work to do even if the clock stands still.
    pub(super) backlog: bool,
    /// A timer waits to be started.
    pub(super) pending: bool,
    /// The earliest deadline of a running timer.
    pub(super) deadline: Option<u64>,
}

impl Agenda {
    /// Reads the agenda of a state; O(log n).
    pub(super) fn of(state: View<'_>) -> Self {
        if records::is_empty(state) {
            return Self::default();
        }
        let clock = records::clock(state);
        let pending = Class::ALL.map(|class| records::pending(state, class).next());
        let pending = pending.into_iter().flatten().map(|(index, _)| index).min();
        let running = Class::ALL.map(|class| records::running(state, class).next());
        let deadline = running.into_iter().flatten().map(|(at, _)| at).min();
        Self {
            backlog: pending.is_some_and(|index| index <= clock.seen)
                || deadline.is_some_and(|deadline| deadline <= clock.now)
                || records::outdated_lease(state).is_some()
                || records::ended_lease(state).is_some(),
            pending: pending.is_some(),
            deadline,
        }
    }
}

pub(super) fn apply(cx: &mut ApplyContext<'_>, tick: Tick) -> LeaseOutcome {
    // A former leader forwards its proposals to its successor, whose clock may be behind its own.
    if tick.term != cx.cursor().term && !cx.planted().has_bug(Bug::StaleLeaderExpires) {
        return LeaseOutcome::Stale;
    }
    let before = records::clock(cx.view());
    let clock = Clock {
        now: before.now.max(tick.now),
        seen: before.seen.max(tick.seen.0),
    };
    records::put_clock(cx, clock);
    for class in Class::ALL {
        start_timers(cx, class, clock);
    }
    end_leases(cx, clock.now);
    for (_, item) in batch(records::running(cx.view(), Class::Item), clock.now) {
        expire(cx, &item);
    }
    if let Some(lease) = records::ended_lease(cx.view()) {
        release_batch(cx, lease);
    }
    LeaseOutcome::Ticked
}

/// Returns the first batch of timers whose index or deadline is at most `last`.
fn batch<'a>(timers: impl Iterator<Item = (u64, &'a [u8])>, last: u64) -> Vec<(u64, Vec<u8>)> {
    let due = timers.take_while(|(at, _)| *at <= last).take(EXPIRY_BATCH);
    due.map(|(at, target)| (at, target.to_vec())).collect()
}

/// Starts the timers that were requested before the leader read its clock.
fn start_timers(cx: &mut ApplyContext<'_>, class: Class, clock: Clock) {
    // The reading was rounded down, which the extra millisecond makes up for.
    let running = |ttl: u64| Timer::Running {
        deadline: clock.now.saturating_add(ttl + 1),
    };
    for (index, target) in batch(records::pending(cx.view(), class), clock.seen) {
        records::remove_timer(cx, class, Timer::Pending { index }, &target);
        match class {
            Class::Lease => {
                if let Some(lease) = LeaseKey::decode(&target)
                    && let Some(LeaseRecord { ttl, .. }) = records::lease(cx.view(), lease)
                {
                    let timer = running(ttl);
                    records::put_lease(cx, lease, LeaseRecord { ttl, timer });
                }
            }
            Class::Item => {
                if let Some(ItemRecord::Ttl { ttl, .. }) = records::item(cx.view(), &target) {
                    let timer = running(ttl);
                    records::put_item(cx, &target, ItemRecord::Ttl { ttl, timer });
                }
            }
        }
    }
}

/// Ends the leases of earlier histories and the expired ones, until a batch of work is done.
fn end_leases(cx: &mut ApplyContext<'_>, now: u64) {
    let mut work = 0;
    while work < EXPIRY_BATCH {
        let state = cx.view();
        let lease = records::outdated_lease(state).or_else(|| {
            let (deadline, lease) = records::running(state, Class::Lease).next()?;
            LeaseKey::decode(lease).filter(|_| deadline <= now)
        });
        let Some(released) = lease.and_then(|lease| end(cx, lease)) else {
            return;
        };
        work += 1 + released;
    }
}
