//! Tells random loss from congestion by the round-trip time, as TCP Veno does.
//!
//! CUBIC shrinks its window at every loss, so 1 % of random loss leaves most of a long link idle.
//! A bottleneck drops a packet only when its queue is full, and a queue lengthens the round trip.
//! A loss therefore counts as congestion only if recent round trips were well above the shortest.
//!
//! A policer, or a very short buffer, drops packets without such a delay. Its sign is heavy loss
//! once the sender exceeds its rate. The filter then passes every loss on for a while, so that it
//! does not starve the other flows on that link.
//!
//! Strong jitter, or a route that has become longer, looks like a queue. The sender then behaves as
//! plain CUBIC does.

use std::time::{Duration, Instant};

/// The least delay that counts as a queue, as a fraction of the shortest round trip.
const LEAST_QUEUE_DIVISOR: u32 = 8;

/// The delay that always counts as a queue, as a fraction of the shortest round trip.
const CERTAIN_QUEUE_DIVISOR: u32 = 2;

/// The round trips for which a queue explains heavy loss. The end of a burst is known to be lost
/// only once later packets are acknowledged, and by then the queue may be empty.
const QUEUE_MEMORY: u32 = 4;

/// The round trips for which the longest delay is remembered: several cycles of CUBIC.
const PEAK_MEMORY: u32 = 400;

/// The periods per round trip. The shortest sample of the last two periods stands for the present,
/// which hides delayed acks and brief jitter.
const PERIODS: u32 = 4;

/// The packets over which the share of ignored losses is averaged. With fewer, a random loss of 3 %
/// would often pass for [`HEAVY_LOSS`].
const LOSS_MEMORY: f64 = 512.0;

/// The share of ignored losses that is too high to be random.
const HEAVY_LOSS: f64 = 0.05;

/// The round trips after heavy loss in which every loss counts: many cycles of CUBIC.
const SUSPENSION: u32 = 400;

/// The filter of one path.
#[derive(Clone, Copy, Debug)]
pub(super) struct LossFilter {
    /// The shortest round trip of the path. QUIC's own minimum is a guess until its first sample.
    shortest: Option<Duration>,
    /// The shortest round trips of the previous period and of the current one.
    recent: [Duration; 2],
    period_start: Instant,
    /// The longest delay that has lasted for two periods, and when it was seen.
    peak: Duration,
    peak_at: Instant,
    /// When a queue was last seen.
    queue_at: Option<Instant>,
    /// The lost packets that no congestion event has reported yet.
    lost: u32,
    /// The moving average of ignored losses per packet.
    ignored_share: f64,
    suspended_until: Instant,
}

