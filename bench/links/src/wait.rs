//! Waits that end early, with an error, once the program has received a signal.
//!
//! The signal handler writes to a socket that nobody reads. The socket therefore stays readable,
//! and wakes every current and later wait on any thread.

use std::{
    os::{fd::AsFd, unix::net::UnixStream},
    sync::OnceLock,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, ppoll},
};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGTERM},
    low_level::pipe,
};

use crate::limits::{POLL, SETUP};

static SIGNALS: OnceLock<UnixStream> = OnceLock::new();

/// Installs the signal handlers. Must be called once, before any wait.
pub(crate) fn catch_signals() -> anyhow::Result<()> {
    let (reader, writer) = UnixStream::pair()?;
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        pipe::register(signal, writer.try_clone()?)?;
    }
    SIGNALS.get_or_init(|| reader);
    Ok(())
}

pub(crate) fn is_interrupted() -> bool {
    pause(Duration::ZERO).is_err()
}

pub(crate) fn pause(time: Duration) -> anyhow::Result<()> {
    let signals = SIGNALS.get().expect("`catch_signals` ran first");
    ensure!(!readable(signals, time)?, "interrupted");
    Ok(())
}

pub(crate) fn pause_until(time: Instant) -> anyhow::Result<()> {
    pause(time.saturating_duration_since(Instant::now()))
}

/// Repeats `check` until it returns true or the deadline has passed. Returns its last result.
pub(crate) fn until(
    deadline: Instant,
    mut check: impl FnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<bool> {
    while !check()? {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        pause(POLL)?;
    }
    Ok(true)
}

/// Repeats a step of a setup until it succeeds. Returns its last error after [`SETUP`].
pub(crate) fn retry<T>(
    what: &str,
    mut step: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + SETUP;
    pause(Duration::ZERO)?;
    loop {
        match step() {
            Err(_) if Instant::now() < deadline => pause(POLL)?,
            result => return result.with_context(|| format!("cannot {what} within {SETUP:?}")),
        }
    }
}

/// Returns whether `source` became readable within `timeout`.
pub(crate) fn readable(source: impl AsFd, timeout: Duration) -> nix::Result<bool> {
    let mut sources = [PollFd::new(source.as_fd(), PollFlags::POLLIN)];
    loop {
        match ppoll(&mut sources, Some(timeout.into()), None) {
            Err(Errno::EINTR) => {}
            ready => return Ok(ready? > 0),
        }
    }
}
