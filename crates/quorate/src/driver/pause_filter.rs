//! Keeps the pause of a process from counting as a round trip.
//!
//! After either end of a link was suspended, QUIC takes the late acknowledgements for samples. Its
//! estimate then needs dozens of packets to recover, and an idle link has one per second. Election
//! timeouts would be seconds long meanwhile. After a silence, the estimate from before it therefore
//! stands until QUIC's own has come back to it, or rises again.
//!
//! The transport's CUBIC ignores the late samples itself. This filter also covers BBR, and the
//! incoming links of an endpoint that the application has configured.

use std::time::Duration;

use quorate_core::Time;

/// How long after a silence the late acknowledgements arrive.
const SETTLING: Duration = Duration::from_secs(1);

/// The longest time for which an earlier estimate stands. The path may really have become longer.
const LONGEST: Duration = Duration::from_secs(60);

/// The filter of one link's round-trip times.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PauseFilter {
    /// When bytes last arrived, and the estimate that was passed on then.
    last: Option<(Time, Duration)>,
    /// The end of the last silence, and QUIC's lowest estimate since the late acknowledgements.
    recovering: Option<(Time, Duration)>,
}

impl PauseFilter {
    /// Returns the estimate to use instead of QUIC's `sample`. A live peer is heard once in each
    /// `keep_alive`.
    pub(super) fn filter(
        &mut self,
        now: Time,
        (sample, has_received): (Duration, bool),
        keep_alive: Duration,
    ) -> Duration {
        let (heard, before) = self.last.unwrap_or((now, sample));
        if now.since(heard) > keep_alive * 5 / 4 + before * 2 {
            self.recovering = Some((now, sample));
        }
        self.recovering = self.recovering.and_then(|(since, lowest)| {
            if now.since(since) < SETTLING {
                return Some((since, sample));
            }
            let is_falling = sample > before * 5 / 4 && sample <= lowest * 5 / 4;
            (is_falling && now.since(since) < LONGEST).then_some((since, lowest.min(sample)))
        });
        let estimate = self.recovering.map_or(sample, |_| sample.min(before));
        self.last = Some((if has_received { now } else { heard }, estimate));
        estimate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Filters samples in milliseconds, each with its time in milliseconds.
    fn filtered(samples: &[(u64, u64)]) -> Vec<u128> {
        let (mut filter, keep_alive) = (PauseFilter::default(), Duration::from_secs(1));
        let filter = |(at, sample): &(u64, u64)| {
            let (now, sample) = (Time(at * 1_000_000), Duration::from_millis(*sample));
            filter.filter(now, (sample, true), keep_alive).as_millis()
        };
        samples.iter().map(filter).collect()
    }

    #[test]
    fn the_samples_after_a_pause_do_not_count() {
        let pause = [(0, 4), (4_000, 4), (4_100, 900), (5_100, 700), (6_000, 400)];
        assert_eq!(filtered(&pause), [4; 5]);
        let recovered = [&pause[..], &[(7_000, 5), (7_100, 200)]].concat();
        assert_eq!(filtered(&recovered)[5..], [5, 200]);
    }

    #[test]
    fn a_queue_that_builds_up_counts_also_after_a_pause() {
        assert_eq!(filtered(&[(0, 4), (500, 300), (1_000, 900)]), [4, 300, 900]);
        let after_pause = [(0, 4), (4_000, 500), (5_000, 400), (6_000, 800)];
        assert_eq!(filtered(&after_pause), [4, 4, 4, 800]);
    }
}
