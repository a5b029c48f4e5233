//! A write with an idempotency key is applied once, across retries and failovers.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    task::Poll,
    time::Duration,
};

use crate::common::{
    bank::{Ask, bank_peers, deposit_to},
    soon,
};
use futures::{StreamExt, future::join_all};
use quorate::{
    ClientId, Committed, GenesisId, IdempotencyKey, Index, MemoryNetwork, Read, WriteError,
    testing::Cluster,
};

fn key_of(client: ClientId, sequence: u64, open: u64) -> IdempotencyKey {
    IdempotencyKey {
        client,
        sequence,
        open,
    }
}

/// Long enough for any number of elections.
const LONG: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_write_repeated_through_another_peer_after_the_leaders_death_is_applied_once() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let client = soon(cluster.peer(leader).group.client()).await.unwrap();
    let map = |cluster: &Cluster, i: usize| cluster.peer(i).group.map::<u64, u64>("n");
    let name = key_of(client.id(), 1, 1);
    let first = soon(map(&cluster, leader).insert(1, 10).idempotency_key(name)).await;
    let first: Committed<Option<u64>> = first.unwrap();
    assert_eq!(first.outcome, None);
    soon(map(&cluster, leader).insert(1, 20)).await.unwrap();

    cluster.kill(leader);
    let other = (leader + 1) % 3;
    // Processes exchange the key as text.
    let name: IdempotencyKey = name.to_string().parse().unwrap();
    let again = map(&cluster, other)
        .insert(1, 10)
        .idempotency_key(name)
        .timeout(LONG);
    assert_eq!(
        soon(again).await.unwrap(),
        first,
        "the retry returns the first outcome"
    );
    let now = map(&cluster, other)
        .get(&1, Read::Linearizable)
        .timeout(LONG);
    assert_eq!(soon(now).await, Ok(Some(20)), "it was not applied again");
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn no_deposit_is_lost_or_made_twice_when_the_leader_dies_under_load() {
    const EACH: u64 = 400;
    let memory = MemoryNetwork::new();
    let mut peers = bank_peers(&memory, 3).await;
    let leader = soon(peers[0].1.when().leader_elected()).await.unwrap();
    let at = peers.iter().position(|(net, _)| net.peer() == leader.peer);
    let killed = peers.remove(at.unwrap());

    let mut writers = Vec::new();
    for (_, group) in &peers {
        let (client, group) = (soon(group.client()).await.unwrap(), group.clone());
        writers.push(tokio::spawn(async move {
            let deposits = (0..EACH).map(|_| {
                let deposit = group.execute(deposit_to("pot", 1)).timeout(LONG);
                client.write(deposit)
            });
            let mut answers = futures::stream::iter(deposits).buffer_unordered(64);
            let mut seen = Vec::new();
            while let Some(done) = answers.next().await {
                seen.push(done.unwrap().outcome.unwrap());
            }
            seen
        }));
    }

    // Wait until some deposits are applied, while most are still pending.
    let when = peers[0].1.when();
    let status = soon(when.holds(|it| it.applied.index.0 > 50)).await;
    assert!(status.unwrap().applied.index.0 < 2 * EACH);
    // Dropping the last handle crashes the peer.
    drop(killed);
    let mut sums: Vec<u64> = Vec::new();
    for seen in soon(join_all(writers)).await {
        sums.extend(seen.unwrap());
    }
    // Distinct sums show that no deposit was applied twice or got the outcome of another.
    sums.sort_unstable();
    assert!(sums.iter().copied().eq(1..=2 * EACH), "{sums:?}");
    let fresh = peers[1]
        .1
        .query(Ask::Total, Read::Linearizable)
        .timeout(LONG);
    assert_eq!(soon(fresh).await, Ok(2 * EACH));
    join_all(peers.iter().map(|(net, _)| net.close())).await;
}

