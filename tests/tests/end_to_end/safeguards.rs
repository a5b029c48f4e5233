//! The limit on the state's size, the upgrade hold and the periodic comparison of digests.

use std::{ops::RangeInclusive, time::Duration};

use quorate::{
    ApplyContext, Bootstrap, Group, GroupBuilder, GroupKey, GroupStatus, MemoryNetwork, Network,
    Read, StateMachine, Table, View, WriteError,
};

use crate::common::soon;

const LIMIT: u64 = 100_000;
const ROWS: Table<u8, Vec<u8>> = Table::new(1);

/// Stores a row of the given length. Length 0 removes the row.
struct Rows {
    /// The content of each row. Peers with different bytes diverge.
    byte: u8,
}

impl StateMachine for Rows {
    type Command = (u8, usize);
    type Outcome = ();
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "test.rows"
    }

    fn versions(&self) -> RangeInclusive<u32> {
        1..=3
    }

    fn is_exempt_from_quota(&self, (_, len): &(u8, usize)) -> bool {
        *len == 0
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, (row, len): (u8, usize)) {
        ROWS.try_insert(cx, &row, &vec![self.byte; len]).unwrap();
    }

    fn query(&self, _: View<'_>, (): ()) {}
}

async fn open<M>(
    memory: &MemoryNetwork,
    configure: impl FnOnce(GroupBuilder) -> GroupBuilder<M>,
) -> (Network, Group<M>) {
    let net = Network::builder("safeguards").in_process(memory);
    let net = net.build().await.unwrap();
    let group = configure(net.group(GroupKey::named("safeguards")));
    let group = group.open().await.unwrap();
    (net, group)
}

async fn until<M>(group: &Group<M>, holds: impl Fn(&GroupStatus) -> bool + Send + Sync + 'static) {
    soon(group.when().holds(holds)).await.unwrap();
}

fn is_over_quota<T, I>(result: &Result<T, WriteError<I>>) -> bool {
    matches!(result, Err(WriteError::QuotaExceeded { limit: LIMIT, .. }))
}

