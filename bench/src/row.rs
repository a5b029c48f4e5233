//! The rows: their names, units and targets, and the functions that measure them.

use std::time::Duration;

use anyhow::Context as _;
use futures::future::BoxFuture;

use crate::{
    backup, by_key, catch_up, delta, disk, durable, history, http, idle, in_process, join, keys,
    mosaik, offline, order, procedures,
    programs::{MOSAIK, Program, QUORATE},
    providers, raw, relay, requests, restart, restore_memory, server_memory, snapshot, start,
    steady::System,
    tail, tokens, watch, write,
};

/// How long a benchmark may take unless it says otherwise: several times its time on two cores.
const DEADLINE: Duration = Duration::from_mins(5);

/// One row of the table. Names never change, so that runs can be compared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    /// The package that is measured.
    pub(crate) package: &'static str,
    pub(crate) target: Option<Target>,
}

/// The bound `factor` x (the sum of `rows`, or 1 without rows) + `offset`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) is_minimum: bool,
    pub(crate) factor: f64,
    pub(crate) rows: &'static [&'static str],
    pub(crate) offset: f64,
}

/// Rows that come from the same rounds.
#[derive(Debug)]
pub(crate) struct Benchmark {
    pub(crate) rows: &'static [Row],
    /// Returns one value per row. It leaves out the last rows if their program is not installed.
    pub(crate) measure: fn() -> BoxFuture<'static, anyhow::Result<Vec<f64>>>,
    /// The program that must be built first.
    pub(crate) program: Option<Program>,
    pub(crate) deadline: Duration,
}

/// `benchmark!([ROWS] => VALUES)`, where `VALUES` may use `.await` and `?`.
macro_rules! benchmark {
    ($rows:expr => $values:expr) => {
        Benchmark {
            rows: &$rows,
            measure: || Box::pin(async { Ok(Vec::from($values)) }),
            program: None,
            deadline: DEADLINE,
        }
    };
}

