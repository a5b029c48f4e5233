//! Ten thousand watchers of one server, each with a connection of its own, beside etcd.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::Semaphore,
    task::JoinSet,
};

use crate::{
    cluster, etcd,
    grpc::Channel,
    http::{System, on_one_thread},
    http_client::{JSON, request},
    memory::{RESIDENT, of_process},
    programs::QUORATE,
    sample::{median, millis},
    servers::Servers,
};

const WRITES: u64 = 9;

/// Watchers that connect at once.
const CONNECTING: usize = 64;

/// The pause before a write, in which the servers finish their earlier work.
const PAUSE: Duration = Duration::from_millis(300);

/// Rounds of PUTs that span one keep-alive interval of the watches.
const ROUNDS_PER_INTERVAL: usize = 7;

const KEY: &str = "configuration";

/// Open watches. Each adds a permit to `seen` for every write that it receives.
struct Watchers {
    tasks: JoinSet<anyhow::Result<()>>,
    seen: Arc<Semaphore>,
}

/// Returns the milliseconds from a write until all watchers have it, and the server's kB per
/// watcher. The same two figures follow for etcd, if it is installed.
pub(crate) async fn fan_out(count: u32) -> anyhow::Result<Vec<f64>> {
    raise_open_files()?;
    on_one_thread(async move {
        let servers = Servers::quorate(&QUORATE.path()?)?;
        let (leader, before) = (servers.quorate_leader().await?, resident(&servers)?);
        let watchers = Watchers::of_quorate(leader, count, |_| watch_of(KEY)).await?;
        let connection = tokio::sync::Mutex::new(servers.connect(leader).await?);
        let put = |value: String| {
            let put = request("PUT", &format!("/v1/kv/{KEY}"), "text/plain", &value);
            let connection = &connection;
            async move { connection.lock().await.exchange(&put).await.map(drop) }
        };
        let mut figures = watchers.measure(count, put, &servers, before).await?;
        drop(servers);
        if etcd::is_installed() {
            let (servers, _) = etcd::start(&[])?;
            let (leader, before) = (etcd::leader(&servers).await?, resident(&servers)?);
            let watchers = Watchers::of_etcd(leader, count).await?;
            let channel = Channel::open(leader).await?;
            let put = |value: String| {
                let mut channel = channel.clone();
                async move { channel.exchange(&etcd::put(KEY, &value)).await.map(drop) }
            };
            figures.extend(watchers.measure(count, put, &servers, before).await?);
        }
        Ok(figures)
    })
    .await
}

/// Returns the rate of PUTs beside watches of other keys, relative to the rate without watches.
pub(crate) async fn put_ratio(count: u32) -> anyhow::Result<f64> {
    put_ratio_beside(count, |number| watch_of(&unwritten_prefix(number))).await
}

/// As [`put_ratio`], beside streams of four prefixes each.
pub(crate) async fn parts_put_ratio(count: u32) -> anyhow::Result<f64> {
    put_ratio_beside(count, |number| {
        let parts = ["a", "b", "c", "d"].map(|part| {
            json!({"kind": "map", "name": "kv", "prefix": unwritten_prefix(2 * number) + part})
        });
        let body = json!({"parts": parts}).to_string();
        request("POST", "/v1/collections/watch", JSON, &body)
    })
    .await
}

/// Returns a prefix that sorts among the written keys.
fn unwritten_prefix(number: u32) -> String {
    format!("key-{number:08}/")
}

fn watch_of(prefix: &str) -> Vec<u8> {
    request("GET", &format!("/v1/watch?prefix={prefix}"), "", "")
}

async fn put_ratio_beside(count: u32, watch: fn(u32) -> Vec<u8>) -> anyhow::Result<f64> {
    raise_open_files()?;
    on_one_thread(async move {
        let system = System::start(Servers::quorate(&QUORATE.path()?)?, 10_000).await?;
        let (mut ratios, mut without) = (Vec::new(), total_rate(&system).await?);
        for _ in 0..3 {
            let watchers = Watchers::of_quorate(system.leader().await?, count, watch).await?;
            let with = total_rate(&system).await?;
            watchers.close().await?;
            tokio::time::sleep(3 * PAUSE).await;
            let after = total_rate(&system).await?;
            ratios.push(2.0 * with / (without + after));
            without = after;
        }
        Ok(median(ratios))
    })
    .await
}

