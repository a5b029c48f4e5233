//! The rows: what each measures, in which unit, and what it should reach.

use std::collections::BTreeMap;

use crate::{
    backup, catch_up, delta, disturbance, durable, history, in_process, memory, mosaik,
    order::{self, Pair},
    providers, raw, restore_memory, snapshot, start, write,
};

/// One row of the table. Names stay as they are, so that runs can be compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Row {
    /// Three peers of the core on one thread, one command at a time.
    CoreDepth1,
    /// The same with the crate `raft`.
    RaftRsDepth1,
    /// Three peers of the core on one thread, 256 commands under way.
    CoreDepth256,
    /// The same with the crate `raft`.
    RaftRsDepth256,
    /// The driver, one client.
    InprocC1,
    /// The same with the crate `openraft`.
    OpenraftC1,
    /// The driver, 64 clients.
    InprocC64,
    /// The same with the crate `openraft`.
    OpenraftC64,
    /// The driver, 4,096 clients.
    InprocC4096,
    /// The same with the crate `openraft`.
    OpenraftC4096,
    /// Round trip of 100 bytes through plain iroh.
    RawRtt,
    /// One stream of plain iroh.
    RawThroughput,
    /// The bytes of 1,000,000 entries through plain iroh.
    RawMillion,
    /// One write at a time, at the leader.
    WriteLeader,
    /// One write at a time, through a follower.
    WriteFollower,
    /// Many writes under way.
    WritePipelined,
    /// A fourth peer catches up on 100,000 entries.
    CatchUpSmall,
    /// A fourth peer catches up on 1,000,000 entries.
    CatchUpMillion,
    /// What a peer receives that was away while ten items changed.
    DeltaBytes,
    /// How long it takes.
    DeltaTime,
    /// How long it takes where nothing was hashed before.
    DeltaCold,
    /// What memory it takes to restore large values, beside what the state is.
    RestoreLarge,
    /// What memory it takes to restore small ones.
    RestoreSmall,
    /// How much slower writes are while a peer catches up with 50 MiB a second.
    DisturbedLimited,
    /// How much slower they are while it takes what it gets.
    Disturbed,
    /// How much faster a late peer is with four providers than with one.
    Providers,
    /// How much faster a recovery from history is with prefetch than without.
    HistoryPrefetch,
    /// Cutting a snapshot of 10,000,000 items.
    SnapshotCut,
    /// Hashing all of it.
    SnapshotDigest,
    /// The longest stall while it is freed.
    SnapshotDrop,
    /// How fast writes are right after a cut.
    SnapshotWrites,
    /// Four peers of one process with 1,000,000 entries each.
    Memory,
    /// Three peers, from nothing to the first committed write.
    Start,
    /// A write to the disk and its sync.
    RawSync,
    /// The same by three at once, until the second is done.
    RawSync3,
    /// One write at a time at the leader of three peers with data directories.
    DurableOne,
    /// Many writes under way there.
    DurablePipelined,
    /// A peer that starts with 1,000,000 entries in its log.
    Restart,
    /// How much slower writes are while a checkpoint is written.
    Checkpoint,
    /// What an entry takes in the log.
    LogEntry,
    /// Write throughput with a backup, relative to none.
    BackupWrites,
    /// A restore of 1,000,000 entries, relative to a restart.
    BackupRestore,
    /// The share of a snapshot that is uploaded after 1 % of adjacent keys have changed.
    BackupAdjacent,
    /// The same after scattered changes.
    BackupScattered,
    /// The memory that a backup of 1,000,000 entries needs.
    BackupMemory,
    /// The same for 10,000,000 entries.
    BackupMemoryLarge,
    /// A fourth peer of the crate `mosaik` catches up on 100,000 entries.
    MosaikCatchUpSmall,
    /// The same on 1,000,000 entries; a single round, because it takes long.
    MosaikCatchUpMillion,
    /// One write at a time through a follower of the crate `mosaik`.
    MosaikWriteFollower,
    /// Many writes under way there.
    MosaikWritePipelined,
}

/// What a row should reach.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Target {
    /// At most this.
    AtMost(f64),
    /// At least this.
    AtLeast(f64),
}