#[tokio::test(start_paused = true)]
async fn unknown_and_outdated_idempotency_keys_apply_nothing() {
    let cluster = soon(Cluster::memory(1)).await.unwrap();
    let group = &cluster.peer(0).group;
    let client = soon(group.client()).await.unwrap();
    let map = group.map::<u64, u64>("n");
    let write = |name: IdempotencyKey| soon(map.insert(7, 7).idempotency_key(name));

    let of_another_history = ClientId {
        genesis: GenesisId([9; 16]),
        ..client.id()
    };
    let unknown = ClientId {
        index: Index(client.id().index.0 + 1_000),
        ..client.id()
    };
    let index_zero = ClientId {
        index: Index(0),
        ..client.id()
    };
    for id in [of_another_history, unknown, index_zero] {
        match write(key_of(id, 1, 1)).await {
            Err(WriteError::Expired { value }) => assert_eq!(value, (7, 7)),
            other => panic!("{other:?}"),
        }
    }
    let third = write(key_of(client.id(), 3, 3)).await.unwrap();
    assert_eq!(third.outcome, None);
    // The client has declared that it retries no sequence number below 3.
    match write(key_of(client.id(), 2, 2)).await {
        Err(WriteError::Dropped { value }) => assert_eq!(value, (7, 7)),
        other => panic!("{other:?}"),
    }
    assert_eq!(write(key_of(client.id(), 3, 3)).await.unwrap(), third);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_numbers_its_writes_and_releases_the_numbers_of_dropped_writes() {
    let cluster = soon(Cluster::memory(3)).await.unwrap();
    let group = &cluster.peer(0).group;
    let client = soon(group.client()).await.unwrap();
    let map = group.map::<u64, u64>("n");
    // A write that is never polled takes no number.
    drop(client.write(map.insert(0, 0)));
    {
        let mut dropped = pin!(client.write(map.insert(1, 1)));
        let polled = poll_fn(|cx| Poll::Ready(dropped.as_mut().poll(cx))).await;
        assert!(polled.is_pending());
    }
    let second = soon(client.write(map.insert(2, 2))).await.unwrap();
    // The second write declared 2 as the lowest open sequence number.
    match soon(map.insert(1, 1).idempotency_key(key_of(client.id(), 1, 1))).await {
        Err(WriteError::Dropped { .. }) => {}
        other => panic!("{other:?}"),
    }
    let again = map.insert(2, 2).idempotency_key(key_of(client.id(), 2, 2));
    assert_eq!(soon(again).await.unwrap(), second);
    let other = client.clone();
    let writes = (3..500).map(|key| other.write(map.insert(key, key)));
    for done in soon(join_all(writes)).await {
        assert_eq!(done.unwrap().outcome, None);
    }
    let dropped = soon(map.get(&1, Read::Linearizable)).await.unwrap();
    assert!(matches!(dropped, None | Some(1)), "applied or not");
    assert!(soon(map.len(Read::Linearizable)).await.unwrap() >= 498);

    // A client id is valid only in its own group.
    let net = &cluster.peer(0).net;
    let foreign = net.group(quorate::GroupKey::named("other"));
    let foreign = foreign
        .bootstrap(quorate::Bootstrap::Alone)
        .open()
        .await
        .unwrap();
    let elsewhere = foreign.map::<u64, u64>("n").insert(1, 1).timeout(LONG);
    let refused = soon(client.write(elsewhere)).await.unwrap_err();
    assert!(matches!(refused, WriteError::Expired { .. }), "{refused}");

    cluster.peer(0).net.close().await;
    match soon(client.write(map.insert(9, 9))).await {
        Err(WriteError::Closed { value }) => assert_eq!(value, (9, 9)),
        other => panic!("{other:?}"),
    }
    assert!(soon(group.client()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_a_clients_write_ends_at_its_deadline() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    let group = cluster.peer(0).group.clone();
    let client = soon(group.client()).await.unwrap();
    cluster.kill(1);
    cluster.kill(2);
    let alone = group.when().holds(|status| status.leader.is_none());
    soon(alone).await.unwrap();
    let write = group.map::<u64, u64>("n").insert(1, 1);
    let write = client.write(write.timeout(Duration::from_millis(300)));
    match soon(write).await {
        Err(WriteError::Unavailable { value }) => assert_eq!(value, (1, 1)),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn an_awaited_result_outlasts_a_failover_and_more_results_than_there_is_room_for() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let group = cluster.peer((leader + 1) % 3).group.clone();
    let client = soon(group.client()).await.unwrap();
    let map = group.map::<u64, String>("items");
    let item = |key: u64| format!("{key:02}").repeat(450_000);
    for key in 0..24 {
        soon(map.insert(key, item(key))).await.unwrap();
    }
    let take = |key| client.write(map.remove(key).timeout(LONG));
    // The number 1 stays open, so only acknowledgements can make room.
    let mut slow = pin!(take(0));
    assert!(
        poll_fn(|cx| Poll::Ready(slow.as_mut().poll(cx)))
            .await
            .is_pending()
    );
    soon(take(1)).await.unwrap();
    cluster.kill(leader);
    for (key, done) in (2..).zip(soon(join_all((2..24).map(take))).await) {
        assert!(done.unwrap().outcome == Some(item(key)));
    }
    let retry = map.remove(0).idempotency_key(key_of(client.id(), 1, 1));
    assert!(soon(retry).await.unwrap().outcome == Some(item(0)));
}

#[tokio::test(start_paused = true)]
async fn idle_clients_leave_no_large_results_behind() {
    let cluster = soon(Cluster::memory(1)).await.unwrap();
    let group = &cluster.peer(0).group;
    let map = group.map::<u64, String>("items");
    for _ in 0..48 {
        let client = soon(group.client()).await.unwrap();
        soon(client.write(map.insert(0, "v".repeat(1_000_000))))
            .await
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn writes_with_a_programs_own_keys_never_wait_for_acknowledgements() {
    let cluster = soon(Cluster::memory(1)).await.unwrap();
    let group = &cluster.peer(0).group;
    let map = group.map::<u64, String>("items");
    soon(map.insert(0, String::new())).await.unwrap();
    let client = soon(group.client()).await.unwrap().id();
    for sequence in 1..=24 {
        let write = map.insert(0, "v".repeat(1_000_000));
        soon(write.idempotency_key(key_of(client, sequence, 1)))
            .await
            .unwrap();
    }
}
