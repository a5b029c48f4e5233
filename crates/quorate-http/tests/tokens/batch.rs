//! `POST /v1/batch`: each operation is served as a request of its own would be.

use bytes::BytesMut;
use quorate::testing::Cluster;
use quorate_api::batch;
use quorate_http::Server;
use serde_json::json;

use crate::{
    audit::lines,
    peer::{ADMIN, Client, Peer, alone, read, text, write},
};

const BATCH: &str = "POST /v1/batch";
const ADD: &str = "POST /v1/collections/counter/c/add";

fn operation(line: &str, headers: &str, body: &str) -> String {
    format!("{line} {}\n{headers}\n{body}\n", body.len())
}

/// Returns the statuses and the bodies, in the order of the operations.
async fn run(client: &Client, operations: &[String]) -> (Vec<u16>, Vec<String>) {
    let reply = client.ask(BATCH, &operations.concat()).await;
    assert_eq!(reply.status, 200, "{}", reply.text);
    let mut input = BytesMut::from(&*reply.text);
    let mut responses = vec![None; operations.len()];
    while let Some(message) = batch::take(&mut input).unwrap() {
        let [index, status] =
            (message.start).map(|word| str::from_utf8(&word).unwrap().parse::<u16>().unwrap());
        let body = String::from_utf8(message.body.into()).unwrap();
        assert_eq!(responses[usize::from(index)].replace((status, body)), None);
    }
    responses.into_iter().map(Option::unwrap).unzip()
}

#[tokio::test]
async fn each_operation_has_its_own_rights_outcome_and_audit_line() {
    let cluster = Cluster::memory(1).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit");
    let peer = Peer::serve(&cluster, 0, Server::builder().token(ADMIN).audit_log(&path)).await;
    let ci = peer
        .token("ci", vec![read("kv", "a"), write("kv", "a")])
        .await;
    let operations = [
        operation("PUT /v1/kv/a1", "", "one\n\n"),
        operation("PUT /v1/kv/b", "", "two"),
        operation("GET /v1/kv/a2", "", ""),
        operation("DELETE /v1/kv/a3", "If-Match: *\n", ""),
        operation("GET /v1/kv/c", "", ""),
    ];
    assert_eq!(run(&ci, &operations).await.0, [200, 403, 404, 412, 403]);
    let logged = lines(&path, 6).await.into_iter();
    let logged = Vec::from_iter(logged.map(|line| {
        json!([
            line["principal"],
            line["action"],
            line["key"],
            line["result"]
        ])
    }));
    for expected in [
        json!(["ci", "batch", null, 200]),
        json!(["ci", "put", "a1", 200]),
        json!(["ci", "put", "b", 403]),
        json!(["ci", "get", "a2", 404]),
        json!(["ci", "delete", "a3", 412]),
        json!(["ci", "get", "c", 403]),
    ] {
        assert!(logged.contains(&expected), "{expected} in {logged:?}");
    }
    assert_eq!(ci.ask("GET /v1/kv/a1", "").await.text, "one\n\n");
    peer.revoke("ci").await;
    ci.ask(BATCH, &operations[0])
        .await
        .refused(401, "unauthorized");
}

#[tokio::test]
async fn each_write_counts_against_the_limit_of_its_token() {
    let cluster = Cluster::memory(1).await.unwrap();
    let peer = Peer::serve(
        &cluster,
        0,
        Server::builder().token(ADMIN).max_token_writes(1),
    )
    .await;
    let ci = peer.token("ci", vec![write("kv", "")]).await;
    let (statuses, _) = run(&ci, &vec![operation("PUT /v1/kv/a", "", ""); 5]).await;
    assert_eq!(statuses[0], 200);
    assert_eq!(statuses[2..], [429; 3]);
}

#[tokio::test]
async fn a_retry_applies_once_however_it_is_grouped() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let id = text(&admin.ok("POST /v1/clients", "").await["client"]);
    let body = r#"{"delta":1}"#;
    let add = |sequence: u64, nonce: &str| {
        let headers = format!("quorate-request: {id}/{sequence}/1\nquorate-nonce: {nonce}\n");
        operation(ADD, &headers, body)
    };
    let (_, first) = run(&admin, &[add(1, "a"), add(2, "b")]).await;
    let (_, second) = run(&admin, &[add(3, "c"), add(1, "a"), add(2, "other")]).await;
    assert_eq!(second[1], first[0]);
    assert!(second[2].contains("name_in_use"), "{second:?}");
    let headers = [
        ("quorate-request", &*format!("{id}/2/1")),
        ("quorate-nonce", "b"),
    ];
    assert_eq!(admin.send(ADD, &headers, body).await.text, first[1]);
    assert_eq!(
        admin.ok("GET /v1/collections/counter/c/get", "").await["result"],
        3
    );
}

