//! `POST /v1/outbox`: receipts, replays, stops and rights.

use quorate::{access::Grant, testing::Cluster};
use quorate_http::Server;
use serde_json::{Value, json};

use crate::{
    audit::lines,
    peer::{ADMIN, Client, Peer, Reply, alone, read, write},
};

/// Returns a batch whose chains are the numbers of the writes.
fn batch(history: &Value, acknowledged: usize, transactions: &[Value]) -> Value {
    let chain = |number: usize| format!("{number:032x}");
    let writes = (acknowledged + 1..).zip(transactions);
    let writes = writes.map(|(number, it)| json!({ "chain": chain(number), "transaction": it }));
    json!({
        "device": "ab".repeat(16), "history": history, "acknowledged": acknowledged,
        "chain": chain(acknowledged), "writes": Vec::from_iter(writes),
    })
}

async fn send(client: &Client, batch: &Value) -> Reply {
    let line = "POST /v1/outbox?timeout_ms=60000";
    client.ask(line, &batch.to_string()).await
}

async fn history(client: &Client) -> Value {
    send(client, &batch(&Value::Null, 0, &[])).await.json()["history"].clone()
}

/// Returns one field of every receipt.
#[track_caller]
fn column(reply: &Reply, field: &str) -> Value {
    assert_eq!(reply.status, 200, "{}", reply.text);
    let receipts = reply.json()["receipts"].as_array().unwrap().clone();
    receipts.iter().map(|it| it[field].clone()).collect()
}

fn add(delta: i64) -> Value {
    json!({ "kind": "counter", "name": "n", "op": "add", "delta": delta })
}

fn insert(key: &str) -> Value {
    json!({ "then": [{ "kind": "set", "name": "s", "op": "insert", "key": key }] })
}

#[tokio::test]
async fn a_replay_returns_the_stored_receipts_whatever_its_token_may_do() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let grants = vec![read("n", ""), write("n", ""), read("m", ""), write("m", "")];
    let phone = peer.token("phone", grants).await;
    let zero = json!({ "kind": "counter", "name": "n", "test": "equals", "value": 0 });
    let exchange = json!({ "then": [
        { "kind": "map", "name": "m", "op": "compare_exchange", "key": "k", "value": 1 },
    ]});
    let writes = [
        json!({ "then": [add(1)] }),
        json!({ "if": [zero], "then": [add(100)], "else": [add(10)] }),
        insert("forbidden"),
        json!({ "than": [] }),
        json!({ "then": [add(1), add(i64::MAX)] }),
        exchange.clone(),
        exchange,
    ];
    let batch = batch(&history(&phone).await, 0, &writes);
    let first = send(&phone, &batch).await;
    let (yes, no) = ("applied", "refused");
    assert_eq!(
        column(&first, "state"),
        json!([yes, no, no, no, no, yes, no])
    );
    let swapped = json!([{ "swapped": true, "current": { "value": 1 } }]);
    let results = json!([[1], [11], null, null, null, swapped, null]);
    assert_eq!(column(&first, "results"), results);
    assert!(first.text.contains("lacks the right"), "{}", first.text);
    assert_eq!(send(&phone, &batch).await.json(), first.json());

    peer.revoke("phone").await;
    send(&phone, &batch).await.refused(401, "unauthorized");
    let other = peer.token("other", vec![write("other", "")]).await;
    let replay = send(&other, &batch).await;
    assert_eq!(column(&replay, "results"), json!(vec![(); 7]));
    for reply in [replay, send(&admin, &batch).await] {
        for field in ["state", "cursor", "reason"] {
            assert_eq!(column(&reply, field), column(&first, field));
        }
    }
    let counter = admin.ok("GET /v1/collections/counter/n/get", "").await;
    assert_eq!(counter["result"], 11);
    let set = admin.ask("GET /v1/collections/set/s/size", "").await;
    set.refused(404, "unknown_collection");
}

#[tokio::test]
async fn a_lone_insert_that_has_lost_is_refused() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let book = json!({
        "kind": "map", "name": "m", "op": "insert_if_absent", "key": "17", "value": 1,
    });
    let set = json!({ "kind": "once", "name": "o", "op": "set", "value": 1 });
    let writes = [[&book], [&book], [&set], [&set]].map(|it| json!({ "then": it }));
    let writes = [&writes[..], &[json!({ "then": [add(1), book] })]].concat();
    let reply = send(&admin, &batch(&history(&admin).await, 0, &writes)).await;
    let (yes, no) = ("applied", "refused");
    assert_eq!(column(&reply, "state"), json!([yes, no, yes, no, yes]));
    let results = json!([[true], [false], [true], [false], [1, false]]);
    assert_eq!(column(&reply, "results"), results);
}