#[tokio::test(start_paused = true)]
async fn the_smallest_limit_of_the_voters_refuses_only_growth() {
    let memory = MemoryNetwork::new();
    let three =
        |limit| move |it: GroupBuilder| it.bootstrap(Bootstrap::Expect(3)).max_state_bytes(limit);
    let (_a, group) = open(&memory, three(10 * LIMIT)).await;
    let (_b, other) = open(&memory, three(20 * LIMIT)).await;
    let _c = open(&memory, three(LIMIT)).await;
    until(&group, |it| it.max_state_bytes == Some(LIMIT)).await;
    let (_d, reader) = open(&memory, |it| it.reader().max_state_bytes(1)).await;
    until(&reader, GroupStatus::is_caught_up).await;

    let map = group.map::<u8, Vec<u8>>("m");
    let lease = soon(group.leases().grant(Duration::from_secs(60)))
        .await
        .unwrap();
    let key = soon(group.client()).await.unwrap().id();
    let key = |n: u8| format!("{key}/{n}/1").parse().unwrap();
    let large = || map.insert(1, vec![1; 90_000]).idempotency_key(key(1));
    let first = soon(large()).await.unwrap();
    until(&group, GroupStatus::is_near_quota).await;
    assert!(is_over_quota(&soon(map.insert(2, vec![2; 20_000])).await));
    let named = map.insert(2, vec![2; 20_000]).idempotency_key(key(2));
    assert!(is_over_quota(&soon(named).await));

    // An overwrite of the same size passes. The retries would grow the state if they were new.
    soon(map.insert(1, vec![3; 90_000])).await.unwrap();
    soon(map.remove(1)).await.unwrap();
    soon(map.insert(3, vec![3; 95_000])).await.unwrap();
    assert_eq!(soon(large()).await.unwrap(), first);
    let elsewhere = other.map::<u8, Vec<u8>>("m");
    let retry = elsewhere.insert(1, vec![1; 90_000]).idempotency_key(key(1));
    assert_eq!(soon(retry).await.unwrap(), first);
    assert_eq!(soon(map.get(&1, Read::Linearizable)).await.unwrap(), None);

    soon(group.leases().keep_alive(lease.outcome))
        .await
        .unwrap();
    assert_eq!(group.status().max_state_bytes, Some(LIMIT));
    soon(map.remove(3)).await.unwrap();
    soon(map.insert(2, vec![2; 20_000])).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_removal_makes_room_for_the_next_write_through_the_same_follower() {
    let memory = MemoryNetwork::new();
    let alone = |it: GroupBuilder| it.bootstrap(Bootstrap::Alone).max_state_bytes(LIMIT);
    let _leader = open(&memory, alone).await;
    let (_net, follower) = open(&memory, GroupBuilder::reader).await;
    until(&follower, |it| it.max_state_bytes == Some(LIMIT)).await;
    let map = follower.map::<u8, Vec<u8>>("m");
    for key in 0..20 {
        soon(map.insert(key, vec![key; 90_000])).await.unwrap();
        soon(map.get(&key, Read::Linearizable)).await.unwrap();
        soon(map.remove(key)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_custom_machine_says_which_commands_pass() {
    let memory = MemoryNetwork::new();
    let (_net, group) = open(&memory, |it| {
        let builder = it.machine(Rows { byte: 0 }).bootstrap(Bootstrap::Alone);
        builder.default_max_state_bytes(LIMIT)
    })
    .await;
    soon(group.execute((1, 2 * LIMIT as usize))).await.unwrap();
    assert!(is_over_quota(&soon(group.execute((2, 1))).await));
    assert!(is_over_quota(&soon(group.submit((2, 1))).await));
    soon(group.execute((1, 0))).await.unwrap();
    soon(group.execute((2, 1))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn one_member_holds_the_upgrade_until_it_is_gone() {
    let memory = MemoryNetwork::new();
    let rows = |it: GroupBuilder| it.machine(Rows { byte: 0 }).bootstrap(Bootstrap::Expect(3));
    let (_a, group) = open(&memory, rows).await;
    let _b = open(&memory, rows).await;
    let (holder, held) = open(&memory, |it| rows(it).hold_upgrade(2)).await;
    until(&group, |it| it.version > 1 && !it.upgrade_holds.is_empty()).await;
    let written = soon(held.execute((1, 1))).await.unwrap().cursor;
    // The driver publishes the status after its replies.
    until(&held, move |it| it.applied >= written).await;
    assert_eq!(group.status().upgrade_holds, [(held.status().peer, 2)]);
    assert_eq!(held.status().version, 2);
    holder.close().await;
    until(&group, |it| it.version == 3).await;

    // A hold that comes too late does not stop its peer.
    let (_late, late) = open(&memory, |it| rows(it).hold_upgrade(1)).await;
    until(&late, |it| it.is_voter() && it.version == 3).await;
    soon(late.execute((1, 2))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_mismatch_raises_an_alarm_and_stops_nothing() {
    let memory = MemoryNetwork::new();
    let mut peers = Vec::new();
    for byte in [0, 0, 1] {
        let configure = |it: GroupBuilder| {
            let builder = it.machine(Rows { byte }).bootstrap(Bootstrap::Expect(3));
            builder.compare_digests(Duration::from_millis(100))
        };
        peers.push(open(&memory, configure).await);
    }
    let (right, wrong) = (&peers[0].1, &peers[2].1);
    soon(right.execute((1, 10))).await.unwrap();
    let culprit = wrong.status().peer;
    until(right, move |it| it.digest_mismatches == [culprit]).await;
    until(wrong, |it| it.digest_mismatches.len() == 2).await;

    // The states are equal again once the row is empty.
    let emptied = soon(wrong.execute((1, 0))).await.unwrap().cursor;
    for (_, group) in &peers {
        let is_cleared = move |it: &GroupStatus| {
            it.digests_compared > Some(emptied) && it.digest_mismatches.is_empty()
        };
        until(group, is_cleared).await;
        let status = group.status();
        assert_eq!((status.doubt, status.diverged), (None, None));
        assert_eq!(status.snapshots, []);
    }
}