/// All benchmarks, in the order in which they run.
pub(crate) const BENCHMARKS: &[Benchmark] = &[
    benchmark!([
        row("http.put_c1_per_s", "1/s").at_least(1.3).times(&["etcd_grpc.put_c1_per_s"]),
        row("http.put_c64_per_s", "1/s").at_least(2.0).times(&["etcd_grpc.put_c64_per_s"]),
        row("http.put_c512_per_s", "1/s").at_least(2.5).times(&["etcd_grpc.put_c512_per_s"]),
        row("http.get_c64_per_s", "1/s").at_least(2.0).times(&["etcd_grpc.get_c64_per_s"]),
        row("http.mixed_c64_per_s", "1/s"),
        row("client.put_c1_per_s", "1/s"),
        row("client.put_c64_per_s", "1/s").at_least(3.0).times(&["etcd_grpc.put_c64_per_s"]),
        row("client.put_c512_per_s", "1/s").at_least(4.0).times(&["etcd_grpc.put_c512_per_s"]),
        row("client.get_c64_per_s", "1/s").at_least(4.0).times(&["etcd_grpc.get_c64_per_s"]),
        row("client.mixed_c64_per_s", "1/s"),
        row("etcd_grpc.put_c1_per_s", "1/s").of("etcd"),
        row("etcd_grpc.put_c64_per_s", "1/s").of("etcd"),
        row("etcd_grpc.put_c512_per_s", "1/s").of("etcd"),
        row("etcd_grpc.get_c64_per_s", "1/s").of("etcd"),
        row("etcd_grpc.mixed_c64_per_s", "1/s").of("etcd"),
        row("etcd_client.put_c1_per_s", "1/s").of("etcd"),
        row("etcd_client.put_c64_per_s", "1/s").of("etcd"),
        row("etcd_client.put_c512_per_s", "1/s").of("etcd"),
        row("etcd_client.get_c64_per_s", "1/s").of("etcd"),
        row("etcd_client.mixed_c64_per_s", "1/s").of("etcd"),
    ] => requests::per_s(10_000).await?)
    .needs(QUORATE)
    .minutes(10),
    benchmark!([
        row("procedure.transfer_per_s", "1/s").at_least(1.5).times(&["etcd_grpc.transfer_per_s"]),
        row("procedure.hot_key_per_s", "1/s").at_least(2.0).times(&["etcd_grpc.hot_key_per_s"]),
        row("etcd_grpc.transfer_per_s", "1/s").of("etcd"),
        row("etcd_grpc.hot_key_per_s", "1/s").of("etcd"),
    ] => procedures::per_s().await?),
    benchmark!([row("http.two_workers_ratio", "x").at_least(0.95)]
        => [http::two_workers_ratio(10_000).await?])
    .needs(QUORATE),
    benchmark!([
        row("watch.10k_ms", "ms").at_most(0.5).times(&["etcd_grpc.watch_10k_ms"]),
        row("watch.each_kb", "kB").at_most(50.0),
        row("etcd_grpc.watch_10k_ms", "ms").of("etcd"),
        row("etcd_grpc.watch_each_kb", "kB").of("etcd"),
    ] => watch::fan_out(10_000).await?)
    .needs(QUORATE),
    benchmark!([row("watch.put_ratio", "x").at_least(0.9)] => [watch::put_ratio(10_000).await?])
        .needs(QUORATE),
    benchmark!([
        row("watch.parts_put_ratio", "x").at_least(0.9),
    ] => [watch::parts_put_ratio(5_000).await?])
    .needs(QUORATE),
    benchmark!([row("https.put_c64_per_s", "1/s")] => [http::tls_put_per_s(10_000).await?])
        .needs(QUORATE),
    benchmark!([row("tokens.put_ratio", "x").at_least(0.95)] => [tokens::put_ratio(10_000).await?])
        .needs(QUORATE)
        .minutes(10),
    benchmark!([row("by_key.put_c64_ratio", "x").at_least(0.5)]
        => [by_key::put_ratio(10_000).await?])
    .needs(QUORATE),
    benchmark!([
        row("core.depth1_per_s", "1/s").at_least(300_000.0),
        row("raft_rs.depth1_per_s", "1/s").of("raft"),
    ] => order::depth1_per_s().map(|pair| [pair.quorate, pair.raft_rs])?),
    benchmark!([
        row("core.depth256_per_s", "1/s").at_least(3_000_000.0),
        row("raft_rs.depth256_per_s", "1/s").of("raft"),
    ] => order::depth256_per_s().map(|pair| [pair.quorate, pair.raft_rs])?),
    benchmark!([
        row("inproc.c1_per_s", "1/s").at_least(1.0).times(&["openraft.c1_per_s"]),
        row("openraft.c1_per_s", "1/s").of("openraft"),
    ] => in_process::per_s(1).await.map(|pair| [pair.quorate, pair.openraft])?),
    benchmark!([
        row("inproc.c64_per_s", "1/s").at_least(1.5).times(&["openraft.c64_per_s"]),
        row("openraft.c64_per_s", "1/s").of("openraft"),
    ] => in_process::per_s(64).await.map(|pair| [pair.quorate, pair.openraft])?),
    benchmark!([
        row("inproc.c4096_per_s", "1/s").at_least(1.5).times(&["openraft.c4096_per_s"]),
        row("openraft.c4096_per_s", "1/s").of("openraft"),
    ] => in_process::per_s(4_096).await.map(|pair| [pair.quorate, pair.openraft])?),
    benchmark!([row("raw.rtt_us", "us").of("iroh")] => [raw::rtt_us().await?]),
    benchmark!([row("write.leader_p50_us", "us").at_most(1.5).times(&["raw.rtt_us"])]
        => [write::leader_p50_us().await?]),
    benchmark!([row("write.follower_p50_us", "us").at_most(3.0).times(&["raw.rtt_us"])]
        => [write::follower_p50_us().await?]),
    benchmark!([row("write.pipelined_per_s", "1/s").at_least(250_000.0)]
        => [write::pipelined_per_s().await?]),
    benchmark!([row("relay.write_p50_us", "us"), row("relay.pipelined_per_s", "1/s")]
        => relay::writes().await.map(|writes| [writes.p50_us, writes.pipelined_per_s])?)
    .needs(MOSAIK),
    benchmark!([row("raw.mib_s", "MiB/s").of("iroh")] => [raw::mib_s().await?]),
    benchmark!([row("raw.1m_ms", "ms").of("iroh")] => [raw::entries_ms(1_000_000).await?]),
    benchmark!([row("catchup.100k_ms", "ms").at_most(250.0)]
        => [catch_up::entries_ms(100_000, 3).await?]),
    benchmark!([row("catchup.1m_ms", "ms").at_most(3.0).times(&["raw.1m_ms"])]
        => [catch_up::entries_ms(1_000_000, 3).await?]),
    benchmark!([row("catchup.10m_ms", "ms").at_most(11.0).times(&["catchup.1m_ms"])]
        => [catch_up::entries_ms(10_000_000, 1).await?])
    .minutes(10),
    benchmark!([row("join.1m_ms", "ms").at_most(0.2).times(&["etcd.join_1m_ms"])]
        => [join::quorate_ms(1_000_000).await?])
    .needs(QUORATE),
    benchmark!([row("etcd.join_1m_ms", "ms").of("etcd")]
        => Vec::from_iter(join::etcd_ms(1_000_000).await?))
    .minutes(10),
    benchmark!([
        row("catchup.delta10_bytes", "B").at_most(64_000.0),
        row("catchup.delta10_ms", "ms").at_most(50.0),
        row("catchup.delta10_cold_ms", "ms"),
    ] => delta::of_ten().await.map(|delta| [delta.bytes, delta.ms, delta.cold_ms])?),
    benchmark!([row("catchup.memory_ratio", "x").at_most(1.3)]
        => [restore_memory::ratio(restore_memory::LARGE).await?]),
    benchmark!([row("catchup.memory_ratio_10m", "x").at_most(1.8)]
        => [restore_memory::ratio(restore_memory::SMALL).await?]),
    benchmark!([row("failover.gap_ms", "ms").at_most(0.05).times(&["etcd.failover_gap_ms"])]
        => Vec::from_iter(tail::failover_ms(System::Quorate).await?))
    .needs(QUORATE),
    benchmark!([row("etcd.failover_gap_ms", "ms").of("etcd")]
        => Vec::from_iter(tail::failover_ms(System::Etcd).await?)),
    benchmark!([
        row("tail.checkpoint_p99_ms", "ms"),
        row("tail.quiet_p99_ms", "ms"),
        row("tail.join_p99_ms", "ms").at_most(1.4).times(&["tail.quiet_p99_ms"]),
    ] => tail::p99s_ms(System::Quorate, 1_000_000).await?)
    .needs(QUORATE),
    benchmark!([
        row("etcd.tail_writes_p99_ms", "ms").of("etcd"),
        row("etcd.tail_quiet_p99_ms", "ms").of("etcd"),
        row("etcd.tail_join_p99_ms", "ms").of("etcd"),
    ] => tail::p99s_ms(System::Etcd, 1_000_000).await?)
    .minutes(10),
    benchmark!([row("providers.4_over_1", "x").at_least(3.2)]
        => [providers::four_over_one().await?]),
    benchmark!([row("history.prefetch_speedup", "x").at_least(8.0)]
        => [history::prefetch_speedup().await?]),
    benchmark!([
        row("snapshot.10m_us", "us").at_most(10.0),
        row("snapshot.first_digest_ms", "ms"),
        row("snapshot.drop_stall_us", "us").at_most(1_000.0),
        row("snapshot.write_ratio_after", "x").at_least(0.5),
    ] => {
        let costs = snapshot::costs();
        [costs.cut_us, costs.first_digest_ms, costs.drop_stall_us, costs.write_ratio]
    }),
    benchmark!([
        row("memory.idle_ratio", "x").at_most(2.0),
        row("memory.overwrite_ratio", "x").at_most(3.5),
    ] => server_memory::ratios(1_000_000).await.map(|ratios| [ratios.idle, ratios.overwrite])?)
    .needs(QUORATE),
    benchmark!([
        row("idle.1_cpu_percent", "%"),
        row("idle.1000_cpu_percent", "%").at_most(3.0).times(&["idle.1_cpu_percent"]),
        row("idle.wakeups_per_s", "1/s"),
    ] => {
        let idle = idle::measure().await?;
        [idle.one_cpu_percent, idle.thousand_cpu_percent, idle.wakeups_per_s]
    }),
    benchmark!([row("start.3_ms", "ms").at_most(1_000.0)] => [start::first_write_ms().await?]),
    benchmark!([row("raw.sync_us", "us").of("quorate-bench")] => [durable::sync_us()?]),
    benchmark!([row("raw.sync3_us", "us").of("quorate-bench")] => [durable::sync3_us()?]),
    benchmark!([
        row("durable.p50_us", "us").at_most(1.0).times(&["raw.rtt_us", "raw.sync3_us"]).plus(100.0),
    ] => [durable::p50_us().await?]),
    benchmark!([row("durable.pipelined_per_s", "1/s").at_least(50_000.0)]
        => [durable::pipelined_per_s().await?]),
    benchmark!([row("restart.process_1m_ms", "ms").at_most(2_000.0)]
        => [restart::process_ms(1_000_000).await?])
    .needs(QUORATE),
    benchmark!([row("import.keys_per_s", "1/s").at_least(0.7).times(&["durable.pipelined_per_s"])]
        => [keys::import_per_s(1_000_000).await?])
    .needs(QUORATE),
    benchmark!([row("disk.write_ratio_1m", "x").at_most(4.0)]
        => [disk::write_ratio(1_000_000).await?])
    .needs(QUORATE),
    benchmark!([row("disk.write_ratio_10m", "x").at_most(4.0)]
        => [disk::write_ratio(10_000_000).await?])
    .needs(QUORATE)
    .minutes(20),
    benchmark!([row("log.bytes_per_entry", "B")] => [durable::bytes_per_entry().await?]),
    benchmark!([row("backup.write_ratio", "x").at_least(0.85)]
        => [backup::write_ratio(500_000).await?]),
    benchmark!([
        row("backup.restore_ratio", "x").at_most(2.0),
        row("backup.adjacent_percent", "%").at_most(5.0),
        row("backup.scattered_percent", "%"),
    ] => {
        let costs = backup::costs(1_000_000).await?;
        [costs.restore_ratio, costs.adjacent_percent, costs.scattered_percent]
    }),
    benchmark!([row("backup.memory_1m_mb", "MB")] => [backup::memory_mb(1_000_000)?]),
    benchmark!([row("backup.memory_10m_mb", "MB").at_most(128.0)]
        => [backup::memory_mb(10_000_000)?])
    .minutes(10),
    benchmark!([row("offline.drain_10k_round_trips", "x").at_most(100.0)]
        => [offline::drain_round_trips(10_000).await?]),
    benchmark!([row("offline.memory_ratio", "x").at_most(1.25)]
        => [offline::memory_ratio(1_000_000).await?]),
    benchmark!([row("mosaik.catchup_100k_ms", "ms").of("mosaik")]
        => [mosaik::value_of("mosaik.catchup_100k_ms")?])
    .needs(MOSAIK),
    benchmark!([row("mosaik.catchup_1m_ms", "ms").of("mosaik")]
        => [mosaik::value_of("mosaik.catchup_1m_ms")?])
    .needs(MOSAIK),
    benchmark!([row("mosaik.write_follower_p50_us", "us").of("mosaik")]
        => [mosaik::value_of("mosaik.write_follower_p50_us")?])
    .needs(MOSAIK),
    benchmark!([row("mosaik.pipelined_per_s", "1/s").of("mosaik")]
        => [mosaik::value_of("mosaik.pipelined_per_s")?])
    .needs(MOSAIK),
];

