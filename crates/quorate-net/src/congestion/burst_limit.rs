//! A limit on bursts, in the spirit of congestion window validation (RFC 7661).
//!
//! The QUIC library sends a whole congestion window at once after a pause, if the round trip is
//! short. On a thin uplink with a deep buffer, that burst delays the heartbeats of every other link
//! by seconds, and stream priorities cannot help. A queue that grows gradually is harmless, because
//! heartbeats keep arriving and the election timeouts follow the round-trip time.
//!
//! A burst is therefore no larger than [`FIRST_BURST`], or than the most that the path has
//! delivered in [`INTERVAL`]. From there the bytes in flight grow as in slow start.
//!
//! Slow start makes bursts too: an ack of two packets releases four, which occupy a 256 kbit/s link
//! for 180 ms. The growth is therefore slower while the path has a long queue.

use std::time::{Duration, Instant};

/// The time that a burst may occupy the link: well below the shortest default election timeout.
/// A longer round trip replaces it, because the election timeouts grow with the round trip.
const INTERVAL: Duration = Duration::from_millis(100);

/// The burst on a new path: four packets, as in RFC 3390, or 150 ms of a 256 kbit/s link.
const FIRST_BURST: u64 = 4_800;

/// The least delay from which a path has a queue: twice as long as a receiver delays its acks.
const QUEUE_DELAY: Duration = Duration::from_millis(50);

/// While the path has a queue, the window grows by this fraction of the acknowledged bytes.
const QUEUED_GROWTH_DIVISOR: u64 = 4;

/// The limit on the bytes in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct BurstLimit {
    window: u64,
    /// The largest burst.
    burst: u64,
    /// The start of the current interval, and the bytes acknowledged since.
    interval: (Instant, u64),
    /// The bytes acknowledged in the current batch of acks.
    batch: u64,
    /// Whether the last acknowledged packet has waited in a queue.
    has_queue: bool,
}

impl BurstLimit {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            window: FIRST_BURST,
            burst: FIRST_BURST,
            interval: (now, 0),
            batch: 0,
            has_queue: false,
        }
    }

    /// Records a packet that was sent at `sent`. `round_trip` is the path's shortest.
    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, round_trip: Duration) {
        // A shorter queue may drain before the next ack, and slow growth would leave the link idle.
        let queue_delay = QUEUE_DELAY.max(2 * round_trip);
        self.has_queue = now.saturating_duration_since(sent) > round_trip + queue_delay;
        if now.saturating_duration_since(self.interval.0) > INTERVAL.max(round_trip) {
            self.interval = (now, 0);
        }
        self.interval.1 += bytes;
        self.batch += bytes;
        // With a queue, the interval's first ack covers packets that were delivered before it.
        if !self.has_queue {
            self.burst = self.burst.max(self.interval.1);
        }
    }

    pub(super) fn on_end_acks(&mut self, in_flight: u64) {
        let acked = std::mem::take(&mut self.batch);
        let most = in_flight.saturating_add(self.burst.max(2 * acked));
        let growth = if self.has_queue {
            acked / QUEUED_GROWTH_DIVISOR
        } else {
            acked
        };
        self.window = self.window.saturating_add(growth).clamp(self.burst, most);
    }

    pub(super) fn on_mtu_update(&mut self, mtu: u16) {
        // A window below two packets would wait for delayed acks.
        self.burst = self.burst.max(2 * u64::from(mtu));
        self.window = self.window.max(self.burst);
    }

    pub(super) fn window(&self) -> u64 {
        self.window
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const PACKET: u64 = 1_200;

    /// Keeps the window full for `packets` packets on a near link of `rate` bytes per second, and
    /// lets it drain. Returns the most bytes in flight.
    fn transfer(limit: &mut BurstLimit, now: &mut Instant, rate: u64, packets: u64) -> u64 {
        let (mut unsent, mut in_flight, mut most) = (packets * PACKET, 0, 0);
        while unsent + in_flight > 0 {
            let sent = unsent.min(limit.window.saturating_sub(in_flight) / PACKET * PACKET);
            (unsent, in_flight) = (unsent - sent, in_flight + sent);
            most = most.max(in_flight);
            *now += Duration::from_nanos(PACKET * 1_000_000_000 / rate);
            in_flight -= PACKET;
            limit.on_ack(*now, *now, PACKET, Duration::from_millis(1));
            limit.on_end_acks(in_flight);
        }
        most
    }

    #[test]
    fn a_transfer_on_a_thin_link_never_sends_more_than_three_full_packets_at_once() {
        const FULL: u64 = 1_452;
        let (mut now, packet_time) = (Instant::now(), Duration::from_millis(46));
        let (mut limit, mut in_flight) = (BurstLimit::new(now), VecDeque::new());
        for _ in 0..100 {
            let released = limit.window() / FULL - in_flight.len() as u64;
            assert!(released <= 3, "{released} packets with {limit:?}");
            in_flight.extend((0..released).map(|_| now));
            now += 2 * packet_time;
            for sent in in_flight.drain(..2) {
                limit.on_ack(now, sent, FULL, Duration::from_millis(20));
            }
            limit.on_end_acks(in_flight.len() as u64 * FULL);
        }
        assert!(in_flight.len() > 20, "the window has stopped growing");
    }

    #[test]
    fn a_burst_after_a_transfer_is_what_the_link_carries_in_an_interval() {
        for (rate, burst) in [(32_000, 4_800..4_801), (10_000_000, 950_000..1_050_000)] {
            let mut now = Instant::now();
            let mut limit = BurstLimit::new(now);
            let most = transfer(&mut limit, &mut now, rate, 4_000);
            assert!(most > 1_000 * PACKET, "only {most} bytes were in flight");
            assert!(burst.contains(&limit.window), "{limit:?} at {rate}");
        }
    }
}
