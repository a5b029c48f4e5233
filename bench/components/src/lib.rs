//! Helpers of the component benchmarks in `examples/`: scattered keys and a CPU timer.

#![forbid(unsafe_code)]

use std::time::{Duration, Instant};

/// A fixed permutation of 64 bits: neighbours end up far apart.
pub fn scatter(i: u64) -> u64 {
    let mixed = (i ^ (i >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

/// Several of the ticks in which the operating system counts processor time.
const TICKS: Duration = Duration::from_millis(50);

/// Measures the thread's CPU time, or wall-clock time where that is unavailable.
#[derive(Debug)]
pub struct Timer {
    started: Instant,
    used: Option<Duration>,
}

impl Timer {
    /// Starts a measurement on the calling thread.
    pub fn start() -> Self {
        Self {
            used: used(),
            started: Instant::now(),
        }
    }

    /// Returns the time since the start. Call it on the thread that started the timer.
    pub fn elapsed(&self) -> Duration {
        let passed = self.started.elapsed();
        match (used(), self.used) {
            // The system counts in ticks: what is shorter is measured by the clock.
            (Some(now), Some(then)) if passed > TICKS => now - then,
            _ => passed,
        }
    }
}

fn used() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let nanoseconds = stat.split(' ').next()?.parse().ok()?;
    Some(Duration::from_nanos(nanoseconds))
}
