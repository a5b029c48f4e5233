//! [`Schedule`], the times at which one socket sends. Section numbers are those of RFC 6762.
//!
//! The pause between queries stops growing at [`LAN_QUERY_INTERVAL`], although 5.2 lets it grow to
//! an hour. Otherwise two peers would need as long to meet after an outage as it has lasted.

use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use tokio::time::Instant;

use crate::limits::{LAN_MIN_INTERVAL, LAN_MULTICAST_INTERVAL, LAN_QUERY_INTERVAL};

/// The time that a querier gets to send further known answers (7.2), less the usual delay.
const TRUNCATED_DELAY: Duration = Duration::from_millis(380);

pub(super) struct Schedule {
    responses: Timer,
    /// Whether the next response is the first of the two announcements of 8.3.
    repeats: bool,
    queries: Timer,
    backoff: Duration,
    unicast_after: Instant,
}

/// A timer that fires at most once per [`LAN_MULTICAST_INTERVAL`].
struct Timer {
    due: Option<Instant>,
    not_before: Instant,
}

impl Schedule {
    /// Returns a schedule in which nothing is due.
    pub(super) fn new(now: Instant) -> Self {
        let timer = || Timer {
            due: None,
            not_before: now,
        };
        Self {
            responses: timer(),
            repeats: false,
            queries: timer(),
            backoff: LAN_MULTICAST_INTERVAL,
            unicast_after: now,
        }
    }

    /// Announces new records, and begins a new series of queries.
    pub(super) fn restart(&mut self, now: Instant) {
        let at = now + jitter();
        self.responses.request(at);
        self.queries.request(at);
        (self.repeats, self.backoff) = (true, LAN_MULTICAST_INTERVAL);
    }

    /// Schedules the response to a query. A response that would come too early is postponed and not
    /// dropped, because its querier may have just started.
    pub(super) fn respond(&mut self, is_truncated: bool, now: Instant) {
        let delay = TRUNCATED_DELAY * u32::from(is_truncated) + jitter();
        self.responses.request(now + delay);
    }

    /// Lets another peer's query stand in for this peer's periodic one (7.3).
    pub(super) fn note_query(&mut self, now: Instant) {
        if self.backoff == LAN_QUERY_INTERVAL {
            self.queries.not_before = now + LAN_MULTICAST_INTERVAL;
            self.queries.due = Some(now + LAN_QUERY_INTERVAL + jitter());
        }
    }

    /// Schedules a query for a record that is about to expire (5.2).
    pub(super) fn refresh(&mut self, now: Instant) {
        self.queries.request(now + jitter());
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.responses.due.into_iter().chain(self.queries.due).min()
    }

    /// Returns true if a response must be sent now.
    pub(super) fn take_response(&mut self, now: Instant) -> bool {
        let is_due = self.responses.take(now);
        if is_due && std::mem::take(&mut self.repeats) {
            self.responses.request(now);
        }
        is_due
    }

    /// Returns true if a query must be sent now.
    pub(super) fn take_query(&mut self, now: Instant) -> bool {
        let is_due = self.queries.take(now);
        if is_due {
            self.queries.request(now + self.backoff + jitter());
            self.backoff = (self.backoff * 2).min(LAN_QUERY_INTERVAL);
        }
        is_due
    }

    /// Returns true if a unicast response may be sent now.
    pub(super) fn take_unicast(&mut self, now: Instant) -> bool {
        let is_allowed = now >= self.unicast_after;
        if is_allowed {
            self.unicast_after = now + LAN_MIN_INTERVAL;
        }
        is_allowed
    }
}

impl Timer {
    fn request(&mut self, at: Instant) {
        let at = self.due.map_or(at, |due| due.min(at));
        self.due = Some(at.max(self.not_before));
    }

    fn take(&mut self, now: Instant) -> bool {
        let is_due = self.due.take_if(|due| *due <= now).is_some();
        if is_due {
            self.not_before = now + LAN_MULTICAST_INTERVAL;
        }
        is_due
    }
}

/// Returns 20 to 120 ms, the delay that keeps peers from sending all at once (5.2 and 6).
fn jitter() -> Duration {
    Duration::from_millis(20 + RandomState::new().hash_one(()) % 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a new schedule for a minute, and returns the times of its responses and queries.
    fn run(mut disturb: impl FnMut(&mut Schedule, Instant)) -> (Vec<Instant>, Vec<Instant>) {
        let start = Instant::now();
        let (mut schedule, mut responses, mut queries) = (Schedule::new(start), vec![], vec![]);
        schedule.restart(start);
        for now in (0..6_000).map(|tick| start + Duration::from_millis(10) * tick) {
            disturb(&mut schedule, now);
            responses.extend(schedule.take_response(now).then_some(now));
            queries.extend(schedule.take_query(now).then_some(now));
        }
        (responses, queries)
    }

    fn gaps(times: &[Instant]) -> Vec<u64> {
        let pairs = times.windows(2);
        pairs.map(|pair| (pair[1] - pair[0]).as_secs()).collect()
    }

    #[test]
    fn an_undisturbed_peer_announces_twice_and_backs_off_its_queries() {
        let (responses, queries) = run(|_, _| {});
        assert_eq!(gaps(&responses), [1]);
        assert_eq!(gaps(&queries), [1, 2, 4, 8, 12, 12, 12]);
    }

    #[test]
    fn nothing_causes_more_than_one_response_and_one_query_per_second() {
        let (responses, queries) = run(|schedule, now| {
            schedule.respond(false, now);
            schedule.refresh(now);
            schedule.restart(now);
        });
        assert_eq!(gaps(&responses), [1; 59]);
        assert_eq!(gaps(&queries), [1; 59]);
    }

    #[test]
    fn the_queries_of_others_replace_the_periodic_ones() {
        let (_, queries) = run(Schedule::note_query);
        assert_eq!(gaps(&queries), [1, 2, 4]);
    }
}