impl LossFilter {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            shortest: None,
            recent: [Duration::ZERO; 2],
            period_start: now,
            peak: Duration::ZERO,
            peak_at: now,
            queue_at: None,
            lost: 0,
            ignored_share: 0.0,
            suspended_until: now,
        }
    }

    /// Records a packet that was acknowledged `round_trip` after it was sent.
    pub(super) fn on_ack(&mut self, now: Instant, round_trip: Duration) {
        if self.shortest.is_none() {
            self.recent = [round_trip; 2];
        }
        let shortest = self.shortest.unwrap_or(round_trip).min(round_trip);
        self.shortest = Some(shortest);
        let period = shortest / PERIODS;
        let age = now.saturating_duration_since(self.period_start);
        if age > period {
            self.end_period(now, shortest);
            let is_adjacent = age <= 2 * period;
            let previous = if is_adjacent {
                self.recent[1]
            } else {
                round_trip
            };
            self.recent = [previous, round_trip];
            self.period_start = now;
        }
        self.recent[1] = self.recent[1].min(round_trip);
        self.ignored_share *= 1.0 - 1.0 / LOSS_MEMORY;
    }

    pub(super) fn on_packet_lost(&mut self) {
        self.lost = self.lost.saturating_add(1);
    }

    /// Judges the losses since the last call. `is_certain` is set for ECN and persistent
    /// congestion.
    pub(super) fn is_congestion(&mut self, now: Instant, is_certain: bool) -> bool {
        let lost = std::mem::take(&mut self.lost);
        let Some(shortest) = self.shortest else {
            return true;
        };
        if is_certain || self.has_queue(shortest) || now < self.suspended_until {
            return true;
        }
        self.ignored_share += f64::from(lost) / LOSS_MEMORY;
        if self.ignored_share <= HEAVY_LOSS {
            return false;
        }
        self.ignored_share = 0.0;
        let is_recent = |at| now.saturating_duration_since(at) <= shortest * QUEUE_MEMORY;
        if !self.queue_at.is_some_and(is_recent) {
            self.suspended_until = now + shortest * SUSPENSION;
        }
        true
    }

    fn end_period(&mut self, now: Instant, shortest: Duration) {
        let delay = self.delay(shortest);
        let is_outdated = now.saturating_duration_since(self.peak_at) > shortest * PEAK_MEMORY;
        if delay >= self.peak || is_outdated {
            self.peak = delay;
            self.peak_at = now;
        }
        if self.has_queue(shortest) {
            self.queue_at = Some(now);
        }
    }

    /// Returns by how much the recent round trips exceed the shortest one.
    fn delay(&self, shortest: Duration) -> Duration {
        self.recent[0].min(self.recent[1]).saturating_sub(shortest)
    }

    /// The peak shows the size of the bottleneck's buffer. Half of it is far from a full queue, and
    /// usually above the jitter.
    fn has_queue(&self, shortest: Duration) -> bool {
        let least = shortest / LEAST_QUEUE_DIVISOR;
        let certain = shortest / CERTAIN_QUEUE_DIVISOR;
        self.delay(shortest) > (self.peak / 2).clamp(least, certain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Duration = Duration::from_millis(50);

    /// A path that delivers a packet every millisecond.
    struct Path {
        filter: LossFilter,
        now: Instant,
    }

    impl Path {
        fn new() -> Self {
            let now = Instant::now();
            let filter = LossFilter::new(now);
            let mut path = Self { filter, now };
            path.deliver(100, BASE);
            path
        }

        fn deliver(&mut self, packets: u32, round_trip: Duration) {
            for _ in 0..packets {
                self.now += Duration::from_millis(1);
                self.filter.on_ack(self.now, round_trip);
            }
        }

        /// Loses one packet, and returns whether that counts as congestion.
        fn lose(&mut self) -> bool {
            self.filter.on_packet_lost();
            self.filter.is_congestion(self.now, false)
        }

        /// Loses one packet in `spacing`, 200 times. Returns how many losses count.
        fn lose_one_in(&mut self, spacing: u32) -> usize {
            let counted = (0..200).filter(|_| {
                self.deliver(spacing - 1, BASE);
                self.lose()
            });
            counted.count()
        }
    }

    #[test]
    fn light_loss_without_a_queue_is_ignored() {
        for spacing in [1_000, 100, 30] {
            assert_eq!(Path::new().lose_one_in(spacing), 0, "one in {spacing}");
        }
    }

    #[test]
    fn a_loss_counts_while_there_is_a_queue() {
        let mut path = Path::new();
        path.deliver(30, BASE + BASE / 5);
        assert!(path.lose());
        path.deliver(1, BASE);
        assert!(!path.lose());
    }

    #[test]
    fn a_small_delay_is_no_queue_while_a_deep_buffer_is_remembered() {
        let mut path = Path::new();
        path.deliver(60, 2 * BASE);
        path.deliver(60, BASE + BASE / 5);
        assert!(!path.lose());
        path.deliver(30, BASE + BASE * 3 / 5);
        assert!(path.lose());
        path.deliver(50 * PEAK_MEMORY, BASE + BASE / 5);
        assert!(path.lose());
    }

    #[test]
    fn the_lost_end_of_a_burst_counts_and_does_not_suspend_the_filter() {
        let mut path = Path::new();
        path.deliver(60, 2 * BASE);
        path.deliver(3, BASE);
        (0..100).for_each(|_| path.filter.on_packet_lost());
        assert!(path.lose());
        assert_eq!(path.lose_one_in(100), 0);
    }

    #[test]
    fn a_delayed_ack_is_no_queue() {
        let mut path = Path::new();
        path.deliver(2, BASE + Duration::from_millis(25));
        assert!(!path.lose());
    }

    #[test]
    fn a_short_round_trip_before_a_pause_hides_no_queue() {
        let mut path = Path::new();
        path.now += Duration::from_secs(1);
        path.deliver(1, 2 * BASE);
        assert!(path.lose());
    }

    #[test]
    fn a_loss_before_the_first_ack_counts() {
        let now = Instant::now();
        assert!(LossFilter::new(now).is_congestion(now, false));
    }

    #[test]
    fn heavy_loss_suspends_the_filter_for_a_while() {
        let mut path = Path::new();
        assert!(path.lose_one_in(10) > 150);
        path.deliver(1_000, BASE);
        assert!(path.lose());
        path.now += BASE * SUSPENSION;
        assert_eq!(path.lose_one_in(100), 0);
    }

    #[test]
    fn the_losses_of_an_outage_or_of_a_full_queue_do_not_suspend_the_filter() {
        for (round_trip, is_persistent) in [(BASE, true), (2 * BASE, false)] {
            let mut path = Path::new();
            path.deliver(30, round_trip);
            (0..500).for_each(|_| path.filter.on_packet_lost());
            assert!(path.filter.is_congestion(path.now, is_persistent));
            assert_eq!(path.lose_one_in(100), 0);
        }
    }
}
