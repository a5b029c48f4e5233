//! The costs of an encrypted backup to a directory, and of a restore from it.

use std::{path::Path, time::Instant};

use anyhow::Context as _;
use quorate::{
    Bootstrap, Read,
    backup::{
        Backup, BackupOptions, BackupRole, Restore,
        store::{BackupKey, Reader, StoreConfig, Target},
    },
};

use crate::{
    cluster::{self, Entries},
    durable::{Directory, PATIENCE, Peer, Trio},
    memory, process,
    sample::median,
};

/// The hidden argument that makes this program measure the memory of a backup.
pub(crate) const ARGUMENT: &str = "back-up";

/// The ratios that come from one state.
#[derive(Debug)]
pub(crate) struct Costs {
    /// The time of a restore, relative to a restart from a checkpoint.
    pub(crate) restore_ratio: f64,
    /// The uploaded percentage of a snapshot after 1 % of adjacent keys have changed.
    pub(crate) adjacent_percent: f64,
    /// The same after every hundredth key has changed.
    pub(crate) scattered_percent: f64,
}

fn store(directory: &Directory) -> StoreConfig {
    StoreConfig::directory(directory.path("backup")).key(BackupKey::from_bytes([7; 32]))
}

/// Measures the write throughput of three durable peers with a backup, relative to three without.
///
/// Rounds alternate. A round with a backup ends when its writes are restorable, and the ratio is of
/// the total times, so that every snapshot counts.
pub(crate) async fn write_ratio(writes: u64) -> anyhow::Result<f64> {
    const ROUNDS: u64 = 4;
    let directory = Directory::make()?;
    let (off, on) = (Trio::start().await?, Trio::start().await?);
    let mut backups = Vec::new();
    for peer in &on.peers {
        backups.push(Backup::start(&peer.group, BackupOptions::new(store(&directory))).await?);
    }
    backups[0].flush().await?;
    let keys = || (0..writes).map(|nth| nth % 150_000);
    let (mut without, mut with) = (0.0, 0.0);
    for round in 0..=ROUNDS {
        let began = Instant::now();
        cluster::write_all(&off.at_leader().await?, keys()).await?;
        let between = Instant::now();
        cluster::write_all(&on.at_leader().await?, keys()).await?;
        let is_writer = |backup: &&Backup| backup.status().role == BackupRole::Writer;
        let writer = backups.iter().find(is_writer).unwrap_or(&backups[0]);
        writer.flush().await?;
        if round > 0 {
            without += (between - began).as_secs_f64();
            with += between.elapsed().as_secs_f64();
        }
    }
    anyhow::ensure!(backups[0].status().gaps == 0, "the backup fell behind");
    drop(backups);
    off.close().await;
    on.close().await;
    Ok(without / with)
}

/// Measures a restore and two incremental snapshots of a single voter with `items` entries.
pub(crate) async fn costs(items: u64) -> anyhow::Result<Costs> {
    const ROUNDS: u64 = 3;
    let directory = Directory::make()?;
    let (store, data) = (store(&directory), directory.path("data"));
    let peer = loaded(&directory, items).await?;
    let options = BackupOptions::new(store.clone()).snapshot_interval(100);
    let backup = Backup::start(&peer.group, options.clone()).await?;
    snapshot_stored(&backup, 0).await?;
    backup.close(PATIENCE).await;
    peer.net.close().await;
    drop((backup, peer));

    let mut ratios = Vec::new();
    for round in 0..ROUNDS {
        let restart = restart_seconds(&directory, &data, items).await?;
        let (began, restored) = (Instant::now(), directory.path(&format!("new-{round}")));
        let reader = Reader::open(&store).await?;
        let plan = reader.plan(None, Target::Latest).await?;
        Restore::new(&reader, plan).run(&restored).await?;
        ratios.push(began.elapsed().as_secs_f64() / restart);
        restart_seconds(&directory, &restored, items).await?;
    }

    let peer = Peer::start(&data, &directory.path("meet"), Bootstrap::Alone).await?;
    let backup = Backup::start(&peer.group, options).await?;
    let (map, changed) = (peer.map(), items / 100);
    let adjacent = items / 2..items / 2 + changed;
    let adjacent_percent = percent_after(&map, &backup, &store, adjacent).await?;
    let scattered = (0..items).step_by(100);
    let scattered_percent = percent_after(&map, &backup, &store, scattered).await?;
    peer.net.close().await;
    Ok(Costs {
        restore_ratio: median(ratios),
        adjacent_percent,
        scattered_percent,
    })
}

