//! Detects forwarded proposals that wait for seconds.
//!
//! A follower with a thin uplink keeps up with the log, so the leader sees no symptom. Its own
//! writes queue on the link, also those whose clients have given up, and hold up every later one.

use std::time::Duration;

use crate::time::Time;

/// The wait for an outcome at which writes are slow. They recover at a third of it.
const SLOW: Duration = Duration::from_secs(3);

/// The time that the latest forwarded proposals have waited. The leader answers them in order.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct ForwardDelay {
    /// The number of the last forwarded proposal, until it is answered.
    last: Option<u64>,
    /// The number of the first proposal that is not answered.
    first: Option<u64>,
    sample: Option<DelaySample>,
    is_slow: bool,
}

/// A proposal that was unanswered at a heartbeat.
#[derive(Clone, Copy, Hash, Debug)]
struct DelaySample {
    number: u64,
    since: Time,
    is_answered: bool,
}

impl ForwardDelay {
    pub(super) fn is_slow(&self) -> bool {
        self.is_slow
    }

    pub(super) fn first(&self) -> Option<u64> {
        self.first
    }

    pub(super) fn note_sent(&mut self, number: u64) {
        self.first.get_or_insert(number);
        self.last = Some(number);
    }

    pub(super) fn note_answer(&mut self, number: u64) {
        self.first = self.first.map(|first| first.max(number.saturating_add(1)));
        if self.last == Some(number) {
            *self = Self::default();
        } else if let Some(sample) = &mut self.sample {
            sample.is_answered |= number >= sample.number;
        }
    }

    pub(super) fn on_heartbeat(&mut self, now: Time) {
        if let Some(sample) = self.sample {
            let waited = now.since(sample.since);
            if !sample.is_answered {
                self.is_slow |= waited >= SLOW;
                return;
            }
            self.is_slow &= waited > SLOW / 3;
        }
        self.sample = self.last.map(|number| DelaySample {
            number,
            since: now,
            is_answered: false,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_slow_from_a_wait_of_three_seconds_until_one_of_a_second() {
        let (mut delay, mut second) = (ForwardDelay::default(), 10);
        for (wait, is_slow) in [(2, false), (4, true), (2, true), (1, false), (4, true)] {
            for _ in 0..9 {
                second += 1;
                delay.note_sent(second);
                delay.note_answer(second - wait);
                delay.on_heartbeat(Time(0).after(Duration::from_secs(second)));
            }
            assert_eq!(delay.is_slow(), is_slow, "{wait} s");
        }
        delay.note_answer(second);
        assert!(!delay.is_slow());
    }
}
