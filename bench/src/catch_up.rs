//! How long a fourth peer takes to catch up from three.

use std::time::Instant;

use anyhow::Context as _;
use futures::StreamExt as _;
use quorate::{Event, Events, GroupEvent, testing::Cluster};

use crate::{
    cluster,
    sample::{median, millis},
};

/// Measures from the start of a fourth peer, its endpoint included, until it follows the live log
/// of three peers that hold `entries` entries of 100 bytes, in milliseconds.
pub(crate) async fn entries_ms(entries: u64, rounds: usize) -> anyhow::Result<f64> {
    let mut took = Vec::new();
    for _ in 0..rounds {
        let mut cluster = cluster::start_with_short_log().await?;
        cluster::load(&cluster, entries).await?;
        took.push(add_peer(&mut cluster).await?);
        cluster.close().await;
    }
    Ok(median(took))
}

/// Adds a peer; returns how many milliseconds it took to restore and to follow the live log.
pub(crate) async fn add_peer(cluster: &mut Cluster) -> anyhow::Result<f64> {
    let began = Instant::now();
    let late = cluster.add().await?;
    restored(&mut cluster.events(late)).await?;
    Ok(millis(began.elapsed()))
}

/// Waits until the peer whose events these are has restored the state and follows the live log.
pub(crate) async fn restored(events: &mut Events) -> anyhow::Result<()> {
    let mut restored = false;
    loop {
        let event = events.next().await.context("the late peer stopped")?;
        let Ok(Event::Group { event, .. }) = event else {
            continue;
        };
        match event {
            GroupEvent::Restored { .. } => restored = true,
            GroupEvent::CaughtUp { .. } => break,
            _ => {}
        }
    }
    anyhow::ensure!(
        restored,
        "the late peer replayed the log instead of restoring a snapshot"
    );
    Ok(())
}
