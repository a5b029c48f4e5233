//! The cost of idle peers: three peers of this process on loopback QUIC, with 1 and 1,000 groups.
//!
//! The figures cover all threads of the process, and come from Linux's `/proc`.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use quorate::{Bootstrap, Group, GroupKey, Role, testing::Cluster};
use tokio::time::sleep;

use crate::cluster;

const PEERS: usize = 3;
const GROUPS: usize = 1_000;

/// The wait before a measurement. A new peer polls the rendezvous directory faster for 5 s.
const WARM_UP: Duration = Duration::from_secs(6);

const WINDOW: Duration = Duration::from_secs(5);

/// The values of the `idle` rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Idle {
    /// The CPU time of all peers with one group, in percent of a core.
    pub(crate) one_cpu_percent: f64,
    /// The same with 1,000 groups.
    pub(crate) thousand_cpu_percent: f64,
    /// How often a thread wakes, per peer and second, with one group.
    pub(crate) wakeups_per_s: f64,
}

/// Measures all `idle` rows on one cluster.
pub(crate) async fn measure() -> anyhow::Result<Idle> {
    let cluster = cluster::start(PEERS).await?;
    sleep(WARM_UP).await;
    let (one_cpu_percent, wakeups_per_s) = sample().await?;
    let groups = open_groups(&cluster).await?;
    sleep(WARM_UP / 2).await;
    let leaders = || {
        Vec::from_iter(
            groups
                .iter()
                .map(|it| (it.status().term, it.status().leader)),
        )
    };
    let before = leaders();
    let (thousand_cpu_percent, _) = sample().await?;
    anyhow::ensure!(leaders() == before, "an idle group held an election");
    cluster.close().await;
    Ok(Idle {
        one_cpu_percent,
        thousand_cpu_percent,
        wakeups_per_s: wakeups_per_s / PEERS as f64,
    })
}

/// Opens the other groups on every peer and writes to each. The peers lead a third of them each,
/// which is the most expensive case: every link carries heartbeats in both directions.
async fn open_groups(cluster: &Cluster) -> anyhow::Result<Vec<Group>> {
    let mut all = Vec::new();
    for number in 1..GROUPS {
        let mut groups = Vec::new();
        for i in 0..PEERS {
            let key = GroupKey::named(&format!("idle {number}"));
            let group = cluster.peer(i).net.group(key);
            let group = group.leader_priority(u32::from(i == number % PEERS));
            groups.push(group.bootstrap(Bootstrap::Expect(3)).open().await?);
        }
        groups.rotate_left(number % PEERS);
        all.push(groups);
    }
    for groups in &all {
        groups[0].when().role(Role::Leader).await?;
        cluster::write_all(&groups[0].map("entries"), 0..1).await?;
    }
    Ok(all.into_iter().flatten().collect())
}

/// Returns the process's CPU time in percent of a core, and its wake-ups per second.
async fn sample() -> anyhow::Result<(f64, f64)> {
    let before = threads()?;
    let began = Instant::now();
    sleep(WINDOW).await;
    let seconds = began.elapsed().as_secs_f64();
    let (mut nanos, mut wakeups) = (0.0, 0.0);
    for (thread, after) in threads()? {
        let before = before.get(&thread).copied().unwrap_or_default();
        nanos += after.0 - before.0;
        wakeups += after.1 - before.1;
    }
    Ok((nanos / 1e7 / seconds, wakeups / seconds))
}

/// Returns each thread's CPU time in nanoseconds, and how often it has blocked.
fn threads() -> anyhow::Result<BTreeMap<OsString, (f64, f64)>> {
    let mut threads = BTreeMap::new();
    for thread in fs::read_dir("/proc/self/task").context("the idle rows need Linux")? {
        let thread = thread?;
        let read = |name| fs::read_to_string(thread.path().join(name));
        // A thread may end at any time.
        let (Ok(schedstat), Ok(status)) = (read("schedstat"), read("status")) else {
            continue;
        };
        let nanos = schedstat.split(' ').next().context("no CPU time")?;
        let mut lines = status.lines();
        let switches = lines.find_map(|it| it.strip_prefix("voluntary_ctxt_switches:"));
        let switches = switches.context("no count of context switches")?.trim();
        threads.insert(thread.file_name(), (nanos.parse()?, switches.parse()?));
    }
    anyhow::ensure!(
        !threads.is_empty(),
        "the kernel has no scheduler statistics"
    );
    Ok(threads)
}
