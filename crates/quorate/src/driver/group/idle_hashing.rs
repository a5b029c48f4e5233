//! Hashes a group's state on the low-priority thread once a burst of writes has ended.
//!
//! A late peer waits until its providers have hashed all that changed since their last digest.
//! Nodes cache their hashes, so hashing in advance shortens that wait. Hashing during a burst would
//! be wasted on nodes that change again, and the fork that it needs would make writes copy nodes.
//!
//! Invariant: a group with fewer than [`IDLE_HASH_COMMANDS`] new commands has no timer and no task.
//!
//! This code is in the driver and not in the state host, because it only fills the hash caches.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use quorate_state::tree::Digesting;
use tokio::time::sleep;

use crate::limits::{IDLE_HASH_COMMANDS, IDLE_HASH_DELAY, IDLE_HASH_SLICE};

/// Decides when one group's state is hashed in advance.
#[derive(Debug, Default)]
pub(super) struct IdleHashing {
    /// The number of commands applied so far.
    applied: Arc<AtomicU64>,
    /// The value of `applied` when hashing last started.
    hashed: u64,
    is_waiting: bool,
}

impl IdleHashing {
    /// Counts applied commands. If they start a burst, returns a future that ends with the burst.
    /// The caller then calls [`Self::hash`].
    pub(super) fn on_applied(&mut self, commands: u64) -> Option<impl Future<Output = ()> + use<>> {
        let mut seen = self.applied.fetch_add(commands, Ordering::Relaxed) + commands;
        if self.is_waiting || seen - self.hashed < IDLE_HASH_COMMANDS {
            return None;
        }
        self.is_waiting = true;
        let applied = Arc::clone(&self.applied);
        Some(async move {
            loop {
                sleep(IDLE_HASH_DELAY).await;
                let before = std::mem::replace(&mut seen, applied.load(Ordering::Relaxed));
                if seen - before < IDLE_HASH_COMMANDS {
                    return;
                }
            }
        })
    }

    /// Returns a future that hashes the state. The future returns false if it gave up, because the
    /// next burst has started or the group was closed.
    pub(super) fn hash(&mut self, mut state: Digesting) -> impl Future<Output = bool> + use<> {
        self.is_waiting = false;
        self.hashed = self.applied.load(Ordering::Relaxed);
        let next_burst = self.hashed + IDLE_HASH_COMMANDS;
        let applied = Arc::downgrade(&self.applied);
        async move {
            while (applied.upgrade()).is_some_and(|it| it.load(Ordering::Relaxed) < next_burst) {
                if state.advance(IDLE_HASH_SLICE).is_some() {
                    return true;
                }
                // Linux lets even a low-priority thread finish a time slice of some milliseconds.
                std::thread::yield_now();
                tokio::task::yield_now().await;
            }
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use quorate_state::tree::{Salt, Tree};
    use tokio::time::timeout;

    use super::*;

    fn state() -> Digesting {
        Tree::new(Salt([1; 32])).digesting()
    }

    #[tokio::test(start_paused = true)]
    async fn hashing_waits_for_the_end_of_a_burst_and_leaves_no_timer() {
        let mut idle = IdleHashing::default();
        assert!(idle.on_applied(IDLE_HASH_COMMANDS - 1).is_none());
        let mut burst = pin!(idle.on_applied(1).unwrap());
        for _ in 0..8 {
            assert!(idle.on_applied(IDLE_HASH_COMMANDS).is_none());
            assert!(timeout(IDLE_HASH_DELAY / 2, &mut burst).await.is_err());
        }
        burst.await;
        assert!(idle.hash(state()).await);
        assert!(idle.on_applied(1).is_none());
    }

    #[tokio::test]
    async fn the_next_burst_and_closing_the_group_stop_the_hashing() {
        let mut idle = IdleHashing::default();
        let hashing = idle.hash(state());
        assert!(idle.on_applied(IDLE_HASH_COMMANDS).is_some());
        assert!(!hashing.await);
        let hashing = idle.hash(state());
        drop(idle);
        assert!(!hashing.await);
    }
}
