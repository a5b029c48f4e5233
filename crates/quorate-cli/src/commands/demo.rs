//! `quorate demo`: replication and catch-up, end to end, on one machine.
//!
//! Peers bootstrap a group over real QUIC and load entries. One more peer then joins with an empty
//! state while writes continue, restores a snapshot from all the others at once, and follows the
//! live log. At the end, every running peer must have the same digest and every acknowledged write,
//! byte for byte. Digests alone would not reveal a loss that all peers share.
//!
//! Log retention is small, and the late peer starts only after compaction, so it needs a snapshot
//! whatever the size of the input.

mod catch_up;
mod check;
mod console;
mod entries;
mod load;
mod options;
mod playground;
mod report;
mod writers;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use quorate::{
    GroupProfile,
    testing::{Cluster, ClusterPeer},
};

use crate::{
    base::{outcome::Outcome, words},
    platform::directories::{TMPDIR, create_temporary},
};
use console::{Console, count, rate, span};
use entries::{Entries, Line};
pub(crate) use options::DemoArgs;
use report::Report;

/// The map that the entries are loaded into.
const ENTRIES: &str = "entries";

/// The map that receives the live writes during the catch-up.
const LIVE: &str = "live";

/// Applied entries that the log retains: enough for an initial peer that lags a little.
const LOG_RETENTION: u64 = 64;

/// How long the peers have to find each other and elect a leader.
const BOOTSTRAP_TIME: Duration = Duration::from_secs(30);

/// How long the peers have to reach the same cursor after the writes have stopped.
const SETTLING: Duration = Duration::from_secs(60);

/// Runs the demo. `started` is the time at which the process started.
pub(crate) fn run(args: DemoArgs, started: Instant) -> Outcome {
    let entries = match args.source() {
        Ok(entries) => Arc::new(entries),
        Err(what) => return Outcome::Usage(what),
    };
    if let Err(error) = create_temporary() {
        let path = std::env::temp_dir();
        let advice = format!(
            "cannot create {}; set {TMPDIR} to a writable directory",
            path.display()
        );
        return Outcome::Failed(anyhow::Error::new(error).context(advice));
    }
    // Poll the sockets often. At tokio's default event interval, a busy runtime delays small frames
    // behind bulk transfers by about 100 ms.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .event_interval(7)
        .enable_all()
        .build();
    let runtime = match runtime.context("cannot start the async runtime") {
        Ok(runtime) => runtime,
        Err(error) => return Outcome::Failed(error),
    };
    if args.ui {
        let mut console = Console::new(started, false);
        let played = runtime.block_on(playground::run(&args, &mut console));
        return played.map_or_else(Outcome::Failed, |()| Outcome::Well);
    }
    let mut demo = Demo {
        console: Console::new(started, args.json),
        report: Report {
            peers: args.peers,
            ..Report::default()
        },
        entries,
        started,
        args,
    };
    let played = runtime.block_on(demo.play());
    demo.console.end_progress();
    demo.report.ok = played.is_ok();
    if demo.args.json
        && let Err(error) =
            crate::base::output::print(crate::base::output::line(&demo.report).as_bytes())
    {
        return Outcome::Failed(error.into());
    }
    match played {
        Ok(()) => Outcome::Well,
        Err(error) => Outcome::Failed(error),
    }
}

/// A running demo.
#[derive(Debug)]
struct Demo {
    args: DemoArgs,
    entries: Arc<Entries>,
    started: Instant,
    console: Console,
    report: Report,
}

impl Demo {
    async fn play(&mut self) -> anyhow::Result<()> {
        let mut cluster = self.bootstrap().await?;
        self.load(&cluster).await?;
        let writers = writers::start(&cluster, self.args.seed);
        self.await_compaction(&cluster).await?;
        let late = self.catch_up(&mut cluster, &writers).await?;
        let written = writers.stop().await?;
        self.console.step(format!(
            "stopped the writers: {} live writes acknowledged, {} with unknown outcome",
            count(written.acknowledged()),
            count(written.unknown)
        ));
        self.compare(&cluster).await?;
        check::contents(&cluster, &self.entries, &written, self.args.seed).await?;
        self.console.step(format!(
            "verified: every running peer has all {} loaded entries and all {} acknowledged live \
             writes",
            count(self.entries.count()),
            count(written.acknowledged())
        ));
        self.console.step(format!(
            "done: peer {} joined late and has the same state as the others",
            name(cluster.peer(late))
        ));
        cluster.close().await;
        Ok(())
    }

