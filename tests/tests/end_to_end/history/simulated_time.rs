//! Lets time pass on tokio's paused clock, which takes no real time.

use std::time::Duration;

/// Completes after `duration` of simulated time. Panics unless the clock is paused.
pub(super) async fn elapse(duration: Duration) {
    tokio::time::advance(Duration::ZERO).await;
    tokio::time::sleep(duration).await;
}