const ALL: [Row; 50] = [
    Row::CoreDepth1,
    Row::RaftRsDepth1,
    Row::CoreDepth256,
    Row::RaftRsDepth256,
    Row::InprocC1,
    Row::OpenraftC1,
    Row::InprocC64,
    Row::OpenraftC64,
    Row::InprocC4096,
    Row::OpenraftC4096,
    Row::RawRtt,
    Row::RawThroughput,
    Row::RawMillion,
    Row::WriteLeader,
    Row::WriteFollower,
    Row::WritePipelined,
    Row::CatchUpSmall,
    Row::CatchUpMillion,
    Row::DeltaBytes,
    Row::DeltaTime,
    Row::DeltaCold,
    Row::RestoreLarge,
    Row::RestoreSmall,
    Row::DisturbedLimited,
    Row::Disturbed,
    Row::Providers,
    Row::HistoryPrefetch,
    Row::SnapshotCut,
    Row::SnapshotDigest,
    Row::SnapshotDrop,
    Row::SnapshotWrites,
    Row::Memory,
    Row::Start,
    Row::RawSync,
    Row::RawSync3,
    Row::DurableOne,
    Row::DurablePipelined,
    Row::Restart,
    Row::Checkpoint,
    Row::LogEntry,
    Row::BackupWrites,
    Row::BackupRestore,
    Row::BackupAdjacent,
    Row::BackupScattered,
    Row::BackupMemory,
    Row::BackupMemoryLarge,
    Row::MosaikCatchUpSmall,
    Row::MosaikCatchUpMillion,
    Row::MosaikWriteFollower,
    Row::MosaikWritePipelined,
];

