//! What the log decides about a request: its idempotency key, its token, and that token's share.

use std::time::Duration;

use quorate::{IdempotencyKey, List, Named, Queue, Read, WriteError, testing::Cluster};
use quorate_http::Server;
use serde_json::json;

use crate::peer::{ADMIN, Client, Peer, alone, eventually, lock, read, text, write};

/// Waits for the machine version that has guards.
async fn upgraded(peer: &Peer) {
    eventually(async || (peer.handles.group.status().version >= 4).then_some(())).await;
}

async fn register(client: &Client) -> String {
    text(&client.ok("POST /v1/clients", "").await["client"])
}

/// The lines are `request | body | the body of another request`.
const WRITES: &str = r#"
PUT /v1/kv/a | 1 | 2
POST /v1/kv/b/cas | {"expect":null,"value":""} | {"expect":"","value":null}
POST /v1/txn | {"then":[{"op":"delete","key":"a"}]} | {"then":[{"op":"delete","key":"b"}]}
POST /v1/collections/counter/c/add | {"delta":1} | {"delta":2}
POST /v1/collections/queue/q/claim | {"ttl":"9s"} | {"ttl":"8s"}
POST /v1/collections/transaction | {"then":[{ADD:1}]} | {"then":[{ADD:2}]}
POST /v1/collections/import | {"format":"json",KEY:"a"} | {"format":"json",KEY:"b"}
POST /v1/locks/l?lease=LEASE | 1 | 2
"#;

