//! The expiry timer on a virtual clock: precision, elections, stalls and outages.

use std::collections::VecDeque;

use proptest::prelude::*;
use quorate_core::Time;

use super::*;

const STEP: u64 = 5;

/// A leader with its timer, and a log whose entries commit after `latency`. Times are in ms.
struct Leader {
    state: State,
    timer: ExpiryTimer,
    now: u64,
    latency: u64,
    /// Uncommitted ticks, with the time of their proposal.
    log: VecDeque<(u64, bytes::Bytes)>,
    has_quorum: bool,
    ticks: usize,
}

impl Leader {
    fn new(latency: u64) -> Self {
        Self {
            state: State::new(),
            timer: ExpiryTimer::default(),
            now: 0,
            latency,
            log: VecDeque::new(),
            has_quorum: true,
            ticks: 0,
        }
    }

    /// Runs for `time`. As in a driver, the timer is polled only after a change or at its deadline.
    fn run(&mut self, time: u64) {
        let mut changed = true;
        for _ in 0..time.div_ceil(STEP) {
            let committed =
                |(sent, _): &(u64, _)| self.has_quorum && sent + self.latency <= self.now;
            while self.log.front().is_some_and(committed) {
                let (_, tick) = self.log.pop_front().expect("it has a front");
                self.state.apply(&tick);
                changed = true;
            }
            let (now, applied) = (Time(self.now * 1_000_000), self.state.applied);
            if std::mem::take(&mut changed) || self.timer.deadline().is_some_and(|due| due <= now) {
                let tick = self
                    .timer
                    .poll(now, Some(applied.term), applied, self.state.view());
                self.ticks += usize::from(tick.is_some());
                self.log.extend(tick.map(|tick| (self.now, tick)));
            }
            self.now += STEP;
        }
    }

    /// Starts a new term. The old leader's uncommitted ticks are forwarded into it.
    fn elect(&mut self) {
        self.state.applied.term = self.state.applied.term.next();
        self.state.applied.index = self.state.applied.index.next();
    }

    fn remaining(&self, lease: LeaseId) -> Option<u64> {
        get(self.state.view(), lease).map(|lease| lease.remaining.as_millis() as u64)
    }
}

#[test]
fn a_group_without_timers_writes_nothing() {
    let mut leader = Leader::new(5);
    leader.state.put(b"k", None).unwrap();
    leader.run(60_000);
    assert_eq!((leader.ticks, leader.timer.deadline()), (0, None));
    leader.state.grant(1, SECOND);
    leader.run(2_000);
    let ticks = leader.ticks;
    leader.run(60_000);
    assert_eq!((leader.ticks, leader.timer.deadline()), (ticks, None));
}

#[test]
fn a_long_ttl_costs_few_entries() {
    let mut leader = Leader::new(5);
    leader.state.grant(1, 3_600 * SECOND);
    leader.run(600_000);
    assert!(leader.ticks < 135, "{}", leader.ticks);
}

#[test]
fn expiry_is_prompt_and_never_early() {
    for (latency, ttl) in [(0, 10), (5, 1_000), (20, 30_000), (90, 5_000)] {
        let mut leader = Leader::new(latency);
        leader.run(1_000);
        let lease = leader.state.grant(1, Duration::from_millis(ttl));
        leader.run(ttl);
        assert!(leader.remaining(lease).is_some());
        leader.run(100 + 3 * latency);
        assert_eq!(leader.remaining(lease), None, "{latency} {ttl}");
    }
}

#[test]
fn steady_latency_does_not_slow_the_clock() {
    let mut leader = Leader::new(400);
    let lease = leader.state.grant(1, 600 * SECOND);
    leader.run(603_000);
    assert_eq!(leader.remaining(lease), None);
}

#[test]
fn elections_do_not_renew_leases() {
    for term in [200, 1_000, 7_000] {
        let mut leader = Leader::new(5);
        let lease = leader.state.grant(1, 60 * SECOND);
        while leader.remaining(lease).is_some() {
            leader.run(term);
            leader.elect();
            assert!(leader.now < 150_000, "terms of {term} ms");
        }
    }
}

#[test]
fn a_stall_or_an_outage_takes_at_most_a_quarter() {
    for start in (1_000..9_000).step_by(230) {
        for is_stall in [false, true] {
            let mut leader = Leader::new(5);
            let lease = leader.state.grant(1, 10 * SECOND);
            leader.run(start);
            let before = leader.remaining(lease).unwrap();
            if is_stall {
                leader.now += 60_000;
            } else {
                leader.has_quorum = false;
                leader.run(60_000);
                leader.has_quorum = true;
            }
            leader.run(15);
            let after = leader.remaining(lease).unwrap();
            assert!(after + 260 >= before * 3 / 4, "{start}: {before}, {after}");
        }
    }
}

#[test]
fn a_lost_tick_is_proposed_again() {
    let mut leader = Leader::new(20);
    let lease = leader.state.grant(1, SECOND);
    while leader.log.pop_front().is_none() {
        leader.run(STEP);
    }
    leader.run(2_000);
    assert_eq!(leader.remaining(lease), None);
}

proptest! {
    #[test]
    fn no_fault_makes_a_lease_expire_early(
        faults in prop::collection::vec((0_u8..6, 0_u64..700), 0..60),
    ) {
        let mut leader = Leader::new(10);
        // A second timer keeps the clock running while the first is pending.
        leader.state.grant(2, 600 * SECOND);
        let (lease, mut renewed) = (leader.state.grant(1, SECOND), 0);
        for (fault, time) in faults {
            match fault {
                0 => leader.elect(),
                1 => leader.now += time,
                2 => leader.has_quorum ^= true,
                3 => leader.latency = time / 2,
                4 => leader.log.clear(),
                _ => (_, renewed) = (leader.state.grant(1, SECOND), leader.now),
            }
            for _ in 0..time / STEP {
                leader.run(STEP);
                prop_assert!(leader.remaining(lease).is_some() || leader.now > renewed + 1_000);
            }
        }
    }
}
