//! What writers notice of a catch-up.
//!
//! Three peers of one process are written to while a fourth restores. That one would have cores of
//! its own; here it is a process that gets what the others leave of theirs, so that what is
//! measured is what serving it costs. Each catch-up is compared with the idle time right before it.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use quorate::{Bootstrap, Group, GroupProfile, Network, Ticket};

use crate::{
    catch_up, cluster, paced, process,
    sample::{median, millis},
};

/// The hidden argument that makes this program such a late peer.
pub(crate) const ARGUMENT: &str = "catch-up-from";

const ENTRIES: u64 = 1_000_000;
const PEERS: usize = 3;
const SECRET: [u8; 32] = [9; 32];
/// How long writes are timed while nothing else goes on.
const IDLE: Duration = Duration::from_secs(2);
const ROUNDS: usize = 5;

/// Measures by how much the slowest of a hundred writes at the leader of three peers gets slower
/// while a fourth one restores a million entries, with so many bytes a second.
///
/// Half as many writes are made as the three can take.
pub(crate) async fn leader_p99_ratio(rate: Option<u64>) -> anyhow::Result<f64> {
    let first = start(None, None).await?;
    let ticket = first.0.ticket(SECRET);
    let mut peers = vec![first];
    while peers.len() < PEERS {
        let peer = start(Some(&ticket), None).await?;
        peer.1.when().caught_up().await?;
        peers.push(peer);
    }
    peers[0].1.when().voters(PEERS).await?;
    let leads = |(_, group): &&(Network, Group)| {
        let status = group.status();
        status.leader.is_some() && status.leader == status.me
    };
    let (_, group) = peers.iter().find(leads).context("nobody leads")?;
    let map = group.map("entries");
    let began = Instant::now();
    cluster::write_all(&map, 0..ENTRIES).await?;
    let per_ms = (ENTRIES as f64 / millis(began.elapsed()) / 2.0) as u64;
    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        let (mut idle, mut busy) = (Vec::new(), Vec::new());
        paced::write(&map, u64::MAX, per_ms, tokio::time::sleep(IDLE), &mut idle).await?;
        let mut late = process::this_in_idle_time()?;
        late.arg(format!("--{ARGUMENT}={ticket}"));
        late.args(rate.map(|rate| format!("--rate={rate}")));
        let mut caught_up = Ok(Ok(0.0));
        let catching_up = async {
            let running = tokio::task::spawn_blocking(move || process::number_from(&mut late));
            caught_up = running.await;
        };
        paced::write(&map, u64::MAX, per_ms, catching_up, &mut busy).await?;
        caught_up??;
        ratios.push(paced::p99(busy) / paced::p99(idle));
    }
    for (net, _) in peers {
        net.close().await;
    }
    Ok(median(ratios))
}

/// Is that process: restores what the ticket's peer and the others have; returns how long that
/// took, in milliseconds.
pub(crate) async fn catch_up_here(ticket: &Ticket, rate: Option<u64>) -> anyhow::Result<f64> {
    let began = Instant::now();
    let (net, group) = start(Some(ticket), rate).await?;
    catch_up::restored(&mut group.events().await?).await?;
    let took = millis(began.elapsed());
    net.close().await;
    Ok(took)
}

/// Starts the first peer, or one that a ticket leads to the others.
async fn start(ticket: Option<&Ticket>, rate: Option<u64>) -> anyhow::Result<(Network, Group)> {
    let net = Network::builder("bench").without_rendezvous();
    let (net, form) = match ticket {
        Some(ticket) => (net.ticket(ticket), Bootstrap::Join),
        None => (net, Bootstrap::Alone),
    };
    let net = net.build().await?;
    let group = net.group(net.ticket(SECRET).group_key("disturbed"));
    let group = group.bootstrap(form).profile(GroupProfile {
        catch_up_rate: rate,
        ..cluster::short_log()
    });
    Ok((net, group.open().await?))
}
