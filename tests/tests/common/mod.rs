//! What the end-to-end tests share.
// Each test file uses a part of it, it is nobody's public interface, and it is all tests.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used, clippy::print_stdout)]

pub mod bank;

use std::{future::Future, panic::Location, path::Path, time::Duration};

use futures::StreamExt;
use quorate::{
    Bootstrap, CloseCode, Event, Events, Group, GroupEvent, GroupKey, GroupProfile, Map, Network,
    testing::Cluster,
};
use tempfile::TempDir;

/// Longer than anything here takes, so that what hangs fails and says where.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// Waits for something that must happen.
#[track_caller]
pub fn soon<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let from = Location::caller();
    async move {
        match tokio::time::timeout(PATIENCE, future).await {
            Ok(output) => output,
            Err(_) => panic!("what was waited for at {from} did not happen"),
        }
    }
}

/// A profile in which the log keeps little: an empty peer restores once a group has written more.
pub fn small_reserve() -> GroupProfile {
    GroupProfile {
        reserve_entries: 64,
        ..GroupProfile::lan()
    }
}

/// Writes `key -> key` for all keys of the range, pipelined through one peer.
pub async fn fill(map: &Map<u64, u64>, keys: std::ops::Range<u64>) {
    let writes = futures::stream::iter(keys).map(|key| map.insert(key, key));
    let mut written = writes.buffer_unordered(512);
    while let Some(done) = soon(written.next()).await {
        done.unwrap();
    }
}

/// Waits for the first event of a group for which `pick` has something.
pub async fn wait_for<T>(events: &mut Events, mut pick: impl FnMut(GroupEvent) -> Option<T>) -> T {
    loop {
        let event = events.next().await.expect("the network is open");
        // Shown if the test fails.
        println!("{event:?}");
        if let Ok(Event::Group { event, .. }) = event
            && let Some(found) = pick(event)
        {
            return found;
        }
    }
}

/// Waits until a peer is refused, by this one or the other way round.
pub async fn refused(events: &mut Events) -> CloseCode {
    loop {
        let event = events.next().await.expect("the network is open");
        if let Ok(Event::PeerRefused { code, .. }) = event {
            return code;
        }
    }
}

/// Waits until a peer follows the live log after a catch-up.
pub async fn wait_caught_up(events: &mut Events) {
    wait_for(events, |event| {
        matches!(event, GroupEvent::CaughtUp { .. }).then_some(())
    })
    .await;
}

/// Waits until a late peer has restored a snapshot and follows the live log.
pub async fn wait_restored(events: &mut Events) {
    let restored = wait_for(events, |event| {
        matches!(event, GroupEvent::Restored { .. }).then_some(())
    });
    soon(restored).await;
    soon(wait_caught_up(events)).await;
}

/// Checks that all running peers hold the same; returns the number of their items.
pub async fn assert_equal(cluster: &Cluster) -> u64 {
    let digests = soon(cluster.digests()).await.unwrap();
    for (peer, digest) in &digests {
        assert_eq!(*digest, digests[0].1, "peer {peer}");
    }
    digests[0].1.items
}

/// Returns how many bytes of snapshots a peer has sent.
pub fn served(net: &Network) -> u64 {
    let text = net.metrics().openmetrics();
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let name = "quorate_sync_served_bytes_total{";
    let line = lines.find(|(found, _)| found.starts_with(name));
    line.map_or(0, |(_, bytes)| bytes.parse().unwrap())
}

/// Prints what catch-ups have cost those who still run; `--nocapture` shows it.
pub fn report_bytes(cluster: &Cluster) {
    let living = cluster.living();
    let state = cluster.peer(living[0]).group.status().bytes;
    let each = living.iter().map(|i| served(&cluster.peer(*i).net));
    let each: Vec<u64> = each.collect();
    println!("a state of {state} bytes; chunks sent by each peer, in bytes: {each:?}");
}

/// Makes a directory where peers meet, for this user alone.
pub fn meeting_place() -> TempDir {
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let builder = tempfile::Builder::new().permissions(private).tempdir();
    builder.unwrap()
}

/// Starts a peer that meets others in `directory`.
pub async fn peer_in(
    directory: &Path,
    key: GroupKey,
    form: Bootstrap,
    profile: GroupProfile,
) -> (Network, Group) {
    let net = Network::builder("test").rendezvous(directory);
    let net = net.build().await.unwrap();
    let group = net.group(key).bootstrap(form).profile(profile);
    let group = group.open().await.unwrap();
    (net, group)
}
