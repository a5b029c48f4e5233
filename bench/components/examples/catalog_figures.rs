//! Measures how fast catalogs become complete, and what an idle mesh sends.
//!
//! `just bench-component catalog_figures [PEERS] [SECONDS]`
//!
//! PEERS (100) peers run in this process, each on its own loopback QUIC endpoint. All join at once,
//! and each is given the address of only one other. The idle traffic is the UDP payload that a peer
//! sends during SECONDS (100, one renewal period), including QUIC's keep-alives. A network of a
//! tenth of the size is measured first, for comparison.

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use quorate::Network;
use quorate_bench_components::scatter;
use tokio::time::{sleep, timeout};

const SECRET: [u8; 32] = [7; 32];
const PATIENCE: Duration = Duration::from_secs(300);

fn main() -> Result<()> {
    let argument = |n, default| std::env::args().nth(n).map_or(Ok(default), |it| it.parse());
    let peers: usize = argument(1, 100).context("PEERS is a number")?;
    let seconds = argument(2, 100).context("SECONDS is a number")?;
    ensure!(
        peers >= 2 && seconds >= 1,
        "use at least 2 peers and 1 second"
    );
    let window = Duration::from_secs(seconds as u64);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.event_interval(7).enable_all().build()?;
    runtime.block_on(async {
        let few = (peers / 10).max(2);
        let (small, large) = (measure(few, window).await?, measure(peers, window).await?);
        println!(
            "idle traffic per peer, {peers} / {few} peers: {:.2}",
            large / small
        );
        Ok(())
    })
}

/// Prints the figures of a network of `peers`, and returns its idle bytes per peer and second.
async fn measure(peers: usize, window: Duration) -> Result<f64> {
    let mut networks: Vec<Network> = Vec::new();
    for i in 0..peers {
        let mut builder = Network::builder("catalog-figures").without_rendezvous();
        if let Some(seed) = networks.get(scatter(i as u64) as usize % i.max(1)) {
            builder = builder.add_peer(seed.peer(), seed.addresses());
        }
        networks.push(builder.build().await?);
    }
    let (start, mut meshes) = (Instant::now(), Vec::new());
    for network in &networks {
        meshes.push(network.mesh(SECRET).tag("role", "worker").join().await?);
    }
    for mesh in &meshes {
        let complete = mesh
            .catalog()
            .wait_for(|it| (it.len() == peers).then_some(()));
        let complete = timeout(PATIENCE, complete).await;
        complete.context("a catalog stays incomplete")??;
    }
    let complete_ms = start.elapsed().as_millis();

    // Connections from the joins close, and records get the lifetime for the network's size.
    sleep(window * 3 / 10).await;
    let before = sent(&networks)?;
    sleep(window).await;
    let rate = (sent(&networks)? - before) / window.as_secs_f64() / peers as f64;
    let is_whole = meshes
        .iter()
        .all(|it| it.catalog().snapshot().len() == peers);
    ensure!(is_whole, "an idle catalog has lost a peer");
    println!("{peers} peers: every catalog is complete after {complete_ms} ms");
    println!("{peers} peers: an idle peer sends {rate:.0} bytes/s");
    for network in networks {
        network.close().await;
    }
    Ok(rate)
}

/// Returns the bytes that all endpoints have sent.
fn sent(networks: &[Network]) -> Result<f64> {
    let mut bytes = 0.0;
    for network in networks {
        let metrics = network.metrics().openmetrics();
        let mut lines = metrics.lines().filter(|line| line.starts_with("endpoint_"));
        let value = lines.find_map(|line| line.split_once("_send_ipv4_total "));
        bytes += value.context("no metric of sent bytes")?.1.parse::<f64>()?;
    }
    Ok(bytes)
}
