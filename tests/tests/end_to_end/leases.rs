//! Leases and per-key TTLs through the library, with failures and in a new history.

use std::time::Duration;

use futures::StreamExt;
use quorate::{
    Bootstrap, Group, GroupKey, LeaseRefusal, MapEvent, Network, Read, Since, WriteError,
    WriteRefusal, data_dir::NewHistory, limits::EXPIRY_BATCH, testing::Cluster,
};
use tokio::time::{Instant, timeout};

use crate::common::{PATIENCE, assert_equal, rendezvous_dir, soon};

/// A TTL for leases that must expire.
pub(crate) const SHORT: Duration = Duration::from_millis(300);
/// A TTL for leases that must be renewed for a while, and then expire.
pub(crate) const MEDIUM: Duration = Duration::from_secs(3);
/// A TTL that outlasts every wait of a test.
pub(crate) const LONG: Duration = Duration::from_secs(3_600);

pub(crate) async fn cluster(peers: usize) -> (Cluster, Vec<Group>) {
    let cluster = Cluster::builder(peers).memory().timeout(PATIENCE).start();
    let cluster = soon(cluster).await.unwrap();
    let groups = (0..peers).map(|i| cluster.peer(i).group.clone()).collect();
    (cluster, groups)
}

pub(crate) fn refusal<T, I>(result: Result<T, WriteError<I>>) -> Option<WriteRefusal> {
    match result {
        Err(WriteError::Refused(refusal)) => Some(refusal),
        _ => None,
    }
}

