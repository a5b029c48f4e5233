//! Calls through a proxy that loses responses or rewrites paths.

use futures::future::try_join_all;
use quorate_client::collections::End;
use quorate_tests::{Request, World};

use super::{
    PATIENCE, client,
    mock::{Mock, error},
};

#[tokio::test]
#[ignore = "slow"]
async fn a_result_outlasts_more_later_results_than_the_group_has_room_for() {
    const ITEMS: usize = 16;
    let world = World::new();
    let peer = world.alone();
    let http = peer.http;
    let direct = client([http], PATIENCE).list::<String>("work");
    let items = Vec::from_iter((0..ITEMS).map(|nth| format!("{nth:02}").repeat(450_000)));
    for item in &items {
        direct.push(End::Back, item).await.unwrap();
    }
    // The first pop gets no response until all others have got theirs.
    let mut served = 0;
    let proxy = Mock::start(move |request| {
        if request.is("POST", "/v1/batch") {
            return error(404, "no_such_address");
        }
        let is_first = request
            .key
            .as_ref()
            .is_some_and(|key| key.ends_with("/1/1"));
        if is_first && (1..ITEMS).contains(&served) {
            return None;
        }
        let reply = request.forward(&request.path, http)?;
        served += usize::from(request.key.is_some() && reply.0 == 200);
        (!is_first || served > ITEMS).then_some(reply)
    });
    let list = client([proxy.http], PATIENCE * 5).list::<String>("work");
    let others = async {
        let mut popped = Vec::new();
        while !proxy.seen().iter().any(|request| request.key.is_some()) {
            tokio::task::yield_now().await;
        }
        for _ in 1..ITEMS {
            popped.extend(list.pop(End::Front).await.unwrap());
        }
        popped
    };
    let (first, others) = tokio::join!(list.pop(End::Front).into_future(), others);
    assert!(first.unwrap().into_iter().chain(others).eq(items));
}

#[tokio::test]
async fn keys_and_names_survive_a_proxy_that_normalizes_paths() {
    let world = World::new();
    let peer = world.alone();
    let http = peer.http;
    let proxy = Mock::start(move |request| {
        if request.path.contains("%00") {
            return error(400, "zero_byte");
        }
        let path = request.path.replace("%2F", "/").replace("%2E", ".");
        let path = path.replace("%23", "#").replace("%25", "%");
        request.forward(&path.replace("//", "/").replace("/./", "/"), http)
    });
    let (far, near) = (
        client([proxy.http], PATIENCE),
        client([http], PATIENCE).kv(),
    );
    let keys = [
        "/a", "a//b", "a/./b", "a\0", "~2F//", "..", "a/b", "k#z", "a%41",
    ];
    // Most of these writes share a batch.
    try_join_all(keys.map(|key| near.put(key, "x".repeat(200))))
        .await
        .unwrap();
    for key in keys {
        far.kv().put(key, key.repeat(5_000)).await.unwrap();
    }
    let listed = Request::get("/v1/kv").send(http).unwrap().json();
    assert_eq!(listed["items"].as_array().unwrap().len(), keys.len());
    for key in keys {
        assert!(
            is_stored(http, key, key.repeat(5_000).as_bytes()),
            "{key:?}"
        );
    }
    assert_eq!(far.counter("a/b").add(2).await.unwrap(), 2);
}

/// Reads a key by its usual path.
fn is_stored(peer: std::net::SocketAddr, key: &str, value: &[u8]) -> bool {
    let path = format!("/v1/kv/{}", quorate_client::unstable::call::segment(key));
    Request::get(path).send(peer).unwrap().body == value
}

#[tokio::test]
async fn a_peer_without_escaped_paths_gets_the_usual_ones() {
    let world = World::new();
    let peer = world.alone();
    let http = peer.http;
    let released = Mock::start(move |request| {
        if request.path.starts_with("/v1/escaped/") {
            return error(404, "no_such_address");
        }
        request.forward(&request.path, http)
    });
    let kv = client([released.http], PATIENCE).kv();
    for value in ["small".to_owned(), "large".repeat(5_000)] {
        kv.put("a//b", value.clone()).await.unwrap();
        assert!(is_stored(http, "a//b", value.as_bytes()));
    }
    assert!(
        released
            .seen()
            .iter()
            .any(|request| request.is("GET", "/v1/escaped/kv/"))
    );
}
