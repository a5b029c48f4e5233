//! Waits for a condition, or for a time.

use std::{
    io,
    time::{Duration, Instant},
};

/// The deadline of every wait. It is long, because the machine may be busy.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Repeats `attempt` until it returns a value. Panics after [`PATIENCE`].
#[track_caller]
pub fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    settles(what, || attempt().ok_or_else(String::new))
}

/// Like [`eventually`], but the panic shows the last error.
#[track_caller]
pub fn settles<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        let last = match attempt() {
            Ok(found) => return found,
            Err(last) => last,
        };
        let waited = began.elapsed();
        assert!(waited < PATIENCE, "not in {PATIENCE:?}: {what}\n{last}");
        // A long wait polls less often, which leaves the CPU to other tests.
        pause((waited / 10).clamp(Duration::from_millis(20), Duration::from_millis(200)));
    }
}

/// Sleeps. Use it only where the time is an input of the test, such as the length of an outage.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the one sleep of the tests"
)]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Repeats a read that a signal interrupts.
///
/// Linux never restarts a read from a socket with a timeout, and a test gets `SIGCHLD` for the
/// processes of all other tests.
#[track_caller]
pub fn uninterrupted<T>(mut read: impl FnMut() -> io::Result<T>) -> T {
    loop {
        match read() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result.unwrap(),
        }
    }
}