impl Benchmark {
    const fn needs(self, program: Program) -> Self {
        let program = Some(program);
        Self { program, ..self }
    }

    const fn minutes(self, minutes: u64) -> Self {
        let deadline = Duration::from_mins(minutes);
        Self { deadline, ..self }
    }
}

/// Returns the benchmark that measures a row.
pub(crate) fn benchmark_of(name: &str) -> anyhow::Result<&'static Benchmark> {
    let has_row = |it: &&Benchmark| it.rows.iter().any(|row| row.name == name);
    let benchmark = BENCHMARKS.iter().find(has_row);
    benchmark.with_context(|| format!("there is no row {name}"))
}

const fn row(name: &'static str, unit: &'static str) -> Row {
    Row {
        name,
        unit,
        package: "quorate",
        target: None,
    }
}

impl Row {
    const fn of(self, package: &'static str) -> Self {
        Self { package, ..self }
    }

    const fn at_least(self, factor: f64) -> Self {
        self.bounded(true, factor)
    }

    const fn at_most(self, factor: f64) -> Self {
        self.bounded(false, factor)
    }

    const fn bounded(self, is_minimum: bool, factor: f64) -> Self {
        let target = Some(Target {
            is_minimum,
            factor,
            rows: &[],
            offset: 0.0,
        });
        Self { target, ..self }
    }

    const fn times(mut self, rows: &'static [&'static str]) -> Self {
        self.target.as_mut().expect("the row has a target").rows = rows;
        self
    }

    const fn plus(mut self, offset: f64) -> Self {
        self.target.as_mut().expect("the row has a target").offset = offset;
        self
    }
}

/// Returns the rows whose names start with one of the prefixes, or all rows without a prefix.
pub(crate) fn select(prefixes: &[String]) -> anyhow::Result<Vec<&'static Row>> {
    let all = || BENCHMARKS.iter().flat_map(|benchmark| benchmark.rows);
    let wanted = |row: &&Row| {
        prefixes.is_empty() || prefixes.iter().any(|prefix| row.name.starts_with(prefix))
    };
    let rows: Vec<_> = all().filter(wanted).collect();
    anyhow::ensure!(
        !rows.is_empty(),
        "no row starts with {prefixes:?}; the rows are: {}",
        all().map(|row| row.name).collect::<Vec<_>>().join(", ")
    );
    Ok(rows)
}
