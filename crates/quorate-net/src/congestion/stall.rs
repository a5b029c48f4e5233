//! Probes of a link whose packets are not acknowledged, so that it resumes soon after an outage.
//!
//! A sender with a full window sends nothing but QUIC's own probes, not even acks. Their interval
//! grows with the outage, to about 4 s after 12 s, and a link often reaches its idle timeout in
//! that time although the network is back. The transport therefore sends one more packet on a
//! *stalled* link every [`PROBE_INTERVAL`]. Its ack makes QUIC repeat everything that was lost.
//!
//! iroh offers neither a ping nor a limit for the probe timeout. A probe is therefore whatever the
//! link has queued, or else a flow control update, and the controller lets it pass a full window.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use iroh::endpoint::{Connection, PathId, VarInt};

use super::{Cubic, round_trip::RoundTrip};

/// The time between two probes of a link, unless its round trip is longer.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The time between two searches for stalled links while there is none. In the first seconds of an
/// outage, QUIC's own probes are about as frequent.
pub(crate) const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The probes per [`PROBE_INTERVAL`] over all links: at most a third of a 256 kbit/s uplink.
const PROBES: usize = 2;

/// The least time without an ack after which a link is stalled.
const STALL_TIME: Duration = Duration::from_millis(500);

/// The round trips without an ack after which a link is stalled. A probe postpones QUIC's own
/// probes, which must come first: they are small enough for a path whose MTU has shrunk.
const STALL_ROUND_TRIPS: u32 = 8;

/// A controller's record of its unacknowledged packets.
#[derive(Clone, Debug)]
pub(super) struct Stall {
    /// Since when packets have been in flight without any ack.
    waiting_since: Option<Instant>,
    last_sent: Instant,
    round_trip: RoundTrip,
    /// Shared with the copies of the controller, because a connection hands out only copies.
    is_probe_allowed: Arc<AtomicBool>,
}

impl Stall {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            waiting_since: None,
            last_sent: now,
            round_trip: RoundTrip::default(),
            is_probe_allowed: Arc::default(),
        }
    }

    /// Records a packet that needs an ack.
    pub(super) fn on_sent(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
        self.last_sent = now;
        self.is_probe_allowed.store(false, Ordering::Relaxed);
    }

    pub(super) fn on_ack(&mut self, sent: Instant) {
        self.round_trip.on_ack(sent);
    }

    /// Returns true if these acks have ended a stall.
    pub(super) fn on_end_acks(&mut self, now: Instant, in_flight: u64) -> bool {
        let round_trip = self.round_trip.get();
        let ends_stall = round_trip.is_some_and(|time| self.is_stalled(now, time));
        self.round_trip.on_end_acks(now, ends_stall);
        self.waiting_since = (in_flight > 0).then_some(now);
        ends_stall
    }

    pub(super) fn allow_probe(&self) {
        self.is_probe_allowed.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_probe_allowed(&self) -> bool {
        self.is_probe_allowed.load(Ordering::Relaxed)
    }

    /// Corrects QUIC's estimate, which is otherwise the better one: it excludes the delay of acks.
    fn correct(&self, estimate: Duration) -> Duration {
        self.round_trip
            .get()
            .map_or(estimate, |own| own.min(estimate))
    }

    fn is_stalled(&self, now: Instant, round_trip: Duration) -> bool {
        let limit = STALL_TIME.max(round_trip * STALL_ROUND_TRIPS);
        (self.waiting_since).is_some_and(|since| now.saturating_duration_since(since) >= limit)
    }

    /// Half an interval suffices, because the last probe left a little after the last search.
    fn is_probe_due(&self, now: Instant, round_trip: Duration) -> bool {
        now.saturating_duration_since(self.last_sent) >= round_trip.max(PROBE_INTERVAL / 2)
    }
}