#[tokio::test]
async fn locks_leases_and_oversized_writes_are_refused_and_block_nothing() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let lease = admin.ok("POST /v1/leases?ttl=1h", "").await["lease"].clone();
    let put = |name: &str, argument: Value| {
        let mut put = json!({ "kind": "map", "name": "m", "op": "insert", "key": "k", "value": 1 });
        put[name] = argument;
        put
    };
    let large = put("value", "x".repeat(600_000).into());
    let writes = [
        json!({ "then": [put("lease", lease)] }),
        json!({ "else": [{ "kind": "queue", "name": "q", "op": "claim", "ttl": "1h" }] }),
        json!({ "if": [{ "kind": "lock", "name": "l", "test": "held", "token": "1" }] }),
        json!({ "then": [large, large] }),
        json!({ "then": [put("ttl", "1h".into())] }),
    ];
    let reply = send(&admin, &batch(&history(&admin).await, 0, &writes)).await;
    let (reasons, leases) = (column(&reply, "reason"), "cannot be queued");
    for (at, part) in [leases, leases, leases, "large"].into_iter().enumerate() {
        assert!(reasons[at].as_str().unwrap().contains(part), "{reasons}");
    }
    assert_eq!(column(&reply, "state")[4], "applied");
}

#[tokio::test]
async fn a_copy_another_history_and_a_malformed_batch_change_nothing() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let history = history(&admin).await;
    let first = batch(&history, 0, &[insert("a")]);
    assert_eq!(column(&send(&admin, &first).await, "state")[0], "applied");
    let mut copy = batch(&history, 0, &[insert("b")]);
    copy["writes"][0]["chain"] = "f".repeat(32).into();
    for stale in [copy, batch(&history, 0, &[]), batch(&history, 5, &[])] {
        send(&admin, &stale).await.refused(409, "outbox_diverged");
    }
    let next = batch(&history, 1, &[insert("c")]);
    let reader = peer.token("reader", vec![read("s", "")]).await;
    send(&reader, &next).await.refused(403, "missing_right");
    let check = send(&reader, &batch(&history, 1, &[])).await;
    assert_eq!(column(&check, "state"), json!([]));
    let many = batch(&history, 1, &vec![insert("c"); 513])["writes"].clone();
    for (field, value, status, error) in [
        ("history", "0".repeat(32).into(), 409, "other_history"),
        ("history", Value::Null, 400, "malformed"),
        ("device", "short".into(), 400, "malformed"),
        ("writes", many, 400, "malformed"),
    ] {
        let mut wrong = next.clone();
        wrong[field] = value;
        send(&admin, &wrong).await.refused(status, error);
    }
    let size = admin.ok("GET /v1/collections/set/s/size", "").await;
    assert_eq!(size["result"], 1);
}

#[tokio::test]
async fn the_audit_log_has_a_line_for_each_write() {
    let cluster = Cluster::memory(1).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit");
    let peer = Peer::serve(&cluster, 0, Server::builder().token(ADMIN).audit_log(&path)).await;
    let phone = peer.token("phone", vec![write("s", "a/")]).await;
    let writes = [insert("a/1"), insert("b/1")];
    let reply = send(&phone, &batch(&history(&phone).await, 0, &writes)).await;
    let line = |at: usize, key, result| {
        json!({
            "principal": "phone", "action": "send_outbox", "operation": "write", "collection": "s",
            "key": key, "result": result, "cursor": column(&reply, "cursor")[at],
        })
    };
    let expected = [line(0, "a/1", 200), line(1, "b/1", 403)];
    assert_eq!(lines(&path, 4).await[2..], expected);
}

#[tokio::test]
async fn the_write_limit_shortens_a_batch_and_spares_reads_and_administrators() {
    let cluster = Cluster::memory(1).await.unwrap();
    let builder = Server::builder().token(ADMIN).max_token_writes(3);
    let peer = Peer::serve(&cluster, 0, builder).await;
    let admin = peer.token("admin", vec![Grant::Admin]).await;
    let phone = peer.token("phone", vec![write("s", "")]).await;
    let batch = batch(&history(&admin).await, 0, &vec![insert("key"); 50]);
    let receipts = |reply: Reply| column(&reply, "state").as_array().unwrap().len();
    assert!((3..50).contains(&receipts(send(&phone, &batch).await)));
    let refused = phone.until("POST /v1/clients", 429).await;
    assert!(refused.refused(429, "busy").contains("3 writes a minute"));
    phone.ok("GET /v1/status", "").await;
    assert_eq!(receipts(send(&admin, &batch).await), 50);
}

#[tokio::test]
async fn the_write_limit_bounds_new_devices() {
    let cluster = Cluster::memory(1).await.unwrap();
    let builder = Server::builder().token(ADMIN).max_token_writes(100);
    let peer = Peer::serve(&cluster, 0, builder).await;
    let phone = peer.token("phone", vec![write("s", "")]).await;
    let history = history(&phone).await;
    let status = async |device: u8, acknowledged| {
        let mut batch = batch(&history, acknowledged, &[insert("key")]);
        batch["device"] = json!(format!("{device:032x}"));
        send(&phone, &batch).await.status
    };
    for device in 0..8 {
        assert_eq!(status(device, 0).await, 200);
    }
    assert_eq!(status(8, 0).await, 429);
    assert_eq!(status(8, 1).await, 409);
    assert_eq!(status(7, 0).await, 200);
    assert_eq!(status(7, 1).await, 200);
    let devices = peer.client(Some(ADMIN)).ok("GET /v1/devices", "").await;
    assert_eq!(devices["active"], 8);
}
