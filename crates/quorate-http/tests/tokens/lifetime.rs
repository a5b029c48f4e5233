//! When tokens begin and cease to admit, and what becomes of open requests.

use std::{fs, time::Duration};

use quorate::testing::Cluster;
use quorate_http::Server;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::peer::{ADMIN, Peer, alone, eventually, lock, read, text, write};

#[tokio::test]
async fn revocation_ends_watches_and_long_polls() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let grants = vec![read("kv", ""), read("q", ""), write("q", ""), lock("")];
    let client = peer.token("ci", grants).await;
    let held = text(&admin.ok("POST /v1/leases?ttl=1h", "").await["lease"]);
    admin
        .ok(&format!("POST /v1/locks/l?lease={held}"), "")
        .await;
    let lease = text(&client.ok("POST /v1/leases?ttl=1h", "").await["lease"]);
    let mut keys = client.ask("GET /v1/watch", "").await;
    let mut jobs = client.ask("GET /v1/collections/queue/q/watch", "").await;
    let acquire = format!("POST /v1/locks/l?lease={lease}&wait=600s");
    let (claim, poll, future, acquire, ()) = tokio::join!(
        client.ask(
            "POST /v1/collections/queue/q/claim",
            r#"{"ttl":"1h","wait":"600s"}"#
        ),
        client.ask("GET /v1/locks/free?version=none&wait=600s", ""),
        client.ask(
            "GET /v1/kv/k?consistency=at_least:9,9999&timeout_ms=600000",
            ""
        ),
        client.ask(&acquire, ""),
        async {
            let is_queued = async || admin.ok("GET /v1/locks/l", "").await["waiting"] == 1;
            eventually(async || is_queued().await.then_some(())).await;
            peer.revoke("ci").await;
        },
    );
    for reply in [claim, poll, future] {
        assert!(reply.refused(401, "unauthorized").contains("revoked"));
    }
    // The lease has joined the queue, which an error would deny.
    assert_eq!(acquire.json()["acquired"], false);
    admin.ok("PUT /v1/kv/later", "").await;
    for watch in [&mut keys, &mut jobs] {
        let events = watch.finish().await;
        assert!(
            events.contains("event: end\ndata: {\"error\":\"unauthorized\""),
            "{events}"
        );
        assert!(!events.contains("later"), "{events}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn expiry_ends_a_watch_an_export_and_a_slow_write() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    // The export must not fit into the buffers of the sockets.
    for key in 0..24 {
        admin
            .ok(&format!("PUT /v1/kv/{key}"), &"x".repeat(1_000_000))
            .await;
    }
    let (access, grants) = (
        peer.handles.group.access(),
        [read("kv", ""), write("kv", "")],
    );
    // A slow machine may need a longer life to open the requests.
    for seconds in [2, 8, 32] {
        let (name, ttl) = (format!("t{seconds}"), Duration::from_secs(seconds));
        let token = access.create_token(&name, grants.to_vec(), Some(ttl)).await;
        let token = token.unwrap().text;
        let client = peer.client(Some(&token));
        let mut put = TcpStream::connect(peer.address).await.unwrap();
        let head = "PUT /v1/kv/slow HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1\r\n";
        let head = format!("{head}authorization: Bearer {token}\r\n\r\n");
        put.write_all(head.as_bytes()).await.unwrap();
        let mut export = client.open("GET /v1/export", &[], "").await;
        let mut watch = client.ask("GET /v1/watch", "").await;
        if watch.status != 200 {
            continue;
        }
        assert!(
            watch
                .finish()
                .await
                .contains("the bearer token has expired")
        );
        export.finish().await;
        assert!(export.is_broken);
        put.write_all(b"x").await.unwrap();
        let mut status = [0; 12];
        put.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 401");
        assert_eq!(admin.ask("GET /v1/kv/slow", "").await.status, 404);
        return;
    }
    panic!("every token expired before its first use");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_peer_without_a_leader_refuses_stored_tokens_but_not_the_administrator() {
    let mut cluster = Cluster::memory(3).await.unwrap();
    let one = Peer::serve(&cluster, 0, Server::builder().token(ADMIN)).await;
    let other = Peer::serve(&cluster, 1, Server::builder().token(ADMIN)).await;
    cluster.caught_up(1).await.unwrap();
    let token = one.token("ci", vec![write("kv", "")]).await.token;
    let client = other.client(token.as_deref());
    client.ok("PUT /v1/kv/k", "1").await;

    cluster.partition(&[&[0, 2], &[1]]);
    client
        .until("GET /v1/status", 503)
        .await
        .refused(503, "out_of_contact");
    other.client(Some(ADMIN)).ok("GET /v1/status", "").await;
    cluster.heal();
    client.until("GET /v1/status", 200).await;
}

#[tokio::test]
async fn the_first_token_ends_anonymous_access_and_leaves_the_local_token() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::builder(1).memory().data_dirs(directory.path());
    let cluster = cluster.start().await.unwrap();
    let peer = Peer::serve(&cluster, 0, Server::builder()).await;
    let anonymous = peer.client(None);
    anonymous.ok("PUT /v1/kv/k", "1").await;
    assert!(anonymous.ask("GET /ui", "").await.text.contains("\"open\""));
    let mut watch = anonymous.ask("GET /v1/watch", "").await;

    let body = r#"{"name":"ci","grants":[{"right":"lock"}]}"#;
    anonymous.ok("POST /v1/access/tokens", body).await;
    assert!(watch.finish().await.contains("this group requires one"));
    let refused = anonymous.ask("GET /v1/status", "").await;
    refused.refused(401, "unauthorized");
    assert_eq!(refused.headers["www-authenticate"], "Bearer");
    let probe = anonymous.ask("GET /healthz", "").await;
    assert_eq!(
        (probe.status, probe.headers.get("quorate-cursor")),
        (200, None)
    );
    assert!(
        anonymous
            .ask("GET /ui", "")
            .await
            .text
            .contains("\"token\"")
    );

    let path = directory.path().join("0/admin-token");
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
    let token = fs::read_to_string(path).unwrap();
    let local = peer.client(Some(token.trim()));
    assert_eq!(local.ok("GET /v1/access/self", "").await["admin"], true);
    let foreign = local
        .send("GET /v1/status", &[("host", "shop.example")], "")
        .await;
    foreign.refused(403, "forbidden");
    let second = Peer::serve(&cluster, 0, Server::builder()).await;
    second.client(Some(token.trim())).ok("GET /v1/kv", "").await;
}

#[tokio::test]
async fn a_joiner_serves_no_anonymous_request_that_it_would_refuse_later() {
    let mut cluster = Cluster::memory(1).await.unwrap();
    let first = Peer::serve(&cluster, 0, Server::builder().token(ADMIN)).await;
    first.token("ci", vec![lock("")]).await;
    cluster.partition(&[&[0], &[1]]);
    cluster.add().await.unwrap();
    let joiner = Peer::serve(&cluster, 1, Server::builder()).await;
    let anonymous = joiner.client(None);
    let grant = r#"{"name":"mine","grants":[{"right":"admin"}]}"#;
    let (put, create, ()) = tokio::join!(
        anonymous.ask("PUT /v1/kv/k?timeout_ms=80000", "1"),
        anonymous.ask("POST /v1/access/tokens?timeout_ms=80000", grant),
        async {
            anonymous.ok("GET /v1/status", "").await;
            let brief = anonymous.ask("PUT /v1/kv/k?timeout_ms=50", "1").await;
            brief.refused(503, "no_quorum");
            cluster.heal();
        },
    );
    put.refused(401, "unauthorized");
    create.refused(401, "unauthorized");
}

#[tokio::test]
async fn wrong_tokens_are_rate_limited_and_valid_ones_are_not() {
    let (_cluster, peer) = alone().await;
    let valid = peer.token("ci", vec![read("kv", "")]).await;
    let revoked = peer.token("old", vec![read("kv", "")]).await;
    peer.revoke("old").await;
    revoked
        .ask("GET /v1/kv", "")
        .await
        .refused(401, "unauthorized");
    for wrong in [peer.client(Some("wrong")), revoked] {
        let limited = wrong.until("GET /v1/kv", 429).await;
        limited.refused(429, "too_many_attempts");
        assert_eq!(limited.headers["retry-after"], "1");
    }
    valid.ok("GET /v1/kv", "").await;
    peer.client(Some(ADMIN)).ok("GET /v1/kv", "").await;
    assert_eq!(peer.client(None).ask("GET /healthz", "").await.status, 200);
}