async fn total_rate(system: &Arc<System>) -> anyhow::Result<f64> {
    let mut total = 0.0;
    for _ in 0..ROUNDS_PER_INTERVAL {
        total += system.round(64).await?;
    }
    Ok(total)
}

impl Watchers {
    async fn of_quorate(
        server: SocketAddr,
        count: u32,
        watch: fn(u32) -> Vec<u8>,
    ) -> anyhow::Result<Self> {
        let open = move |number| async move {
            let mut socket = TcpStream::connect(server).await?;
            socket.write_all(&watch(number)).await?;
            let mut status = [0; 12];
            socket.read_exact(&mut status).await?;
            ensure!(status == *b"HTTP/1.1 200", "a watch was refused");
            anyhow::Ok(socket)
        };
        Self::start(count, open, |mut socket, seen| async move {
            const PUT: &[u8] = b"event: put";
            let mut unread = Vec::with_capacity(512);
            while socket.read_buf(&mut unread).await? > 0 {
                seen.add_permits(unread.windows(PUT.len()).filter(|it| *it == PUT).count());
                unread.drain(..unread.len().saturating_sub(PUT.len() - 1));
            }
            Ok(())
        })
        .await
    }

    async fn of_etcd(server: SocketAddr, count: u32) -> anyhow::Result<Self> {
        let open = move |_| async move {
            let mut watch = Channel::open(server)
                .await?
                .stream(&etcd::watch(KEY))
                .await?;
            watch.next().await?.context("a watch was not confirmed")?;
            anyhow::Ok(watch)
        };
        Self::start(count, open, |mut watch, seen| async move {
            // Each write waits for all watchers, so a message has one event.
            while let Some(size) = watch.next().await? {
                ensure!(size > cluster::ENTRY, "a message of a watch has no value");
                seen.add_permits(1);
            }
            Ok(())
        })
        .await
    }

    async fn start<W, Opening, Reading>(
        count: u32,
        open: impl Fn(u32) -> Opening,
        read: impl Fn(W, Arc<Semaphore>) -> Reading,
    ) -> anyhow::Result<Self>
    where
        Opening: Future<Output = anyhow::Result<W>>,
        Reading: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let (mut tasks, seen) = (JoinSet::new(), Arc::new(Semaphore::new(0)));
        let mut opened = stream::iter(0..count)
            .map(open)
            .buffer_unordered(CONNECTING);
        while let Some(watch) = opened.try_next().await? {
            tasks.spawn(read(watch, Arc::clone(&seen)));
        }
        Ok(Self { tasks, seen })
    }

    /// Returns the median time of a write to all watchers, and the servers' growth per watcher.
    async fn measure<Writing: Future<Output = anyhow::Result<()>>>(
        self,
        count: u32,
        put: impl Fn(String) -> Writing,
        servers: &Servers,
        before: f64,
    ) -> anyhow::Result<Vec<f64>> {
        let mut took = Vec::new();
        for number in 0..WRITES {
            tokio::time::sleep(PAUSE).await;
            let began = Instant::now();
            put(cluster::value(number)).await?;
            self.seen.acquire_many(count).await?.forget();
            took.push(millis(began.elapsed()));
        }
        let kb = (resident(servers)? - before) / f64::from(count) / 1e3;
        self.close().await?;
        Ok(vec![median(took), kb])
    }

    async fn close(mut self) -> anyhow::Result<()> {
        let ended = self.tasks.try_join_next();
        ensure!(ended.is_none(), "a watch has ended early: {ended:?}");
        self.tasks.shutdown().await;
        Ok(())
    }
}

fn resident(servers: &Servers) -> anyhow::Result<f64> {
    let directories = servers.proc_directories();
    directories.iter().map(|it| of_process(it, RESIDENT)).sum()
}

fn raise_open_files() -> anyhow::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let current = Some(16_384).max(limit.current);
    setrlimit(Resource::Nofile, Rlimit { current, ..limit })
        .context("the watchers need 16,384 open files: raise `ulimit -Hn`")
}
