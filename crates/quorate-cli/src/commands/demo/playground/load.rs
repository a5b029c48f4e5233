//! The playground's write load, and the reads that verify it.
//!
//! Each write has its own key, so a later write cannot hide a lost one. The load uses its own map,
//! so a user who edits keys cannot cause a false alarm.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, future::select_ok, stream};
use quorate::{Group, KeyRange, Read, Snapshot};
use quorate_http::unstable::{Blob, KV};
use serde::Serialize;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::peers::Peers;
use crate::commands::demo::{LIVE, SETTLING};

/// The size of a sample's key and value.
pub(super) const SAMPLE_BYTES: usize = 100;

/// Samples in one write.
const SAMPLE_BATCH: usize = 1_000;

const WRITE_INTERVAL: Duration = Duration::from_millis(5);
const VERIFY_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout of a write or read. Requests through an isolated peer take this long.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Writes in flight: more than [`TIMEOUT`] lets accumulate.
const IN_FLIGHT: usize = 512;

/// The latest verified writes that every round reads again. Older ones are removed.
const WINDOW: usize = 2_000;

#[derive(Debug, Default)]
pub(super) struct Counters(Mutex<Ledger>);

#[derive(Debug, Default)]
struct Ledger {
    totals: Totals,
    /// The acknowledged writes that are not removed, and whether a read has seen each.
    writes: BTreeMap<u64, bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub(super) struct Totals {
    pub(super) acknowledged: u64,
    /// Acknowledged writes that a later linearizable read has returned.
    pub(super) verified: u64,
    /// Acknowledged writes that a later linearizable read has not returned.
    pub(super) lost: u64,
}

impl Counters {
    pub(super) fn totals(&self) -> Totals {
        self.ledger().totals
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ledger {
    fn acknowledge(&mut self, number: u64) {
        self.totals.acknowledged += 1;
        self.writes.insert(number, false);
    }

    /// Records what a read has found of the writes that were acknowledged before it began.
    fn judge(&mut self, before: &[u64], found: &BTreeSet<u64>) {
        for number in before {
            if !found.contains(number) {
                self.writes.remove(number);
                self.totals.lost += 1;
            } else if self.writes.insert(*number, true) == Some(false) {
                self.totals.verified += 1;
            }
        }
    }

    /// Forgets the oldest verified writes beyond [`WINDOW`], and returns their keys.
    fn trim(&mut self) -> Vec<u64> {
        let excess = self.writes.len().saturating_sub(WINDOW);
        let old = self.writes.extract_if(.., |_, verified| *verified);
        old.take(excess).map(|(number, _)| number).collect()
    }
}

/// Fills the map of the key browser, and compacts the logs so that a new peer needs a snapshot.
pub(super) async fn samples(peers: &Peers, count: u64) -> anyhow::Result<()> {
    let groups = peers.running();
    let first = groups.first().context("no peer is running")?;
    let map = first.map::<Vec<u8>, Blob>(KV);
    let batches = stream::iter(0..count).map(sample).chunks(SAMPLE_BATCH);
    let writes = batches.map(|batch| map.extend(batch).timeout(SETTLING));
    let written = writes.buffer_unordered(4).try_for_each(async |_| Ok(()));
    written
        .await
        .map_err(|error| anyhow::anyhow!("cannot load the samples: {error}"))?;
    // The log keeps its latest entries, and everything after the older of two checkpoints.
    let live = first.map::<u64, u64>(LIVE);
    for _ in 0..2 {
        let padding =
            (0..=crate::commands::demo::LOG_RETENTION).map(|_| live.remove(0).timeout(SETTLING));
        futures::future::join_all(padding).await;
        for group in &groups {
            group.snapshot(Read::Linearizable).timeout(SETTLING).await?;
            group.checkpoint().timeout(SETTLING).await?;
        }
    }
    for group in &groups {
        let compacted = group.when().holds(|status| status.base.index.0 > 0);
        let compacted = timeout(SETTLING, compacted).await;
        compacted.context("the logs were not compacted in time")??;
    }
    Ok(())
}

fn sample(number: u64) -> (Vec<u8>, Blob) {
    let hash = blake3::hash(&number.to_le_bytes()).to_hex();
    let value = format!(r#"{{"number":{number},"hash":"{}"}}"#, &hash[..60]);
    (format!("sample/{number:06}").into(), Blob(value.into()))
}

/// Writes through all running peers in turn, and verifies the writes. Never returns.
pub(super) async fn run(peers: &Peers, counters: &Counters) {
    let mut ticks = interval(WRITE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let numbers = stream::unfold((ticks, 1_u64), async |(mut ticks, number)| {
        ticks.tick().await;
        Some((number, (ticks, number + 1)))
    });
    let writes = numbers.for_each_concurrent(IN_FLIGHT, async |number| {
        let Some(group) = nth(peers, number) else {
            return;
        };
        let write = group.map::<u64, u64>(LIVE).insert(number, !number);
        if write.timeout(TIMEOUT).await.is_ok() {
            counters.ledger().acknowledge(number);
        }
    });
    let reads = async {
        let mut ticks = interval(VERIFY_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            verify(peers, counters).await;
        }
    };
    tokio::join!(writes, reads);
}

fn nth(peers: &Peers, number: u64) -> Option<Group> {
    let mut running = peers.running();
    let at = number.checked_rem(running.len() as u64)?;
    Some(running.swap_remove(at as usize))
}

async fn verify(peers: &Peers, counters: &Counters) {
    let before: Vec<u64> = counters.ledger().writes.keys().copied().collect();
    let Some((group, snapshot)) = read(peers.running()).await else {
        return;
    };
    let items = snapshot.range::<u64, u64>(LIVE, &KeyRange::all()).flatten();
    let intact = items.filter(|(key, value)| *value == !key);
    let found = intact.map(|(key, _)| key).collect();
    counters.ledger().judge(&before, &found);

    // A key whose removal fails, or whose write had an unknown outcome, goes in a later round.
    let mut old = counters.ledger().trim();
    if let Some(oldest) = old.first().copied() {
        old.extend(found.range(..oldest).take(WINDOW));
        old.retain(|number| !counters.ledger().writes.contains_key(number));
        let live = group.map::<u64, u64>(LIVE);
        drop(live.remove_many(old).timeout(TIMEOUT).await);
    }
    let totals = counters.totals();
    let text = format!(
        "{} acknowledged, {} verified",
        totals.acknowledged, totals.verified
    );
    let map = group.map::<Vec<u8>, Blob>(KV);
    let progress = map.insert(b"playground/writes".to_vec(), Blob(text.into()));
    drop(progress.timeout(TIMEOUT).await);
}

/// Returns the first linearizable snapshot that any of the peers gets.
async fn read(groups: Vec<Group>) -> Option<(Group, Snapshot)> {
    if groups.is_empty() {
        return None;
    }
    let reads = groups.into_iter().map(|group| {
        Box::pin(async move {
            let snapshot = group.snapshot(Read::Linearizable).timeout(TIMEOUT).await;
            snapshot.map(|snapshot| (group, snapshot))
        })
    });
    select_ok(reads).await.ok().map(|(first, _)| first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_disappears_after_its_verification_is_lost() {
        let mut ledger = Ledger::default();
        (1..=3).for_each(|number| ledger.acknowledge(number));
        ledger.judge(&[1, 2], &BTreeSet::from([1, 2]));
        ledger.judge(&[1, 2], &BTreeSet::from([2]));
        let totals = Totals {
            acknowledged: 3,
            verified: 2,
            lost: 1,
        };
        assert_eq!(ledger.totals, totals);
    }
}
