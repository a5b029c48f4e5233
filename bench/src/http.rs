//! Loads the leader of Quorate's server processes with PUTs, from one thread.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::task::JoinSet;

use crate::{
    cluster,
    http_client::{Connection, request, with_bearer},
    keys,
    programs::QUORATE,
    sample::median,
    servers::Servers,
};

pub(crate) const ROUNDS: usize = 5;
pub(crate) const ROUND: Duration = Duration::from_millis(1_500);

/// A prime, so that consecutive requests use distant keys and still reach every key.
pub(crate) const STRIDE: usize = 7_919;

/// A running Quorate cluster, and its encoded requests for every key.
pub(crate) struct System {
    servers: Arc<Servers>,
    puts: Vec<Vec<u8>>,
    sent: AtomicUsize,
}

/// Returns Quorate's writes per second over 64 TLS connections.
pub(crate) async fn tls_put_per_s(keys: u64) -> anyhow::Result<f64> {
    on_one_thread(async move {
        let servers = Servers::quorate_with_tls(&QUORATE.path()?)?;
        let (system, mut rates) = (System::start(servers, keys).await?, Vec::new());
        for _ in 0..ROUNDS {
            rates.push(system.round(64).await?);
        }
        Ok(median(rates))
    })
    .await
}

/// Runs a client on one thread, as most load generators do.
pub(crate) async fn on_one_thread<T: Send + 'static>(
    client: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> anyhow::Result<T> {
    let run = move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build()?.block_on(client)
    };
    tokio::task::spawn_blocking(run).await?
}

/// Returns the PUT rate of a single voter with two worker threads, relative to one thread.
pub(crate) async fn two_workers_ratio(keys: u64) -> anyhow::Result<f64> {
    on_one_thread(async move {
        let program = QUORATE.path()?;
        let one = System::start(Servers::single_voter(&program)?, keys).await?;
        let two = Servers::single_voter_with(&program, &[("TOKIO_WORKER_THREADS", "2")])?;
        let (two, mut ratios) = (System::start(two, keys).await?, Vec::new());
        for _ in 0..2 * ROUNDS + 1 {
            ratios.push(two.round(64).await? / one.round(64).await?);
        }
        Ok(median(ratios))
    })
    .await
}

/// Returns Quorate's Rust client for one server.
pub(crate) fn library_client(server: SocketAddr) -> anyhow::Result<quorate_client::Client> {
    let builder = quorate_client::Client::builder().addresses([server.to_string()]);
    Ok(builder.build()?)
}

/// Encodes Quorate's read of the key with this number.
pub(crate) fn get(number: u64) -> Vec<u8> {
    request("GET", &format!("/v1/kv/{}", keys::key(number)), "", "")
}

/// Encodes Quorate's write of the key with this number.
pub(crate) fn put(number: u64) -> Vec<u8> {
    let (path, value) = (
        format!("/v1/kv/{}", keys::key(number)),
        cluster::value(number),
    );
    request("PUT", &path, "application/octet-stream", &value)
}

impl System {
    /// Writes every key to a new cluster.
    pub(crate) async fn start(servers: Servers, keys: u64) -> anyhow::Result<Arc<Self>> {
        let puts = (0..keys)
            .map(|number| servers.authorize(put(number)))
            .collect();
        let system = Arc::new(Self {
            servers: Arc::new(servers),
            puts,
            sent: AtomicUsize::new(0),
        });
        let until = move |sent, _| sent >= keys as usize;
        system.load(64, until).await?;
        Ok(system)
    }

    /// Returns a client of the same Quorate cluster with `token`.
    pub(crate) fn with_token(&self, token: &str) -> Arc<Self> {
        let puts = (0..self.puts.len() as u64).map(|number| with_bearer(put(number), token));
        Arc::new(Self {
            servers: Arc::clone(&self.servers),
            puts: puts.collect(),
            sent: AtomicUsize::new(0),
        })
    }

    /// Returns the requests per second of one round.
    pub(crate) async fn round(self: &Arc<Self>, connections: usize) -> anyhow::Result<f64> {
        self.load(connections, |_, elapsed| elapsed >= ROUND).await
    }

    pub(crate) async fn leader(&self) -> anyhow::Result<SocketAddr> {
        self.servers.quorate_leader().await
    }

    /// Sends requests `until` it is true of their number and the elapsed time. Returns their rate.
    async fn load(
        self: &Arc<Self>,
        connections: usize,
        until: impl Fn(usize, Duration) -> bool + Copy + Send + 'static,
    ) -> anyhow::Result<f64> {
        let (leader, mut open) = (self.leader().await?, Vec::new());
        for _ in 0..connections {
            open.push(self.servers.connect(leader).await?);
        }
        let (first, began) = (self.sent.load(Ordering::Relaxed), Instant::now());
        let send = |mut connection: Connection| {
            let system = Arc::clone(self);
            async move {
                let requests = &system.puts;
                while !until(system.sent.load(Ordering::Relaxed) - first, began.elapsed()) {
                    let number = system.sent.fetch_add(1, Ordering::Relaxed);
                    let request = &requests[number * STRIDE % requests.len()];
                    connection.exchange(request).await?;
                }
                anyhow::Ok(connection)
            }
        };
        let tasks: JoinSet<_> = open.into_iter().map(send).collect();
        let ended = tasks.join_all().await;
        let seconds = began.elapsed().as_secs_f64();
        ended.into_iter().try_for_each(|result| result.map(drop))?;
        Ok((self.sent.load(Ordering::Relaxed) - first) as f64 / seconds)
    }
}
