//! Durable writes and linearizable reads over HTTP, beside etcd over gRPC.
//!
//! Each system has three processes with data directories, and one thread loads its leader with the
//! same keys and values. The rounds alternate between the systems. A gRPC client can share one
//! connection among its requests or open one for each, and the faster way counts.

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
    cluster, etcd,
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

/// The method and the connections of each row.
const LOADS: [(Method, usize); 4] = [
    (Method::Put, 1),
    (Method::Put, 64),
    (Method::Put, 512),
    (Method::Get, 64),
];

#[derive(Clone, Copy, Debug)]
pub(crate) enum Method {
    Put,
    Get,
}

/// A running Quorate cluster, and its encoded requests for every key.
pub(crate) struct System {
    servers: Arc<Servers>,
    puts: Vec<Vec<u8>>,
    gets: Vec<Vec<u8>>,
    sent: AtomicUsize,
}

/// Returns Quorate's requests per second for each of [`LOADS`], and then etcd's if it is installed.
pub(crate) async fn per_s(keys: u64) -> anyhow::Result<Vec<f64>> {
    on_one_thread(measure(keys)).await
}

/// Returns Quorate's writes per second over 64 TLS connections.
pub(crate) async fn tls_put_per_s(keys: u64) -> anyhow::Result<f64> {
    on_one_thread(async move {
        let servers = Servers::quorate_with_tls(&QUORATE.path()?)?;
        let (system, mut rates) = (System::start(servers, keys).await?, Vec::new());
        for _ in 0..ROUNDS {
            rates.push(system.round(Method::Put, 64).await?);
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
            ratios.push(two.round(Method::Put, 64).await? / one.round(Method::Put, 64).await?);
        }
        Ok(median(ratios))
    })
    .await
}

async fn measure(keys: u64) -> anyhow::Result<Vec<f64>> {
    let quorate = System::start(Servers::quorate(&QUORATE.path()?)?, keys).await?;
    let etcd = etcd::is_installed().then(|| etcd::start(&[])).transpose()?;
    if let Some((servers, _)) = &etcd {
        let put = |nth| etcd::put_all(nth * 100..keys.min((nth + 1) * 100));
        keys::send_all(
            servers,
            etcd::leader(servers).await?,
            4,
            keys.div_ceil(100),
            put,
        )
        .await?;
    }
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for (method, at_once) in LOADS {
        let (mut rates, mut etcd_rates) = (Vec::new(), [Vec::new(), Vec::new()]);
        for _ in 0..ROUNDS {
            rates.push(quorate.round(method, at_once).await?);
            let Some((servers, _)) = &etcd else {
                continue;
            };
            for (connections, rates) in [1, at_once].into_iter().zip(&mut etcd_rates) {
                rates.push(etcd_round(servers, method, at_once, connections, keys).await?);
            }
        }
        ours.push(median(rates));
        let measured = etcd_rates.into_iter().filter(|it| !it.is_empty());
        theirs.extend(measured.map(median).reduce(f64::max));
    }
    Ok([ours, theirs].concat())
}

/// Returns etcd's requests per second, with `at_once` of them in flight on these connections.
async fn etcd_round(
    servers: &Servers,
    method: Method,
    at_once: usize,
    connections: usize,
    keys: u64,
) -> anyhow::Result<f64> {
    let (leader, mut clients) = (etcd::leader(servers).await?, Vec::new());
    for _ in 0..connections {
        let mut client = etcd::connect(leader).await?;
        // The client connects at its first request.
        client.status().await?;
        clients.push(client.kv_client());
    }
    let (sent, began) = (Arc::new(AtomicUsize::new(0)), Instant::now());
    let send = |nth: usize| {
        let (mut client, sent) = (clients[nth % connections].clone(), Arc::clone(&sent));
        async move {
            while began.elapsed() < ROUND {
                let number = (sent.fetch_add(1, Ordering::Relaxed) * STRIDE) as u64 % keys;
                let key = keys::key(number);
                match method {
                    Method::Put => drop(client.put(key, cluster::value(number), None).await?),
                    Method::Get => drop(client.get(key, None).await?),
                }
            }
            anyhow::Ok(())
        }
    };
    let ended = JoinSet::from_iter((0..at_once).map(send)).join_all().await;
    let seconds = began.elapsed().as_secs_f64();
    ended.into_iter().collect::<anyhow::Result<()>>()?;
    Ok(sent.load(Ordering::Relaxed) as f64 / seconds)
}

/// Encodes Quorate's write of the key with this number.
fn put(number: u64) -> Vec<u8> {
    let (path, value) = (
        format!("/v1/kv/{}", keys::key(number)),
        cluster::value(number),
    );
    request("PUT", &path, "application/octet-stream", &value)
}

impl System {
    /// Writes every key to a new cluster.
    pub(crate) async fn start(servers: Servers, keys: u64) -> anyhow::Result<Arc<Self>> {
        let encode = |number| {
            let get = request("GET", &format!("/v1/kv/{}", keys::key(number)), "", "");
            (servers.authorize(put(number)), servers.authorize(get))
        };
        let (puts, gets) = (0..keys).map(encode).unzip();
        let system = Arc::new(Self {
            servers: Arc::new(servers),
            puts,
            gets,
            sent: AtomicUsize::new(0),
        });
        let until = move |sent, _| sent >= keys as usize;
        system.load(Method::Put, 64, until).await?;
        Ok(system)
    }

    /// Returns a client of the same Quorate cluster that only writes, with `token`.
    pub(crate) fn with_token(&self, token: &str) -> Arc<Self> {
        let puts = (0..self.puts.len() as u64).map(|number| with_bearer(put(number), token));
        Arc::new(Self {
            servers: Arc::clone(&self.servers),
            puts: puts.collect(),
            gets: Vec::new(),
            sent: AtomicUsize::new(0),
        })
    }

    /// Returns the requests per second of one round.
    pub(crate) async fn round(
        self: &Arc<Self>,
        method: Method,
        connections: usize,
    ) -> anyhow::Result<f64> {
        self.load(method, connections, |_, elapsed| elapsed >= ROUND)
            .await
    }

    pub(crate) async fn leader(&self) -> anyhow::Result<SocketAddr> {
        self.servers.quorate_leader().await
    }

    /// Sends requests `until` it is true of their number and the elapsed time. Returns their rate.
    async fn load(
        self: &Arc<Self>,
        method: Method,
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
                let requests = match method {
                    Method::Put => &system.puts,
                    Method::Get => &system.gets,
                };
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