impl Row {
    /// Returns the row's name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::CoreDepth1 => "core.depth1_per_s",
            Self::RaftRsDepth1 => "raft_rs.depth1_per_s",
            Self::CoreDepth256 => "core.depth256_per_s",
            Self::RaftRsDepth256 => "raft_rs.depth256_per_s",
            Self::InprocC1 => "inproc.c1_per_s",
            Self::OpenraftC1 => "openraft.c1_per_s",
            Self::InprocC64 => "inproc.c64_per_s",
            Self::OpenraftC64 => "openraft.c64_per_s",
            Self::InprocC4096 => "inproc.c4096_per_s",
            Self::OpenraftC4096 => "openraft.c4096_per_s",
            Self::RawRtt => "raw.rtt_us",
            Self::RawThroughput => "raw.mib_s",
            Self::RawMillion => "raw.1m_ms",
            Self::WriteLeader => "write.leader_p50_us",
            Self::WriteFollower => "write.follower_p50_us",
            Self::WritePipelined => "write.pipelined_per_s",
            Self::CatchUpSmall => "catchup.100k_ms",
            Self::CatchUpMillion => "catchup.1m_ms",
            Self::DeltaBytes => "catchup.delta10_bytes",
            Self::DeltaTime => "catchup.delta10_ms",
            Self::DeltaCold => "catchup.delta10_cold_ms",
            Self::RestoreLarge => "catchup.memory_ratio",
            Self::RestoreSmall => "catchup.memory_ratio_10m",
            Self::DisturbedLimited => "catchup.leader_p99_ratio_50mib",
            Self::Disturbed => "catchup.leader_p99_ratio_full",
            Self::Providers => "providers.4_over_1",
            Self::HistoryPrefetch => "history.prefetch_speedup",
            Self::SnapshotCut => "snapshot.10m_us",
            Self::SnapshotDigest => "snapshot.first_digest_ms",
            Self::SnapshotDrop => "snapshot.drop_stall_us",
            Self::SnapshotWrites => "snapshot.write_ratio_after",
            Self::Memory => "memory.4_peers_1m_mb",
            Self::Start => "start.3_ms",
            Self::RawSync => "raw.sync_us",
            Self::RawSync3 => "raw.sync3_us",
            Self::DurableOne => "durable.p50_us",
            Self::DurablePipelined => "durable.pipelined_per_s",
            Self::Restart => "restart.1m_ms",
            Self::Checkpoint => "checkpoint.writer_p99_ratio",
            Self::LogEntry => "log.bytes_per_entry",
            Self::BackupWrites => "backup.write_ratio",
            Self::BackupRestore => "backup.restore_ratio",
            Self::BackupAdjacent => "backup.adjacent_percent",
            Self::BackupScattered => "backup.scattered_percent",
            Self::BackupMemory => "backup.memory_1m_mb",
            Self::BackupMemoryLarge => "backup.memory_10m_mb",
            Self::MosaikCatchUpSmall => "mosaik.catchup_100k_ms",
            Self::MosaikCatchUpMillion => "mosaik.catchup_1m_ms",
            Self::MosaikWriteFollower => "mosaik.write_follower_p50_us",
            Self::MosaikWritePipelined => "mosaik.pipelined_per_s",
        }
    }

    /// Returns the unit of its value.
    pub(crate) fn unit(self) -> &'static str {
        match self {
            Self::RawRtt
            | Self::WriteLeader
            | Self::WriteFollower
            | Self::RawSync
            | Self::RawSync3
            | Self::DurableOne
            | Self::SnapshotCut
            | Self::SnapshotDrop
            | Self::MosaikWriteFollower => "us",
            Self::RawThroughput => "MiB/s",
            Self::CoreDepth1
            | Self::RaftRsDepth1
            | Self::CoreDepth256
            | Self::RaftRsDepth256
            | Self::InprocC1
            | Self::OpenraftC1
            | Self::InprocC64
            | Self::OpenraftC64
            | Self::InprocC4096
            | Self::OpenraftC4096
            | Self::WritePipelined
            | Self::DurablePipelined
            | Self::MosaikWritePipelined => "1/s",
            Self::RawMillion
            | Self::CatchUpSmall
            | Self::CatchUpMillion
            | Self::DeltaTime
            | Self::DeltaCold
            | Self::SnapshotDigest
            | Self::Start
            | Self::Restart
            | Self::MosaikCatchUpSmall
            | Self::MosaikCatchUpMillion => "ms",
            Self::Memory | Self::BackupMemory | Self::BackupMemoryLarge => "MB",
            Self::BackupAdjacent | Self::BackupScattered => "%",
            Self::BackupWrites | Self::BackupRestore => "x",
            Self::RestoreLarge
            | Self::RestoreSmall
            | Self::DisturbedLimited
            | Self::Disturbed
            | Self::Providers
            | Self::HistoryPrefetch
            | Self::SnapshotWrites
            | Self::Checkpoint => "x",
            Self::DeltaBytes | Self::LogEntry => "B",
        }
    }

    /// Returns whose row it is.
    pub(crate) fn package(self) -> &'static str {
        match self {
            Self::RaftRsDepth1 | Self::RaftRsDepth256 => "raft",
            Self::OpenraftC1 | Self::OpenraftC64 | Self::OpenraftC4096 => "openraft",
            Self::RawRtt | Self::RawThroughput | Self::RawMillion => "iroh",
            Self::RawSync | Self::RawSync3 => "quorate-bench",
            Self::MosaikCatchUpSmall
            | Self::MosaikCatchUpMillion
            | Self::MosaikWriteFollower
            | Self::MosaikWritePipelined => "mosaik",
            _ => "quorate",
        }
    }
}

/// Returns the rows whose names start with one of the prefixes; all of them without a prefix.
pub(crate) fn select(prefixes: &[String]) -> anyhow::Result<Vec<Row>> {
    let wanted = |row: &Row| {
        prefixes.is_empty() || prefixes.iter().any(|prefix| row.name().starts_with(prefix))
    };
    let rows: Vec<Row> = ALL.into_iter().filter(wanted).collect();
    anyhow::ensure!(
        !rows.is_empty(),
        "no row starts with {prefixes:?}; the rows are: {}",
        ALL.map(Row::name).join(", ")
    );
    Ok(rows)
}

/// What this run has measured: a target that is a multiple of a raw row needs that row's value.
#[derive(Debug, Default)]
pub(crate) struct Measured {
    values: BTreeMap<Row, f64>,
}

impl Measured {
    /// Measures a row, once.
    pub(crate) async fn value_of(&mut self, row: Row) -> anyhow::Result<f64> {
        if let Some(value) = self.values.get(&row) {
            return Ok(*value);
        }
        match measure_together(row).await? {
            Some(values) => self.values.extend(values),
            None => {
                self.values.insert(row, measure_alone(row).await?);
            }
        }
        Ok(self.values[&row])
    }

