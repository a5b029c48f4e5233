//! The expiry timer's planted bugs, with which the simulator proves its checks of leases.
//!
//! Without the feature `canary` no bug is planted, and these methods do nothing.

use std::time::Duration;

use quorate_core::{Bug, Index, Planted, Term, Time};

use crate::{
    collections::lease::{
        self, Tick,
        records::{self, Class},
    },
    machine::View,
};

#[derive(Clone, Default, Debug)]
pub(super) struct PlantedBugs {
    planted: Planted,
    /// The last tick that this peer has applied, and when it did.
    last_tick: Option<(u64, Time)>,
    /// The term in which this peer last led, and when a lease would have expired in that term.
    overdue: Option<(Term, Time)>,
}

impl PlantedBugs {
    pub(super) fn new(planted: Planted) -> Self {
        Self {
            planted,
            ..Self::default()
        }
    }

    pub(super) fn has(&self, bug: Bug) -> bool {
        self.planted.has_bug(bug)
    }

    /// Observes the state. Returns the tick of a former leader that acts on an old deadline.
    pub(super) fn poll(
        &mut self,
        now: Time,
        leading: Option<Term>,
        state: View<'_>,
    ) -> Option<Tick> {
        if self.has(Bug::ExpiresWithoutQuorum) {
            let seen = records::clock(state).seen;
            self.last_tick.take_if(|(last, _)| *last != seen);
            self.last_tick.get_or_insert((seen, now));
        }
        if !self.has(Bug::StaleLeaderExpires) {
            return None;
        }
        let (deadline, _) = records::running(state, Class::Lease).next()?;
        if let Some(term) = leading {
            let remaining = deadline.saturating_sub(records::clock(state).now);
            self.overdue = Some((term, now.after(Duration::from_millis(remaining))));
            return None;
        }
        let (term, _) = self.overdue.take_if(|(_, due)| *due <= now)?;
        Some(Tick {
            term,
            seen: Index(0),
            now: deadline,
        })
    }

    /// Returns the instant from which a leader that starts `now` counts time.
    pub(super) fn counts_from(&self, now: Time, state: View<'_>) -> Time {
        if self.has(Bug::ElectionRenewsLeases) {
            let used = lease::list(state).map(|lease| lease.ttl - lease.remaining);
            return now.after(used.max().unwrap_or_default());
        }
        self.last_tick.map_or(now, |(_, applied)| applied)
    }
}
