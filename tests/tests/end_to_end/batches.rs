//! Atomic batches of inserts.

use futures::StreamExt;
use quorate::{
    Read, Since, WriteError, WriteRefusal,
    limits::{BATCH_BYTES, BATCH_ITEMS},
    testing::Cluster,
};

use crate::common::soon;

#[tokio::test(start_paused = true)]
async fn a_batch_is_applied_at_one_cursor_or_not_at_all() {
    let cluster = soon(Cluster::memory(3)).await.unwrap();
    let group = &cluster.peer(1).group;
    let client = soon(group.client()).await.unwrap();
    let map = group.map::<String, u64>("kv");
    let mut changes = map.changes(Since::Now);
    let item = |key: &str, value| (key.to_owned(), value);

    let refused = soon(map.insert_many([item("a", 9), item(&"k".repeat(9 << 10), 9)])).await;
    assert!(
        matches!(refused, Err(WriteError::Refused(WriteRefusal::Key))),
        "{refused:?}"
    );
    assert_eq!(soon(map.insert_many([])).await.unwrap().outcome, 0);
    assert_eq!(soon(map.len(Read::Linearizable)).await, Ok(0));

    let items = [item("a", 1), item("b", 2), item("a", 3)];
    let done = soon(client.write(map.insert_many(items.clone())))
        .await
        .unwrap();
    assert_eq!(done.outcome, 1);
    for (key, value) in items {
        let change = soon(changes.next()).await.unwrap().unwrap();
        assert_eq!(
            (change.cursor, change.key, change.value),
            (done.cursor, key, Some(value))
        );
    }
    assert_eq!(soon(map.get("a", Read::Linearizable)).await, Ok(Some(3)));
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_a_batch_are_exact() {
    let cluster = soon(Cluster::memory(1)).await.unwrap();
    let group = &cluster.peer(0).group;
    let client = soon(group.client()).await.unwrap();
    let map = group.map::<u64, String>("kv");
    let small = |count: usize| (0..count as u64).map(|key| (key, "v".repeat(key as usize % 200)));

    let error = soon(map.insert_many(small(BATCH_ITEMS + 1)))
        .await
        .unwrap_err();
    assert!(
        matches!(error, WriteError::Refused(WriteRefusal::TooMany)),
        "{error}"
    );
    assert!(error.to_string().contains("4096"), "{error}");

    let mut items: Vec<_> = small(BATCH_ITEMS).collect();
    items[0].1 = "v".repeat(100_000);
    let used: usize = items
        .iter()
        .map(|(key, value)| map.batch_size(key, value))
        .sum();
    items[0].1.push_str(&"v".repeat(BATCH_BYTES - used));
    soon(client.write(map.insert_many(items.clone())))
        .await
        .unwrap();
    assert_eq!(
        soon(map.len(Read::Linearizable)).await,
        Ok(BATCH_ITEMS as u64)
    );

    items[0].1.push('v');
    let error = soon(map.insert_many(items)).await.unwrap_err();
    assert!(matches!(error, WriteError::TooLarge), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_replaces_more_than_a_reply_holds_is_never_reported_as_not_applied() {
    let cluster = soon(Cluster::memory(3)).await.unwrap();
    for peer in 0..3 {
        let group = &cluster.peer(peer).group;
        let map = group.map::<u64, String>("kv");
        for key in 0..4 {
            soon(map.insert_many([(key, "v".repeat(900 << 10))]))
                .await
                .unwrap();
        }
        let client = soon(group.client()).await.unwrap();
        let batch = map.insert_many((0..4).map(|key| (key, String::new())));
        match soon(client.write(batch)).await {
            Ok(done) => assert_eq!(done.outcome, 4),
            Err(error) => assert!(matches!(error, WriteError::Dropped { .. }), "{error}"),
        }
        assert_eq!(
            soon(map.get(&3, Read::Linearizable)).await,
            Ok(Some(String::new()))
        );
    }
}
