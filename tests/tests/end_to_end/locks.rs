//! Locks, elections and work queues through the library.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use futures::{StreamExt, future::try_join_all};
use quorate::{LeaseRefusal, LockQueue, QueueEvent, Read, Since, WriteRefusal};

use crate::{
    common::soon,
    leases::{LONG, MEDIUM, cluster, refusal},
};

/// Waits until a lock has `count` contenders.
async fn contenders(queue: LockQueue, count: usize) {
    let waiting = queue.wait_until(|all| (all.len() == count).then_some(()));
    soon(waiting).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn tasks_exclude_each_other_even_under_one_lease() {
    let (_cluster, groups) = cluster(3).await;
    let lease = groups[0].lease(LONG).await.unwrap();
    let own = groups
        .iter()
        .map(|group| (group, group.lock("l").with_ttl(LONG)));
    let shared = [0; 2].map(|i| (&groups[i], groups[i].lock("l").with_lease(&lease)));
    let is_inside = Arc::new(AtomicBool::new(false));
    let tasks = own.chain(shared).map(|(group, lock)| {
        let (tokens, is_inside) = (group.list::<u128>("tokens"), Arc::clone(&is_inside));
        tokio::spawn(async move {
            for round in 0..10 {
                let guard = lock.lock().await.unwrap();
                assert!(!is_inside.swap(true, Ordering::SeqCst));
                tokens.push_back(guard.token().as_u128()).await.unwrap();
                is_inside.store(false, Ordering::SeqCst);
                // Every other guard is only dropped.
                if round % 2 == 0 {
                    guard.unlock().await.unwrap();
                }
            }
        })
    });
    soon(try_join_all(tasks)).await.unwrap();
    let tokens = groups[0].list::<u128>("tokens").view(Read::Linearizable);
    let tokens = Vec::from_iter(tokens.await.unwrap().iter().map(Result::unwrap));
    assert_eq!(tokens.len(), 50);
    assert!(tokens.is_sorted_by(|a, b| a < b));
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_in_order_and_a_cancelled_one_leaves() {
    let (_cluster, groups) = cluster(3).await;
    let lock = |i: usize| groups[i].lock("l").with_ttl(LONG);
    let first = lock(0).lock().await.unwrap();
    let mut waiters = Vec::new();
    for i in 0..3 {
        waiters.push(tokio::spawn(lock(i).lock()));
        contenders(lock(0).queue(), i + 2).await;
    }
    assert!(lock(1).try_lock().await.unwrap().is_none());
    waiters.remove(1).abort();
    contenders(lock(0).queue(), 3).await;
    let snapshot = groups[0].snapshot(Read::Linearizable).await.unwrap();
    assert_eq!(snapshot.locks()[0].contenders[0].token, first.token());
    assert_eq!(
        (snapshot.leases().len(), snapshot.elections().len()),
        (3, 0)
    );

    let mut guard = first;
    for waiter in waiters {
        assert!(!waiter.is_finished());
        guard.unlock().await.unwrap();
        guard = soon(waiter).await.unwrap().unwrap();
    }
    guard.unlock().await.unwrap();
    assert_eq!(
        groups[0].leases().list(Read::Linearizable).await,
        Ok(vec![])
    );
    let long = groups[0].lock(&"n".repeat(200)).lock().await;
    assert_eq!(refusal(long), Some(WriteRefusal::Name));
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_is_cut_off_knows_before_its_successor_starts_and_is_fenced() {
    let (mut cluster, groups) = cluster(3).await;
    let old = groups[0].lock("l").with_ttl(MEDIUM).lock().await.unwrap();
    cluster.partition(&[&[0], &[1, 2]]);
    soon(cluster.leader_among(&[1, 2])).await.unwrap();
    let new = soon(groups[1].lock("l").with_ttl(LONG).lock())
        .await
        .unwrap();
    assert!(old.is_lost() && !new.is_lost());
    assert!(new.token() > old.token());
    soon(old.lost()).await;

    cluster.heal();
    let group = &groups[1];
    for (guard, holds) in [(&old, false), (&new, true)] {
        let write = group.transaction().when(guard.is_held());
        let write = write.then(group.counter("c").add(1)).commit();
        assert_eq!(write.await.unwrap().outcome.succeeded(), holds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_learns_that_its_lease_was_revoked() {
    let (_cluster, groups) = cluster(3).await;
    let lease = groups[0].lease(LONG).await.unwrap();
    let lock = groups[0].lock("l").with_lease(&lease);
    lock.lock().await.unwrap().unlock().await.unwrap();
    let guard = lock.try_lock().await.unwrap().unwrap();
    assert!(lock.try_lock().await.unwrap().is_none());
    groups[1].leases().revoke(lease.id()).await.unwrap();
    soon(guard.lost()).await;
    assert!(guard.is_lost());
    drop(guard);
    let again = soon(lock.lock()).await;
    assert_eq!(refusal(again), Some(LeaseRefusal::Expired.into()));
}

#[tokio::test(start_paused = true)]
async fn an_observer_follows_campaigns_proclamations_and_resignations() {
    let (_cluster, groups) = cluster(3).await;
    let election = |i: usize| groups[i].election::<u16>("e").with_ttl(LONG);
    let mut leaders = election(2).observe();
    let mut next = async || {
        soon(leaders.next())
            .await
            .unwrap()
            .unwrap()
            .map(|it| it.value)
    };
    assert_eq!(next().await, None);
    let first = election(0).campaign(1).await.unwrap();
    assert_eq!(next().await, Some(1));
    let second = tokio::spawn(election(1).campaign(3));
    contenders(election(0).queue(), 2).await;
    assert!(first.proclaim(2).await.unwrap().outcome);
    assert_eq!(next().await, Some(2));
    // A lock of the same name is unrelated.
    assert!(groups[0].lock("e").try_lock().await.unwrap().is_some());

    first.resign().await.unwrap();
    assert_eq!(next().await, Some(3));
    let second = soon(second).await.unwrap().unwrap();
    let leader = election(0).leader(Read::Linearizable).await.unwrap();
    assert_eq!(leader.map(|leader| leader.token), Some(second.token()));
    drop(second);
    assert_eq!(next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_job_comes_back_until_it_is_acknowledged() {
    let (mut cluster, groups) = cluster(3).await;
    let queue = |i: usize| groups[i].queue::<u8>("q");
    let events = queue(2).watch(Since::Now);
    let waiting = tokio::spawn(queue(1).claim(LONG));
    let id = queue(0).push(7).await.unwrap().outcome;
    let claim = soon(waiting).await.unwrap().unwrap();
    assert_eq!((claim.id(), *claim.value(), claim.deliveries()), (id, 7, 1));
    assert_eq!(queue(2).available(Read::Linearizable).await, Ok(0));
    claim.nack().await.unwrap();
    drop(soon(queue(1).claim(LONG)).await.unwrap());

    let dead = soon(queue(0).claim(MEDIUM)).await.unwrap();
    cluster.kill(0);
    let claim = soon(queue(1).claim(LONG)).await.unwrap();
    assert_eq!((claim.id(), claim.deliveries()), (id, 4));
    assert!(dead.is_lost() && !claim.is_lost());
    assert!(refusal(queue(1).ack(id, dead.lease()).await).is_some());
    claim.ack().await.unwrap();
    assert_eq!(queue(2).read_only().len(Read::Linearizable).await, Ok(0));

    let events = events.flat_map(|batch| futures::stream::iter(batch.unwrap().events));
    let events: Vec<_> = soon(events.take(9).collect()).await;
    assert_eq!(events[0], QueueEvent::Pushed { id, value: 7 });
    assert_eq!(
        events[1..3],
        [QueueEvent::Claimed(id), QueueEvent::Released(id)]
    );
    assert_eq!(events[8], QueueEvent::Removed(id));
}

#[tokio::test(start_paused = true)]
async fn a_claim_with_bad_arguments_fails_without_waiting() {
    let (_cluster, groups) = cluster(1).await;
    let claim = |name: &str, ttl| soon(groups[0].queue::<u8>(name).claim(ttl));
    groups[0].counter("c").add(1).await.unwrap();
    let wrong_kind = refusal(claim("c", LONG).await);
    assert!(matches!(wrong_kind, Some(WriteRefusal::WrongKind { .. })));
    let zero = refusal(claim("q", std::time::Duration::ZERO).await);
    assert_eq!(zero, Some(LeaseRefusal::Ttl.into()));
    let long = refusal(claim(&"n".repeat(200), LONG).await);
    assert_eq!(long, Some(WriteRefusal::Name));
}
