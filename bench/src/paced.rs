//! Writes at a steady rate, each of them timed.
//!
//! A client that waits for its answers slows down with the server and so hides the worst of it.
//! Here writes are made when their time has come, whatever became of those before, and are timed
//! from then on.

use std::{
    future::Future,
    pin::pin,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate::WriteError;
use tokio::time::MissedTickBehavior;

use crate::{
    cluster::{Entries, value},
    sample::micros,
};

/// When a write that was refused is tried again.
const AGAIN: Duration = Duration::from_millis(1);

/// Makes `per_ms` writes each millisecond until `end`, and adds how long each of them took, in
/// microseconds, to `took`. The writes cycle through the first `keys` keys.
pub(crate) async fn write<T>(
    map: &Entries,
    keys: u64,
    per_ms: u64,
    end: impl Future<Output = T>,
    took: &mut Vec<f64>,
) -> anyhow::Result<()> {
    let mut end = pin!(end);
    let mut ticks = tokio::time::interval(Duration::from_millis(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut writing = FuturesUnordered::new();
    let (mut key, mut over) = (0, false);
    while !over || !writing.is_empty() {
        tokio::select! {
            biased;
            due = ticks.tick(), if !over => for _ in 0..per_ms {
                writing.push(async move {
                    insert(map, key).await?;
                    anyhow::Ok(micros(Instant::from(due).elapsed()))
                });
                key = (key + 1) % keys;
            },
            Some(one) = writing.next() => took.push(one?),
            _ = &mut end, if !over => over = true,
        }
    }
    Ok(())
}

/// Writes an item, again and again if too much is under way: its time goes on.
async fn insert(map: &Entries, key: u64) -> anyhow::Result<()> {
    loop {
        match map.insert(key, value(key)).await {
            Err(WriteError::Busy { .. }) => tokio::time::sleep(AGAIN).await,
            written => return Ok(written.map(drop)?),
        }
    }
}

/// Returns how long the slowest of a hundred took.
pub(crate) fn p99(mut took: Vec<f64>) -> f64 {
    took.sort_by(f64::total_cmp);
    took[took.len() - took.len() / 100 - 1]
}
