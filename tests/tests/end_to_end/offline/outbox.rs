//! A member's outbox: each write takes effect once, and a view counts it once.

use std::{fs, time::Duration};

use futures::future::try_join_all;
use quorate::{
    FirstWrite, Group, Read,
    outbox::{Outbox, OutboxError, Stop, WriteState},
    testing::Cluster,
};

use super::Peers;
use crate::common::{PATIENCE, poll_until, soon};

async fn restart(peers: &mut Peers, is_clean: bool) -> (Group, Outbox) {
    peers.stop(0, is_clean).await;
    let group = peers.restart(0).await;
    let outbox = soon(group.outbox()).await.unwrap();
    (group, outbox)
}

async fn is_applied(outbox: &Outbox, id: u64) -> bool {
    let write = soon(outbox.wait(id)).await.unwrap();
    matches!(write.state, WriteState::Applied { .. })
}

async fn visits(outbox: &Outbox, group: &Group) -> i64 {
    let view = soon(outbox.view()).await.unwrap();
    view.get(&group.counter("visits")).unwrap().get()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_writes_outlive_a_crash_and_a_conflict_blocks_nothing() {
    let mut peers = Peers::start().await;
    peers.write(0, 1, 7).await;
    peers.write(0, 2, 7).await;
    peers.isolate(0);
    let (group, outbox) = restart(&mut peers, true).await;
    let (map, tags) = (group.map::<u64, u64>("n"), group.set::<u64>("tags"));
    let edit = group.transaction().when(map.value_is(&1, &7));
    let edit = edit.then(map.insert(1, 8));
    let edit = edit.otherwise(group.counter("conflicts").add(1)).commit();
    let edit = outbox.push("edit", edit).await.unwrap();
    let rest = (
        map.remove(2),
        tags.insert(3),
        group.counter("visits").add(5),
    );
    let rest = outbox.push("rest", group.atomically(rest)).await.unwrap();
    assert_eq!(
        outbox.dismiss([edit]).await,
        Err(OutboxError::Pending(edit))
    );

    let (group, outbox) = restart(&mut peers, false).await;
    assert_eq!(outbox.status().pending, 2);
    let view = soon(outbox.view()).await.unwrap();
    let shown = Vec::from_iter(view.get(&map).unwrap().iter().map(Result::unwrap));
    assert_eq!(shown, [(1, 8)]);
    assert_eq!(super::items(view.last_known()), [(1, 7), (2, 7)]);
    assert_eq!(view.pending_keys(&map), Ok(vec![1, 2]));
    assert_eq!(view.pending_items(&tags), Ok(vec![3]));
    assert!(view.is_pending(&group.counter("visits")));
    assert!(!view.is_pending(&group.counter("conflicts")));

    let other = peers.group(1);
    let client = soon(other.client()).await.unwrap();
    let conflict = client.write(other.map::<u64, u64>("n").insert(1, 9));
    soon(conflict).await.unwrap();
    peers.cluster.heal();
    assert!(is_applied(&outbox, rest).await);

    peers.isolate(0);
    let (group, outbox) = restart(&mut peers, true).await;
    let refused = &outbox.writes()[0];
    let WriteState::Refused { reason, .. } = &refused.state else {
        panic!("{refused:?}");
    };
    assert_eq!(
        (&*refused.label, &**reason),
        ("edit", "a condition did not hold")
    );
    let view = soon(outbox.view()).await.unwrap();
    assert_eq!(view.pending_keys(&map), Ok(vec![]));
    assert_eq!(view.get(&map).unwrap().get(&1), Ok(Some(9)));
    assert_eq!(view.get(&group.counter("conflicts")).unwrap().get(), 1);
    outbox.dismiss([edit, rest]).await.unwrap();
    assert_eq!(
        (outbox.writes(), visits(&outbox, &group).await),
        (vec![], 5)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_counts_each_write_once_while_batches_drain_and_the_peer_crashes() {
    const WRITES: i64 = 1_200;
    let mut peers = Peers::start().await;
    peers.write(0, 1, 7).await;
    peers.isolate(0);
    let (mut group, mut outbox) = restart(&mut peers, true).await;
    let pushes = (0..WRITES).map(|_| outbox.push("visit", group.counter("visits").add(1)));
    soon(try_join_all(pushes)).await.unwrap();
    peers.cluster.heal();
    for left in [WRITES as usize - 1, 0] {
        soon(async {
            while outbox.status().pending > left {
                assert_eq!(visits(&outbox, &group).await, WRITES);
            }
        })
        .await;
        (group, outbox) = restart(&mut peers, false).await;
        assert_eq!(visits(&outbox, &group).await, WRITES);
    }
    let total = soon(group.counter("visits").get(Read::Linearizable)).await;
    assert_eq!(total, Ok(WRITES));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_stops_with_its_writes_until_it_is_restarted() {
    let mut peers = Peers::start().await;
    let group = peers.group(0);
    let outbox = soon(group.outbox()).await.unwrap();
    let shared = outbox.push("shared", group.counter("other").add(1)).await;
    assert!(is_applied(&outbox, shared.unwrap()).await);
    let file = peers.directory(0).join(format!("outbox-{}", group.id()));
    let copy = peers.data.path().join("copy");
    peers.stop(0, true).await;
    let closed = Some(OutboxError::Closed.to_string());
    poll_until(|| outbox.status().problem == closed).await;
    fs::copy(&file, &copy).unwrap();
    let (group, outbox) = restart(&mut peers, true).await;
    let first = outbox.push("first", group.counter("visits").add(1)).await;
    assert!(is_applied(&outbox, first.unwrap()).await);

    peers.isolate(0);
    peers.stop(0, true).await;
    fs::rename(&copy, &file).unwrap();
    let (group, outbox) = restart(&mut peers, true).await;
    let second = outbox.push("second", group.counter("visits").add(10)).await;
    let second = second.unwrap();
    assert_eq!(outbox.restart(true).await, Err(OutboxError::NotStopped));
    peers.cluster.heal();
    let stopped = OutboxError::Stopped(Stop::Diverged);
    assert_eq!(soon(outbox.wait(second)).await, Err(stopped));
    assert_eq!(
        (outbox.status().pending, visits(&outbox, &group).await),
        (1, 11)
    );

    outbox.restart(true).await.unwrap();
    assert!(is_applied(&outbox, second).await);
    let total = soon(group.counter("visits").get(Read::Linearizable)).await;
    assert_eq!(total, Ok(11));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_cannot_wait_are_refused_at_the_push() {
    let mut peers = Peers::start().await;
    let lease = soon(peers.group(0).leases().grant(PATIENCE)).await.unwrap();
    peers.write(0, 1, 7).await;
    peers.isolate(0);
    let (group, outbox) = restart(&mut peers, true).await;
    let (map, lease) = (group.map::<u64, u64>("n"), lease.outcome);
    outbox.push("edit", map.insert(1, 8)).await.unwrap();
    let view = soon(outbox.view()).await.unwrap().get(&map).unwrap();
    let revision = view.entry(&1).unwrap().unwrap().modified;
    let edit = group.transaction().when(map.modified_at(&1, revision));
    let large = group
        .map::<u64, String>("large")
        .insert(1, "x".repeat(1 << 20));
    let refusals = [
        (
            outbox
                .push("", group.leases().grant(Duration::from_secs(9)))
                .await,
            "a lease",
        ),
        (
            outbox.push("", map.insert_with_lease(1, 1, lease)).await,
            "a lease",
        ),
        (
            outbox
                .push("", group.queue::<u64>("jobs").try_claim(lease))
                .await,
            "a claim",
        ),
        (outbox.push("", edit.commit()).await, "value_is"),
        (outbox.push("", large).await, "split it"),
    ];
    for (pushed, cause) in refusals {
        let is_explained = matches!(&pushed, Err(OutboxError::Invalid(it)) if it.contains(cause));
        assert!(is_explained, "{pushed:?} lacks {cause:?}");
    }
    assert_eq!(soon(group.outbox()).await.unwrap().writes().len(), 1);

    let memory = soon(Cluster::memory(1)).await.unwrap();
    let refused = memory.peer(0).group.outbox().await.unwrap_err();
    assert!(
        refused.to_string().contains("no data directory"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_has_lost_is_refused_and_results_outlive_a_restart() {
    let mut peers = Peers::start().await;
    let (group, outbox) = restart(&mut peers, true).await;
    let (seats, once) = (group.map::<u64, String>("seats"), group.once("once"));
    let (list, large) = (group.list::<u64>("list"), "x".repeat(20_000));
    let book = |seat, name: &str| seats.insert_if_absent(seat, name.to_owned());
    let ids = [
        outbox.push("", book(17, "ann")).await,
        outbox.push("", book(17, "bob")).await,
        outbox.push("", once.set(1_u64)).await,
        outbox.push("", once.set(2)).await,
        outbox.push("", book(18, &large)).await,
        outbox.push("", book(18, "bob")).await,
        outbox.push("", list.push_back(5)).await,
        outbox.push("", list.pop_front()).await,
        outbox.push("", list.remove(3)).await,
    ];
    let ids = ids.map(Result::unwrap);
    let applied = [true, false, true, false, true, false, true, true, false];
    for (id, applied) in ids.into_iter().zip(applied) {
        assert_eq!(is_applied(&outbox, id).await, applied, "write {id}");
    }

    let (_, outbox) = restart(&mut peers, true).await;
    let results = [ids[0], ids[1]].map(|id| outbox.result(id, book(0, "")));
    assert_eq!(results, [Ok(None), Ok(Some("ann".to_owned()))]);
    assert_eq!(outbox.result(ids[3], once.set(0)), Ok(FirstWrite::Lost(1)));
    assert_eq!(outbox.result(ids[7], list.pop_front()), Ok(Some(5)));
    for (result, cause) in [
        (outbox.result(ids[5], book(0, "")).map(drop), "16 KiB"),
        (outbox.result(ids[7], once.set(0)).map(drop), "another"),
        (outbox.result(ids[8], list.remove(0)).map(drop), "range"),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}
