//! What differs by operating system.

use std::time::Duration;

/// Reads a monotonic clock that goes on while the machine is suspended. Returns `None` where
/// `Instant` is the best that there is: on Windows, it goes on by itself.
pub(crate) fn boot_time() -> Option<Duration> {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime).try_into();
    // `Instant` reads `CLOCK_UPTIME_RAW` there.
    #[cfg(target_vendor = "apple")]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic).try_into();
    #[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
    let now = Err(());
    now.ok()
}