    /// Returns what a row should reach on this machine, if anything is asked of it.
    pub(crate) async fn target_of(&mut self, row: Row) -> anyhow::Result<Option<Target>> {
        use Target::{AtLeast, AtMost};
        Ok(match row {
            Row::RaftRsDepth1
            | Row::RaftRsDepth256
            | Row::OpenraftC1
            | Row::OpenraftC64
            | Row::OpenraftC4096
            | Row::RawRtt
            | Row::RawThroughput
            | Row::RawMillion
            | Row::DeltaCold
            | Row::SnapshotDigest
            | Row::RawSync
            | Row::RawSync3
            | Row::LogEntry
            | Row::MosaikCatchUpSmall
            | Row::MosaikCatchUpMillion
            | Row::MosaikWriteFollower
            | Row::MosaikWritePipelined => None,
            Row::CoreDepth1 => Some(AtLeast(300_000.0)),
            Row::CoreDepth256 => Some(AtLeast(3_000_000.0)),
            Row::InprocC1 => Some(AtLeast(self.value_of(Row::OpenraftC1).await?)),
            Row::InprocC64 => Some(AtLeast(self.value_of(Row::OpenraftC64).await?)),
            Row::InprocC4096 => Some(AtLeast(self.value_of(Row::OpenraftC4096).await?)),
            Row::WriteLeader => Some(AtMost(1.3 * self.value_of(Row::RawRtt).await?)),
            Row::WriteFollower => Some(AtMost(2.3 * self.value_of(Row::RawRtt).await?)),
            Row::WritePipelined => Some(AtLeast(250_000.0)),
            Row::CatchUpSmall => Some(AtMost(250.0)),
            Row::DeltaBytes => Some(AtMost(131_072.0)),
            Row::DeltaTime => Some(AtMost(50.0)),
            Row::CatchUpMillion => Some(AtMost(4.0 * self.value_of(Row::RawMillion).await?)),
            Row::RestoreLarge | Row::RestoreSmall => Some(AtMost(1.3)),
            Row::DisturbedLimited => Some(AtMost(1.1)),
            Row::Disturbed => Some(AtMost(3.0)),
            Row::Providers => Some(AtLeast(3.2)),
            Row::HistoryPrefetch => Some(AtLeast(8.0)),
            Row::SnapshotCut => Some(AtMost(10.0)),
            Row::SnapshotDrop => Some(AtMost(1_000.0)),
            Row::SnapshotWrites => Some(AtLeast(0.5)),
            Row::Memory => Some(AtMost(1_000.0)),
            Row::Start => Some(AtMost(1_000.0)),
            Row::DurableOne => {
                let trip = self.value_of(Row::RawRtt).await?;
                let syncs = self.value_of(Row::RawSync3).await?;
                Some(AtMost(trip + syncs + 100.0))
            }
            Row::DurablePipelined => Some(AtLeast(50_000.0)),
            Row::BackupWrites => Some(AtLeast(0.85)),
            Row::BackupRestore => Some(AtMost(2.0)),
            Row::BackupAdjacent => Some(AtMost(5.0)),
            Row::BackupScattered | Row::BackupMemory => None,
            Row::BackupMemoryLarge => Some(AtMost(128.0)),
            Row::Restart => Some(AtMost(2_000.0)),
            Row::Checkpoint => Some(AtMost(2.0)),
        })
    }
}

