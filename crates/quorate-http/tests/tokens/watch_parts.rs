//! One stream for several collections.

use quorate::testing::Cluster;
use quorate_http::Server;
use serde_json::{Value, json};

use crate::peer::{ADMIN, Client, Peer, Reply, alone, read, text};

async fn watch(client: &Client, query: &str, parts: &[(&str, &str)]) -> Reply {
    let parts = parts
        .iter()
        .map(|(name, prefix)| json!({"kind": "map", "name": name, "prefix": prefix}));
    let body = json!({"parts": Vec::from_iter(parts)}).to_string();
    client
        .ask(&format!("POST /v1/collections/watch{query}"), &body)
        .await
}

/// Inserts `value` under each name and key in one transaction, and returns the cursor.
async fn insert(client: &Client, keys: &[(&str, &str)], value: &str) -> String {
    let steps = keys.iter().map(|(name, key)| {
        json!({"kind": "map", "name": name, "op": "insert", "key": key, "value": value})
    });
    let body = json!({"then": Vec::from_iter(steps)}).to_string();
    text(&client.ok("POST /v1/collections/transaction", &body).await["cursor"])
}

/// Reads up to `cursor`, and returns the parts and keys between each two ids that have any.
async fn entries(stream: &mut Reply, cursor: &str) -> Vec<String> {
    stream.read_until(&format!("{cursor}\"}}\n\n")).await;
    let mut entries = Vec::new();
    for entry in stream.text.split("id: ") {
        let mut words = Vec::new();
        for data in entry.lines().filter_map(|line| line.strip_prefix("data: ")) {
            let data: Value = serde_json::from_str(data).unwrap();
            words.extend(data.get("part").map(|part| format!("{part}:")));
            words.extend(data.get("key").or(data.get("type")).map(text));
        }
        if !words.is_empty() {
            entries.push(words.join(" "));
        }
    }
    entries
}

#[tokio::test]
async fn an_entry_arrives_whole_both_live_and_after_resuming() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let start = insert(&admin, &[("m", "a/0")], "").await;
    let parts = [("m", "a/"), ("later", ""), ("m", "a/2"), ("m", "b/")];
    let mut live = watch(&admin, "", &parts).await;
    let mut single = admin
        .ask("GET /v1/collections/map/m/watch?prefix=a/", "")
        .await;
    // Each of these values fills a chunk.
    let large = "x".repeat(100_000);
    let keys = [("later", "k"), ("m", "a/1"), ("m", "c/1"), ("m", "a/2")];
    let first = insert(&admin, &keys, &large).await;
    admin.ok("POST /v1/collections/map/m/clear", "").await;
    let last = insert(&admin, &[("m", "b/1")], "").await;
    let expected = [
        "0: a/1 a/2 1: k 2: a/2",
        "0: a/0 a/1 a/2 clear 2: a/2 clear 3: clear",
        "3: b/1",
    ];
    assert_eq!(entries(&mut live, &last).await, expected);
    single
        .read_until(&format!("id: {first}\nevent: change"))
        .await;

    let unwatched = insert(&admin, &[("m", "c/2")], "").await;
    let mut resumed = watch(&admin, &format!("?from={start}&until={unwatched}"), &parts).await;
    assert_eq!(entries(&mut resumed, &unwatched).await, expected);
}

#[tokio::test]
async fn each_part_needs_its_right_and_a_revocation_ends_the_stream() {
    let (_cluster, peer) = alone().await;
    let client = peer
        .token("reader", vec![read("m", "a/"), read("n", "")])
        .await;
    let refused = watch(&client, "", &[("n", ""), ("m", "b/")]).await;
    assert!(refused.refused(403, "missing_right").contains("parts[1]"));
    let mut stream = watch(&client, "", &[("n", ""), ("m", "a/")]).await;
    peer.revoke("reader").await;
    insert(&peer.client(Some(ADMIN)), &[("n", "secret")], "").await;
    let sent = stream.finish().await;
    assert!(
        sent.contains("unauthorized") && !sent.contains("secret"),
        "{sent}"
    );
}

#[tokio::test]
async fn parts_are_limited_and_count_against_the_watches() {
    let cluster = Cluster::memory(1).await.unwrap();
    let peer = Peer::serve(&cluster, 0, Server::builder().max_watches(8)).await;
    let client = peer.client(None);
    for count in [0, 65] {
        let refused = watch(&client, "", &vec![("m", ""); count]).await;
        assert!(
            refused.status == 400 && refused.text.contains("1 to 64"),
            "{}",
            refused.text
        );
    }
    let first = watch(&client, "", &[("m", ""); 64]).await;
    assert_eq!(first.status, 200);
    assert_eq!(watch(&client, "", &[("m", ""); 64]).await.status, 429);
    assert_eq!(watch(&client, "", &[("m", ""); 4]).await.status, 200);
}
