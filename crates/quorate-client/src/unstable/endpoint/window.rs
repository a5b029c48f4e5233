//! Limits the batched operations that are open at one peer to what it serves in time.
//!
//! Without a limit, the queue of an overloaded peer grows until every attempt times out and is sent
//! again. A fixed limit would waste a fast peer or a long link. The window therefore grows by the
//! operations that were served in the last two periods, which together are a third of a timeout.
//!
//! Only the tasks of batches hold a part. A caller may stop polling its future at any time.

use std::{sync::Mutex, time::Duration};

use quorate_env::unstable::Locked as _;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use crate::limits::BATCH_WINDOW;

#[derive(Debug)]
pub(super) struct Window {
    period: Duration,
    counts: Mutex<Counts>,
    /// Held by the first of the batches that wait.
    first: tokio::sync::Mutex<()>,
    released: Notify,
}

#[derive(Debug)]
struct Counts {
    open: usize,
    served: usize,
    served_before: usize,
    period_began: Instant,
    lost_batches: u64,
}

/// Counts the operations of a batch as open until it is dropped.
pub(super) struct Permit<'a> {
    window: &'a Window,
    operations: usize,
}

impl Window {
    /// Returns a window for attempts with this timeout.
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            period: timeout / 6,
            counts: Mutex::new(Counts {
                open: 0,
                served: 0,
                served_before: 0,
                period_began: Instant::now(),
                lost_batches: 0,
            }),
            first: tokio::sync::Mutex::default(),
            released: Notify::new(),
        }
    }

    pub(super) fn size(&self) -> usize {
        let mut counts = self.counts.locked();
        counts.advance(self.period);
        BATCH_WINDOW + counts.served + counts.served_before
    }

    pub(super) fn is_full(&self) -> bool {
        self.size() <= self.counts.locked().open
    }

    /// Waits for room, in order, and then counts the `operations`. Gives up after `patience`, or
    /// once a batch is lost, so that a hung peer costs one timeout in all. Cancel-safe.
    pub(super) async fn acquire(
        &self,
        patience: Duration,
        operations: impl FnOnce() -> usize,
    ) -> Option<Permit<'_>> {
        let lost_batches = self.counts.locked().lost_batches;
        let acquiring = async {
            let _first = self.first.lock().await;
            while self.counts.locked().lost_batches == lost_batches {
                if !self.is_full() {
                    let operations = operations();
                    self.counts.locked().open += operations;
                    return Some(Permit {
                        window: self,
                        operations,
                    });
                }
                self.released.notified().await;
            }
            None
        };
        timeout(patience, acquiring).await.ok()?
    }
}

impl Counts {
    fn advance(&mut self, period: Duration) {
        let elapsed = self.period_began.elapsed();
        if elapsed >= period {
            self.served_before = if elapsed < period * 2 { self.served } else { 0 };
            self.served = 0;
            self.period_began += elapsed;
        }
    }
}

impl Permit<'_> {
    pub(super) fn served(self) {
        let mut counts = self.window.counts.locked();
        counts.advance(self.window.period);
        counts.served += self.operations;
    }

    pub(super) fn lost(self) {
        self.window.counts.locked().lost_batches += 1;
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.window.counts.locked().open -= self.operations;
        self.window.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(6);

    #[tokio::test(start_paused = true)]
    async fn the_window_follows_what_the_peer_serves() {
        let window = Window::new(TIMEOUT);
        let acquire = || window.acquire(TIMEOUT, || BATCH_WINDOW);
        let first = acquire().await.unwrap();
        assert!(acquire().await.is_none());
        let (second, third, ()) = tokio::join!(acquire(), acquire(), async { first.served() });
        assert!(second.is_some() && third.is_some() && window.is_full());
        sleep(TIMEOUT / 3).await;
        assert_eq!(window.size(), BATCH_WINDOW);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_batch_ends_only_the_waits_that_have_begun() {
        let (window, began) = (Window::new(TIMEOUT), Instant::now());
        let acquire = || window.acquire(TIMEOUT, || BATCH_WINDOW);
        let first = acquire().await.unwrap();
        let (second, third, ()) = tokio::join!(acquire(), acquire(), async { first.lost() });
        assert!(second.is_none() && third.is_none() && acquire().await.is_some());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