/// Measures a row and those that come of the same rounds; nothing if it stands alone.
async fn measure_together(row: Row) -> anyhow::Result<Option<Vec<(Row, f64)>>> {
    Ok(Some(match row {
        Row::CoreDepth1 | Row::RaftRsDepth1 => {
            let Pair { quorate, raft_rs } = order::depth1_per_s()?;
            vec![(Row::CoreDepth1, quorate), (Row::RaftRsDepth1, raft_rs)]
        }
        Row::CoreDepth256 | Row::RaftRsDepth256 => {
            let Pair { quorate, raft_rs } = order::depth256_per_s()?;
            vec![(Row::CoreDepth256, quorate), (Row::RaftRsDepth256, raft_rs)]
        }
        Row::InprocC1 | Row::OpenraftC1 => {
            beside_openraft([Row::InprocC1, Row::OpenraftC1], 1).await?
        }
        Row::InprocC64 | Row::OpenraftC64 => {
            beside_openraft([Row::InprocC64, Row::OpenraftC64], 64).await?
        }
        Row::InprocC4096 | Row::OpenraftC4096 => {
            beside_openraft([Row::InprocC4096, Row::OpenraftC4096], 4_096).await?
        }
        Row::DeltaBytes | Row::DeltaTime | Row::DeltaCold => {
            let delta = delta::of_ten().await?;
            vec![
                (Row::DeltaBytes, delta.bytes),
                (Row::DeltaTime, delta.ms),
                (Row::DeltaCold, delta.cold_ms),
            ]
        }
        Row::SnapshotCut | Row::SnapshotDigest | Row::SnapshotDrop | Row::SnapshotWrites => {
            let costs = snapshot::costs();
            vec![
                (Row::SnapshotCut, costs.cut_us),
                (Row::SnapshotDigest, costs.first_digest_ms),
                (Row::SnapshotDrop, costs.drop_stall_us),
                (Row::SnapshotWrites, costs.write_ratio),
            ]
        }
        Row::BackupRestore | Row::BackupAdjacent | Row::BackupScattered => {
            let costs = backup::costs(1_000_000).await?;
            vec![
                (Row::BackupRestore, costs.restore_ratio),
                (Row::BackupAdjacent, costs.adjacent_percent),
                (Row::BackupScattered, costs.scattered_percent),
            ]
        }
        _ => return Ok(None),
    }))
}

/// Measures the driver and `openraft` in rounds that alternate.
async fn beside_openraft(
    [ours, theirs]: [Row; 2],
    clients: u64,
) -> anyhow::Result<Vec<(Row, f64)>> {
    let pair = in_process::per_s(clients).await?;
    Ok(vec![(ours, pair.quorate), (theirs, pair.openraft)])
}

/// Measures a row that has its rounds for itself.
async fn measure_alone(row: Row) -> anyhow::Result<f64> {
    match row {
        Row::RawRtt => raw::rtt_us().await,
        Row::RawThroughput => raw::mib_s().await,
        Row::RawMillion => raw::entries_ms(1_000_000).await,
        Row::WriteLeader => write::leader_p50_us().await,
        Row::WriteFollower => write::follower_p50_us().await,
        Row::WritePipelined => write::pipelined_per_s().await,
        Row::CatchUpSmall => catch_up::entries_ms(100_000).await,
        Row::CatchUpMillion => catch_up::entries_ms(1_000_000).await,
        Row::RestoreLarge => restore_memory::ratio(restore_memory::LARGE).await,
        Row::RestoreSmall => restore_memory::ratio(restore_memory::SMALL).await,
        Row::DisturbedLimited => disturbance::leader_p99_ratio(Some(50 << 20)).await,
        Row::Disturbed => disturbance::leader_p99_ratio(None).await,
        Row::Providers => providers::four_over_one().await,
        Row::HistoryPrefetch => history::prefetch_speedup().await,
        Row::Memory => memory::growth_mb(),
        Row::Start => start::first_write_ms().await,
        Row::RawSync => durable::sync_us(),
        Row::RawSync3 => durable::sync3_us(),
        Row::DurableOne => durable::p50_us().await,
        Row::DurablePipelined => durable::pipelined_per_s().await,
        Row::Restart => durable::restart_ms().await,
        Row::Checkpoint => durable::checkpoint_p99_ratio().await,
        Row::BackupWrites => backup::write_ratio(500_000).await,
        Row::BackupMemory => backup::memory_mb(1_000_000),
        Row::BackupMemoryLarge => backup::memory_mb(10_000_000),
        Row::LogEntry => durable::bytes_per_entry().await,
        Row::MosaikCatchUpSmall
        | Row::MosaikCatchUpMillion
        | Row::MosaikWriteFollower
        | Row::MosaikWritePipelined => mosaik::value_of(row.name()),
        _ => anyhow::bail!("{} is measured with others", row.name()),
    }
}
