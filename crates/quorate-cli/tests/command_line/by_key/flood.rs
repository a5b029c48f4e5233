//! Connections without a token, in excess of every limit.

use futures::{
    StreamExt as _,
    stream::{self, FuturesUnordered},
};
use quorate::iroh::{
    Endpoint, EndpointAddr, EndpointId, TransportAddr,
    endpoint::{Connection, ConnectionError},
};
use quorate::presets;
use quorate_api::connection_string::ConnectionString;
use quorate_tests::{PATIENCE, World};
use serde_json::Value;
use tokio::time::timeout;

use super::{client, create, run};

/// The unauthenticated connections that a peer keeps.
const KEPT: usize = 256;

/// Repeats a dial that the limit on handshakes refuses.
async fn dial(endpoint: &Endpoint, member: &EndpointAddr) -> Connection {
    loop {
        if let Ok(connection) = endpoint.connect(member.clone(), quorate_http::ALPN).await {
            return connection;
        }
    }
}

/// Checks that the peer has ended a connection. If the packet with the cause is lost, QUIC follows
/// it with a reset.
fn assert_closed(reason: &ConnectionError, causes: &[&str]) {
    let has_cause = causes.iter().any(|it| reason.to_string().contains(it));
    assert!(
        has_cause || matches!(reason, ConnectionError::Reset),
        "{reason}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_flood_costs_neither_a_link_nor_a_client_with_a_token() {
    let world = World::new();
    let peers = world.group(2);
    let mut string = ConnectionString::parse(&create(&world, "--read= --write=")).unwrap();
    let links = || {
        let status = run(&world, &format!("status --json --http {}", peers[0].http));
        let link = |it: &Value| (it["link"].clone(), it["since"].clone());
        let status = status.code(0).json();
        Vec::from_iter(status["peers"].as_array().unwrap().iter().map(link))
    };
    let before = links();
    let [member, other] = [0, 1].map(|index| {
        let (key, addresses) = &string.members[index];
        let address = TransportAddr::Ip(addresses[0].parse().unwrap());
        EndpointAddr::from_parts(EndpointId::from_bytes(key).unwrap(), [address])
    });
    string.members.truncate(1);
    let endpoint = presets::bind(presets::Loopback::default(), &[9; 32]).await;
    let endpoint = endpoint.unwrap();

    let silent = dial(&endpoint, &other).await;
    let anonymous = dial(&endpoint, &member).await;
    for path in ["/v1/status", "/healthz", "/ui"] {
        let (mut send, mut recv) = anonymous.open_bi().await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
        send.write_all(request.as_bytes()).await.unwrap();
        let response = recv.read_to_end(4_096).await.unwrap();
        assert!(response.starts_with(b"HTTP/1.1 401"), "{path}");
    }

    let early = client(&string.encode());
    early.kv().put("k", "before").await.unwrap();
    let dials = stream::iter(0..KEPT + 16).map(|_| dial(&endpoint, &member));
    let (mut dials, mut flood) = (dials.buffer_unordered(16), vec![anonymous]);
    while let Some(connection) = timeout(PATIENCE, dials.next()).await.unwrap() {
        flood.push(connection);
        if flood.len() % 30 == 0 {
            early.kv().put("k", "during").await.unwrap();
        }
    }
    let late = client(&string.encode());
    late.kv().put("k", "after").await.unwrap();

    let closed: FuturesUnordered<_> = flood.iter().map(Connection::closed).collect();
    let excess = closed.take(flood.len() - KEPT).collect::<Vec<_>>();
    for reason in timeout(PATIENCE, excess).await.unwrap() {
        assert_closed(&reason, &["too many", "no valid token"]);
    }
    let reason = timeout(PATIENCE, silent.closed()).await.unwrap();
    assert_closed(&reason, &["no valid token"]);
    assert_eq!(links(), before);
    endpoint.close().await;
}
