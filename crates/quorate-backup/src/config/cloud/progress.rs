//! The idle timeout: a transfer fails when no bytes move, however long it has taken.
//!
//! A download shows its progress chunk by chunk. An upload does not: the kernel accepts megabytes
//! at once and drains them later, and the HTTP client hides its sockets. On Linux, the kernel's
//! socket table shows the queues drain. Elsewhere, and through a proxy, an upload gets the time
//! that it would need at [`SLOWEST_UPLOAD`].
//!
//! Rejected alternative: counting the bytes that the HTTP client takes. Eight parts fit into the
//! send buffers at once, and then look silent for a minute at 1 Mbit/s.

use std::{collections::BTreeSet, pin::pin, sync::Mutex, time::Duration};

use quorate_env::unstable::Locked as _;
use tokio::time::{Instant, timeout};

use crate::{
    diagnosis::Stalled,
    limits::transfer::{CHECKS, SLOWEST_UPLOAD, STARVED_TIMEOUTS},
    platform::send_queues,
    task::blocking,
};

/// The network path that the transfers of one client share.
#[derive(Debug)]
pub(super) struct Link {
    idle: Duration,
    /// Whether connections go to the store itself, and not to a proxy.
    is_direct: bool,
    /// The last time at which a large download received bytes.
    busy: Mutex<Option<Instant>>,
}

impl Link {
    pub(super) fn new(idle: Duration, is_direct: bool) -> Self {
        Self {
            idle,
            is_direct,
            busy: Mutex::new(None),
        }
    }

    /// Records that a large download has received bytes, which may starve other requests.
    pub(super) fn mark_busy(&self) {
        *self.busy.locked() = Some(Instant::now());
    }

    /// Waits for the reply to a small request, or for the next chunk of a reply.
    pub(super) async fn receive<T>(&self, next: impl Future<Output = T>) -> Result<T, Stalled> {
        let (mut next, began) = (pin!(next), Instant::now());
        loop {
            if let Ok(received) = timeout(self.idle / CHECKS, &mut next).await {
                return Ok(received);
            }
            let busy = *self.busy.locked();
            let is_starved = busy.is_some_and(|at| at.elapsed() < self.idle);
            let timeouts = if is_starved { STARVED_TIMEOUTS } else { 1 };
            let silence = began.elapsed();
            if silence >= self.idle.saturating_mul(timeouts) {
                let is_final = false;
                return Err(Stalled { silence, is_final });
            }
        }
    }

    /// Waits for the reply to a large upload of `bytes` to `port`.
    ///
    /// Buffers on the far side still drain when the kernel's are empty. The upload therefore gets
    /// two idle timeouts in one attempt, instead of a retry.
    pub(super) async fn send<T>(
        &self,
        bytes: u64,
        port: u16,
        reply: impl Future<Output = T>,
    ) -> Result<T, Stalled> {
        let (mut reply, began) = (pin!(reply), Instant::now());
        let (mut moved, mut before) = (began, BTreeSet::new());
        loop {
            if let Ok(received) = timeout(self.idle / CHECKS, &mut reply).await {
                return Ok(received);
            }
            let queues = match self.is_direct {
                true => blocking(move || send_queues(port)).await,
                false => None,
            };
            let is_moving = match queues {
                Some(now) => std::mem::replace(&mut before, now) != before,
                None => began.elapsed().as_secs() < bytes / SLOWEST_UPLOAD,
            };
            if is_moving {
                moved = Instant::now();
            }
            let silence = moved.elapsed();
            if silence >= self.idle.saturating_mul(2) {
                let is_final = true;
                return Err(Stalled { silence, is_final });
            }
        }
    }
}
