//! The rate limits on requests with a wrong token: of failures per source address, and of the read
//! barriers that tell a wrong token from a new one.
//!
//! The limit on failures applies only after the barrier, so it never refuses a valid token.
//! Addresses are hashed into a fixed table, and those that collide share their allowance.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    net::IpAddr,
    sync::Mutex,
    time::Duration,
};

use quorate_env::unstable::{self as env, Locked as _};
use tokio::time::{Instant, sleep};

use crate::base::limits::{BARRIER_INTERVAL, FAILURE_BURST, FAILURE_INTERVAL, FAILURE_SLOTS};

#[derive(Debug)]
pub(crate) struct Attempts {
    failures: AddressLimit,
    /// The start of the last barrier, and whether it has succeeded.
    barrier: tokio::sync::Mutex<Option<(Instant, bool)>>,
}

/// Allows each address `burst` events at once, and then one per `interval`.
#[derive(Debug)]
pub(crate) struct AddressLimit {
    burst: u32,
    interval: Duration,
    /// Keeps a client from choosing an address that shares another's slot.
    salt: [u8; 32],
    /// When each slot has its whole allowance again.
    slots: Vec<Mutex<Instant>>,
}

impl Attempts {
    pub(crate) fn new() -> Self {
        Self {
            failures: AddressLimit::new(FAILURE_BURST, FAILURE_INTERVAL),
            barrier: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the result of a barrier that has started after this call: that of another request,
    /// or else `barrier`. Cancel-safe.
    pub(crate) async fn share(&self, barrier: impl Future<Output = bool>) -> bool {
        let arrived = Instant::now();
        let mut last = self.barrier.lock().await;
        match *last {
            Some((began, has_succeeded)) if began > arrived => return has_succeeded,
            Some((began, _)) => sleep(BARRIER_INTERVAL.saturating_sub(began.elapsed())).await,
            None => {}
        }
        last.insert((Instant::now(), barrier.await)).1
    }

    /// Counts a failure. Returns false if it is over the limit.
    pub(crate) fn count(&self, source: Option<IpAddr>) -> bool {
        self.failures.count(source).is_ok()
    }
}

impl AddressLimit {
    pub(crate) fn new(burst: u32, interval: Duration) -> Self {
        let now = Instant::now();
        Self {
            burst,
            interval,
            salt: env::secret(),
            slots: (0..FAILURE_SLOTS).map(|_| Mutex::new(now)).collect(),
        }
    }

    /// Counts an event. Over the limit, fails with the time until the next one is allowed.
    pub(crate) fn count(&self, source: Option<IpAddr>) -> Result<(), Duration> {
        // One host often has a whole /64.
        let network = source.map(|it| match it.to_canonical() {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits() >> 64,
        });
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((self.salt, network));
        let slot = &self.slots[hash as usize % FAILURE_SLOTS];
        let mut restored = slot.locked();
        let now = Instant::now();
        let used = restored.saturating_duration_since(now) + self.interval;
        let wait = used.saturating_sub(self.interval.saturating_mul(self.burst));
        if !wait.is_zero() {
            return Err(wait);
        }
        *restored = now + used;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn requests_share_only_a_barrier_that_started_after_them() {
        let (attempts, barriers) = (Attempts::new(), Cell::new(0));
        let barrier = async || {
            barriers.set(barriers.get() + 1);
            tokio::task::yield_now().await;
            barriers.get() > 1
        };
        let results = join_all((0..20).map(|_| attempts.share(barrier()))).await;
        assert_eq!(barriers.get(), 2);
        assert_eq!(results.iter().filter(|it| **it).count(), 19);
    }
}