#[tokio::test]
async fn only_the_same_request_gets_the_response_under_a_used_key() {
    let (_cluster, peer) = alone().await;
    upgraded(&peer).await;
    let admin = peer.client(Some(ADMIN));
    let id = register(&admin).await;
    let lease = text(&admin.ok("POST /v1/leases?ttl=1h", "").await["lease"]);
    let writes = (WRITES.replace("LEASE", &lease))
        .replace("ADD", r#""kind":"counter","name":"c","op":"add","delta""#)
        .replace("KEY", r#""kind":"set","name":"s","op":"insert","key""#);
    for (sequence, row) in (1..).zip(writes.trim().lines()) {
        let [line, body, other] = Vec::from_iter(row.split(" | "))[..] else {
            panic!("{row}");
        };
        let key = format!("{id}/{sequence}");
        let send = async |line: &str, nonce, body| {
            let headers = [("quorate-request", &key[..]), ("quorate-nonce", nonce)];
            admin.send(line, &headers, body).await
        };
        let first = send(line, "1", body).await;
        assert_eq!(first.status, 200, "{line}: {}", first.text);
        for (line, nonce, body) in [
            (line, "1", other),
            (line, "2", body),
            ("PUT /v1/kv/z", "1", ""),
        ] {
            send(line, nonce, body).await.refused(409, "name_in_use");
        }
        let separator = if line.contains('?') { '&' } else { '?' };
        let retry = send(&format!("{line}{separator}timeout_ms=59999"), "1", body).await;
        assert_eq!(retry.text, first.text, "{line}");
    }
    assert_eq!(admin.ask("GET /v1/kv/z", "").await.status, 404);
}

#[tokio::test]
async fn a_retry_at_a_peer_that_exposes_other_collections_misreads_no_value() {
    const JOBS: Named<Queue<String>> = Named::new("jobs");
    const LINES: Named<List<String>> = Named::new("lines");
    const MARKED: Named<List<quorate::Cbor<String>>> = Named::new("marked");
    let cluster = Cluster::memory(1).await.unwrap();
    let builder = || Server::builder().token(ADMIN);
    let exposing = builder().expose(JOBS).expose(LINES).expose(MARKED);
    let exposing = Peer::serve(&cluster, 0, exposing).await;
    let plain = Peer::serve(&cluster, 0, builder()).await;
    upgraded(&plain).await;
    let marked = plain.handles.group.collection(MARKED);
    marked.mark_json().await.unwrap();
    let (exposing, plain) = (exposing.client(Some(ADMIN)), plain.client(Some(ADMIN)));
    let id = register(&exposing).await;

    // The stored bytes of the string "1" are also the encoding of the JSON number -18.
    let stored = json!({ "value": null, "value_base64": "ATE=" });
    let as_json = json!({ "value": "1", "value_base64": null });
    let pop = ("pop", r#"{"end":"front"}"#);
    let cases = [
        ("queue/jobs", ("claim", r#"{"ttl":"1h"}"#), &stored),
        ("list/lines", pop, &stored),
        ("list/marked", pop, &as_json),
    ];
    for (sequence, (collection, (operation, body), expected)) in (1..).zip(cases) {
        let push = format!("POST /v1/collections/{collection}/push");
        exposing.ok(&push, r#"{"value":"1"}"#).await;
        let take = format!("POST /v1/collections/{collection}/{operation}");
        let key = format!("{id}/{sequence}");
        let headers = [("quorate-request", &key[..])];
        let first = exposing.send(&take, &headers, body).await.json();
        assert_eq!(first["result"]["value"], "1", "{first}");
        let retry = plain.send(&take, &headers, body).await.json();
        assert_eq!(retry["cursor"], first["cursor"], "{retry}");
        for field in ["value", "value_base64"] {
            assert_eq!(retry["result"][field], expected[field], "{retry}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_fingerprint_ties_a_key_to_one_write_of_the_library() {
    let cluster = Cluster::memory(3).await.unwrap();
    let counter = |n| cluster.peer(n).group.counter("c");
    counter(0).add(0).await.unwrap();
    cluster.converged().await.unwrap();
    let client = cluster.peer(0).group.client().await.unwrap().id();
    let key: IdempotencyKey = format!("{client}/1").parse().unwrap();
    let add = |n, request| counter(n).add(1).idempotency_key(key).fingerprint(request);
    let first = add(0, b"order 1").await.unwrap();
    assert_eq!(add(1, b"order 1").await.unwrap(), first);
    let other = add(2, b"order 2").await;
    assert!(
        matches!(other, Err(WriteError::KeyReused { .. })),
        "{other:?}"
    );
    assert_eq!(counter(1).add(1).idempotency_key(key).await.unwrap(), first);
    assert_eq!(counter(0).get(Read::Linearizable).await.unwrap(), 1);
}

#[tokio::test]
async fn a_follower_applies_no_write_of_a_token_that_the_leader_has_just_revoked() {
    let cluster = Cluster::memory(3).await.unwrap();
    let (leader, _) = cluster.leader().await.unwrap();
    let serve = |n| Peer::serve(&cluster, n % 3, Server::builder().token(ADMIN));
    let (leader, follower) = (serve(leader).await, serve(leader + 1).await);
    upgraded(&follower).await;
    let admin = leader.client(Some(ADMIN));
    for round in 0..20 {
        let token = leader.token("t", vec![write("kv", "")]).await.token;
        let client = follower.client(token.as_deref());
        client.until("PUT /v1/kv/before", 200).await;
        // The write races the revocation, and its index tells which was first.
        let line = format!("PUT /v1/kv/{round}?timeout_ms=60000");
        let revoke = async {
            leader.revoke("t").await;
            leader.handles.group.status().applied.index
        };
        let (revoked_by, racing) = tokio::join!(revoke, client.ask(&line, ""));
        let stored = admin.ask(&format!("GET /v1/kv/{round}"), "").await.status;
        assert_eq!(racing.status == 200, stored == 200, "{}", racing.text);
        if racing.status == 200 {
            let position: quorate::Position = text(&racing.json()["cursor"]).parse().unwrap();
            assert!(position.cursor.index <= revoked_by);
        }
        assert_ne!(client.ask("PUT /v1/kv/after", "").await.status, 200);
    }
    assert_eq!(admin.ask("GET /v1/kv/after", "").await.status, 404);
}

#[tokio::test]
async fn only_its_owner_releases_a_client_whose_keys_then_count_as_expired() {
    let (_cluster, peer) = alone().await;
    upgraded(&peer).await;
    let owner = peer.token("a", vec![write("kv", "")]).await;
    let other = peer.token("b", vec![write("kv", "")]).await;
    let id = register(&owner).await;
    let (release, key) = (format!("DELETE /v1/clients/{id}"), format!("{id}/1"));
    let put = async || (owner.send("PUT /v1/kv/k", &[("quorate-request", &key)], "")).await;
    other.ask(&release, "").await.refused(403, "not_owner");
    assert_eq!(put().await.status, 200);
    for _ in 0..2 {
        owner.ok(&release, "").await;
        put().await.refused(410, "client_expired");
    }
}

#[tokio::test]
async fn one_token_cannot_take_the_last_watch() {
    let cluster = Cluster::memory(1).await.unwrap();
    let peer = Peer::serve(&cluster, 0, Server::builder().token(ADMIN).max_watches(256)).await;
    let greedy = peer.token("a", vec![read("kv", "")]).await;
    let mut watches = Vec::new();
    for _ in 0..256 {
        watches.push(greedy.ask("GET /v1/watch", "").await);
    }
    assert!(watches.iter().all(|it| it.status == 200));
    greedy.ask("GET /v1/watch", "").await.refused(429, "busy");
    let other = peer.token("b", vec![read("kv", "")]).await;
    assert_eq!(other.ask("GET /v1/watch", "").await.status, 200);
}

#[tokio::test]
async fn one_request_ends_the_leases_of_revoked_tokens_and_no_others() {
    let (_cluster, peer) = alone().await;
    upgraded(&peer).await;
    let (admin, mut leases) = (peer.client(Some(ADMIN)), Vec::new());
    // The second token has the name of the first.
    for is_revoked in [true, false] {
        let client = peer.token("job", vec![lock("")]).await;
        leases.push(text(
            &client.ok("POST /v1/leases?ttl=1h", "").await["lease"],
        ));
        if is_revoked {
            peer.revoke("job").await;
        }
    }
    admin.ok(&format!("GET /v1/leases/{}", leases[0]), "").await;
    let ended = admin.ok("DELETE /v1/leases?orphaned=true", "").await;
    assert_eq!(ended, json!({ "leases": [leases[0][..16]], "more": false }));
    let left = admin.ok("GET /v1/leases", "").await;
    assert_eq!(left["leases"].as_array().unwrap().len(), 1);
    assert_eq!(left["leases"][0]["lease"], leases[1][..16]);
}

#[tokio::test(start_paused = true)]
async fn leases_stop_at_the_quota_and_its_reserve_and_can_still_be_renewed() {
    let net = quorate::Network::builder("quota").in_process(&quorate::MemoryNetwork::new());
    let net = net.build().await.unwrap();
    let group = net.group(quorate::GroupKey::named("g"));
    let group = group.bootstrap(quorate::Bootstrap::Alone);
    let group = group.max_state_bytes(1_000).open().await.unwrap();
    let (leases, mut granted) = (group.leases(), Vec::new());
    let refusal = loop {
        match leases.grant(Duration::from_secs(86_400)).await {
            Ok(done) => granted.push(done.outcome),
            Err(refusal) => break refusal,
        }
        assert!(granted.len() < 4_000);
    };
    assert!(
        matches!(refusal, WriteError::QuotaExceeded { .. }),
        "{refusal}"
    );
    assert!(granted.len() >= 1_024);
    leases.keep_alive(granted[0]).await.unwrap();
}
