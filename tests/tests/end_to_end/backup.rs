//! Continuous backup and restore through the library, on a directory and on a faulty store.

mod collections;
mod coordinator;
mod restore;

use std::{collections::BTreeMap, ops::Range, path::Path, sync::Arc, time::Duration};

use futures::StreamExt as _;
use quorate::{
    Group, GroupKey, Index, Network, Read,
    backup::{
        Backup, BackupOptions, BackupStatus, Restore,
        store::{
            Depth, Reader, StoreConfig, Target, object_store::memory::InMemory,
            testing::FaultyStore,
        },
    },
    testing::Cluster,
};

use crate::common::{short_log, soon};

const NETWORK: &str = "test";
const NEVER: Duration = Duration::from_secs(3_600);

fn key() -> GroupKey {
    GroupKey::named("shop")
}

/// Starts peers whose logs retain only 64 entries, unless a backup holds more.
async fn cluster(peers: usize) -> Cluster {
    let builder = Cluster::builder(peers).memory().network(NETWORK).key(key());
    let builder = builder.profile(short_log()).timeout(NEVER);
    let cluster = soon(builder.start()).await.unwrap();
    // The leader's first entry is committed before a test counts entries.
    let read = cluster.peer(0).group.snapshot(Read::Linearizable);
    soon(read).await.unwrap();
    cluster
}

/// Returns a store without faults yet, whose errors all reach the coordinator.
fn faulty(seed: u64) -> (Arc<FaultyStore>, StoreConfig) {
    let store = FaultyStore::new(Arc::new(InMemory::new()), seed);
    let config = StoreConfig::custom(store.clone(), "faulty");
    (store, config.plaintext().retries(0))
}

fn options(store: &StoreConfig) -> BackupOptions {
    BackupOptions::new(store.clone())
        .segment(20)
        .snapshot_interval(40)
        .max_lag(Duration::from_millis(50))
        .lease_timeout(Duration::from_secs(1))
}

/// Starts a backup and waits until the group's current state is restorable.
async fn started<M>(group: &Group<M>, options: BackupOptions) -> Backup {
    let backup = Backup::start(group, options).await.unwrap();
    soon(backup.flush()).await.unwrap();
    backup
}

async fn until(backup: &Backup, wanted: impl Fn(&BackupStatus) -> bool) -> BackupStatus {
    let mut statuses = backup.watch();
    loop {
        let status = soon(statuses.next()).await.unwrap();
        if wanted(&status) {
            return status;
        }
    }
}

/// The acknowledged writes: each log index with the key that it inserted.
#[derive(Default)]
struct Model(BTreeMap<Index, u64>);

impl Model {
    /// Inserts new keys, many at a time, so that batches cross the backup's boundaries.
    async fn write(&mut self, group: &Group, keys: Range<u64>) {
        let map = group.map::<u64, u64>("keys");
        let writes = futures::stream::iter(keys.clone()).map(|key| map.insert(key, key));
        let written: Vec<_> = soon(writes.buffered(64).collect()).await;
        for (key, done) in keys.zip(written) {
            assert_eq!(self.0.insert(done.unwrap().cursor.index, key), None);
        }
    }

    fn last(&self) -> Index {
        *self.0.last_key_value().unwrap().0
    }

    fn keys_at(&self, index: Index) -> Vec<u64> {
        let mut keys: Vec<u64> = self.0.range(..=index).map(|(_, key)| *key).collect();
        keys.sort_unstable();
        keys
    }
}

async fn open_restored(dir: &Path) -> (Network, Group) {
    let net = Network::builder(NETWORK)
        .without_rendezvous()
        .timeout(NEVER);
    let net = net.data_dir(dir).build().await.unwrap();
    let group = net.group(key()).open().await.unwrap();
    (net, group)
}

async fn keys_in(dir: &Path) -> Vec<u64> {
    let (net, group) = open_restored(dir).await;
    let state = soon(group.snapshot(Read::Linearizable)).await.unwrap();
    net.close().await;
    let items = state.iter::<u64, u64>("keys");
    items.map(|item| item.unwrap().0).collect()
}

async fn restore_into(dir: &Path, store: &StoreConfig, target: Target) {
    let reader = Reader::open(store).await.unwrap();
    let plan = reader.plan(None, target).await.unwrap();
    Restore::new(&reader, plan).run(dir).await.unwrap();
}

async fn restored_keys(store: &StoreConfig, target: Target) -> Vec<u64> {
    let (dir, store) = (tempfile::tempdir().unwrap(), store.clone());
    // A paused clock would not wait for the disk thread of the restored peer.
    let on_the_real_clock = tokio::task::spawn_blocking(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(async {
            restore_into(dir.path(), &store, target).await;
            keys_in(dir.path()).await
        })
    });
    on_the_real_clock.await.unwrap()
}

/// Checks every byte of the store, and replays its log.
async fn assert_verifies(store: &StoreConfig) -> Reader {
    let reader = Reader::open(store).await.unwrap();
    assert_eq!(reader.verify(Depth::Deep).await.unwrap().problems, []);
    assert_eq!(quorate::backup::verify_replay(&reader).await.unwrap(), []);
    reader
}
