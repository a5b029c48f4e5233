//! What a steady writer notices of a killed leader, a join and a checkpoint, beside etcd.

use std::{net::SocketAddr, time::Duration};

use anyhow::Context as _;
use tokio::time::sleep;

use crate::{
    cores, etcd,
    http_client::{JSON, request},
    join::{self, SETTLE},
    keys,
    programs::QUORATE,
    sample::median,
    servers::Servers,
    steady::{Load, System, longest_gap_ms, p99_ms},
};

const KILLS: usize = 7;

/// The time before a kill, and the time after it in which both systems have a new leader.
const BEFORE_KILL: Duration = Duration::from_millis(300);
const AFTER_KILL: Duration = Duration::from_secs(3);

/// The time of the writes with which a join is compared.
const QUIET: Duration = Duration::from_secs(2);

/// The time for which etcd takes the writes of a checkpoint's row. It has no checkpoints.
const ETCD_WRITES: Duration = Duration::from_secs(10);

/// Three members of either system.
struct Cluster {
    system: System,
    servers: Servers,
    /// etcd's `--initial-cluster`.
    voters: String,
    keys: u64,
}

impl Cluster {
    async fn start(system: System, keys: u64) -> anyhow::Result<Self> {
        let (servers, voters) = match system {
            System::Quorate => (Servers::quorate(&QUORATE.path()?)?, String::new()),
            System::Etcd => etcd::start(&join::ETCD_OPTIONS)?,
        };
        match system {
            System::Quorate => drop(keys::load(&servers, keys).await?),
            System::Etcd => etcd::load(&servers, keys).await?,
        }
        sleep(SETTLE).await;
        Ok(Self {
            system,
            servers,
            voters,
            keys,
        })
    }

    async fn leader(&self) -> anyhow::Result<SocketAddr> {
        match self.system {
            System::Quorate => self.servers.quorate_leader().await,
            System::Etcd => etcd::leader(&self.servers).await,
        }
    }

    fn load(&self, server: SocketAddr, per_s: u32) -> Load {
        Load {
            system: self.system,
            server,
            keys: self.keys,
            per_s,
        }
    }

    async fn join(&mut self) -> anyhow::Result<()> {
        let Self { servers, keys, .. } = self;
        match self.system {
            System::Quorate => drop(join::round(servers, *keys).await?),
            System::Etcd => drop(join::etcd_round(servers, &self.voters, *keys).await?),
        }
        Ok(())
    }

    /// Lets all members write a checkpoint at once, which is the worst case.
    async fn checkpoint(&self) -> anyhow::Result<()> {
        if self.system == System::Etcd {
            sleep(ETCD_WRITES).await;
            return Ok(());
        }
        let create = request("POST", "/v1/checkpoint?timeout_ms=60000", JSON, "{}");
        let members = self.servers.addresses().into_iter();
        let created = members.map(|member| self.servers.poll(member, &create, ""));
        futures::future::try_join_all(created).await.map(drop)
    }
}

fn is_available(system: System) -> bool {
    system == System::Quorate || etcd::is_installed()
}

/// Returns the median of the longest gaps in 1,000 writes a second through a follower, after
/// `kill -9` of the leader.
pub(crate) async fn failover_ms(system: System) -> anyhow::Result<Option<f64>> {
    if !is_available(system) {
        return Ok(None);
    }
    let (mut cluster, mut gaps) = (Cluster::start(system, 10_000).await?, Vec::new());
    for _ in 0..KILLS {
        let leader = cluster.leader().await?;
        let mut members = cluster.servers.addresses().into_iter();
        let follower = members.find(|member| *member != leader);
        let load = cluster.load(follower.context("there is no follower")?, 1_000);
        let kill = async {
            sleep(BEFORE_KILL).await;
            cluster.servers.kill(leader)?;
            sleep(AFTER_KILL).await;
            Ok(())
        };
        gaps.push(longest_gap_ms(&load.during(kill).await?)?);
        cluster.servers.start_again(leader)?;
        sleep(SETTLE).await;
    }
    Ok(Some(median(gaps)))
}

/// Returns the p99 of 2,000 writes a second while all members write a checkpoint. With root, also
/// returns that of 400 writes a second with emulated own cores, alone and during a join.
pub(crate) async fn p99s_ms(system: System, keys: u64) -> anyhow::Result<Vec<f64>> {
    if !is_available(system) {
        return Ok(Vec::new());
    }
    let mut cluster = Cluster::start(system, keys).await?;
    let leader = cluster.leader().await?;
    let (mut checkpoints, mut joins) = (Vec::new(), Vec::new());
    for _ in 0..join::ROUNDS {
        // These writes change every part of the state.
        let load = cluster.load(leader, 2_000);
        load.during(quiet()).await?;
        checkpoints.extend(load.during(cluster.checkpoint()).await?);
    }
    if !cores::can_emulate() {
        return Ok(vec![p99_ms(&checkpoints)?]);
    }
    let mut follower_cores = ["0", "1"].into_iter();
    let members = cluster.servers.addresses().into_iter();
    for (member, process) in members.zip(cluster.servers.proc_directories()) {
        if member == leader {
            cores::place(&process, "0,1", "2")?;
        } else if let Some(core) = follower_cores.next() {
            cores::place(&process, core, "1")?;
        }
    }
    // A kernel without preemption finishes a joiner's huge page before it runs a member.
    cluster
        .servers
        .set_variables(&[("MIMALLOC_ALLOW_THP", "0")]);
    let load = cluster.load(leader, 400);
    let mut alone = Vec::new();
    for _ in 0..join::ROUNDS {
        alone.extend(load.during(quiet()).await?);
    }
    for _ in 0..join::ROUNDS {
        joins.extend(load.during(cluster.join()).await?);
    }
    [checkpoints, alone, joins]
        .iter()
        .map(|writes| p99_ms(writes))
        .collect()
}

async fn quiet() -> anyhow::Result<()> {
    sleep(QUIET).await;
    Ok(())
}
