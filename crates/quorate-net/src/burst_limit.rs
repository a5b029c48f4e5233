//! CUBIC with a limit on bursts, in the spirit of congestion window validation (RFC 7661).
//!
//! The QUIC library sends a whole congestion window at once after a pause, if the round trip is
//! short. On a thin uplink with a deep buffer, that burst delays the heartbeats of every other link
//! by seconds, and stream priorities cannot help. A queue that grows gradually is harmless, because
//! heartbeats keep arriving and the election timeouts follow the round-trip time.
//!
//! A burst is therefore no larger than [`FIRST_BURST`], or than the most that the path has
//! delivered in [`INTERVAL`]. From there the bytes in flight grow as in slow start.

use std::{
    any::Any,
    sync::Arc,
    time::{Duration, Instant},
};

use noq_proto::{
    RttEstimator,
    congestion::{Controller, ControllerFactory, ControllerMetrics, CubicConfig},
};

/// The time that a burst may occupy the link: well below the shortest default election timeout.
/// A longer round trip replaces it, because the election timeouts grow with the round trip.
const INTERVAL: Duration = Duration::from_millis(100);

/// The burst on a new path: four packets, as in RFC 3390, or 150 ms of a 256 kbit/s link.
const FIRST_BURST: u64 = 4_800;

/// Builds a [`Limited`] for each path.
#[derive(Debug)]
pub(crate) struct BurstLimit(pub(crate) Arc<CubicConfig>);

#[derive(Debug)]
struct Limited {
    cubic: Box<dyn Controller>,
    limit: Limit,
}

/// The limit on the bytes in flight.
#[derive(Clone, Copy, Debug)]
struct Limit {
    window: u64,
    /// The largest burst.
    burst: u64,
    /// The start of the current interval, and the bytes acknowledged since.
    interval: (Instant, u64),
    /// The bytes acknowledged in the current batch of acks.
    batch: u64,
}

impl Limit {
    fn new(now: Instant) -> Self {
        Self {
            window: FIRST_BURST,
            burst: FIRST_BURST,
            interval: (now, 0),
            batch: 0,
        }
    }

    fn on_ack(&mut self, now: Instant, bytes: u64, round_trip: Duration) {
        if now.saturating_duration_since(self.interval.0) > INTERVAL.max(round_trip) {
            self.interval = (now, 0);
        }
        self.interval.1 += bytes;
        self.batch += bytes;
        self.burst = self.burst.max(self.interval.1);
    }

    fn on_end_acks(&mut self, in_flight: u64) {
        let acked = std::mem::take(&mut self.batch);
        let most = in_flight.saturating_add(self.burst.max(2 * acked));
        self.window = self.window.saturating_add(acked).clamp(self.burst, most);
    }
}

impl ControllerFactory for BurstLimit {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        let cubic = Arc::clone(&self.0).build(now, current_mtu);
        let limit = Limit::new(now);
        Box::new(Limited { cubic, limit })
    }
}

// CUBIC ignores the trait's other events.
impl Controller for Limited {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        packet: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.limit.on_ack(now, bytes, rtt.min());
        (self.cubic).on_ack(now, sent, bytes, packet, app_limited, rtt);
    }

    fn on_end_acks(&mut self, _: Instant, in_flight: u64, _: bool, _: Option<u64>) {
        self.limit.on_end_acks(in_flight);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        is_ecn: bool,
        lost_bytes: u64,
        last_lost: u64,
    ) {
        (self.cubic).on_congestion_event(now, sent, is_persistent, is_ecn, lost_bytes, last_lost);
    }

    fn on_spurious_congestion_event(&mut self) {
        self.cubic.on_spurious_congestion_event();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        // A window below two packets would wait for delayed acks.
        self.limit.burst = self.limit.burst.max(2 * u64::from(mtu));
        self.limit.window = self.limit.window.max(self.limit.burst);
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().min(self.limit.window)
    }

    /// The pacer follows CUBIC's own window. With the limited one, slow start would be much slower.
    fn metrics(&self) -> ControllerMetrics {
        self.cubic.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        let (cubic, limit) = (self.cubic.clone_box(), self.limit);
        Box::new(Self { cubic, limit })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKET: u64 = 1_200;

    /// Keeps the window full for `packets` packets on a near link of `rate` bytes per second, and
    /// lets it drain. Returns the most bytes in flight.
    fn transfer(limit: &mut Limit, now: &mut Instant, rate: u64, packets: u64) -> u64 {
        let (mut unsent, mut in_flight, mut most) = (packets * PACKET, 0, 0);
        while unsent + in_flight > 0 {
            let sent = unsent.min(limit.window.saturating_sub(in_flight) / PACKET * PACKET);
            (unsent, in_flight) = (unsent - sent, in_flight + sent);
            most = most.max(in_flight);
            *now += Duration::from_nanos(PACKET * 1_000_000_000 / rate);
            in_flight -= PACKET;
            limit.on_ack(*now, PACKET, Duration::from_millis(1));
            limit.on_end_acks(in_flight);
        }
        most
    }

    #[test]
    fn a_burst_after_a_transfer_is_what_the_link_carries_in_an_interval() {
        for (rate, burst) in [(32_000, 4_800..4_801), (10_000_000, 950_000..1_050_000)] {
            let mut now = Instant::now();
            let mut limit = Limit::new(now);
            let most = transfer(&mut limit, &mut now, rate, 4_000);
            assert!(most > 1_000 * PACKET, "only {most} bytes were in flight");
            assert!(burst.contains(&limit.window), "{limit:?} at {rate}");
        }
    }
}