/// Waits until the map "m" has `len` keys.
async fn keys(group: &Group, len: u64) {
    let map = group.map::<u64, u64>("m");
    soon(map.wait_until(|map| Ok(map.len() == len)))
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_key_expires_on_every_peer_and_then_the_group_is_idle() {
    let (cluster, groups) = cluster(3).await;
    let map = groups[0].map::<u64, u64>("m");
    let mut watch = groups[1].map::<u64, u64>("m").watch(Since::Now);
    map.insert(0, 0).await.unwrap();
    let start = Instant::now();
    map.insert_with_ttl(1, 1, SHORT).await.unwrap();
    let expiry = loop {
        let batch = soon(watch.next()).await.unwrap().unwrap();
        if matches!(batch.events[..], [MapEvent::Expired { key: 1, .. }]) {
            break batch.cursor;
        }
    };
    assert!(start.elapsed() >= SHORT);
    assert_eq!(map.len(Read::AtLeast(expiry)).await, Ok(1));
    assert_equal(&cluster).await;

    let when = groups[0].when();
    let written = when.holds(|it| it.applied > expiry && it.applied.term == expiry.term);
    assert!(timeout(SHORT, written).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_handle_keeps_its_lease_alive_until_its_peer_dies() {
    let (mut cluster, groups) = cluster(3).await;
    // The holder is the leader, so its successor has to finish the countdown.
    let (holder, _) = soon(cluster.leader()).await.unwrap();
    let (map, other) = (
        groups[holder].map::<u64, u64>("m"),
        &groups[(holder + 1) % 3],
    );
    let lease = groups[holder].lease(MEDIUM).await.unwrap();
    map.insert_with_lease(0, 0, &lease).await.unwrap();
    map.insert_with_ttl(1, 1, MEDIUM + SHORT).await.unwrap();
    keys(other, 1).await;
    let info = other.leases().list(Read::Linearizable).await.unwrap();
    assert_eq!(
        (info[0].id, info[0].ttl, info[0].attached),
        (lease.id(), MEDIUM, 1)
    );

    cluster.kill(holder);
    keys(other, 0).await;
    soon(lease.expired()).await;
    assert!(!lease.is_valid());
}

#[tokio::test(start_paused = true)]
async fn a_lease_survives_an_outage_that_is_longer_than_its_ttl() {
    let (mut cluster, groups) = cluster(3).await;
    let lease = groups[0].lease(MEDIUM).await.unwrap();
    let map = groups[0].map::<u64, u64>("m");
    map.insert_with_lease(0, 0, &lease).await.unwrap();
    cluster.partition(&[&[0], &[1], &[2]]);
    assert!(timeout(MEDIUM + SHORT, lease.expired()).await.is_err());
    assert!(!lease.is_valid());

    cluster.heal();
    // Once this key has expired, the lease clock has run for longer than the lease's TTL.
    let client = soon(groups[0].client()).await.unwrap();
    client
        .write(map.insert_with_ttl(1, 1, MEDIUM))
        .await
        .unwrap();
    keys(&groups[0], 1).await;
    assert_eq!(map.get(&0, Read::Linearizable).await, Ok(Some(0)));
}

#[tokio::test(start_paused = true)]
async fn a_revoked_or_dropped_lease_takes_its_keys_with_it() {
    let (_cluster, groups) = cluster(1).await;
    let (group, map) = (&groups[0], groups[0].map::<u64, u64>("m"));
    let (few, many) = (
        group.lease(LONG).await.unwrap(),
        group.lease(LONG).await.unwrap(),
    );
    let count = 3 * EXPIRY_BATCH as u64;
    let writes = Vec::from_iter((0..count).map(|key| map.insert_with_lease(key, key, &many)));
    group.atomically(writes).await.unwrap();
    map.insert_with_lease(count, 0, &few).await.unwrap();

    let id = few.id();
    let revoked = few.revoke().await.unwrap();
    assert_eq!(map.len(Read::AtLeast(revoked.cursor)).await, Ok(count));
    drop(many);
    keys(group, 0).await;

    let expired = Some(LeaseRefusal::Expired.into());
    assert_eq!(refusal(map.insert_with_lease(0, 0, id).await), expired);
    assert_eq!(refusal(group.leases().keep_alive(id).await), expired);
    assert!(!group.leases().revoke(id).await.unwrap().outcome);
    let zero = Some(LeaseRefusal::Ttl.into());
    assert_eq!(refusal(group.lease(Duration::ZERO).await), zero);
    assert_eq!(
        refusal(map.insert_with_ttl(0, 0, Duration::ZERO).await),
        zero
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_history_releases_leases_and_locks_and_has_greater_tokens() {
    let (rendezvous, root) = (rendezvous_dir(), tempfile::tempdir().unwrap());
    let open = async |name: &str| {
        let net = Network::builder("test").rendezvous(rendezvous.path());
        let net = net.data_dir(root.path().join(name)).timeout(PATIENCE);
        let net = net.build().await.unwrap();
        let group = net.group(GroupKey::named("g")).bootstrap(Bootstrap::Alone);
        let group = group.open().await.unwrap();
        (net, group)
    };
    let (net, group) = open("old").await;
    let (map, lock) = (group.map::<u64, u64>("m"), group.lock("l").with_ttl(LONG));
    let guard = lock.lock().await.unwrap();
    let lease = guard.lease();
    map.insert_with_lease(0, 0, lease).await.unwrap();
    map.insert_with_ttl(1, 1, LONG).await.unwrap();
    let snapshot = group.snapshot(Read::Linearizable).await.unwrap();
    // The restored state knows nothing of these entries, and its log will use their indexes again.
    guard.unlock().await.unwrap();
    crate::common::fill(&map, 10..100).await;
    let old = lock.lock().await.unwrap().token();
    net.close().await;

    let history = NewHistory::new("test", group.id(), "quorate.collections", snapshot.into());
    let created = history.create(&root.path().join("new")).await.unwrap();
    let (_net, group) = open("new").await;
    let guard = group.lock("l").try_lock().await.unwrap().unwrap();
    assert!(guard.token().index < old.index);
    assert!(guard.token() > old && guard.token().as_u128() > old.as_u128());
    assert_eq!(guard.token().epoch, created.epoch);
    let renewed = group.leases().keep_alive(lease).await;
    assert_eq!(refusal(renewed), Some(LeaseRefusal::Expired.into()));
    keys(&group, 1).await;
    let kept = group.map::<u64, u64>("m").get(&1, Read::Linearizable).await;
    assert_eq!(kept, Ok(Some(1)));
}

#[tokio::test]
async fn an_http_clients_insert_if_absent_attaches_only_a_new_key_to_its_lease() {
    const TOKEN: &str = "the-administrators-token";
    let (cluster, groups) = cluster(1).await;
    let listener = quorate_http::Server::builder().token(TOKEN).bind().await;
    let listener = listener.unwrap();
    let client = quorate_client::Client::builder().addresses([listener.local_addr().to_string()]);
    let client = client.token(TOKEN).timeout(PATIENCE).build().unwrap();
    let _server = listener.serve(&cluster.peer(0).net, &groups[0]);

    let (map, lease) = (client.map::<u8>("m"), client.lease(LONG).await.unwrap());
    map.insert("old", &1).await.unwrap();
    let insert = |key: &str| map.insert_if_absent_with(key, &2, lease.expiry());
    assert!(!insert("old").await.unwrap());
    assert!(insert("new").await.unwrap());
    assert_eq!(map.get("new").await.unwrap(), Some(2));

    lease.revoke().await.unwrap();
    assert_eq!(map.get("old").await.unwrap(), Some(1));
    assert_eq!(map.get("new").await.unwrap(), None);
}
