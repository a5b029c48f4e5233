//! The latency of a lock relative to a write, and how long after its TTL a key expires.
//!
//! `just bench-component leases [ROUNDS [KEYS]]`
//!
//! Three peers run in this process, over QUIC on loopback, with their logs in memory.
#![allow(clippy::print_stdout)] // A benchmark prints its results.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate::{Group, Read, testing::Cluster};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TTL: Duration = Duration::from_millis(500);

/// Keys in one transaction of the mass expiry.
const BATCH: u64 = 1_000;

#[tokio::main]
async fn main() -> Result<()> {
    let argument = |at, default| {
        std::env::args()
            .nth(at)
            .map_or(Ok(default), |it| it.parse())
    };
    let (rounds, keys): (u64, u64) = (argument(1, 5_000)?, argument(2, 1_000_000)?);
    ensure!(rounds > 0 && keys > 0, "ROUNDS and KEYS must be at least 1");
    let cluster = Cluster::local(3).await?;
    let (leader, term) = cluster.leader().await?;
    let group = |offset: usize| &cluster.peer((leader + offset) % 3).group;
    lock_latency("leader", group(0), rounds).await?;
    lock_latency("follower", group(1), rounds).await?;
    lateness(group(1), rounds.min(40)).await?;
    mass_expiry(group(0), keys).await?;
    let elections = cluster.leader().await?.1.0 - term.0;
    println!("elections during the run: {elections}");
    cluster.close().await;
    Ok(())
}

/// Returns the median and the maximum.
fn summary(mut samples: Vec<Duration>) -> (Duration, Duration) {
    samples.sort();
    (samples[samples.len() / 2], samples[samples.len() - 1])
}

/// Alternates between two writes and a lock with its unlock, so that both see the same machine.
/// Writes are timed in pairs too: with a long tail, the median of a sum exceeds the sum of medians.
async fn lock_latency(role: &str, group: &Group, rounds: u64) -> Result<()> {
    let (map, lock) = (group.map::<u64, u64>("plain"), group.lock("lock"));
    let (mut pairs, mut locks, mut entries) = (Vec::new(), Vec::new(), 0);
    for round in 0..rounds {
        let start = Instant::now();
        map.insert(2 * round, round).await?;
        let before = map.insert(2 * round + 1, round).await?.cursor;
        pairs.push(start.elapsed());
        let start = Instant::now();
        let after = lock.lock().await?.unlock().await?.cursor;
        locks.push(start.elapsed());
        entries += after.index.since(before.index);
    }
    let (write, lock) = (summary(pairs).0 / 2, summary(locks).0);
    let (ratio, entries) = (lock.div_duration_f64(write), entries as f64 / rounds as f64);
    println!(
        "lock + unlock at a {role}: {ratio:.2} write latencies (medians {lock:.1?} and \
         {write:.1?}), {entries:.2} entries"
    );
    Ok(())
}

/// Measures from the start of each write until the same peer sees that the key is gone.
async fn lateness(group: &Group, rounds: u64) -> Result<()> {
    let map = group.map::<u64, u64>("ttl");
    let mut delays = Vec::new();
    for round in 0..rounds {
        let (start, ttl) = (Instant::now(), TTL + Duration::from_millis(7 * round));
        map.insert_with_ttl(round, round, ttl).await?;
        map.wait_until(|map| Ok(map.is_empty())).await?;
        ensure!(start.elapsed() >= ttl, "a key expired early");
        delays.push(start.elapsed() - ttl);
    }
    let (median, most) = summary(delays);
    println!("expiry after the TTL: median {median:.0?}, maximum {most:.0?}");
    Ok(())
}

/// Makes all keys due at about the same time, and writes while they expire.
async fn mass_expiry(group: &Group, keys: u64) -> Result<()> {
    let (map, plain) = (
        group.map::<u64, u64>("mass"),
        group.map::<u64, u64>("plain"),
    );
    let due = Instant::now() + TTL + Duration::from_micros(30 * keys);
    for first in (0..keys).step_by(BATCH as usize) {
        let ttl = due.saturating_duration_since(Instant::now()).max(TTL);
        let batch = (first..keys.min(first + BATCH)).map(|key| map.insert_with_ttl(key, key, ttl));
        group.atomically(Vec::from_iter(batch)).await?;
    }
    map.wait_until(|map| Ok(map.len() < keys)).await?;
    let (began, mut writes) = (Instant::now(), Vec::new());
    while writes.is_empty() || map.len(Read::Local).await? > 0 {
        let start = Instant::now();
        plain.insert(0, 0).await?;
        writes.push(start.elapsed());
    }
    let (took, (median, most)) = (began.elapsed(), summary(writes));
    println!("{keys} keys expired in {took:.1?}; writes: median {median:.0?}, maximum {most:.0?}");
    Ok(())
}
