//! Durable writes and linearizable reads beside etcd: the servers, and their Rust clients.
//!
//! Each system has three processes with data directories, and one thread loads its leader with the
//! same keys and values. All four generators run the same loop, in alternating rounds.

use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use tokio::task::JoinSet;

use crate::{
    cluster, etcd, grpc,
    http::{self, ROUND, ROUNDS, STRIDE, on_one_thread},
    http_client::Connection,
    keys,
    programs::QUORATE,
    sample::{median, micros},
    servers::Servers,
};

/// The methods, which alternate, and the number of requests in flight.
type Load = (&'static [Method], usize);

const MIXED: Load = (&[Method::Put, Method::Get], 64);

/// The load of each row.
const LOADS: [Load; 5] = [
    (&[Method::Put], 1),
    (&[Method::Put], 64),
    (&[Method::Put], 512),
    (&[Method::Get], 64),
    MIXED,
];

/// The name, the generator and the load of each row in which two commands are compared.
const PAIRED: [(&str, Generator, Load); 6] = [
    ("http.put_c1_per_s", Generator::Http, (&[Method::Put], 1)),
    ("http.put_c64_per_s", Generator::Http, (&[Method::Put], 64)),
    ("http.get_c64_per_s", Generator::Http, (&[Method::Get], 64)),
    ("http.mixed_c64_per_s", Generator::Http, MIXED),
    (
        "client.put_c512_per_s",
        Generator::QuorateClient,
        (&[Method::Put], 512),
    ),
    (
        "client.get_c512_per_s",
        Generator::QuorateClient,
        (&[Method::Get], 512),
    ),
];

#[derive(Clone, Copy, Debug)]
enum Method {
    Put,
    Get,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Generator {
    Http,
    QuorateClient,
    Grpc,
    EtcdClient,
}

/// The request for one key, in the form that each generator needs.
struct Request {
    method: Method,
    key: String,
    value: String,
    http: Vec<u8>,
    grpc: grpc::Call,
}

/// Sends one request at a time.
enum Sender {
    Http(Connection),
    QuorateClient(quorate_client::Kv),
    Grpc(grpc::Channel),
    EtcdClient(Box<etcd_client::KvClient>),
}

/// The rounds of one generator with one number of clients.
struct Series<'a> {
    generator: Generator,
    servers: &'a Servers,
    clients: usize,
    rates: Vec<f64>,
    /// The generator's CPU time per request.
    costs_us: Vec<f64>,
}

/// Returns the requests per second of each [`Generator`] for each of [`LOADS`], by generator.
/// Leaves out etcd's if it is not installed.
pub(crate) async fn per_s(keys: u64) -> anyhow::Result<Vec<f64>> {
    on_one_thread(async move {
        let ours = Servers::quorate(&QUORATE.path()?)?;
        keys::put_each(&ours, keys).await?;
        let mut generators = vec![(Generator::Http, &ours), (Generator::QuorateClient, &ours)];
        let theirs = etcd::is_installed().then(|| etcd::start(&[])).transpose()?;
        if let Some((theirs, _)) = &theirs {
            etcd::load(theirs, keys).await?;
            generators.extend([(Generator::Grpc, theirs), (Generator::EtcdClient, theirs)]);
        }
        let mut rows = vec![Vec::new(); generators.len()];
        for load in LOADS {
            let rates = compare(&generators, load, keys).await?;
            for (rows, rate) in rows.iter_mut().zip(rates) {
                rows.push(rate);
            }
        }
        Ok(rows.concat())
    })
    .await
}

/// Returns the names of the rows of [`paired_per_s`].
pub(crate) fn paired_rows() -> impl Iterator<Item = &'static str> {
    PAIRED.into_iter().map(|(name, ..)| name)
}

/// Returns the requests per second of each of the `quorate` commands, row by row.
pub(crate) async fn paired_per_s(programs: Vec<PathBuf>, keys: u64) -> anyhow::Result<Vec<f64>> {
    on_one_thread(async move {
        let (mut clusters, mut rates) = (Vec::new(), Vec::new());
        for program in &programs {
            let servers = Servers::quorate(program)?;
            keys::put_each(&servers, keys).await?;
            clusters.push(servers);
        }
        for (_, generator, load) in PAIRED {
            let generators = Vec::from_iter(clusters.iter().map(|servers| (generator, servers)));
            rates.extend(compare(&generators, load, keys).await?);
        }
        Ok(rates)
    })
    .await
}

/// Returns each generator's median rate with its best number of clients.
async fn compare(
    generators: &[(Generator, &Servers)],
    (methods, in_flight): Load,
    keys: u64,
) -> anyhow::Result<Vec<f64>> {
    let requests = (0..keys)
        .zip(methods.iter().cycle())
        .map(|(key, method)| Request::new(*method, key))
        .collect();
    let mut all = Vec::new();
    for &(generator, servers) in generators {
        for clients in generator.client_counts(in_flight) {
            all.push(Series {
                generator,
                servers,
                clients,
                rates: Vec::new(),
                costs_us: Vec::new(),
            });
        }
    }
    for _ in 0..ROUNDS {
        for series in &mut all {
            series.add_round(&requests, in_flight).await?;
        }
    }
    for series in &all {
        eprintln!(
            "note: {methods:?}, {in_flight} in flight, {} x {:?}: {:.0?} /s, {:.1} us of CPU each",
            series.clients,
            series.generator,
            series.rates,
            median(series.costs_us.clone()),
        );
    }
    let best = generators.iter().map(|(generator, servers)| {
        all.iter()
            .filter(|series| {
                series.generator == *generator && std::ptr::eq(series.servers, *servers)
            })
            .map(|series| median(series.rates.clone()))
            .fold(0.0, f64::max)
    });
    Ok(best.collect())
}