/// Measures the growth of the peak RSS while a process backs up `items` entries, in MB.
pub(crate) fn memory_mb(items: u64) -> anyhow::Result<f64> {
    process::number_from(process::this()?.arg(format!("--{ARGUMENT}={items}")))
}

/// Is that process: loads a peer, backs it up, and returns the growth in MB.
pub(crate) async fn memory_here(items: u64) -> anyhow::Result<f64> {
    let directory = Directory::make()?;
    let peer = loaded(&directory, items).await?;
    std::fs::write("/proc/self/clear_refs", "5").context("cannot reset the peak RSS")?;
    let before = memory::of_this_process(memory::PEAK)?;
    let backup = Backup::start(&peer.group, BackupOptions::new(store(&directory))).await?;
    snapshot_stored(&backup, 0).await?;
    let grown = memory::of_this_process(memory::PEAK)? - before;
    peer.net.close().await;
    Ok(grown / 1e6)
}

/// Starts a single voter whose two checkpoints cover `items` entries.
async fn loaded(directory: &Directory, items: u64) -> anyhow::Result<Peer> {
    let (data, meet) = (directory.path("data"), directory.path("meet"));
    let peer = Peer::start(&data, &meet, Bootstrap::Alone).await?;
    cluster::write_all(&peer.map(), 0..items).await?;
    for _ in 0..2 {
        cluster::write_all(&peer.map(), 0..1).await?;
        peer.group.checkpoint().timeout(10 * PATIENCE).await?;
    }
    Ok(peer)
}

async fn restart_seconds(directory: &Directory, data: &Path, items: u64) -> anyhow::Result<f64> {
    let began = Instant::now();
    let peer = Peer::start(data, &directory.path("meet"), Bootstrap::Alone).await?;
    let found = peer.map().len(Read::Linearizable).await?;
    let took = began.elapsed().as_secs_f64();
    anyhow::ensure!(found == items, "{found} of {items} came back");
    peer.net.close().await;
    Ok(took)
}

/// Waits until the store has a snapshot at or after `index`.
async fn snapshot_stored(backup: &Backup, index: u64) -> anyhow::Result<()> {
    let mut statuses = backup.watch();
    while let Some(status) = futures::StreamExt::next(&mut statuses).await {
        anyhow::ensure!(status.failure.is_none(), "{:?}", status.failure);
        if status
            .snapshot_index
            .is_some_and(|stored| stored.0 >= index)
        {
            return Ok(());
        }
    }
    anyhow::bail!("the backup has stopped")
}

/// Changes `keys`, and returns the bytes that the following snapshots upload as a percentage of a
/// whole snapshot.
async fn percent_after(
    map: &Entries,
    backup: &Backup,
    store: &StoreConfig,
    keys: impl Iterator<Item = u64>,
) -> anyhow::Result<f64> {
    let reader = Reader::open(store).await?;
    let before = reader.catalog().history(None)?.snapshots.len();
    let changes: Vec<_> = keys.map(|key| (key, cluster::value(!key))).collect();
    let mut index = 0;
    for batch in changes.chunks(1_000) {
        index = map.insert_many(batch.to_vec()).await?.cursor.index.0;
    }
    // Removing an absent key moves the log to the next snapshot and changes no state.
    while !index.is_multiple_of(100) {
        index = map.remove(u64::MAX).await?.cursor.index.0;
    }
    snapshot_stored(backup, index).await?;
    reader.refresh().await?;
    let catalog = reader.catalog();
    let snapshots = &catalog.history(None)?.snapshots[before..];
    let uploaded: u64 = snapshots.iter().map(|snapshot| snapshot.new_bytes).sum();
    let whole = snapshots.last().context("no snapshot was taken")?.bytes;
    Ok(100.0 * uploaded as f64 / whole as f64)
}
