//! What prefetching brings to a recovery from history when every request to the store is slow.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate::{
    backup::{
        Backup, BackupOptions,
        store::{
            Reader, StoreConfig,
            object_store::memory::InMemory,
            testing::{Faults, FaultyStore},
        },
    },
    history::{BoxError, Change, Handler, MemoryStore, MemoryTransaction, Recovery, limits},
    testing::Cluster,
};

use crate::sample::median;

const ENTRIES: u64 = 200_000;
const SEGMENT: u64 = 1_000;
const LATENCY: Duration = Duration::from_millis(50);
const ROUNDS: usize = 3;

/// Counts the changes.
struct Count(u64);

impl Handler for Count {
    type Transaction = MemoryTransaction;
    const NAME: &'static str = "count";

    async fn handle_change(&mut self, _: &Change) -> Result<(), BoxError> {
        self.0 += 1;
        Ok(())
    }

    async fn save(&mut self, transaction: &mut MemoryTransaction) -> Result<(), BoxError> {
        transaction.insert("count".to_owned(), self.0.to_le_bytes().to_vec());
        Ok(())
    }
}

/// Measures how many times as fast a recovery is with prefetch as with one fetch at a time.
pub(crate) async fn prefetch_speedup() -> anyhow::Result<f64> {
    speedup(ENTRIES, ROUNDS).await
}

/// Measures the speedup for a history of this many writes.
pub(crate) async fn speedup(entries: u64, rounds: usize) -> anyhow::Result<f64> {
    let store = FaultyStore::new(Arc::new(InMemory::new()), 0);
    let config = StoreConfig::custom(store.clone(), "memory").plaintext();
    back_up(&config, entries).await?;
    let reader = Reader::open(&config).await?;
    store.set(Faults {
        latency: LATENCY,
        ..Faults::default()
    });
    let mut ratios = Vec::new();
    for _ in 0..rounds {
        let serial = seconds(&reader, 1, entries).await?;
        ratios.push(serial / seconds(&reader, limits::PREFETCH, entries).await?);
    }
    Ok(median(ratios))
}

async fn back_up(config: &StoreConfig, entries: u64) -> anyhow::Result<()> {
    let cluster = Cluster::memory(1).await?;
    let group = &cluster.peer(0).group;
    let options = BackupOptions::new(config.clone()).segment(SEGMENT);
    let backup = Box::pin(Backup::start(group, options)).await?;
    backup.flush().await?;
    let map = group.map::<u64, String>("bench");
    let writes = stream::iter(0..entries).map(|key| map.insert(key, format!("{key:092}")));
    let written = writes.buffer_unordered(1_024);
    written.try_for_each(|_| async { Ok(()) }).await?;
    backup.flush().await?;
    backup.close(Duration::from_secs(60)).await;
    cluster.close().await;
    Ok(())
}

async fn seconds(reader: &Reader, fetches: usize, entries: u64) -> anyhow::Result<f64> {
    let (mut count, mut store, began) = (Count(0), MemoryStore::default(), Instant::now());
    let recovery = Recovery::from_backup(reader.clone()).prefetch(fetches);
    recovery.run(&mut count, &mut store).await?;
    ensure!(count.0 == entries, "{} of {entries} changes", count.0);
    Ok(began.elapsed().as_secs_f64())
}