impl Series<'_> {
    async fn add_round(
        &mut self,
        requests: &Arc<[Request]>,
        in_flight: usize,
    ) -> anyhow::Result<()> {
        let leader = self.generator.leader(self.servers).await?;
        let (mut connecting, mut senders) = (JoinSet::new(), Vec::new());
        for _ in 0..self.clients {
            for mut sender in self
                .generator
                .senders(leader, in_flight / self.clients)
                .await?
            {
                let requests = Arc::clone(requests);
                // The libraries connect at their first request, which therefore does not count.
                connecting.spawn(async move { sender.send(&requests[0]).await.map(|()| sender) });
            }
        }
        for sender in connecting.join_all().await {
            senders.push(sender?);
        }

        let sent = Arc::new(AtomicUsize::new(0));
        let (cpu_before, began) = (thread_cpu_time()?, Instant::now());
        let mut sending = JoinSet::new();
        for mut sender in senders {
            let (requests, sent) = (Arc::clone(requests), Arc::clone(&sent));
            sending.spawn(async move {
                while began.elapsed() < ROUND {
                    let number = sent.fetch_add(1, Ordering::Relaxed) * STRIDE;
                    sender.send(&requests[number % requests.len()]).await?;
                }
                anyhow::Ok(sender)
            });
        }
        let ended = sending.join_all().await;
        let sent = sent.load(Ordering::Relaxed) as f64;
        self.rates.push(sent / began.elapsed().as_secs_f64());
        self.costs_us
            .push(micros(thread_cpu_time()? - cpu_before) / sent);
        ended.into_iter().try_for_each(|result| result.map(drop))
    }
}

impl Generator {
    /// Returns the numbers of clients to try. gRPC can spread requests over any number of
    /// connections, and the best number depends on the load.
    fn client_counts(self, in_flight: usize) -> Vec<usize> {
        let mut counts = match self {
            Self::Http => vec![in_flight],
            Self::QuorateClient => vec![1],
            Self::Grpc => vec![1, in_flight.min(8), in_flight],
            Self::EtcdClient => vec![1, in_flight],
        };
        counts.dedup();
        counts
    }

    async fn leader(self, servers: &Servers) -> anyhow::Result<SocketAddr> {
        match self {
            Self::Http | Self::QuorateClient => servers.quorate_leader().await,
            Self::Grpc | Self::EtcdClient => etcd::leader(servers).await,
        }
    }

    /// Returns `count` senders that share one client.
    async fn senders(self, server: SocketAddr, count: usize) -> anyhow::Result<Vec<Sender>> {
        Ok(match self {
            Self::Http => {
                ensure!(count == 1, "HTTP/1.1 has one request per connection");
                vec![Sender::Http(Connection::open(server, None).await?)]
            }
            Self::QuorateClient => {
                let client = http::library_client(server)?;
                Vec::from_iter((0..count).map(|_| Sender::QuorateClient(client.kv())))
            }
            Self::Grpc => {
                let channel = grpc::Channel::open(server).await?;
                Vec::from_iter((0..count).map(|_| Sender::Grpc(channel.clone())))
            }
            Self::EtcdClient => {
                let client = etcd::connect(server).await?;
                Vec::from_iter((0..count).map(|_| Sender::EtcdClient(client.kv_client().into())))
            }
        })
    }
}

impl Request {
    fn new(method: Method, number: u64) -> Self {
        let (key, value) = (keys::key(number), cluster::value(number));
        let (http, grpc) = match method {
            Method::Put => (http::put(number), etcd::put(&key, &value)),
            Method::Get => (http::get(number), etcd::get(&key)),
        };
        Self {
            method,
            key,
            value,
            http,
            grpc,
        }
    }
}

impl Sender {
    /// Fails unless a write succeeds, or a read finds its key.
    async fn send(&mut self, request: &Request) -> anyhow::Result<()> {
        let (key, value) = (request.key.as_str(), request.value.as_str());
        match (self, request.method) {
            (Self::Http(connection), _) => {
                connection.exchange(&request.http).await?;
            }
            (Self::Grpc(channel), Method::Put) => {
                channel.exchange(&request.grpc).await?;
            }
            (Self::Grpc(channel), Method::Get) => {
                let size = channel.exchange(&request.grpc).await?;
                ensure!(size > value.len(), "{key} is missing");
            }
            (Self::QuorateClient(kv), Method::Put) => {
                kv.put(key, value).await?;
            }
            (Self::QuorateClient(kv), Method::Get) => {
                ensure!(kv.get(key).await?.is_some(), "{key} is missing");
            }
            (Self::EtcdClient(kv), Method::Put) => {
                kv.put(key, value, None).await?;
            }
            (Self::EtcdClient(kv), Method::Get) => {
                ensure!(kv.get(key, None).await?.count() == 1, "{key} is missing");
            }
        }
        Ok(())
    }
}

fn thread_cpu_time() -> anyhow::Result<Duration> {
    let statistics = fs::read_to_string("/proc/thread-self/schedstat")
        .context("CPU time is measured on Linux only")?;
    let nanoseconds = statistics.split(' ').next().unwrap_or_default();
    Ok(Duration::from_nanos(nanoseconds.parse()?))
}
