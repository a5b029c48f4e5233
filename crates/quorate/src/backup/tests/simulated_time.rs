//! True time on tokio's paused clock, and the wall clocks of machines, which may be wrong.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use chrono::TimeDelta;
use quorate_backup::Time;
use tokio::time::Instant;

/// Completes after `millis` of simulated time. Panics unless the clock is paused.
pub(super) async fn elapse(millis: u64) {
    tokio::time::advance(Duration::ZERO).await;
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

/// A wall clock. Clones share its error.
#[derive(Clone, Debug)]
pub(super) struct WallClock {
    origin: Instant,
    error_ms: Arc<AtomicI64>,
}

impl WallClock {
    pub(super) fn start() -> Self {
        Self {
            origin: Instant::now(),
            error_ms: Arc::default(),
        }
    }

    /// Returns a correct clock whose error is independent of this one's.
    pub(super) fn another(&self) -> Self {
        Self {
            origin: self.origin,
            error_ms: Arc::default(),
        }
    }

    pub(super) fn set_error(&self, error: TimeDelta) {
        let millis = error.num_milliseconds();
        self.error_ms.store(millis, Ordering::Relaxed);
    }

    pub(super) fn now(&self) -> Time {
        let error = TimeDelta::milliseconds(self.error_ms.load(Ordering::Relaxed));
        Time::from_timestamp(1_800_000_000, 0).unwrap() + self.origin.elapsed() + error
    }
}
