//! Requests that enter through a peer whose state is not the group's yet.
//!
//! The tests run on one thread with a paused clock, so a request reaches the joiner's driver in the
//! turn after its restore has begun.

use std::time::Duration;

use futures::future::join_all;
use quorate::{
    Bootstrap, Group, GroupBuilder, GroupKey, GroupStatus, IdempotencyKey, MemoryNetwork, Network,
    Read, WriteError, testing::Cluster, unstable::release_client,
};

use crate::common::{preload, short_log, soon};

const LIMIT: u64 = 1_000_000;

struct Member {
    _net: Network,
    group: Group,
}

impl Member {
    async fn open(memory: &MemoryNetwork, configure: fn(GroupBuilder) -> GroupBuilder) -> Self {
        let net = Network::builder("restoring").in_process(memory);
        let net = net.build().await.unwrap();
        let group = net.group(GroupKey::named("restoring")).profile(short_log());
        let group = configure(group).open().await.unwrap();
        Self { _net: net, group }
    }

    /// Bootstraps a group whose log is compacted.
    async fn leader(memory: &MemoryNetwork, configure: fn(GroupBuilder) -> GroupBuilder) -> Self {
        let leader = Self::open(memory, configure).await;
        preload(&leader.group.map("n"), 10_000).await;
        leader.until(|status| status.base.index.0 > 1).await;
        leader
    }

    /// Returns a new peer that has begun its restore.
    async fn joiner(memory: &MemoryNetwork, configure: fn(GroupBuilder) -> GroupBuilder) -> Self {
        let joiner = Self::open(memory, configure).await;
        joiner.until(|status| status.session.is_some()).await;
        assert_eq!(joiner.group.status().version, 1);
        joiner
    }

    async fn until(&self, holds: fn(&GroupStatus) -> bool) {
        soon(self.group.when().holds(holds)).await.unwrap();
    }

    /// Registers a client, and returns its first idempotency key.
    async fn first_key(&self) -> IdempotencyKey {
        let client = soon(self.group.client()).await.unwrap().id();
        format!("{client}/1").parse().unwrap()
    }

    /// Inserts `name` with a fingerprint of its own.
    fn keyed_insert(&self, name: u8, key: IdempotencyKey) -> quorate::Write<(), Option<u8>> {
        let write = self.group.map::<u8, u8>("m").insert(name, 0);
        let write = write.idempotency_key(key).fingerprint(&[name]);
        write.without_input()
    }
}

fn alone(builder: GroupBuilder) -> GroupBuilder {
    builder.bootstrap(Bootstrap::Alone)
}

#[tokio::test(start_paused = true)]
async fn a_write_keeps_its_fingerprint() {
    let memory = MemoryNetwork::new();
    let leader = Member::leader(&memory, alone).await;
    let key = leader.first_key().await;
    let joiner = Member::joiner(&memory, GroupBuilder::reader).await;
    let first = soon(joiner.keyed_insert(1, key)).await.unwrap();

    let reused = soon(leader.keyed_insert(2, key)).await;
    let is_refused = matches!(reused, Err(WriteError::KeyReused { .. }));
    assert!(is_refused, "{reused:?}");
    assert_eq!(soon(leader.keyed_insert(1, key)).await.unwrap(), first);
}

#[tokio::test(start_paused = true)]
async fn a_group_without_guards_takes_the_write_without_its_fingerprint() {
    let memory = MemoryNetwork::new();
    let leader = Member::leader(&memory, |builder| alone(builder).hold_upgrade(3)).await;
    let key = leader.first_key().await;
    let joiner = Member::joiner(&memory, GroupBuilder::reader).await;
    let first = soon(joiner.keyed_insert(1, key)).await.unwrap();
    assert_eq!(soon(leader.keyed_insert(1, key)).await.unwrap(), first);
    assert_eq!(leader.group.status().version, 3);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_needs_no_wait_does_not_overtake_one_that_waits() {
    let memory = MemoryNetwork::new();
    let _leader = Member::leader(&memory, alone).await;
    let joiner = Member::joiner(&memory, GroupBuilder::reader).await;
    let map = joiner.group.map::<u8, u8>("m");
    let writes = (0..20).map(|value| match value % 2 {
        0 => map.insert(0, value).fingerprint(&[value]),
        _ => map.insert(0, value),
    });
    let written = soon(join_all(writes)).await.into_iter();
    let cursors = Vec::from_iter(written.map(|write| write.unwrap().cursor));
    assert!(cursors.is_sorted(), "{cursors:?}");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_waits_in_vain_is_surely_not_applied() {
    let builder = Cluster::builder(1).memory().profile(short_log());
    let mut cluster = soon(builder.start()).await.unwrap();
    let leader = cluster.peer(0).group.clone();
    preload(&leader.map("n"), 10_000).await;
    cluster.add().await.unwrap();
    let joiner = cluster.peer(1).group.clone();
    let is_restoring = joiner.when().holds(|status| status.session.is_some());
    soon(is_restoring).await.unwrap();
    cluster.partition(&[&[0], &[1]]);
    let map = joiner.map::<u8, u8>("m");
    let write = map.insert(1, 0).fingerprint(b"request");
    let failed = soon(write.timeout(Duration::from_secs(1))).await;
    let is_unavailable = matches!(failed, Err(WriteError::Unavailable { .. }));
    assert!(is_unavailable, "{failed:?}");

    cluster.heal();
    soon(cluster.caught_up(1)).await.unwrap();
    soon(map.insert(2, 0).fingerprint(b"next")).await.unwrap();
    assert_eq!(soon(map.get(&1, Read::Linearizable)).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_client_is_released() {
    let memory = MemoryNetwork::new();
    let leader = Member::leader(&memory, alone).await;
    let key = leader.first_key().await;
    let joiner = Member::joiner(&memory, GroupBuilder::reader).await;
    soon(release_client(&joiner.group, key.client))
        .await
        .unwrap();
    let late = soon(leader.keyed_insert(1, key)).await;
    assert!(matches!(late, Err(WriteError::Expired { .. })), "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn the_quota_applies() {
    let memory = MemoryNetwork::new();
    let leader = Member::leader(&memory, |builder| alone(builder).max_state_bytes(LIMIT)).await;
    let large = |member: &Member, name: u8| {
        let map = member.group.map::<u8, Vec<u8>>("large");
        map.insert(name, vec![0; LIMIT as usize / 2])
    };
    soon(large(&leader, 1)).await.unwrap();
    let joiner = Member::joiner(&memory, |builder| builder.reader().max_state_bytes(LIMIT)).await;
    let refused = soon(large(&joiner, 2)).await.map(drop);
    let is_over_quota = matches!(refused, Err(WriteError::QuotaExceeded { limit: LIMIT, .. }));
    assert!(is_over_quota);
}
