//! The functions that Quorate's other crates call.

mod file_lock;
mod host;

use std::{
    hash::{BuildHasher as _, RandomState},
    io,
    sync::{Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

pub use file_lock::FileLock;
#[cfg(feature = "sim")]
pub use host::set_host;
pub use host::{
    Accepted, Channel, Delivery, Host, Listener, Priority, Process, StateDigest, Status, Stream,
    Traffic, host,
};

/// Returns true on a thread of a simulated host.
#[inline]
pub fn is_simulated() -> bool {
    host().is_some()
}

/// Returns bytes that are fit for a secret.
///
/// # Errors
/// The system's random source has failed.
pub fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    match host() {
        Some(host) => host.fill_random(&mut bytes),
        None => getrandom::fill(&mut bytes).map_err(|it| io::Error::other(it.to_string()))?,
    }
    Ok(bytes)
}

/// Returns a new secret key.
///
/// # Panics
/// If the system's random source has failed.
pub fn secret() -> [u8; 32] {
    random_bytes().expect("the system has a random source")
}

/// Returns a number for an id or for jitter, without a system call. It is no secret.
pub fn random() -> u64 {
    let Some(host) = host() else {
        // Each `RandomState` is a hash function with a new random key.
        return RandomState::new().hash_one(());
    };
    let mut bytes = [0; 8];
    host.fill_random(&mut bytes);
    u64::from_le_bytes(bytes)
}

/// Reads the wall clock.
#[inline]
pub fn wall_time() -> SystemTime {
    host().map_or_else(SystemTime::now, |host| host.wall_time())
}

/// Fails if the disk of a simulated host is full, or if that host has crashed.
#[inline]
pub fn check_disk() -> io::Result<()> {
    match host() {
        Some(host) if !host.can_write() => Err(io::ErrorKind::StorageFull.into()),
        _ => Ok(()),
    }
}

/// Locks a mutex even if a thread has panicked while it held the lock.
///
/// Rejected alternative: `parking_lot`. Its mutex is not `RefUnwindSafe`, and released programs may
/// pass our handles to `catch_unwind`.
pub trait Locked<T> {
    /// Waits for the lock.
    fn locked(&self) -> MutexGuard<'_, T>;
}

impl<T> Locked<T> for Mutex<T> {
    #[inline]
    fn locked(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
