//! A client stays with the history that it has used.
//!
//! The peers are behind mocks. A killed peer would free its port for a peer of another test.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use quorate_client::{Error, ErrorKind};
use quorate_tests::World;
use serde_json::json;

use super::{
    client,
    mock::{Mock, Reply, error},
};

/// Writes through one peer, and returns the error of a read once only a peer of another history
/// answers. A status that is given replaces that peer's own.
async fn read_after_a_failure(first_status: Reply, second_status: Reply) -> Error {
    let worlds = [World::new(), World::new()];
    let first = worlds[0].alone();
    let second = worlds[1].alone();
    let first_is_up = Arc::new(AtomicBool::new(true));
    let second_is_up = Arc::new(AtomicBool::new(false));
    let start_mock = |peer, status: Reply, is_up: Arc<AtomicBool>| {
        Mock::start(move |request| {
            if !is_up.load(SeqCst) {
                None
            } else if request.is("GET", "/v1/status") && status.is_some() {
                status.clone()
            } else {
                request.forward(&request.path, peer)
            }
        })
    };
    let used = start_mock(first.http, first_status, Arc::clone(&first_is_up));
    let other = start_mock(second.http, second_status, Arc::clone(&second_is_up));
    let client = client([used.http, other.http], Duration::from_secs(6));
    client.kv().put("k", "v").await.unwrap();

    first_is_up.store(false, SeqCst);
    second_is_up.store(true, SeqCst);
    let failure = client.kv().get("k").await.unwrap_err();
    for request in other.seen() {
        assert!(request.is("GET", "/v1/status"), "{request:?}");
    }
    failure
}

fn status_before_the_bootstrap() -> Reply {
    Some((200, json!({"peer": "a"})))
}

#[tokio::test]
#[ignore = "slow"]
async fn a_client_does_not_fail_over_to_another_history() {
    let failure = read_after_a_failure(None, None).await;
    assert_eq!(failure.kind(), ErrorKind::SplitBrain, "{failure}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_client_that_started_before_the_bootstrap_keeps_its_history() {
    let failure = read_after_a_failure(status_before_the_bootstrap(), None).await;
    assert_eq!(failure.kind(), ErrorKind::SplitBrain, "{failure}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_client_does_not_fail_over_to_an_unknown_history() {
    for status in [status_before_the_bootstrap(), error(503, "unavailable")] {
        let failure = read_after_a_failure(None, status).await;
        assert_eq!(failure.kind(), ErrorKind::Unavailable, "{failure}");
    }
}