/// Probes the stalled ones among `connections` that have waited longest. Returns false if none is
/// stalled. Every connection must have the receive window `window`.
pub(crate) fn probe(connections: &[Connection], window: u32) -> bool {
    let now = Instant::now();
    let (mut is_any_stalled, mut due) = (false, Vec::new());
    for connection in connections {
        let Some((stall, round_trip)) = state_of(connection) else {
            continue;
        };
        if stall.is_stalled(now, round_trip) {
            is_any_stalled = true;
            due.extend(
                stall
                    .is_probe_due(now, round_trip)
                    .then_some((connection, stall)),
            );
        }
    }
    due.sort_by_key(|(_, stall)| stall.last_sent);
    for (connection, stall) in due.into_iter().take(PROBES) {
        stall.allow_probe();
        ping(connection, window);
    }
    is_any_stalled
}

/// Queues a frame that needs an ack: the announcement that the receive window, `window`, has grown.
pub(crate) fn ping(connection: &Connection, window: u32) {
    connection.set_receive_window(VarInt::from_u32(window.saturating_sub(1)));
    connection.set_receive_window(VarInt::from_u32(window));
}

/// Removes the effect of stalls from QUIC's `estimate` of a path's round trip.
pub(crate) fn round_trip(connection: &Connection, path: PathId, estimate: Duration) -> Duration {
    record_of(connection, path).map_or(estimate, |stall| stall.correct(estimate))
}

fn record_of(connection: &Connection, path: PathId) -> Option<Stall> {
    let controller = connection.congestion_state(path)?.into_any();
    Some(controller.downcast::<Cubic>().ok()?.stall)
}

/// Returns the record and the round trip of the path in use, unless it has another controller.
fn state_of(connection: &Connection) -> Option<(Stall, Duration)> {
    let paths = connection.paths();
    let path = paths.iter().max_by_key(|path| path.is_selected())?;
    let stall = record_of(connection, path.id())?;
    let round_trip = stall.correct(path.rtt());
    Some((stall, round_trip))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEAR: Duration = Duration::from_millis(10);
    const FAR: Duration = Duration::from_millis(600);

    /// Returns the estimate after packets that were sent and acknowledged at these milliseconds.
    fn estimate_after(packets: &[(u64, u64)]) -> Duration {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut stall = Stall::new(start);
        for &(sent, acked) in packets {
            stall.on_sent(at(sent));
            stall.on_ack(at(sent));
            stall.on_end_acks(at(acked), 0);
        }
        stall.correct(Duration::MAX)
    }

    #[test]
    fn no_ack_that_has_waited_through_a_pause_counts_as_a_round_trip() {
        for end in [700, 4_000, 600_000] {
            let late = [(100, end), (150, end), (end - 100, end + 1)];
            let again = [(end + 5, end + 15), (end + 20, 2 * end)];
            assert_eq!(
                estimate_after(&[&[(0, 10)][..], &late, &again].concat()),
                NEAR
            );
        }
    }

    #[test]
    fn a_path_that_has_become_longer_counts_from_its_second_round_trip() {
        let packets = [(0, 10), (1_000, 1_810), (2_000, 2_810)];
        assert_eq!(estimate_after(&packets), Duration::from_millis(110));
    }

    #[test]
    fn a_link_is_stalled_only_while_packets_wait_for_many_round_trips() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut stall = Stall::new(start);
        assert!(!stall.is_stalled(at(10), NEAR));
        stall.on_sent(at(10));
        stall.on_sent(at(11));
        assert!(stall.is_stalled(at(11), NEAR) && !stall.is_probe_due(at(11), NEAR));
        assert!(!stall.is_stalled(at(14), FAR));
        assert!(stall.is_stalled(at(15), FAR) && stall.is_probe_due(at(15), FAR));
        stall.on_end_acks(at(15), 1_200);
        assert!(!stall.is_stalled(at(15), NEAR) && stall.is_stalled(at(16), NEAR));
        stall.on_end_acks(at(16), 0);
        assert!(!stall.is_stalled(at(60), NEAR));
    }
}
