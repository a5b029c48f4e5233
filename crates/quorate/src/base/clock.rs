//! The driver's monotonic and wall clocks, which supply the core's time, and [`BootInstant`].

use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use quorate_core::{Now, Time, Wall};
use quorate_env::unstable as env;
use tokio::time::{Instant, sleep};

use crate::{limits::SUSPEND_CHECK, platform};

/// A monotonic clock with an origin of its own, and the wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: Instant,
}

impl Clock {
    /// Starts a clock whose origin is now.
    pub(crate) fn start() -> Self {
        Self {
            origin: Instant::now(),
        }
    }

    /// Reads both clocks.
    pub(crate) fn now(&self) -> Now {
        // The driver calls this several times per turn, so it avoids chrono's calendar arithmetic.
        let wall = env::wall_time().duration_since(SystemTime::UNIX_EPOCH);
        let wall = wall.unwrap_or_default();
        Now {
            time: self.time(),
            wall: Wall(u64::try_from(wall.as_millis()).unwrap_or(0)),
        }
    }

    /// Reads the monotonic clock.
    pub(crate) fn time(&self) -> Time {
        Time(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Returns the wall-clock time of a reading, for display.
    pub(crate) fn date(now: Now) -> DateTime<Utc> {
        let millis = i64::try_from(now.wall.0).unwrap_or(i64::MAX);
        DateTime::from_timestamp_millis(millis).unwrap_or(DateTime::UNIX_EPOCH)
    }

    /// Converts `time` to an `Instant`. Returns `None` on overflow.
    pub(crate) fn instant(&self, time: Time) -> Option<Instant> {
        self.origin.checked_add(Duration::from_nanos(time.0))
    }
}

/// A monotonic instant whose elapsed time includes suspends, during which `Instant` stands still on
/// Linux and macOS.
///
/// Only the length of the suspends comes from the system, and the rest from tokio, so the instant
/// also follows a paused clock. The wall clock is not used, because it can jump.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BootInstant {
    awake: Instant,
    /// The system's clocks without and with suspends.
    system: (std::time::Instant, Duration),
}

impl BootInstant {
    pub(crate) fn now() -> Self {
        Self {
            awake: Instant::now(),
            system: (std::time::Instant::now(), boot_time()),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        // The readings of the boot time lie between those of the other clock, so the difference is
        // exactly zero without a suspend.
        let with_suspends = boot_time().saturating_sub(self.system.1);
        let suspended = match env::is_simulated() {
            true => with_suspends,
            false => with_suspends.saturating_sub(self.system.0.elapsed()),
        };
        self.awake.elapsed() + suspended
    }

    /// Returns the instant `later`, as if every suspend since `self` had come after it.
    pub(crate) fn moved_to(self, later: Instant) -> Self {
        let (awake, system) = (later, self.system);
        Self { awake, system }
    }

    /// Waits until `time` has elapsed. Timers stand still during a suspend, so this ends up to
    /// [`SUSPEND_CHECK`] after the machine has woken.
    pub(crate) async fn wait(self, time: Duration) {
        while let Some(left) = time.checked_sub(self.elapsed()).filter(|it| !it.is_zero()) {
            sleep(left.min(SUSPEND_CHECK)).await;
        }
    }
}

/// On a simulated host, this clock runs only during suspends.
fn boot_time() -> Duration {
    if let Some(host) = env::host() {
        return host.suspended();
    }
    let time = platform::boot_time().unwrap_or_default();
    #[cfg(test)]
    let time = time + tests::SUSPENDED.get();
    time
}

/// Reads the wall clock.
pub(crate) fn today() -> DateTime<Utc> {
    env::wall_time().into()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        pub(super) static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    /// Lets `time` pass for this thread's [`BootInstant`]s, but not for its timers.
    pub(crate) fn suspend(time: Duration) {
        SUSPENDED.set(SUSPENDED.get() + time);
    }

    #[tokio::test(start_paused = true)]
    async fn a_boot_instant_follows_a_paused_clock_and_counts_suspends() {
        let (start, hour) = (BootInstant::now(), Duration::from_secs(3600));
        start.wait(hour).await;
        assert_eq!(start.elapsed().as_secs(), 3600);

        let woken = Instant::now();
        tokio::join!(start.wait(hour * 2), async { suspend(hour * 2) });
        assert!(woken.elapsed() <= SUSPEND_CHECK);
        assert!(start.elapsed() > hour * 2);
    }
}
