//! What durability costs: syncs of the disk alone, and peers whose logs are on it.
//!
//! All of it happens below the directory for temporary files: what is measured is the disk that has
//! that one. On a file system in memory the rows say so, by being fast.

use std::{
    fs::{self, File},
    os::unix::fs::{DirBuilderExt as _, FileExt as _},
    path::{Path, PathBuf},
    sync::{
        Barrier,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::Context as _;
use quorate::{Bootstrap, CheckpointPolicy, Group, GroupKey, Map, Network};

use crate::{
    cluster::{self, Entries},
    sample::{median, micros},
    write,
};

/// What one batch of a lone write takes on the disk, about.
const BLOCK: usize = 4 << 10;
const SYNCS: u64 = 1_000;

/// How long a checkpoint may take.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Measures one write of 4 KiB behind the last and its sync, in microseconds.
pub(crate) fn sync_us() -> anyhow::Result<f64> {
    let directory = Directory::make()?;
    let file = File::create(directory.path("file"))?;
    let mut took = Vec::new();
    for at in 0..SYNCS {
        took.push(sync_once(&file, at)?);
    }
    Ok(median(took))
}

/// Measures the same by three at once on one disk, until the second of them is done: what a quorum
/// of three waits for.
pub(crate) fn sync3_us() -> anyhow::Result<f64> {
    let directory = Directory::make()?;
    let barrier = Barrier::new(3);
    let sync_all = |name: &str| -> anyhow::Result<Vec<f64>> {
        let file = File::create(directory.path(name))?;
        (0..SYNCS)
            .map(|at| {
                barrier.wait();
                sync_once(&file, at)
            })
            .collect()
    };
    let took = std::thread::scope(|scope| {
        let syncing = ["a", "b", "c"].map(|name| scope.spawn(move || sync_all(name)));
        syncing.map(|thread| {
            thread
                .join()
                .expect("a disk that fails is no reason to panic")
        })
    });
    let [a, b, c] = took;
    let rounds = a?.into_iter().zip(b?).zip(c?);
    Ok(median(rounds.map(|((a, b), c)| second(a, b, c)).collect()))
}

fn sync_once(file: &File, at: u64) -> anyhow::Result<f64> {
    let began = Instant::now();
    file.write_all_at(&[7; BLOCK], at * BLOCK as u64)?;
    file.sync_data()?;
    Ok(micros(began.elapsed()))
}

fn second(a: f64, b: f64, c: f64) -> f64 {
    a.min(b).max(a.max(b).min(c))
}

/// Measures one write at a time at the leader of three peers with directories, in microseconds.
pub(crate) async fn p50_us() -> anyhow::Result<f64> {
    let trio = Trio::start().await?;
    let took = write::one_at_a_time(&trio.at_leader().await?).await?;
    trio.close().await;
    Ok(took)
}

/// Measures how many writes of 100 bytes per second the leader of three peers with directories
/// acknowledges while 4,096 are under way.
pub(crate) async fn pipelined_per_s() -> anyhow::Result<f64> {
    const WRITES: u64 = 150_000;
    const ROUNDS: u64 = 3;
    let trio = Trio::start().await?;
    let map = trio.at_leader().await?;
    let mut rates = Vec::new();
    for round in 0..=ROUNDS {
        let began = Instant::now();
        cluster::write_all(&map, 0..WRITES).await?;
        if round > 0 {
            rates.push(WRITES as f64 / began.elapsed().as_secs_f64());
        }
    }
    trio.close().await;
    Ok(median(rates))
}

/// Measures how many bytes of the log's files an entry of 100 bytes takes, where all of them stay.
pub(crate) async fn bytes_per_entry() -> anyhow::Result<f64> {
    const ENTRIES: u64 = 200_000;
    let directory = Directory::make()?;
    let place = directory.path("data");
    let peer = Peer::keeping(None, &place, &directory.path("meet"), Bootstrap::Alone).await?;
    cluster::write_all(&peer.map(), 0..ENTRIES).await?;
    peer.net.close().await;
    let bytes: u64 = fs::read_dir(place.join("log"))?
        .map(|entry| Ok(entry?.metadata()?.len()))
        .sum::<std::io::Result<u64>>()?;
    Ok(bytes as f64 / ENTRIES as f64)
}

/// Three peers with data directories, over QUIC on loopback.
pub(crate) struct Trio {
    pub(crate) peers: Vec<Peer>,
    // Removed last.
    _directory: Directory,
}

pub(crate) struct Peer {
    pub(crate) net: Network,
    pub(crate) group: Group,
}

impl Trio {
    pub(crate) async fn start() -> anyhow::Result<Self> {
        Self::keeping(None).await
    }

    async fn keeping(policy: Option<CheckpointPolicy>) -> anyhow::Result<Self> {
        let directory = Directory::make()?;
        let (mut peers, meet) = (Vec::new(), directory.path("meet"));
        for name in ["a", "b", "c"] {
            let place = directory.path(name);
            peers.push(Peer::keeping(policy, &place, &meet, Bootstrap::Expect(3)).await?);
        }
        Ok(Self {
            peers,
            _directory: directory,
        })
    }

    pub(crate) async fn at_leader(&self) -> anyhow::Result<Entries> {
        let leader = self.peers[0].group.when().leader_elected().await?;
        let leading = self.peers.iter().find(|one| one.net.peer() == leader.peer);
        Ok(leading.context("the leader is one of the three")?.map())
    }

    pub(crate) async fn close(self) {
        for peer in &self.peers {
            peer.net.close().await;
        }
    }
}

impl Peer {
    pub(crate) async fn start(place: &Path, meet: &Path, form: Bootstrap) -> anyhow::Result<Self> {
        Self::keeping(None, place, meet, form).await
    }

    async fn keeping(
        policy: Option<CheckpointPolicy>,
        place: &Path,
        meet: &Path,
        form: Bootstrap,
    ) -> anyhow::Result<Self> {
        let net = Network::builder("bench").data_dir(place).rendezvous(meet);
        let net = net.build().await?;
        let group = net.group(GroupKey::named("bench")).bootstrap(form);
        let group = match policy {
            Some(policy) => group.checkpoints(policy),
            None => group,
        };
        let group = group.open().await?;
        Ok(Self { net, group })
    }

    pub(crate) fn map(&self) -> Map<u64, String> {
        self.group.map("entries")
    }
}

/// A directory of this run's own, removed with all that is in it.
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn make() -> anyhow::Result<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let nth = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("quorate-bench-{}-{nth}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::DirBuilder::new().mode(0o700).create(&path)?;
        let directory = Self(path);
        fs::DirBuilder::new()
            .mode(0o700)
            .create(directory.path("meet"))?;
        Ok(directory)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // What stays is in the directory for temporary files.
        fs::remove_dir_all(&self.0).unwrap_or_default();
    }
}
