//! A writer that overwrites scattered keys on a fixed schedule, and times each write.
//!
//! A client that waits for its answers slows down with the server, and so hides the worst of it.
//! This writer sends each write when it is due, from a thread of its own.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow};
use tokio::{runtime::Builder, sync::oneshot, task::JoinSet, time::timeout};

use crate::{
    cluster, cores, etcd,
    grpc::Channel,
    http_client::{Connection, request},
    keys,
    sample::millis,
};

/// How long a write may take before it counts as failed.
const PATIENCE: Duration = Duration::from_secs(3);

/// The connections that are open before the first write.
const CONNECTIONS: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum System {
    Quorate,
    Etcd,
}

/// What a writer does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) system: System,
    pub(crate) server: SocketAddr,
    pub(crate) keys: u64,
    pub(crate) per_s: u32,
}

/// An acknowledged write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) sent: Instant,
    pub(crate) answered: Instant,
}

#[derive(Clone)]
enum Client {
    /// The idle connections.
    Http(SocketAddr, Arc<Mutex<Vec<Connection>>>),
    Grpc(Channel),
}

impl Load {
    /// Writes while `work` runs. Returns the acknowledged writes that were sent meanwhile.
    pub(crate) async fn during(
        self,
        work: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<Vec<Write>> {
        let (stop, stopped) = oneshot::channel::<()>();
        let (ready, is_ready) = oneshot::channel();
        let writer = thread::spawn(move || {
            // The writer's own wait for a core is not the server's latency.
            cores::raise_this_thread();
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(self.write(ready, stopped))
        });
        is_ready.await.context("the writer cannot connect")?;
        let worked = work.await;
        drop(stop);
        let joined = tokio::task::spawn_blocking(|| writer.join()).await?;
        worked.and(joined.map_err(|_| anyhow!("the writer has panicked"))?)
    }

    async fn write(
        self,
        ready: oneshot::Sender<()>,
        mut stopped: oneshot::Receiver<()>,
    ) -> anyhow::Result<Vec<Write>> {
        let client = self.connect().await?;
        ready.send(()).unwrap_or_default();
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / self.per_s);
        let mut writes = JoinSet::new();
        for nth in 0.. {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = &mut stopped => break,
            }
            let (client, key) = (client.clone(), keys::scattered(nth, self.keys));
            writes.spawn(async move {
                let sent = Instant::now();
                timeout(PATIENCE, client.put(key, nth)).await.ok()?.ok()?;
                let answered = Instant::now();
                Some(Write { sent, answered })
            });
        }
        Ok(writes.join_all().await.into_iter().flatten().collect())
    }

    async fn connect(self) -> anyhow::Result<Client> {
        if self.system == System::Etcd {
            return Ok(Client::Grpc(Channel::open(self.server).await?));
        }
        let mut idle = Vec::new();
        for _ in 0..CONNECTIONS {
            idle.push(Connection::open(self.server, None).await?);
        }
        Ok(Client::Http(self.server, Arc::new(Mutex::new(idle))))
    }
}

impl Client {
    async fn put(self, key: u64, value: u64) -> anyhow::Result<()> {
        let (key, value) = (keys::key(key), cluster::value(value));
        match self {
            Self::Grpc(mut channel) => drop(channel.exchange(&etcd::put(&key, &value)).await?),
            Self::Http(server, idle) => {
                let poisoned = |_| anyhow!("a write has panicked");
                let taken = idle.lock().map_err(poisoned)?.pop();
                let mut connection = match taken {
                    Some(connection) => connection,
                    None => Connection::open(server, None).await?,
                };
                let put = request("PUT", &format!("/v1/kv/{key}"), "", &value);
                connection.exchange(&put).await?;
                idle.lock().map_err(poisoned)?.push(connection);
            }
        }
        Ok(())
    }
}

/// Returns the 99th percentile of the latencies, in milliseconds.
pub(crate) fn p99_ms(writes: &[Write]) -> anyhow::Result<f64> {
    let mut took = Vec::from_iter(writes.iter().map(|write| write.answered - write.sent));
    took.sort_unstable();
    let p99 = took
        .get(took.len() * 99 / 100)
        .context("no write succeeded")?;
    Ok(millis(*p99))
}

/// Returns the longest time without an acknowledgement, in milliseconds.
pub(crate) fn longest_gap_ms(writes: &[Write]) -> anyhow::Result<f64> {
    let mut times = Vec::from_iter(writes.iter().map(|write| write.answered));
    times.sort_unstable();
    let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
    Ok(millis(gaps.max().context("no write succeeded")?))
}
