//! Waits without a limit in an outage.

use std::{net::SocketAddr, time::Duration};

use quorate_tests::World;
use serde_json::json;
use tokio::time::timeout;

use super::{
    LONG, PATIENCE, client,
    mock::{Mock, error},
};

/// Forwards to `peer`, but has no quorum for the first `count` requests for `route`.
fn stalling(peer: SocketAddr, route: &'static str, mut count: usize) -> SocketAddr {
    let mock = Mock::start(move |request| {
        if count > 0 && request.path.contains(route) {
            count -= 1;
            return error(503, "no_quorum");
        }
        request.forward(&request.path, peer)
    });
    mock.http
}

#[tokio::test]
#[ignore = "slow"]
async fn a_wait_without_a_limit_survives_an_outage_at_each_step() {
    let world = World::new();
    let peer = world.alone();
    // The attempts are 100 ms apart, so the outage is longer than a call.
    let stalled = |route| client([stalling(peer.http, route, 14)], Duration::from_secs(1));
    let direct = client([peer.http], PATIENCE);
    for route in ["/available", "/v1/clients", "/claim"] {
        let name = &route.replace('/', "");
        direct.queue(name).push(&1).await.unwrap();
        let queue = stalled(route).queue::<u8>(name);
        let claim = timeout(PATIENCE, queue.claim(Duration::from_secs(10))).await;
        assert_eq!(claim.unwrap().unwrap().value().unwrap(), 1);
    }
    let lock = timeout(PATIENCE, stalled("/v1/leases").lock("l", LONG)).await;
    assert!(!lock.unwrap().unwrap().is_lost());

    let http = format!("--http={}", stalling(peer.http, "/v1/leases", 2));
    let script = ["--", "sh", "-c", "exit 9"];
    let words = [&["lock", "other", "--ttl=10m", &http][..], &script].concat();
    world.run(&words).code(9);
}

#[test]
#[ignore = "slow"]
fn the_command_watch_waits_for_retry_after() {
    let mock = Mock::start(|_| {
        let body = json!({"error": "busy", "message": "wait", "hint": "wait", "retry_after": 30});
        Some((503, body))
    });
    let address = mock.http.to_string();
    let watched = World::new().run(&["watch", "--http", &address, "--timeout-ms", "2000"]);
    assert!(watched.success().is_err());
    assert_eq!(mock.lines(), ["GET /v1/watch"]);
}

#[tokio::test]
async fn a_write_leaves_outdated_peers_that_a_survey_prefers() {
    let world = World::new();
    let peer = world.alone();
    let http = peer.http;
    let old = [(); 2].map(|()| {
        Mock::start(move |request| match request.key {
            Some(_) => error(503, "outdated_peer"),
            None => request.forward(&request.path, http),
        })
    });
    let new = Mock::start(move |request| {
        let (status, mut body) = request.forward(&request.path, http)?;
        if request.is("GET", "/v1/status") {
            body["behind"] = json!("it catches up");
        }
        Some((status, body))
    });
    let client = client([old[0].http, old[1].http, new.http], PATIENCE);
    assert_eq!(client.counter("n").add(1).await.unwrap(), 1);
    let mut declined = old.iter().flat_map(Mock::seen);
    assert!(declined.any(|request| request.key.is_some()));
}