#[tokio::test]
async fn a_slow_operation_delays_neither_the_response_nor_the_timeout_of_another() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let cursor = text(&admin.ok("PUT /v1/kv/a", "").await["cursor"]);
    let (term, _) = cursor.rsplit_once('/').unwrap();
    let slow = format!("GET /v1/kv/a?consistency=at_least:{term}/999999&timeout_ms=");
    let lines = [
        &format!("{slow}600000"),
        &format!("{slow}1"),
        "PUT /v1/kv/b",
    ];
    let body = lines.map(|line| operation(line, "", "")).concat();
    let mut reply = admin.open(BATCH, &[], &body).await;
    reply.read_until("2 200 ").await;
    reply.read_until("1 504 ").await;
}

#[tokio::test]
async fn waits_streams_and_large_values_need_requests_of_their_own() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let large = "x".repeat(100_000);
    admin.ok("PUT /v1/kv/large", &large).await;
    admin.ok("PUT /v1/kv/medium", &large[..5_000]).await;
    admin
        .ok(
            "POST /v1/collections/list/l/push",
            &json!({ "value": large }).to_string(),
        )
        .await;
    let lines = [
        "GET /v1/kv/medium",
        "POST /v1/collections/list/l/pop",
        "GET /v1/kv/large",
        BATCH,
        "GET /v1/watch",
        "GET /v1/collections/map/m/watch",
        "POST /v1/collections/queue/q/claim",
        "POST /v1/procedures/p",
        "POST /v1/leave",
    ];
    let (statuses, bodies) = run(&admin, &lines.map(|line| operation(line, "", ""))).await;
    assert!(bodies[0] == large[..5_000] && bodies[1].contains(&large));
    assert_eq!(statuses[2..], [421; 7]);
}

#[tokio::test]
async fn nothing_of_a_malformed_batch_runs() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let put = operation("PUT /v1/kv/a", "", "");
    for (rest, cause) in [
        ("GET /v1/kv/a\n\n\n", "first line"),
        ("PUT /v1/kv/a 18446744073709551615\n\n\n", "incomplete"),
        ("PUT /v1/kv/a 1\n\nab\n", "no line feed"),
        ("HEAD /v1/kv/a 0\n\n\n", "method"),
        ("GET http://localhost/v1/kv/a 0\n\n\n", "target"),
        ("GET /v1/kv/a 0\nauthorization: x\n\n\n", "its header"),
        (&put.repeat(256), "more than 256"),
    ] {
        let reply = admin.ask(BATCH, &format!("{put}{rest}")).await;
        assert!(
            reply.status == 400 && reply.text.contains(cause),
            "{reply:?}"
        );
    }
    admin
        .ask(BATCH, &put.repeat(8_000))
        .await
        .refused(413, "too_large");
    assert_eq!(admin.ask("GET /v1/kv/a", "").await.status, 404);
}

#[tokio::test]
async fn a_read_among_others_sees_the_write_before_it() {
    let cluster = Cluster::memory(3).await.unwrap();
    let serve = |index| Peer::serve(&cluster, index, Server::builder().token(ADMIN));
    let peers = [serve(0).await, serve(1).await];
    let clients = peers.each_ref().map(|peer| peer.client(Some(ADMIN)));
    let write_and_read = async |key: usize| {
        let (writer, reader) = (&clients[key % 2], &clients[1 - key % 2]);
        let get = format!("GET /v1/kv/{key}");
        // The driver copies only the small values.
        for size in [1, 5_000, 2, 2_000, 3, 4, 5, 6] {
            let value = "x".repeat(size);
            writer.ok(&format!("PUT /v1/kv/{key}"), &value).await;
            let batch = [operation(&get, "", "")];
            let (alone, (_, batched)) = tokio::join!(reader.ask(&get, ""), run(reader, &batch));
            assert_eq!([&alone.text, &batched[0]], [&value; 2]);
        }
    };
    futures::future::join_all((0..16).map(write_and_read)).await;
}
