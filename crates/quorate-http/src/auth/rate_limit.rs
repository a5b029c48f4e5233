//! The rate limit on requests with a wrong token, per source address.
//!
//! The limit applies only after a token has failed, so it never refuses a valid one. Addresses are
//! hashed into a fixed table, and those that collide share their allowance.

use std::{
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::Instant,
};

use crate::base::limits::{FAILURE_BURST, FAILURE_INTERVAL, FAILURE_SLOTS};

#[derive(Debug)]
pub(crate) struct Attempts {
    hasher: RandomState,
    /// When each slot has its whole allowance again.
    slots: Vec<Mutex<Instant>>,
}

impl Attempts {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self {
            hasher: RandomState::new(),
            slots: (0..FAILURE_SLOTS).map(|_| Mutex::new(now)).collect(),
        }
    }

    /// Returns true if `source` has used up its allowance.
    pub(crate) fn is_limited(&self, source: Option<IpAddr>) -> bool {
        !self.take(source, 0)
    }

    /// Counts a failure. Returns false if it is over the limit.
    pub(crate) fn count(&self, source: Option<IpAddr>) -> bool {
        self.take(source, 1)
    }

    fn take(&self, source: Option<IpAddr>, failures: u32) -> bool {
        // One host often has a whole /64.
        let network = source.map(|it| match it {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits() >> 64,
        });
        let slot = &self.slots[self.hasher.hash_one(network) as usize % FAILURE_SLOTS];
        let mut restored = slot.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let is_allowed = *restored <= now + FAILURE_INTERVAL * (FAILURE_BURST - 1);
        if is_allowed {
            *restored = now.max(*restored) + FAILURE_INTERVAL * failures;
        }
        is_allowed
    }
}
