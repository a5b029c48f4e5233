//! Measures the collections' writes relative to a map insert, and the removal of many keys.
//!
//! `just bench-component collections [WRITES [KEYS]]`
//!
//! Three peers in this process keep their logs in memory and talk QUIC on loopback. Each ratio is
//! the median of several rounds, and each round measures its own map insert. Fails if a removal
//! causes an election.

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, stream};
use quorate::{Group, Map, Read, Write, testing::Cluster};
use quorate_bench_components::scatter;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROUNDS: usize = 7;
const IN_FLIGHT: usize = 1_024;
/// Keys per transaction when a map is filled.
const BATCH: u64 = 2_000;

/// Returns the nth write of a workload.
type Workload = fn(&Group, u64) -> Write<(), ()>;

/// Each workload with its name and its target ratio.
const WORKLOADS: [(&str, f64, Workload); 8] = [
    ("`Set::insert`", 0.7, |group, n| {
        erase(group.set("it").insert(scatter(n)))
    }),
    ("`List::push_back`", 0.7, |group, n| {
        erase(group.list("it").push_back(n))
    }),
    ("`Cell::set`", 0.7, |group, n| {
        erase(group.cell("it").set(n))
    }),
    ("`Once::set`, after the first", 0.7, |group, n| {
        erase(group.once("it").set(n))
    }),
    ("`Counter::add`", 0.7, |group, _| {
        erase(group.counter("it").add(1))
    }),
    ("`PriorityQueue::insert`", 0.7, |group, n| {
        erase(
            group
                .priority_queue("it")
                .insert(scatter(n), scatter(!n), n),
        )
    }),
    ("`Queue::push`", 0.7, |group, n| {
        erase(group.queue("it").push(n))
    }),
    ("Transaction of 10 map inserts", 0.25, |group, n| {
        let map = group.map("it");
        let inserts = (n * 10..n * 10 + 10).map(|n| map.insert(scatter(n), n));
        erase(group.transaction().then(Vec::from_iter(inserts)).commit())
    }),
];

fn map_insert(group: &Group, n: u64) -> Write<(), ()> {
    erase(group.map("it").insert(scatter(n), n))
}

fn erase<I: Send + 'static, O: Send + 'static>(write: Write<I, O>) -> Write<(), ()> {
    write.without_input().map_outcome(drop)
}

#[tokio::main]
async fn main() -> Result<()> {
    let number = |position, default| match std::env::args().nth(position) {
        Some(text) => text.parse().context("usage: collections [WRITES [KEYS]]"),
        None => Ok(default),
    };
    let (writes, keys): (u64, u64) = (number(1, 100_000)?, number(2, 1_000_000)?);
    let cluster = Cluster::local(3).await?;
    let group = &cluster.peer(cluster.leader().await?.0).group;

    println!("| Write | Per second | Ratio to a map insert | Target |\n|---|--:|--:|--:|");
    for (name, target, workload) in WORKLOADS {
        let (mut rates, mut ratios) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let base = rate(group, writes, map_insert).await?;
            let rate = rate(group, writes, workload).await?;
            rates.push(rate);
            ratios.push(rate / base);
        }
        let (rate, ratio) = (median(rates), median(ratios));
        println!("| {name} | {rate:.0} | {ratio:.2} | {target} |");
    }

    println!("\n| Removal of {keys} keys | Time | Slowest write meanwhile |\n|---|--:|--:|");
    remove_many(group, keys).await?;
    cluster.close().await;
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns the writes per second into a new collection.
async fn rate(group: &Group, writes: u64, workload: Workload) -> Result<f64> {
    group.drop_collection("it").await?;
    let start = Instant::now();
    let requests = stream::iter(0..writes).map(|n| workload(group, n));
    let mut replies = requests.buffered(IN_FLIGHT);
    while let Some(reply) = replies.next().await {
        reply?;
    }
    Ok(writes as f64 / start.elapsed().as_secs_f64())
}

/// Clears a large map, and then lets as many keys expire at one moment.
async fn remove_many(group: &Group, keys: u64) -> Result<()> {
    let (map, start) = (group.map::<u64, u64>("many"), Instant::now());
    fill(group, keys, |n| erase(map.insert(scatter(n), n))).await?;
    let filling = start.elapsed();
    report("`clear`", group, &map, Instant::now(), async {
        Ok(map.clear().await.map(drop)?)
    })
    .await?;

    // Keys with a TTL take longer to insert.
    let due = Instant::now() + filling * 6 + Duration::from_secs(1);
    let ttl = || due.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
    fill(group, keys, |n| {
        erase(map.insert_with_ttl(scatter(n), n, ttl()))
    })
    .await?;
    ensure!(
        map.len(Read::Linearizable).await? == keys,
        "keys expired during the fill"
    );
    report("Expiry, after the TTL", group, &map, due, async { Ok(()) }).await
}

async fn fill(group: &Group, keys: u64, insert: impl Fn(u64) -> Write<(), ()>) -> Result<()> {
    for first in (0..keys).step_by(BATCH as usize) {
        let inserts = (first..keys.min(first + BATCH)).map(&insert);
        group.atomically(Vec::from_iter(inserts)).await?;
    }
    Ok(())
}

/// Prints how long after `start` the map is empty, and the slowest concurrent write.
async fn report(
    name: &str,
    group: &Group,
    map: &Map<u64, u64>,
    start: Instant,
    removal: impl Future<Output = Result<()>>,
) -> Result<()> {
    let probe = group.counter("probe");
    let term = probe.add(1).await?.cursor.term;
    let probing = async {
        let (mut slowest, mut is_empty) = (Duration::ZERO, false);
        while !is_empty {
            is_empty = map.len(Read::Local).await? == 0;
            let sent = Instant::now();
            let done = probe.add(1).await?;
            slowest = slowest.max(sent.elapsed());
            ensure!(done.cursor.term == term, "{name} caused an election");
        }
        Ok(slowest)
    };
    let ((), slowest) = tokio::try_join!(removal, probing)?;
    println!("| {name} | {:.1?} | {slowest:.1?} |", start.elapsed());
    Ok(())
}
