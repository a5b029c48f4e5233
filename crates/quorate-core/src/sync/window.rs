//! The window of a restore: the bytes that it has requested from all providers and not verified.
//!
//! All providers share the restoring peer's downlink. A window per provider would fill that link's
//! queue once per provider, and that queue delays heartbeats, entries and every chunk.
//!
//! The window starts small and follows the delivery rate, as in FAST TCP and BBR:
//!
//! - Each answer gives a rate: the bytes that all providers delivered while it was awaited. The
//!   window moves toward that rate times the provider's [`target`] delay. A slow provider therefore
//!   does not shrink the window of the others.
//! - An answer that has waited in no queue grows a window in use by its size, as in slow start.
//! - Requests are paced over a round trip. Answers that share a link would otherwise all end at
//!   once, and leave it idle until the next requests arrive.
//!
//! QUIC's congestion control cannot do this work. It limits each connection's packets, and not the
//! chunks that wait at a provider, which no other provider can take over.

use std::time::Duration;

use crate::{limits, time::Time};

/// The initial window: one second of a 256 kbit/s link.
pub(super) const FIRST: u64 = 32 << 10;

/// The smallest window, and the smallest fetch.
pub(super) const LEAST: u64 = 16 << 10;

/// The size of a fetch below which its proof costs more than a few percent.
pub(super) const EFFICIENT_FETCH: u64 = 32 << 10;

/// The delay that the window may add to two round trips. It covers the time to read and verify a
/// chunk, and is below an election timeout.
const QUEUE_DELAY: Duration = Duration::from_millis(150);

/// Shorter pauses between requests are skipped, because a timer would be no more precise.
const LEAST_PAUSE: Duration = Duration::from_millis(2);

/// The window of one session.
#[derive(Clone, Hash, Debug)]
pub(super) struct Window {
    size: u64,
    /// The bytes of all verified answers.
    delivered: u64,
    /// The smoothed delivery rate in bytes per second; 0 before the first answer.
    rate: u64,
    /// When the next request may be sent.
    opens: Time,
}

/// The measurements of one verified answer.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct Sample {
    /// The size of the chunk.
    pub(super) bytes: u64,
    /// The time from the request to the verification.
    pub(super) took: Duration,
    /// [`Window::delivered`] at the time of the request.
    pub(super) delivered_before: u64,
    /// Whether at least half of the window was in use at that time.
    pub(super) was_used: bool,
}

/// Returns the response time that the window aims at, for a provider at this distance.
pub(super) fn target(round_trip: Duration) -> Duration {
    round_trip * 2 + QUEUE_DELAY
}

/// Returns true if an answer from a provider at this distance has waited in a queue.
pub(super) fn has_queued(took: Duration, round_trip: Duration) -> bool {
    took >= (round_trip + target(round_trip)) / 2
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: FIRST,
            delivered: 0,
            rate: 0,
            opens: Time(0),
        }
    }
}

impl Window {
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Returns true if the window cannot shrink any further.
    pub(super) fn is_smallest(&self) -> bool {
        self.size == LEAST
    }

    /// Returns true if the link is fast enough for two fetches of any size.
    pub(super) fn has_grown(&self) -> bool {
        self.size >= 2 * FIRST
    }

    /// Returns the size of one fetch: an eighth of a large window, and more of a small one.
    pub(super) fn fetch_bytes(&self) -> u64 {
        (self.size / 8).max((self.size / 4).clamp(LEAST, EFFICIENT_FETCH))
    }

    /// Returns when the next request may be sent.
    pub(super) fn opens(&self) -> Time {
        self.opens
    }

    /// Returns how long `bytes` take at the delivery rate, once that is known.
    pub(super) fn time_for(&self, bytes: u64) -> Option<Duration> {
        (self.rate > 0).then(|| Duration::from_nanos(scale(bytes, NANOS, self.rate)))
    }

    /// Records a request for `bytes` to a provider at this distance.
    pub(super) fn on_request(&mut self, now: Time, bytes: u64, round_trip: Duration) {
        let pause = scale(nanos(round_trip), bytes.min(self.size / 2), self.size);
        let pause = Duration::from_nanos(pause);
        if pause >= LEAST_PAUSE {
            self.opens = now.after(pause);
        }
    }

    /// Adapts the window to an answer from a provider at this distance.
    pub(super) fn on_answer(&mut self, sample: Sample, round_trip: Duration) {
        self.delivered += sample.bytes;
        let delivered = self.delivered - sample.delivered_before;
        let rate = scale(delivered, NANOS, nanos(sample.took));
        let (size, target) = (self.size, target(round_trip));
        // An answer weighs as much as its share of the window, so a whole window replaces a value.
        let weight = sample.bytes.min(size);
        let toward = |old, new| old - scale(old, weight, size) + scale(new, weight, size);
        self.rate = match self.rate {
            0 => rate,
            old => toward(old, rate),
        };
        let mut wanted = toward(size, scale(rate, nanos(target), NANOS));
        if sample.was_used && !has_queued(sample.took, round_trip) {
            wanted = wanted.max(size + sample.bytes);
        }
        // A token bucket passes its first bytes at once, so one answer may triple its own share at
        // most.
        let most = (size + 2 * sample.bytes).min(limits::ASKED_BYTES);
        self.size = wanted.clamp(LEAST, most);
    }
}

const NANOS: u64 = 1_000_000_000;

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns `value * by / per`, and at most half of the largest number, so that two results add.
fn scale(value: u64, by: u64, per: u64) -> u64 {
    let scaled = u128::from(value) * u128::from(by) / u128::from(per.max(1));
    scaled.min(u128::from(u64::MAX / 2)) as u64
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Keeps the window full on a link with one queue, for `answers` answers.
    fn run(window: &mut Window, rate: u64, round_trip: Duration, answers: usize) {
        let (mut now, mut free) = (0, 0);
        let mut flight = VecDeque::<(u64, u64, u64, u64)>::new();
        for _ in 0..answers {
            while flight.iter().map(|(bytes, ..)| bytes).sum::<u64>() < window.size() {
                let bytes = window.fetch_bytes();
                free = free.max(now + nanos(round_trip)) + scale(bytes, NANOS, rate);
                flight.push_back((bytes, now, free, window.delivered()));
            }
            let (bytes, asked, arrives, delivered_before) = flight.pop_front().unwrap();
            now = arrives;
            let sample = Sample {
                bytes,
                took: Duration::from_nanos(now - asked),
                delivered_before,
                was_used: true,
            };
            window.on_answer(sample, round_trip);
        }
    }

    #[test]
    fn the_window_settles_at_the_rate_times_the_target_delay_and_follows_a_drop() {
        for rate in [2_500_000, 12_500_000] {
            for round_trip in [0, 50, 600].map(Duration::from_millis) {
                let mut window = Window::default();
                for rate in [rate, rate / 10] {
                    run(&mut window, rate, round_trip, 200);
                    let ideal = scale(rate, nanos(target(round_trip)), NANOS);
                    let size = window.size();
                    assert!(size.abs_diff(ideal) < ideal / 4, "{size} for {ideal}");
                }
            }
        }
    }

    #[test]
    fn the_window_stays_within_its_limits() {
        let mut window = Window::default();
        run(&mut window, u64::MAX, Duration::ZERO, 500);
        assert_eq!(window.size(), limits::ASKED_BYTES);
        run(&mut window, 1_000, Duration::ZERO, 500);
        assert!(window.is_smallest());
    }
}
