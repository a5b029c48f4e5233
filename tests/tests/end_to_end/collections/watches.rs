//! Watches: typed events, whole transactions, expiries and large removals.

use std::time::Duration;

use futures::StreamExt;
use quorate::{
    Batch, CellEvent, CounterEvent, KeyRange, ListEvent, PriorityQueueEvent, SetEvent, Watch,
    limits::{BUFFERED_CHANGES, REPORTED_REMOVALS, SLICE_DIFFERENCES},
    prelude::*,
    testing::Cluster,
};

use super::{outcome, start};
use crate::{
    common::{PATIENCE, eventually, fill, short_log, soon},
    data_dir::Directories,
};

async fn next<T>(watch: &mut Watch<T>) -> T {
    soon(watch.next()).await.unwrap().unwrap()
}

async fn events<E>(watch: &mut Watch<Batch<E>>) -> Vec<E> {
    next(watch).await.events
}

#[tokio::test(start_paused = true)]
async fn each_collection_reports_its_own_events() {
    let (_cluster, group) = start(3).await;
    let (set, list) = (group.set::<u8>("set"), group.list::<u8>("list"));
    let (cell, once) = (group.cell::<u8>("cell"), group.once::<u8>("once"));
    let counter = group.counter("counter");
    let queue = group.priority_queue::<u8, u8, u8>("queue");
    let since = Since::Cursor(Cursor::ZERO);
    let mut watches = (set.watch(since), list.watch(since), cell.watch(since));
    let mut more = (once.watch(since), counter.watch(since), queue.watch(since));
    outcome(group.atomically((
        (set.insert(1), set.clear()),
        (list.extend([7, 8]), list.set(0, 9), list.pop_back()),
        (cell.set(2), cell.clear(), once.set(3)),
        (counter.add(4), group.drop_collection("counter")),
        (queue.insert(1, 2, 3), queue.pop_min()),
    )))
    .await;

    let (inserted, removed) = (SetEvent::Inserted(1), SetEvent::Removed(1));
    let expected = [inserted, removed, SetEvent::Cleared];
    assert_eq!(events(&mut watches.0).await, expected);
    let expected = [
        ListEvent::Inserted { index: 0, value: 7 },
        ListEvent::Inserted { index: 1, value: 8 },
        ListEvent::Replaced { index: 0, value: 9 },
        ListEvent::Removed { index: 1 },
    ];
    assert_eq!(events(&mut watches.1).await, expected);
    let expected = [CellEvent::Set(2), CellEvent::Cleared];
    assert_eq!(events(&mut watches.2).await, expected);
    assert_eq!(events(&mut more.0).await, [CellEvent::Set(3)]);
    let expected = [CounterEvent::Changed(4), CounterEvent::Dropped];
    assert_eq!(events(&mut more.1).await, expected);
    assert!(matches!(
        events(&mut more.2).await[..],
        [PriorityQueueEvent::Inserted(item), PriorityQueueEvent::Removed(1)] if item.value == 3
    ));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_across_collections_is_one_item() {
    let (cluster, group) = start(3).await;
    let (stock, sold) = (group.map::<u8, u8>("stock"), group.counter("sold"));
    let watcher = &cluster.peer(0).group;
    let mut watch = watcher.watch_collections(["stock", "sold"], Since::Cursor(Cursor::ZERO));
    let other = group.counter("other");
    outcome(other.add(1)).await;
    let sale = group.atomically((stock.insert(1, 6), other.add(1), sold.add(1)));
    let cursor = soon(sale).await.unwrap().cursor;

    let batch = next(&mut watch).await;
    assert_eq!(
        (batch.cursor, batch.names()),
        (cursor, vec!["sold", "stock"])
    );
    let inserted = MapEvent::Inserted { key: 1, value: 6 };
    assert_eq!(batch.events(&stock), Ok(vec![inserted]));
    assert_eq!(batch.events(&sold), Ok(vec![CounterEvent::Changed(1)]));
    let mistyped = batch.events(&group.map::<u64, u8>("stock"));
    assert!(matches!(mistyped, Err(ChangesError::Decoding { .. })));
    let mut all = watcher.watch_all(Since::Cursor(Cursor::ZERO));
    assert_eq!(next(&mut all).await.names(), ["other"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_that_resumes_from_the_log_splits_no_transaction() {
    let dirs = Directories::checkpoint_every(1_000_000);
    let peer = dirs.start_with(0, |group| group.bootstrap(Bootstrap::Alone));
    let peer = peer.await;
    let list = peer.group.list::<usize>("list");
    let (size, mut cursors) = (BUFFERED_CHANGES / 3, Vec::new());
    for _ in 0..6 {
        let pushes = Vec::from_iter((0..size).map(|n| list.push_back(n)));
        let write = peer.group.atomically(pushes).timeout(PATIENCE);
        cursors.push(write.await.unwrap().cursor);
    }
    // The first cursors have left the buffer, so the stream changes from a replay to the buffer.
    for (at, since) in cursors.iter().enumerate() {
        let mut watch = list.watch(Since::Cursor(*since));
        for cursor in &cursors[at + 1..] {
            let batch = next(&mut watch).await;
            assert_eq!((batch.cursor, batch.events.len()), (*cursor, size));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_expiry_is_an_event_of_its_own_and_a_removal_for_changes() {
    let (_cluster, group) = start(3).await;
    let map = group.map::<String, u8>("sessions");
    let mut watch = map.watch_under("web/", Since::Now);
    let mut changes = map.changes_under("web/", Since::Now);
    let ttl = Duration::from_millis(20);
    outcome(map.insert_with_ttl("api/1".into(), 1, ttl)).await;
    outcome(map.insert_with_ttl("web/1".into(), 1, ttl)).await;
    assert_eq!(events(&mut watch).await.len(), 1);
    let key = "web/1".to_owned();
    assert_eq!(events(&mut watch).await, [MapEvent::Expired { key }]);
    for value in [Some(1), None] {
        assert_eq!(soon(changes.next()).await.unwrap().unwrap().value, value);
    }
}

#[tokio::test(start_paused = true)]
async fn every_watcher_learns_of_small_and_large_removals() {
    let (_cluster, group) = start(1).await;
    let map = group.map::<u64, ()>("m");
    let many = REPORTED_REMOVALS + 1;
    outcome(map.extend((0..=many).map(|key| (key, ())))).await;
    let (mut watch, mut changes) = (map.watch(Since::Now), map.changes(Since::Now));
    let mut outside = map.changes_under(&many, Since::Now);
    let range = KeyRange::all().less_than(&many);
    let large = soon(map.remove_range(&range)).await.unwrap().cursor;
    let small = soon(map.clear()).await.unwrap().cursor;

    let expected = [MapEvent::RangeRemoved { range, count: many }];
    assert_eq!(events(&mut watch).await, expected);
    let expected = [MapEvent::Removed { key: many }, MapEvent::Cleared];
    assert_eq!(events(&mut watch).await, expected);
    let missed = Err(ChangesError::Missed(large));
    assert_eq!(soon(changes.next()).await, Some(missed));
    for stream in [&mut changes, &mut outside] {
        let change = soon(stream.next()).await.unwrap().unwrap();
        assert_eq!(
            (change.cursor, change.key, change.value),
            (small, many, None)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_differences_after_a_snapshot_are_one_item_or_marked_slices() {
    let builder = Cluster::builder(3).memory().profile(short_log());
    let mut cluster = soon(builder.timeout(PATIENCE).start()).await.unwrap();
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let (lagging, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let watched = cluster.peer(lagging).group.map::<u64, u64>("m");
    let mut whole = watched.watch(Since::Now);
    let mut sliced = watched.watch(Since::Now).in_slices();
    soon(watched.len(Read::Linearizable)).await.unwrap();
    cluster.partition(&[&[leader, other], &[lagging]]);
    let (group, keys) = (cluster.peer(leader).group.clone(), 2 * SLICE_DIFFERENCES);
    fill(&group.map("m"), 0..keys as u64).await;
    // The leader keeps the log for a follower until it has been silent for a while.
    let filled = group.status().last;
    eventually(async || {
        fill(&group.map("other"), 0..16).await;
        (group.status().base >= filled).then_some(())
    })
    .await;
    cluster.heal();

    for watch in [&mut whole, &mut sliced] {
        let lagged = soon(watch.next()).await;
        assert!(matches!(lagged, Some(Err(ChangesError::Lagged(_)))));
    }
    let batch = next(&mut whole).await;
    assert_eq!((batch.events.len(), batch.partial), (keys, false));
    let slice = (SLICE_DIFFERENCES, true);
    for expected in [slice, slice, (0, false)] {
        let part = next(&mut sliced).await;
        assert_eq!((part.events.len(), part.partial), expected);
        assert_eq!(part.cursor, batch.cursor);
    }
}
