//! Changes whose caller is revoked meanwhile, new tokens at a lagging peer, and monitors.

use futures::future::join_all;
use quorate::{
    access::{AccessError, Grant, unstable::on_behalf_of},
    testing::Cluster,
};
use quorate_http::Server;
use serde_json::json;

use crate::peer::{ADMIN, Peer, alone, read, text};

/// Returns a leader and a follower of a group of three, and the sides that cut the follower off.
async fn leader_and_follower(cluster: &Cluster) -> (Peer, Peer, [Vec<usize>; 2]) {
    let (leader, _) = cluster.leader().await.unwrap();
    let [follower, third] = [1, 2].map(|it| (leader + it) % 3);
    cluster.caught_up(follower).await.unwrap();
    let serve = |number| Peer::serve(cluster, number, Server::builder().token(ADMIN));
    let sides = [vec![leader, third], vec![follower]];
    (serve(leader).await, serve(follower).await, sides)
}

#[tokio::test]
async fn an_edit_checks_its_caller_against_the_records_that_it_changes() {
    let cluster = Cluster::memory(1).await.unwrap();
    let access = cluster.peer(0).group.access();
    let anonymous = on_behalf_of(&access, None);
    let (first, second) = tokio::join!(
        biased;
        anonymous.create_token("first", vec![Grant::Admin], None),
        anonymous.create_token("second", vec![Grant::Admin], None),
    );
    assert_eq!(second.unwrap_err(), AccessError::Unauthorized);
    let caller = on_behalf_of(&access, Some(&first.unwrap().text));
    let (revoked, created, closed) = tokio::join!(
        biased;
        caller.revoke_token("first"),
        caller.create_token("third", vec![Grant::Admin], None),
        caller.close(),
    );
    assert_eq!(revoked, Ok(()));
    assert_eq!(created.unwrap_err(), AccessError::Unauthorized);
    assert_eq!(closed, Err(AccessError::Unauthorized));
    assert!(access.tokens().is_empty() && !access.status().closed);
}

#[tokio::test]
async fn requests_that_wait_for_a_quorum_do_not_act_after_a_revocation() {
    let mut cluster = Cluster::memory(3).await.unwrap();
    let (leader, follower, [majority, minority]) = leader_and_follower(&cluster).await;
    let token = leader.token("ops", vec![Grant::Admin]).await.token;
    let client = follower.client(token.as_deref());
    client.until("GET /v1/access/tokens", 200).await;
    cluster.partition(&[&majority, &minority]);
    leader.revoke("ops").await;
    let member = json!({ "member": follower.handles.net.peer().to_string() });
    let requests = [
        ("access/tokens", json!({ "name": "spare", "monitor": true })),
        ("access/invitations", json!({})),
        ("access/close", json!({})),
        ("members/demote", member.clone()),
        ("members/remove", member),
        ("transfer-leader", json!({ "to": null })),
        ("leave", json!({ "dissolve": false })),
    ];
    let replies = join_all(requests.iter().map(async |(path, body)| {
        let line = format!("POST /v1/{path}?timeout_ms=80000");
        client.ask(&line, &body.to_string()).await
    }));
    let (replies, ()) = tokio::join!(replies, async {
        let admin = follower.client(Some(ADMIN));
        admin.ask("GET /v1/kv/k?timeout_ms=300", "").await;
        cluster.heal();
    });
    for reply in replies {
        // A slow machine may have lost contact before the request arrived.
        assert!(matches!(reply.status, 401 | 503), "{}", reply.text);
    }
    let group = &leader.handles.group;
    group.access().sync().await.unwrap();
    let status = group.access().status();
    assert!(group.access().tokens().is_empty() && status.invitations.is_empty() && !status.closed);
    assert_eq!(group.status().configuration.voters.len(), 3);
}

#[tokio::test]
async fn a_new_token_is_accepted_from_an_address_that_is_rate_limited() {
    let mut cluster = Cluster::memory(3).await.unwrap();
    let (leader, follower, [majority, minority]) = leader_and_follower(&cluster).await;
    // The group's first change needs every member.
    follower.token("first", vec![Grant::Admin]).await;
    cluster.partition(&[&majority, &minority]);
    let token = leader.token("new", vec![read("kv", "")]).await.token;
    let (new, wrong) = (token.as_deref(), follower.client(Some("wrong")));
    while wrong.ask("GET /v1/kv", "").await.status != 429 {}
    let new = follower.client(new);
    let (reply, ()) = tokio::join!(new.ask("GET /v1/access/self", ""), async {
        let admin = follower.client(Some(ADMIN));
        admin.ask("GET /v1/kv/k?timeout_ms=100", "").await;
        cluster.heal();
    });
    // A slow machine may take too long to heal, which is no verdict on the token.
    assert!(matches!(reply.status, 200 | 503), "{}", reply.text);
    new.until("GET /v1/access/self", 200).await;
}

#[tokio::test]
async fn a_monitor_reads_metrics_and_status_and_nothing_else() {
    let (_cluster, peer) = alone().await;
    let admin = peer.client(Some(ADMIN));
    let body = r#"{"name":"prometheus","monitor":true}"#;
    let created = admin.ok("POST /v1/access/tokens", body).await;
    // The commands of earlier releases fail on an unknown kind of grant.
    assert_eq!(created["grants"], json!([]));
    assert_eq!(created["monitor"], true);
    let monitor = peer.client(Some(&text(&created["token"])));
    let api = admin.ok("GET /v1/openapi.json", "").await;
    let mut allowed = Vec::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            let line = format!("{} {}", method.to_uppercase(), path.replace(['{', '}'], ""));
            if monitor.ask(&line, "").await.status != 403 {
                allowed.push(line);
            }
        }
    }
    allowed.sort();
    let expected = "healthz metrics readyz v1/access/self v1/addresses v1/catch-up v1/members \
                    v1/openapi.json v1/status";
    let expected = expected.split(' ').map(|it| format!("GET /{it}"));
    assert_eq!(allowed, Vec::from_iter(expected));
    let reader = peer.token("reader", vec![read("kv", "")]).await;
    let refused = reader.ask("GET /metrics", "").await;
    assert!(refused.refused(403, "missing_right").ends_with("monitor"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_monitor_sees_an_outage_in_which_other_tokens_are_refused() {
    let mut cluster = Cluster::memory(3).await.unwrap();
    let (_leader, follower, [majority, minority]) = leader_and_follower(&cluster).await;
    let monitor = follower.token("monitor", vec![Grant::Monitor]).await;
    let wider = vec![Grant::Monitor, read("kv", "")];
    let wider = follower.token("wider", wider).await;
    wider.until("GET /metrics", 200).await;
    cluster.partition(&[&majority, &minority]);
    wider.until("GET /metrics", 503).await;
    assert_eq!(monitor.ask("GET /metrics", "").await.status, 200);
    monitor.ok("GET /v1/status", "").await;
}
