//! Writes of three peers of one process that reach each other only through a relay.
//!
//! The peers' endpoints have no UDP sockets. The relay is a process on loopback, without TLS.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::Context as _;
use iroh::{Endpoint, RelayMode, RelayUrl, endpoint::NetReportConfig, protocol::Router};
use quorate::{Address, Bootstrap, Group, GroupKey, Network, presets::Loopback};

use crate::{cluster, programs::MOSAIK, sample::median, write};

/// The writes of one pipelined round.
const PIPELINED: u64 = 150_000;
const ROUNDS: usize = 3;

/// The costs of writes of 100 bytes at the leader.
#[derive(Debug)]
pub(crate) struct Writes {
    /// One write at a time.
    pub(crate) p50_us: f64,
    /// With 4,096 writes in flight.
    pub(crate) pipelined_per_s: f64,
}

/// Starts a relay and measures writes through it.
pub(crate) async fn writes() -> anyhow::Result<Writes> {
    let mut command = Command::new(MOSAIK.path()?);
    let mut relay = command.arg("relay").stdout(Stdio::piped()).spawn()?;
    let stdout = relay.stdout.take().context("stdout is a pipe")?;
    let url = BufReader::new(stdout).lines().next();
    let writes = through(url.context("the relay did not start")??.parse()?).await;
    relay.kill().and_then(|()| relay.wait())?;
    writes
}

async fn through(relay: RelayUrl) -> anyhow::Result<Writes> {
    let mut peers = Vec::new();
    for _ in 0..3 {
        peers.push(Peer::start(&relay, &peers).await?);
    }
    let leader = peers[0].group.when().leader_elected().await?.peer;
    let leader = peers.iter().find(|it| it.net.peer() == leader);
    let map = leader
        .context("the leader is unknown")?
        .group
        .map("entries");
    let (p50_us, mut rates) = (write::one_at_a_time(&map).await?, Vec::new());
    for _ in 0..ROUNDS {
        let began = Instant::now();
        cluster::write_all(&map, 0..PIPELINED).await?;
        rates.push(PIPELINED as f64 / began.elapsed().as_secs_f64());
    }
    for peer in peers {
        peer.net.close().await;
        peer.router.shutdown().await?;
    }
    let pipelined_per_s = median(rates);
    Ok(Writes {
        p50_us,
        pipelined_per_s,
    })
}

struct Peer {
    router: Router,
    net: Network,
    group: Group,
}

impl Peer {
    async fn start(relay: &RelayUrl, others: &[Self]) -> anyhow::Result<Self> {
        // An endpoint selects a relay only after the relay has answered a probe.
        let mut probes = NetReportConfig::minimal();
        probes.https_probes = true;
        let endpoint = Endpoint::builder(Loopback::default())
            .clear_ip_transports()
            .relay_mode(RelayMode::custom([relay.clone()]))
            .net_report_config(probes)
            .bind()
            .await?;
        endpoint.online().await;
        let mut net = Network::builder("bench").without_rendezvous();
        for other in others {
            net = net.add_peer(other.net.peer(), vec![Address::Relay(relay.clone())]);
        }
        let (net, protocol) = net.mount(endpoint.clone()).await?;
        let router = Router::builder(endpoint)
            .accept(quorate::ALPN, protocol)
            .spawn();
        let group = net.group(GroupKey::named("bench"));
        let group = group.bootstrap(Bootstrap::Expect(3)).open().await?;
        Ok(Self { router, net, group })
    }
}
