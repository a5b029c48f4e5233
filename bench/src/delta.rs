//! What a peer fetches that was away while little has changed.
//!
//! Four peers hold the same state; one of them is cut off until the others' logs begin behind all
//! that it has, though only ten items are different by then. The first time nobody has hashed the
//! state before, later nearly all of it is hashed.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use futures::StreamExt as _;
use quorate::{Event, Events, GroupEvent, GroupProfile, testing::Cluster};

use crate::{
    cluster,
    sample::{median, millis},
};

/// Items of the state, and how many of them change.
const ITEMS: u64 = 1_000_000;
const CHANGED: u64 = 10;
const ROUNDS: u64 = 3;
/// Entries that are written at a time until nobody has what the late peer lacks.
const TURN: u64 = 1_000;

/// What it takes to be up to date again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delta {
    /// Everything that the peer received meanwhile, as the network counts it: greetings of the
    /// links, heartbeats and acknowledgements too.
    pub(crate) bytes: f64,
    /// Milliseconds from finding out that the log is gone, with links to two others, to following
    /// the live log.
    pub(crate) ms: f64,
    /// The same where nothing was hashed before.
    pub(crate) cold_ms: f64,
}

/// Measures a peer that comes back when ten of a million items have changed.
pub(crate) async fn of_ten() -> anyhow::Result<Delta> {
    let profile = GroupProfile {
        // The log behind a snapshot is kept as long as that.
        snapshot_ttl: Duration::from_secs(1),
        ..cluster::short_log()
    };
    let mut cluster = Cluster::builder(4).profile(profile).start().await?;
    cluster::load(&cluster, ITEMS).await?;
    let (leader, _) = cluster.leader().await?;
    let late = (leader + 1) % 4;
    let mut events = cluster.events(late);
    let (cold_ms, _) = come_back(&mut cluster, (late, 0), &mut events).await?;
    let (mut took, mut brought) = (Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        let (ms, bytes) = come_back(&mut cluster, (late, round), &mut events).await?;
        took.push(ms);
        brought.push(bytes);
    }
    cluster.close().await;
    Ok(Delta {
        bytes: median(brought),
        ms: median(took),
        cold_ms,
    })
}

/// Cuts a peer off, changes ten items, and lets it back; returns milliseconds and bytes.
async fn come_back(
    cluster: &mut Cluster,
    (late, round): (usize, u64),
    events: &mut Events,
) -> anyhow::Result<(f64, f64)> {
    let (leader, _) = cluster.leader().await?;
    let last = cluster.peer(leader).group.status().last;
    cluster.applied(last).await?;
    let others: Vec<usize> = (0..4).filter(|i| *i != late).collect();
    cluster.partition(&[&others, &[late]]);
    let (leader, _) = cluster.leader_among(&others).await?;
    let has = cluster.peer(late).group.status().last.index;
    let map = cluster::entries(cluster, leader);
    let gone = |i: &usize| cluster.peer(*i).group.status().base.index > has;
    while !others.iter().all(gone) {
        let keys = (0..TURN).map(|nth| nth % CHANGED * (ITEMS / CHANGED));
        let changed = keys.map(|key| (key, cluster::value(ITEMS * (round + 1) + key)));
        cluster::write_entries(&map, changed).await?;
    }
    let last = cluster.peer(leader).group.status().last;
    for peer in others {
        cluster.peer(peer).group.when().applied(last).await?;
    }
    let before = received(cluster, late)?;
    cluster.heal();
    // A link can survive a short partition, or end after another one has returned.
    let mut down = BTreeSet::new();
    let mut began = None;
    let mut ready = None;
    loop {
        match events.next().await.context("the late peer stopped")? {
            Ok(Event::PeerDown { peer, .. }) => {
                down.insert(peer);
            }
            Ok(Event::PeerUp { peer, .. }) => {
                down.remove(&peer);
            }
            Ok(Event::Group { event, .. }) => match event {
                GroupEvent::SessionStarted { .. } => began = Some(Instant::now()),
                GroupEvent::CaughtUp { .. } if began.is_some() => break,
                _ => {}
            },
            _ => {}
        }
        if began.is_some() && down.len() <= 1 {
            ready.get_or_insert_with(Instant::now);
        }
    }
    let took = millis(ready.or(began).context("no catch-up began")?.elapsed());
    Ok((took, received(cluster, late)? - before))
}

/// Returns how many bytes a peer's endpoint has received.
fn received(cluster: &Cluster, i: usize) -> anyhow::Result<f64> {
    let text = cluster.peer(i).net.metrics().openmetrics();
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    let counts = lines.filter(|(name, _)| name.contains("recv_data_ipv"));
    let bytes = counts.map(|(_, bytes)| bytes.parse::<f64>());
    Ok(bytes.sum::<Result<f64, _>>()?)
}
