//! An idle timeout that the pause of a process cannot lengthen.
//!
//! QUIC's own timeout fails in three ways when a process resumes:
//!
//! - The packets that have waited in the socket restart it, although they are as old as the pause.
//! - Their acks count as round trips, and the timeout is at least three probe timeouts.
//! - Its clock stands still while the machine sleeps.
//!
//! The other side has long closed such a link, but this side would not dial while it seems open.
//! The transport therefore counts the silence of each link, including its own pauses. At the limit
//! it pings the link, and closes it only if that has no answer. A step of the wall clock thus costs
//! one packet.

use std::time::Duration;

use crate::presets::Tuning;

/// The time between two checks from which this process was paused: twice the longest interval.
const PAUSE: Duration = Duration::from_secs(2);

/// The least time for the answer to a ping.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// The round trips for the answer to a ping: about three of QUIC's probe timeouts.
const ANSWER_ROUND_TRIPS: u32 = 8;

/// A link's counters at one check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    /// The time since the previous check.
    pub(crate) elapsed: Duration,
    /// The bytes that the link has received in all.
    pub(crate) received: u64,
    pub(crate) round_trip: Duration,
}

/// The result of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Open,
    /// The link must be checked again soon, once the socket is drained.
    Resumed,
    /// The link must be pinged, and checked again soon.
    Suspect,
    Dead,
}

/// The silence of one link.
#[derive(Debug, Default)]
pub(crate) struct IdleTimer {
    received: u64,
    /// The round trip before the silence.
    round_trip: Duration,
    silence: Duration,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Listening,
    /// The process has just resumed, so the packets that it reads may be old.
    Draining,
    /// The link is being pinged, and has not answered for this long.
    Pinging(Duration),
}

impl IdleTimer {
    pub(crate) fn check(&mut self, reading: Reading, tuning: &Tuning) -> Verdict {
        let has_received = reading.received != self.received;
        self.received = reading.received;
        self.silence = self.silence.saturating_add(reading.elapsed);
        // QUIC restarts its timeout at the first keep-alive, and normally decides before this one.
        let limit = tuning.idle.saturating_add(tuning.keep_alive);
        self.phase = match self.phase {
            _ if reading.elapsed >= PAUSE => Phase::Draining,
            Phase::Draining => Phase::Pinging(Duration::ZERO),
            _ if has_received => {
                self.silence = Duration::ZERO;
                self.round_trip = reading.round_trip;
                Phase::Listening
            }
            Phase::Pinging(waited) => Phase::Pinging(waited + reading.elapsed),
            Phase::Listening if self.silence >= limit => Phase::Pinging(Duration::ZERO),
            Phase::Listening => Phase::Listening,
        };
        let answer_time = ANSWER_TIME.max(self.round_trip * ANSWER_ROUND_TRIPS);
        match self.phase {
            Phase::Listening => Verdict::Open,
            Phase::Draining => Verdict::Resumed,
            Phase::Pinging(waited) if waited >= answer_time && self.silence >= tuning.idle => {
                Verdict::Dead
            }
            Phase::Pinging(_) => Verdict::Suspect,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(250);

    /// A link with an idle timeout of 15 s, and a keep-alive after 4 s.
    struct Link {
        timer: IdleTimer,
        round_trip: Duration,
    }

    impl Link {
        fn new(round_trip_ms: u64) -> Self {
            let mut link = Self {
                timer: IdleTimer::default(),
                round_trip: Duration::from_millis(round_trip_ms),
            };
            assert_eq!(link.check(STEP, 100), Verdict::Open);
            link
        }

        fn check(&mut self, elapsed: Duration, bytes: u64) -> Verdict {
            let reading = Reading {
                elapsed,
                received: self.timer.received + bytes,
                round_trip: self.round_trip,
            };
            self.timer.check(reading, &Tuning::wan())
        }

        /// Pauses the process, which then reads late acks before and after its first check.
        fn pause(&mut self, seconds: u64) {
            let pause = Duration::from_secs(seconds);
            self.round_trip = pause / 8;
            assert_eq!(self.check(pause, 100), Verdict::Resumed);
            assert_eq!(self.check(STEP, 100), Verdict::Suspect);
        }

        fn millis_until_dead(&mut self) -> u128 {
            let steps = (1..1_000).find(|_| self.check(STEP, 0) == Verdict::Dead);
            (STEP * steps.unwrap()).as_millis()
        }
    }

    #[test]
    fn a_pause_counts_as_silence_despite_the_packets_that_waited() {
        for (pause, left) in [(3, 11_750), (10, 4_750), (15, 1_000), (86_400, 1_000)] {
            let mut link = Link::new(10);
            link.pause(pause);
            assert_eq!(link.millis_until_dead(), left, "after {pause} s");
        }
    }

    #[test]
    fn a_link_that_answers_survives_any_pause() {
        let mut link = Link::new(10);
        link.pause(3_600);
        link.pause(3_600);
        link.round_trip = Duration::from_millis(10);
        assert_eq!(link.check(STEP, 30), Verdict::Open);
        assert_eq!(link.millis_until_dead(), 20_000);
    }

    #[test]
    fn a_distant_peer_has_more_time_to_answer() {
        let mut link = Link::new(500);
        link.pause(60);
        assert_eq!(link.millis_until_dead(), 4_000);
    }
}
