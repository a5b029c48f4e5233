//! The clock of a lease's holder, which counts the time for which the machine was suspended.

use std::time::Duration;

use quorate_env::unstable as env;
use tokio::time::{Instant, sleep};

use crate::{limits::SUSPEND_CHECK, platform};

/// An instant whose elapsed time includes suspends, during which `Instant` and tokio's timers stand
/// still on Linux and macOS. The wall clock is not used, because it can jump.
#[derive(Clone, Copy, Debug)]
pub struct BootInstant {
    awake: Instant,
    since_boot: Duration,
}

impl BootInstant {
    pub fn now() -> Self {
        Self {
            awake: Instant::now(),
            since_boot: boot_time(),
        }
    }

    pub fn elapsed(self) -> Duration {
        let with_suspends = boot_time().saturating_sub(self.since_boot);
        with_suspends.max(self.awake.elapsed())
    }

    /// Waits until `time` has elapsed, and at most `SUSPEND_CHECK` after the machine has woken.
    pub async fn wait(self, time: Duration) {
        while let Some(left) = time.checked_sub(self.elapsed()).filter(|it| !it.is_zero()) {
            sleep(left.min(SUSPEND_CHECK)).await;
        }
    }
}

/// Counts only the suspends that follow the conversion.
impl From<Instant> for BootInstant {
    fn from(awake: Instant) -> Self {
        let since_boot = boot_time().saturating_sub(awake.elapsed());
        Self { awake, since_boot }
    }
}

fn boot_time() -> Duration {
    let time = env::host().map(|host| host.boot_time());
    let time = time.or_else(platform::boot_time).unwrap_or_default();
    #[cfg(test)]
    let time = time + tests::SUSPENDED.get();
    time
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        /// The time that has passed for this thread's [`BootInstant`]s, but not for its timers.
        pub(crate) static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }
}
