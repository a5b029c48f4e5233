//! The operations of each collection handle, through a follower or a leader alike.

mod watches;

use std::{collections::HashMap, fmt::Debug, time::Duration};

use futures::{StreamExt, TryStreamExt, future::join_all, stream};
use quorate::{
    CollectionKind, FirstWrite, KeyRange, ReadOnly, WhenFull, Write, WriteRefusal,
    limits::{COMMAND_ITEMS, NAME_BYTES},
    prelude::*,
    testing::Cluster,
};

use crate::common::{PATIENCE, assert_equal, soon, steady};

pub(crate) const FRESH: Read = Read::Linearizable;

/// Starts a group whose operations do not time out on a busy machine.
pub(crate) async fn start(peers: usize) -> (Cluster, Group) {
    let builder = Cluster::builder(peers)
        .memory()
        .profile(steady())
        .timeout(PATIENCE);
    let cluster = soon(builder.start()).await.unwrap();
    let group = cluster.peer(peers - 1).group.clone();
    (cluster, group)
}

pub(crate) async fn outcome<I: Debug, O>(write: Write<I, O>) -> O {
    soon(write).await.unwrap().outcome
}

pub(crate) async fn refusal<I: Debug, O: Debug>(write: Write<I, O>) -> WriteRefusal {
    match soon(write).await {
        Err(WriteError::Refused(refusal)) => refusal,
        other => panic!("expected a refusal, got {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_map_writes_many_keys_and_ranges() {
    let (cluster, group) = start(3).await;
    let map = group.map::<u64, u64>("squares");
    assert_eq!(outcome(map.insert_if_absent(3, 9)).await, None);
    assert_eq!(outcome(map.insert_if_absent(3, 0)).await, Some(9));
    assert_eq!(outcome(map.extend((0..10).map(|n| (n, n * n)))).await, 9);
    assert_eq!(outcome(map.remove_many([0, 1, 77])).await, 2);
    let range = KeyRange::all().at_least(&4).less_than(&7);
    assert_eq!(outcome(map.remove_range(&range)).await, 3);
    assert!(map.contains_key(&7, FRESH).await.unwrap());
    assert!(!map.contains_key(&6, FRESH).await.unwrap());

    let view = map.view(FRESH).await.unwrap();
    let last = map.fetch_range(&KeyRange::all().reverse(), 2);
    assert_eq!(outcome(last).await, [(9, 81), (8, 64)]);
    assert_eq!(outcome(map.clear()).await, 5);
    assert_eq!(map.len(FRESH).await, Ok(0));
    let keys = Vec::from_iter(view.iter().map(|item| item.unwrap().0));
    assert_eq!(keys, [2, 3, 7, 8, 9]);
    assert_eq!(view.count(&KeyRange::all().at_least(&7)), 3);

    let too_many = map.extend((0..=COMMAND_ITEMS as u64).map(|n| (n, 0)));
    assert_eq!(refusal(too_many).await, WriteRefusal::TooManyItems);
    assert_equal(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_first_key_of_a_new_group_has_revisions() {
    let (_cluster, group) = start(1).await;
    let map = group.map::<u8, u8>("m");
    let client = soon(group.client()).await.unwrap();
    let created = soon(client.write(map.insert(1, 1))).await.unwrap().cursor;
    let modified = soon(map.insert(1, 2)).await.unwrap().cursor;
    let entry = map.entry(&1, FRESH).await.unwrap().unwrap();
    assert_eq!(entry.created.map(|it| it.cursor), Some(created));
    assert_eq!(entry.modified.map(|it| it.cursor), Some(modified));
    assert_eq!((entry.value, entry.lease, entry.has_ttl), (2, None, false));
    assert_eq!(outcome(map.fetch(&1)).await, Some(entry));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_updates_lose_nothing_and_keep_the_ttl() {
    let (cluster, group) = start(3).await;
    let hour = Duration::from_secs(3_600);
    let map = group.map::<u8, u64>("m");
    outcome(map.insert_with_ttl(1, 0, hour)).await;
    let updates = (0..12).map(|i| {
        let group = cluster.peer(i % 3).group.clone();
        tokio::spawn(async move {
            let increment = |n: Option<u64>| Some(n.unwrap_or(0) + 1);
            let client = group.client().await.unwrap();
            let cell = group.cell("c").update(increment).client(&client);
            cell.await.unwrap();
            let key = group.map("m").update(1_u8, increment).client(&client);
            key.await.unwrap().outcome.unwrap()
        })
    });
    let results = soon(join_all(updates)).await;
    let mut results = Vec::from_iter(results.into_iter().map(Result::unwrap));
    results.sort_unstable();
    assert_eq!(results, Vec::from_iter(1..=12));
    assert_eq!(group.cell::<u64>("c").get(FRESH).await, Ok(Some(12)));
    assert!(map.entry(&1, FRESH).await.unwrap().unwrap().has_ttl);
    assert!(map.view(FRESH).await.unwrap().expiry(&1).is_some());
    assert_eq!(soon(map.update(1, |_| None)).await.unwrap().outcome, None);
    assert_eq!(map.len(FRESH).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_set_keeps_ordered_keys() {
    let (_cluster, group) = start(3).await;
    let set = group.set::<String>("tags");
    assert!(outcome(set.insert("b\0".into())).await);
    assert!(!outcome(set.insert("b\0".into())).await);
    let more = ["a", "b\0", "ca", "cb", "d"].map(String::from);
    assert_eq!(outcome(set.extend(more)).await, 4);
    assert_eq!(set.contains("b\0", FRESH).await, Ok(true));
    assert!(outcome(set.remove("b\0".into())).await);
    assert!(!outcome(set.fetch("b\0")).await);
    let c = KeyRange::all().prefix("c");
    assert_eq!(set.range(&c, 9, FRESH).await.unwrap(), ["ca", "cb"]);
    let descending = KeyRange::all().reverse();
    assert_eq!(set.range(&descending, 2, FRESH).await.unwrap(), ["d", "cb"]);
    assert_eq!(outcome(set.remove_range(&c)).await, 2);
    assert_eq!(outcome(set.remove_many(["a".into(), "z".into()])).await, 1);
    assert_eq!(set.len(FRESH).await, Ok(1));
    assert_eq!(outcome(set.clear()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_list_is_edited_at_both_ends_and_by_index() {
    let (_cluster, group) = start(3).await;
    let list = group.list::<char>("letters");
    assert_eq!(outcome(list.pop_front()).await, None);
    assert_eq!(list.back(FRESH).await, Ok(None));
    assert_eq!(outcome(list.push_back('b')).await, 1);
    assert_eq!(outcome(list.push_front('a')).await, 2);
    assert_eq!(outcome(list.extend("defg".chars())).await, 6);
    outcome(list.insert(2, 'x')).await;
    assert_eq!(outcome(list.set(2, 'c')).await, 'x');
    outcome(list.swap(0, 6)).await;
    assert_eq!(outcome(list.remove(1)).await, 'b');
    let view = list.view(FRESH).await.unwrap();
    assert_eq!(String::from_iter(view.iter().flatten()), "gcdefa");
    assert_eq!(String::from_iter(view.iter_rev().flatten()), "afedcg");
    assert_eq!(list.range(4..=99, FRESH).await.unwrap(), ['f', 'a']);
    assert_eq!(list.range(50.., FRESH).await, Ok(Vec::new()));
    assert_eq!(list.get(6, FRESH).await, Ok(None));

    let out_of_range = WriteRefusal::OutOfRange { index: 6, len: 6 };
    assert_eq!(refusal(list.remove(6)).await, out_of_range);
    assert_eq!(refusal(list.swap(0, 6)).await, out_of_range);
    assert_eq!(outcome(list.pop_back()).await, Some('a'));
    assert_eq!(outcome(list.truncate(2)).await, 3);
    assert_eq!(list.front(FRESH).await, Ok(Some('g')));
    assert_eq!(list.back(FRESH).await, Ok(Some('c')));
}

#[tokio::test(start_paused = true)]
async fn a_cell_compares_values_and_not_their_encodings() {
    let (_cluster, group) = start(1).await;
    let cell = group.cell::<HashMap<u8, u8>>("config");
    let value = || HashMap::from_iter((0..32).map(|n| (n, n)));
    assert_eq!(outcome(cell.set(value())).await, None);
    let failed = outcome(cell.compare_exchange(None, Some(HashMap::new()))).await;
    assert_eq!((failed.swapped, failed.current), (false, Some(value())));
    let exchange = cell.compare_exchange(Some(value()), Some(HashMap::new()));
    assert!(outcome(exchange).await.swapped);
    assert_eq!(outcome(cell.clear()).await, Some(HashMap::new()));
    assert_eq!(cell.get(FRESH).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn one_write_of_a_once_wins_and_wakes_the_waiters() {
    let (cluster, group) = start(3).await;
    let waiter = tokio::spawn(group.once::<usize>("owner").read_only().wait());
    let writes = (0..3).map(|i| outcome(cluster.peer(i).group.once("owner").set(i)));
    let outcomes = join_all(writes).await;
    let winner = soon(waiter).await.unwrap().unwrap();
    for (i, outcome) in outcomes.into_iter().enumerate() {
        let lost = FirstWrite::Lost(winner);
        assert_eq!(outcome, if i == winner { FirstWrite::Won } else { lost });
    }
    assert_eq!(group.once("owner").get(FRESH).await, Ok(Some(winner)));
}

#[tokio::test(start_paused = true)]
async fn a_counter_checks_its_bounds_and_counts_a_retry_once() {
    const SEATS: Named<Counter> = Named::<Counter>::new("seats").with_bounds(0, 3);
    let (cluster, group) = start(3).await;
    let seats = group.collection(SEATS);
    let client = soon(group.client()).await.unwrap().id();
    let key: IdempotencyKey = format!("{client}/1").parse().unwrap();
    for peer in 0..3 {
        let add = cluster.peer(peer).group.collection(SEATS).add(2);
        assert_eq!(outcome(add.idempotency_key(key)).await, 2);
    }
    let out_of_bounds = WriteRefusal::OutOfBounds { value: 2 };
    assert_eq!(refusal(seats.add(2)).await, out_of_bounds);
    assert_eq!(refusal(seats.add(-3)).await, out_of_bounds);
    let unbounded = group.counter("seats");
    assert_eq!(outcome(unbounded.set(i64::MAX)).await, 2);
    let overflow = WriteRefusal::Overflow { value: i64::MAX };
    assert_eq!(refusal(unbounded.add(1)).await, overflow);
    assert_eq!(seats.get(FRESH).await, Ok(i64::MAX));
}

#[tokio::test(start_paused = true)]
async fn a_priority_queue_has_two_ends_and_a_capacity() {
    let (_cluster, group) = start(3).await;
    let queue = group.priority_queue::<char, i32, u8>("bids");
    for (key, priority) in [('a', 5), ('b', -1), ('c', 5)] {
        assert_eq!(outcome(queue.insert(key, priority, 0)).await, None);
    }
    assert_eq!(queue.peek_min(FRESH).await.unwrap().unwrap().key, 'b');
    assert_eq!(queue.peek_max(FRESH).await.unwrap().unwrap().key, 'a');
    assert_eq!(outcome(queue.set_priority('b', 9)).await, Some(-1));
    assert_eq!(outcome(queue.set_priority('z', 9)).await, None);
    assert_eq!(queue.get(&'b', FRESH).await.unwrap().unwrap().priority, 9);

    let strict = queue.clone().with_capacity(3, WhenFull::Refuse);
    let full = WriteRefusal::Full { capacity: 3 };
    assert_eq!(refusal(strict.insert('d', 7, 1)).await, full);
    let best = queue.clone().with_capacity(3, WhenFull::EvictMax);
    assert_eq!(outcome(best.insert('d', 7, 1)).await.unwrap().key, 'b');
    let popped = outcome(queue.pop_max()).await.unwrap();
    assert_eq!((popped.key, popped.priority, popped.value), ('d', 7, 1));
    assert_eq!(outcome(queue.pop_min()).await.unwrap().key, 'a');
    assert_eq!(outcome(queue.remove('c')).await.unwrap().priority, 5);
    assert_eq!(queue.len(FRESH).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_name_has_one_kind_until_it_is_dropped() {
    const STOCK: Named<Map<u8, u8, ReadOnly>> = Named::new("stock");
    let (cluster, group) = start(3).await;
    outcome(group.list("stock").extend([1_u8, 2])).await;
    outcome(group.counter("hits").add(1)).await;
    let listed = group.collections(FRESH).await.unwrap();
    let listed = Vec::from_iter(listed.iter().map(|it| (&*it.name, it.kind, it.len)));
    let (list, counter) = (CollectionKind::List, CollectionKind::Counter);
    assert_eq!(listed, [("hits", counter, 1), ("stock", list, 2)]);

    let (map, reader) = (group.map::<u8, u8>("stock"), group.collection(STOCK));
    let wrong = WriteRefusal::WrongKind { found: list };
    assert_eq!(refusal(map.insert(1, 1)).await, wrong);
    for error in [
        reader.get(&1, FRESH).await.err(),
        reader.len(FRESH).await.err(),
        reader.iter(FRESH).await.err(),
        reader.page(&KeyRange::all(), 1, FRESH).await.err(),
        soon(reader.wait_until(|_| Ok(false))).await.err(),
    ] {
        assert!(matches!(error, Some(ReadError::WrongKind { found, .. }) if found == list));
    }
    let mistyped = group.list::<String>("stock").front(FRESH).await;
    assert!(matches!(mistyped, Err(ReadError::Decoding { .. })));
    let unnamed = group.counter(&"n".repeat(NAME_BYTES + 1));
    assert_eq!(refusal(unnamed.add(1)).await, WriteRefusal::Name);

    assert!(outcome(group.drop_collection("stock")).await);
    assert!(!outcome(group.drop_collection("stock")).await);
    outcome(map.insert(1, 1)).await;
    assert_eq!(reader.get(&1, FRESH).await, Ok(Some(1)));
    assert_equal(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_wait_follows_the_changes_and_ends_with_the_network() {
    let (mut cluster, group) = start(3).await;
    let hits = group.counter("hits");
    let reached = tokio::spawn(hits.wait_until(|hits| Ok(hits.get() >= 5)));
    let never = tokio::spawn(hits.wait_until(|hits| Ok(hits.get() < 0)));
    for _ in 0..5 {
        outcome(cluster.peer(0).group.counter("hits").add(1)).await;
    }
    assert_eq!(soon(reached).await.unwrap().unwrap().get(), 5);
    soon(cluster.stop(2)).await;
    assert_eq!(soon(never).await.unwrap().err(), Some(ReadError::Closed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_writes_to_a_new_group_keep_their_order() {
    let (_cluster, group) = start(1).await;
    let list = group.list::<u64>("numbers");
    let pushes = stream::iter(1..=1_000).map(|n| list.push_back(n));
    let done: Vec<_> = soon(pushes.buffered(256).try_collect()).await.unwrap();
    assert!(done.iter().map(|done| done.outcome).eq(1..=1_000));
}
