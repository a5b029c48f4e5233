//! The difference between this peer's wall clock and its leader's, which only causes a warning.
//!
//! A few more wrong clocks would change when tokens expire. The leader stamps registrations, keyed
//! commands, access edits and markers, so the comparison needs no message of its own.

use std::sync::Mutex;

use chrono::{DateTime, TimeDelta, Utc};
use quorate_core::{Body, Entry, StateOp, Term, Wall};
use quorate_env::unstable::Locked as _;
use tokio::time::Instant;

use super::access::Confirmation;
use crate::{
    base::clock::today,
    limits::{CLOCK_SKEW, TOKEN_CONTACT},
};

/// The leader's time in its latest stamp and when that was applied, if the clocks differed.
#[derive(Debug, Default)]
pub(crate) struct LeaderClock(Mutex<Option<(DateTime<Utc>, Instant)>>);

impl LeaderClock {
    /// Takes the last stamp in `op` of the leader of `term`. Skips it without a recent
    /// confirmation, because the stamp may then be old.
    pub(crate) fn observe(&self, op: &StateOp, term: Term, confirmed: Option<Confirmation>) {
        let StateOp::Apply { entries, .. } = op else {
            return;
        };
        let mut current = entries.iter().rev().take_while(|it| it.term == term);
        let is_recent = |_: &Wall| confirmed.is_none_or(|it| it.age() < TOKEN_CONTACT);
        let stamp = current.find_map(stamp).filter(is_recent);
        if let Some(leader) = stamp.and_then(|it| DateTime::from_timestamp_millis(it.0 as i64)) {
            let sample = large(today() - leader).map(|_| (leader, Instant::now()));
            *self.0.locked() = sample;
        }
    }

    /// Returns how far this peer is ahead. A correction of its own clock counts at once.
    pub(crate) fn skew(&self) -> Option<TimeDelta> {
        let (leader, at) = (*self.0.locked())?;
        large(today() - leader - TimeDelta::from_std(at.elapsed()).ok()?)
    }
}

fn stamp(entry: &Entry) -> Option<Wall> {
    match &entry.body {
        Body::Named(command) => Some(command.at),
        Body::Register { at } => Some(*at),
        Body::Marker(marker) => Some(marker.requested_at),
        _ => None,
    }
}

fn large(skew: TimeDelta) -> Option<TimeDelta> {
    (skew.num_seconds().unsigned_abs() >= CLOCK_SKEW.as_secs()).then_some(skew)
}

#[cfg(test)]
mod tests {
    use quorate_core::{Cursor, Index};

    use super::*;

    #[test]
    fn the_latest_stamp_of_the_current_leader_decides() {
        let clock = LeaderClock::default();
        let hours_ahead = |term, hours| {
            let at = Wall((today() - TimeDelta::hours(hours)).timestamp_millis() as u64);
            let entry = |body| Entry { term, body };
            let op = StateOp::Apply {
                first: Cursor::new(term, Index(1)),
                entries: vec![entry(Body::Register { at }), entry(Body::Noop)].into(),
                outcomes: false,
            };
            clock.observe(&op, Term(2), None);
            let skew = clock.skew()?;
            Some((skew.num_minutes() as f64 / 60.0).round())
        };
        assert_eq!(hours_ahead(Term(1), 3), None);
        assert_eq!(hours_ahead(Term(2), 3), Some(3.0));
        assert_eq!(hours_ahead(Term(2), -2), Some(-2.0));
        assert_eq!(hours_ahead(Term(2), 0), None);
    }
}
