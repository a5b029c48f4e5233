//! [`Overload`]: the pace of joins while many peers start on a busy machine, sans-IO.
//!
//! A join costs several handshakes, and a signature check at every peer. If a hundred peers on two
//! cores join at once, the handshakes time out. Each failure causes a suspicion and another join,
//! so the overload never ends. A peer that misses many others therefore takes turns with them, and
//! a turn grows with the delay of the peer's own timers. An idle machine has no such delay.
//!
//! Rejected alternative: pace by unanswered dials. Those cannot tell a busy peer from a dead one.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::{CATALOG_TICK, JOINS_PER_TICK};

/// The number of candidates up to which all of them may join at once.
const FEW_CANDIDATES: usize = 16;

/// The delay of a timer that means nothing: a few time slices of the scheduler.
const USUAL_DELAY: Duration = Duration::from_millis(10);

/// The longest delay that counts, so that a paused process soon joins again.
const LONGEST_DELAY: Duration = Duration::from_millis(250);

/// The length of one candidate's turn, in delays.
const TURN: u32 = 8;

/// The time in which a new peer measures the delay, before it joins many others.
const FIRST_WAIT: Duration = CATALOG_TICK.saturating_mul(2);

#[derive(Debug)]
pub(super) struct Overload {
    /// The recent delay of timers. It rises at once, and halves in about three seconds.
    delay: Duration,
    waits_since: Instant,
    /// This peer's place among the candidates, in thousandths.
    place: u32,
    /// Whether a join has begun. The first one usually finds all candidates.
    has_tried: bool,
}

impl Overload {
    pub(super) fn new(now: Instant, random: u64) -> Self {
        Self {
            delay: Duration::ZERO,
            waits_since: now + FIRST_WAIT,
            place: (random % 1_000) as u32,
            has_tried: false,
        }
    }

    /// Takes the time by which a tick was late.
    pub(super) fn note_tick(&mut self, delay: Duration) {
        self.delay = (self.delay * 15 / 16).max(delay.min(LONGEST_DELAY));
    }

    pub(super) fn note_join(&mut self, now: Instant, random: u64) {
        self.waits_since = now;
        self.has_tried = true;
        self.place = (random % 1_000) as u32;
    }

    /// Returns the number of joins that may be in progress.
    pub(super) fn allowed_joins(&self, candidates: usize, now: Instant) -> usize {
        if candidates <= FEW_CANDIDATES {
            return JOINS_PER_TICK;
        }
        let turn = self.delay.saturating_sub(USUAL_DELAY) * TURN;
        let wait = turn * candidates as u32 * self.place / 1_000;
        if now < self.waits_since + wait {
            0
        } else if turn.is_zero() && self.has_tried {
            JOINS_PER_TICK
        } else {
            1
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tick at which each of `peers` first joins, if every tick is late by `delay_ms`.
    fn first_joins(peers: usize, delay_ms: u64) -> Vec<u32> {
        let start = Instant::now();
        let first_join = |peer: usize| {
            let mut overload = Overload::new(start, (peer * 1_000 / peers) as u64);
            let may_join = |tick: &u32| {
                overload.note_tick(Duration::from_millis(delay_ms));
                overload.allowed_joins(peers, start + CATALOG_TICK * *tick) > 0
            };
            (0..2_000).find(may_join).unwrap()
        };
        (0..peers).map(first_join).collect()
    }

    #[test]
    fn many_peers_on_a_busy_machine_all_join_in_turn() {
        for delay_ms in [100, 60_000] {
            assert!(first_joins(100, delay_ms).is_sorted_by(|one, next| one < next));
        }
    }

    #[test]
    fn few_peers_and_those_on_an_idle_machine_take_no_turns() {
        assert_eq!(first_joins(5, 1_000), [0; 5]);
        assert_eq!(first_joins(100, 2), [2; 100]);
    }
}
