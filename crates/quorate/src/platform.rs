//! Everything in this crate that differs by operating system.
//!
//! The public items are for Quorate's other crates, and are no part of the stable API.

#[cfg(target_os = "linux")]
mod memory;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
pub use memory::memory_limit;
#[cfg(target_os = "linux")]
pub(crate) use memory::resident_memory;
#[cfg(unix)]
pub(crate) use unix::*;
#[cfg(windows)]
pub(crate) use windows::*;

pub use quorate_net::rendezvous::{default_root as rendezvous_root, living as live_record};
pub(crate) use quorate_vault::platform::{Directory, LockError, is_locked, lock, sync_data};
pub use quorate_vault::platform::{
    private, private_directory, sync_all, sync_directory, unstable, warn_if_shared,
};

/// The size of a file system, and how much of it this process may still use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    pub(crate) total: u64,
    pub(crate) free: u64,
}

impl Space {
    /// Some FUSE file systems report a size of zero, which counts as unknown.
    fn new(total: u64, free: u64) -> Option<Self> {
        (total > 0).then_some(Self { total, free })
    }

    /// Returns true if a reservation would take the last blocks of the volume. The checkpoint that
    /// frees the log needs them.
    fn is_too_small_for(self, length: u64) -> bool {
        self.free / 2 < length
    }
}

/// Lowers the calling thread's priority. Threads that it spawns inherit the priority.
#[cfg(target_os = "linux")]
pub(crate) fn lower_priority() {
    const NICE: i32 = 10;
    let me = rustix::thread::gettid();
    if let Err(error) = rustix::process::setpriority_process(Some(me), NICE) {
        tracing::debug!(target: "quorate::disk", %error, "cannot lower the checkpoint priority");
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn lower_priority() {}

/// Returns `None`, because only Linux tells the limit.
#[cfg(not(target_os = "linux"))]
pub fn memory_limit() -> Option<u64> {
    None
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn resident_memory() -> Option<u64> {
    None
}

/// Reads a monotonic clock that goes on while the machine is suspended. Returns `None` where
/// `Instant` is the best that there is: on Windows, it goes on by itself.
pub(crate) fn boot_time() -> Option<std::time::Duration> {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime).try_into();
    // `Instant` reads `CLOCK_UPTIME_RAW` there.
    #[cfg(target_vendor = "apple")]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic).try_into();
    #[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
    let now = Err(());
    now.ok()
}
