//! Helpers that the end-to-end tests share.

pub(crate) mod bank;
pub(crate) mod log_capture;

use std::{future::Future, panic::Location, path::Path, time::Duration};

use futures::StreamExt;
use quorate::{
    Bootstrap, CloseCode, Event, Events, Group, GroupEvent, GroupKey, GroupProfile, GroupStatus,
    Map, Network, Read, testing::Cluster,
};
use tempfile::TempDir;

/// The deadline of every wait. Only a test that hangs reaches it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

/// Awaits `future`, and panics with the caller's location after [`PATIENCE`].
#[track_caller]
pub(crate) fn soon<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let from = Location::caller();
    async move {
        match tokio::time::timeout(PATIENCE, future).await {
            Ok(output) => output,
            Err(_) => panic!("the wait at {from} timed out"),
        }
    }
}

/// Repeats `attempt` until it returns a value. Prefer a subscription where one exists.
#[track_caller]
pub(crate) fn eventually<T>(
    mut attempt: impl AsyncFnMut() -> Option<T>,
) -> impl Future<Output = T> {
    soon(Box::pin(async move {
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        loop {
            ticks.tick().await;
            if let Some(found) = attempt().await {
                return found;
            }
            ticks.reset();
        }
    }))
}

/// Polls until `condition` is true.
#[track_caller]
pub(crate) fn poll_until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    eventually(async move || condition().then_some(()))
}

/// Returns a profile whose log retains 64 entries, so that a late peer needs a snapshot.
pub(crate) fn short_log() -> GroupProfile {
    GroupProfile {
        reserve_entries: 64,
        ..GroupProfile::lan()
    }
}

/// Like [`short_log`], for a test on the real clock that a spurious election would fail.
pub(crate) fn steady() -> GroupProfile {
    GroupProfile {
        election_min: Duration::from_secs(5),
        election_max: Duration::from_secs(6),
        ..short_log()
    }
}

/// Like [`fill`] for `0..keys`, but in only 200 entries. That still overruns a [`short_log`].
pub(crate) async fn preload(map: &Map<u64, u64>, keys: u64) {
    let batch = |n| (keys * n / 200..keys * (n + 1) / 200).map(|key| (key, key));
    let writes = (0..200).map(|n| map.insert_many(batch(n)).timeout(PATIENCE));
    soon(futures::future::try_join_all(writes)).await.unwrap();
}

/// Returns the groups of the running peers.
pub(crate) fn groups(cluster: &Cluster) -> Vec<&Group> {
    let living = cluster.living().into_iter();
    living.map(|i| &cluster.peer(i).group).collect()
}

/// Waits until every peer will cut the next late peer's snapshot. A peer that lags would restore a
/// snapshot instead. The late peer would share that snapshot, which the restoring peer never cut.
pub(crate) async fn wait_ready_to_serve(groups: Vec<&Group>) {
    for group in &groups {
        let read = group.snapshot(Read::Linearizable).timeout(PATIENCE);
        soon(read).await.unwrap();
    }
    for group in &groups {
        // The status follows the reply to a read, so it may lack the latest snapshot.
        let applied = soon(group.digest()).await.unwrap().cursor;
        let is_ready = |it: &GroupStatus| it.applied >= applied && it.snapshots.is_empty();
        soon(group.when().holds(is_ready)).await.unwrap();
    }
}

/// Writes `key -> key` for all keys of the range, pipelined through one peer.
pub(crate) async fn fill(map: &Map<u64, u64>, keys: std::ops::Range<u64>) {
    let writes = futures::stream::iter(keys).map(|key| map.insert(key, key).timeout(PATIENCE));
    let mut written = writes.buffer_unordered(512);
    while let Some(done) = soon(written.next()).await {
        done.unwrap();
    }
}

/// Waits for the first group event for which `pick` returns a value.
pub(crate) async fn wait_for<T>(
    events: &mut Events,
    mut pick: impl FnMut(GroupEvent) -> Option<T>,
) -> T {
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

/// Waits until this peer refuses another peer, or is refused.
pub(crate) async fn refused(events: &mut Events) -> CloseCode {
    loop {
        let event = events.next().await.expect("the network is open");
        if let Ok(Event::PeerRefused { code, .. }) = event {
            return code;
        }
    }
}

/// Waits until a peer follows the live log after a catch-up.
pub(crate) async fn wait_caught_up(events: &mut Events) {
    wait_for(events, |event| {
        matches!(event, GroupEvent::CaughtUp { .. }).then_some(())
    })
    .await;
}

/// Waits until a late peer has restored a snapshot and follows the live log.
pub(crate) async fn wait_restored(events: &mut Events) {
    let restored = wait_for(events, |event| {
        matches!(event, GroupEvent::Restored { .. }).then_some(())
    });
    soon(restored).await;
    soon(wait_caught_up(events)).await;
}

/// Checks that all running peers have the same state, and returns its number of items.
pub(crate) async fn assert_equal(cluster: &Cluster) -> u64 {
    let digests = soon(cluster.digests()).await.unwrap();
    for (peer, digest) in &digests {
        assert_eq!(*digest, digests[0].1, "peer {peer}");
    }
    digests[0].1.items
}

/// Returns how many bytes of snapshots a peer has sent.
pub(crate) fn served(net: &Network) -> u64 {
    let text = net.metrics().openmetrics();
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let name = "quorate_sync_served_bytes_total{";
    let line = lines.find(|(found, _)| found.starts_with(name));
    line.map_or(0, |(_, bytes)| bytes.parse().unwrap())
}

/// Prints the snapshot bytes that each running peer has sent. `--nocapture` shows them.
pub(crate) fn report_bytes(cluster: &Cluster) {
    let living = cluster.living();
    let state = cluster.peer(living[0]).group.status().bytes;
    let each = living.iter().map(|i| served(&cluster.peer(*i).net));
    let each: Vec<u64> = each.collect();
    println!("a state of {state} bytes; chunks sent by each peer, in bytes: {each:?}");
}

/// Creates a rendezvous directory that only this user can access.
pub(crate) fn rendezvous_dir() -> TempDir {
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let builder = tempfile::Builder::new().permissions(private).tempdir();
    builder.unwrap()
}

/// Starts a peer with the rendezvous directory `directory`.
pub(crate) async fn peer_in(
    directory: &Path,
    key: GroupKey,
    bootstrap: Bootstrap,
    profile: GroupProfile,
) -> (Network, Group) {
    let net = Network::builder("test")
        .rendezvous(directory)
        .timeout(PATIENCE);
    let net = net.build().await.unwrap();
    let group = net.group(key).bootstrap(bootstrap).profile(profile);
    let group = group.open().await.unwrap();
    (net, group)
}
