//! Concurrent calls: beside a slow one, and through servers that fail on batches.

use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use quorate_tests::World;
use serde_json::json;

use super::{
    PATIENCE, client,
    mock::{Mock, error},
};

#[tokio::test]
async fn the_writes_of_a_failed_batch_are_sent_alone() {
    let world = World::new();
    let peer = world.alone();
    let failures = [
        error(404, "no_such_address"),
        error(429, "busy"),
        Some((501, json!("from a proxy"))),
        Some((200, json!("another page"))),
        None,
    ];
    for (number, failure) in failures.into_iter().enumerate() {
        let address = peer.http;
        let mock = Mock::start(move |seen| {
            if seen.is("POST", "/v1/batch") {
                return failure.clone();
            }
            seen.forward(&seen.path, address)
        });
        let has_batch = || mock.seen().iter().any(|seen| seen.is("POST", "/v1/batch"));
        let counter = client([mock.http], PATIENCE).counter(&format!("c{number}"));
        counter.add(0).await.unwrap();
        counter.add(0).await.unwrap();
        assert!(!has_batch());
        let adds = (0..20).map(|_| counter.add(1).into_future());
        let mut results = try_join_all(adds).await.unwrap();
        results.sort_unstable();
        assert_eq!(results, Vec::from_iter(1..=20));
        assert!(has_batch());
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_unfinished_write_does_not_stop_thousands_of_later_ones() {
    let world = World::new();
    let peer = world.alone();
    let client = client([peer.http], PATIENCE);
    let counter = client.counter("later");
    counter.add(0).await.unwrap();
    // The first poll takes a sequence number, which stays open until the write is polled again.
    let slow_counter = client.counter("slow");
    let mut slow = Box::pin(slow_counter.add(1).into_future());
    tokio::task::yield_now().await;
    assert!(slow.as_mut().now_or_never().is_none());

    // A registration has 4,096 numbers from its lowest open one on.
    let count = 4_200;
    let adds = stream::iter(0..count).map(|_| counter.add(1).into_future());
    let mut results: Vec<_> = adds.buffer_unordered(200).try_collect().await.unwrap();
    results.sort_unstable();
    assert_eq!(results, Vec::from_iter(1..=count));
    assert_eq!(slow.await.unwrap(), 1);
}

#[tokio::test]
async fn the_reads_of_a_busy_batch_wait_as_they_are_told_and_share_requests_again() {
    let mock = Mock::start(|_| {
        let busy = json!({"error": "busy", "message": "busy", "hint": "wait", "retry_after": 2});
        Some((429, busy))
    });
    let (kv, began) = (
        client([mock.http], Duration::from_secs(15)).kv(),
        Instant::now(),
    );
    let batches = || {
        mock.seen()
            .iter()
            .filter(|seen| seen.is("POST", "/v1/batch"))
            .count()
    };
    for burst in 1..=2 {
        let reads = try_join_all((0..50).map(|_| kv.get("k").into_future()));
        let is_refused = async {
            while batches() < burst {
                assert!(
                    began.elapsed() < PATIENCE,
                    "the client has stopped batching"
                );
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        };
        tokio::select! {
            ended = reads => panic!("{ended:?}"),
            () = is_refused => {}
        }
    }
    // Only a machine that has taken longer than the pause can have seen retries.
    let retries = 50 * (began.elapsed().as_secs() / 2) as usize;
    assert!(mock.seen().len() < 50 + retries, "{:?}", mock.lines());
}