    /// Starts the initial peers, which bootstrap the group and elect a leader.
    async fn bootstrap(&mut self) -> anyhow::Result<Cluster> {
        let n = self.args.peers;
        self.console.step(format!(
            "starting {n} peers on 127.0.0.1, each with its own key and QUIC endpoint; no relay, \
             no server"
        ));
        let profile = GroupProfile {
            reserve_entries: LOG_RETENTION,
            ..GroupProfile::lan()
        };
        let voters = n.min(quorate::limits::VOTERS);
        // Every pair of voters needs a handshake, and all of them share this process's CPU time.
        let patience = BOOTSTRAP_TIME + Duration::from_secs((voters * (voters - 1) / 2) as u64);
        let cluster = Cluster::builder(voters)
            .network("demo")
            .seed(self.args.seed)
            .profile(profile)
            .start();
        let mut cluster = tokio::time::timeout(patience, cluster)
            .await
            .with_context(|| format!("no leader was elected within {}", span(patience)))??;
        let (leader, term) = cluster.leader().await?;
        let status = cluster.peer(leader).group.status();
        self.console.step(format!(
            "bootstrapped a group of {} voters; peer {} is the leader in term {}",
            status.configuration.voters.len(),
            name(cluster.peer(leader)),
            term.0
        ));
        for i in cluster.living() {
            let role = if i == leader { "leader" } else { "follower" };
            let peer = cluster.peer(i);
            let at = peer.net.addresses();
            let at = at.first().map(ToString::to_string).unwrap_or_default();
            self.console
                .detail(format!("peer {} at {at}, {role}", name(peer)));
        }
        self.add_learners(&mut cluster).await?;
        let first = cluster.peer(0).group.map::<u64, Line>(ENTRIES);
        let cursor = load::write(&first, &self.entries, 1, self.entries.entry(1)).await?;
        self.report.formation_ms = millis(self.started.elapsed());
        tokio::time::timeout(SETTLING, cluster.applied(cursor))
            .await
            .with_context(|| {
                format!(
                    "not all peers applied the first write within {}",
                    span(SETTLING)
                )
            })??;
        self.console.step(format!(
            "committed the first write at cursor {cursor}, {} ms after the process started",
            self.report.formation_ms
        ));
        Ok(cluster)
    }

    /// Starts the peers that have not bootstrapped the group, and waits until they have joined.
    async fn add_learners(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let learners = cluster.len()..self.args.peers;
        // A peer at a time, because all of them share this process's cores.
        for _ in learners.clone() {
            let i = cluster.add().await?;
            tokio::time::timeout(SETTLING, cluster.caught_up(i))
                .await
                .with_context(|| format!("a peer did not join within {}", span(SETTLING)))??;
        }
        if !learners.is_empty() {
            let joined = words::count(learners.len() as u64, "more peer");
            self.console
                .step(format!("{joined} joined the group without a vote"));
        }
        Ok(())
    }

    /// Loads the entries through all initial peers at once.
    async fn load(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let began = Instant::now();
        let through = cluster.living().len();
        let last = load::load(cluster, &self.entries).await?;
        let took = began.elapsed();
        self.report.entries = self.entries.count();
        self.console.step(format!(
            "committed {} entries ({}) up to cursor {last}, through {through} peers in {} ({})",
            count(self.entries.count()),
            words::size(self.entries.bytes()),
            span(took),
            rate(self.entries.count(), took)
        ));
        Ok(())
    }

    /// Waits until every peer has compacted its log, so that the late peer needs a snapshot.
    async fn await_compaction(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        for i in cluster.living() {
            let when = cluster.peer(i).group.when();
            let pruned = when.holds(|status| status.base.index.0 > 0);
            tokio::time::timeout(SETTLING, pruned)
                .await
                .with_context(|| {
                    format!("the logs were not compacted within {}", span(SETTLING))
                })??;
        }
        Ok(())
    }

    /// Waits until all running peers are at the same cursor, and compares their digests.
    async fn compare(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let (leader, term) = tokio::time::timeout(SETTLING, cluster.leader())
            .await
            .with_context(|| {
                format!(
                    "the peers did not agree on a leader within {}",
                    span(SETTLING)
                )
            })??;
        self.report.leader = cluster.peer(leader).net.peer().to_string();
        self.report.term = term.0;
        let digests = tokio::time::timeout(SETTLING, cluster.digests())
            .await
            .with_context(|| {
                format!(
                    "the peers did not reach the same cursor within {}",
                    span(SETTLING)
                )
            })??;
        let first = digests[0].1;
        self.console.step(format!(
            "{} running peers are at cursor {}; peer {} is the leader in term {}",
            digests.len(),
            first.cursor,
            name(cluster.peer(leader)),
            term.0
        ));
        for (i, digest) in &digests {
            let peer = cluster.peer(*i);
            self.console
                .detail(format!("peer {} digest {}", name(peer), digest.digest));
            self.report
                .digests
                .insert(peer.net.peer().to_string(), digest.digest.to_string());
        }
        self.report.digests_equal = digests
            .iter()
            .all(|(_, digest)| digest.digest == first.digest);
        if !self.report.digests_equal {
            bail!(
                "the digests at cursor {} differ: the peers have diverged",
                first.cursor
            );
        }
        Ok(())
    }
}

/// Returns a peer's name in the console output: its short id.
fn name(peer: &ClusterPeer) -> String {
    peer.net.peer().short()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
