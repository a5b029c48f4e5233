//! Batches through servers that lack the route, or that fail on it.

use futures::future::try_join_all;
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
