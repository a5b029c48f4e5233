//! A rate limiter in bytes per second that allows no bursts.
//!
//! An unlimited catch-up takes all the bandwidth of a link, which writers and other programs also
//! need. A limit must hold over any fraction of a second. Each transfer therefore postpones the
//! next one, and unused time is not saved up.

use std::{collections::BTreeMap, time::Duration};

use crate::{id::PeerId, time::Time};

/// A limit in bytes per second. Without a rate, transfers are unlimited.
#[derive(Clone, Copy, Hash, Debug, Default)]
pub(super) struct RateLimiter {
    rate: Option<u64>,
    free_at: Time,
}

impl RateLimiter {
    pub(super) fn new(rate: Option<u64>) -> Self {
        Self {
            rate,
            free_at: Time(0),
        }
    }

    /// Returns true if a transfer may start now.
    pub(super) fn is_open(&self, now: Time) -> bool {
        self.free_at <= now
    }

    /// Returns when the next transfer may start.
    pub(super) fn opens(&self) -> Time {
        self.free_at
    }

    /// Charges `bytes` against the limit.
    pub(super) fn spend(&mut self, now: Time, bytes: u64) {
        self.free_at = self.free_at.max(now).after(self.takes(bytes));
    }

    /// Corrects an earlier charge of `spent` bytes to the `came` bytes that actually arrived.
    pub(super) fn settle(&mut self, now: Time, spent: u64, came: u64) {
        let unspent = self.takes(spent.saturating_sub(came));
        let nanos = u64::try_from(unspent.as_nanos()).unwrap_or(u64::MAX);
        self.free_at = Time(self.free_at.0.saturating_sub(nanos));
        if came > spent {
            self.spend(now, came - spent);
        }
    }

    fn takes(&self, bytes: u64) -> Duration {
        let nanos = |rate: u64| u128::from(bytes) * 1_000_000_000 / u128::from(rate.max(1));
        let nanos = self.rate.map_or(0, nanos);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Caps a request of `bytes` at 20 ms of the rate, so that data arrives evenly.
    pub(super) fn portion(&self, bytes: u64) -> u64 {
        self.rate
            .map_or(bytes, |rate| bytes.min((rate / 50).max(1)))
    }
}

/// One rate limiter per peer.
#[derive(Clone, Hash, Debug)]
pub(super) struct RateLimiters {
    rate: Option<u64>,
    /// The limiters of the peers that may still have to wait.
    waiting: BTreeMap<PeerId, RateLimiter>,
}

impl RateLimiters {
    pub(super) fn new(rate: Option<u64>) -> Self {
        let waiting = BTreeMap::new();
        Self { rate, waiting }
    }

    /// Returns true if a transfer to `peer` may start now.
    pub(super) fn is_open(&self, peer: PeerId, now: Time) -> bool {
        self.waiting
            .get(&peer)
            .is_none_or(|limiter| limiter.is_open(now))
    }

    /// Returns when the next transfer to `peer` may start.
    pub(super) fn opens(&self, peer: PeerId) -> Option<Time> {
        self.waiting.get(&peer).map(RateLimiter::opens)
    }

    /// Charges `bytes` against the limit of `peer`.
    pub(super) fn spend(&mut self, now: Time, peer: PeerId, bytes: u64) {
        if self.rate.is_none() {
            return;
        }
        self.waiting.retain(|_, limiter| !limiter.is_open(now));
        let limiter = self
            .waiting
            .entry(peer)
            .or_insert(RateLimiter::new(self.rate));
        limiter.spend(now, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_second_lets_more_by_than_its_rate_and_nothing_is_saved_up() {
        let mut limiter = RateLimiter::new(Some(1_000_000));
        let mut now = Time(0).after(Duration::from_secs(100));
        let until = now.after(Duration::from_secs(1));
        let mut sent = 0;
        while now < until {
            assert!(limiter.is_open(now));
            let portion = limiter.portion(1 << 20);
            limiter.spend(now, portion);
            sent += portion;
            now = limiter.opens();
        }
        assert_eq!(sent, 1_000_000);
        // Bytes that did not arrive are refunded, and extra bytes are charged.
        limiter.settle(now, 1_000, 400);
        assert_eq!(limiter.opens(), Time(now.0 - 600_000));
        limiter.settle(now, 400, 1_000);
        assert_eq!(limiter.opens(), Time(now.0 + 600_000));
        let free = RateLimiter::default();
        assert_eq!(
            (free.portion(1 << 20), free.is_open(Time(0))),
            (1 << 20, true)
        );
    }

    #[test]
    fn each_peer_has_its_own_limit_and_idle_peers_are_forgotten() {
        let (one, other) = (PeerId([1; 32]), PeerId([2; 32]));
        let mut limiters = RateLimiters::new(Some(1_000));
        limiters.spend(Time(0), one, 1_000);
        assert!(!limiters.is_open(one, Time(5)) && limiters.is_open(other, Time(5)));
        let later = Time(0).after(Duration::from_secs(1));
        assert_eq!(limiters.opens(one), Some(later));
        limiters.spend(later, other, 1);
        assert_eq!(limiters.waiting.len(), 1);
    }
}
