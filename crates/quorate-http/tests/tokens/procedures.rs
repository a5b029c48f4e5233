//! Procedures over HTTP: rights, retries, failures, and closures that block.

use std::sync::{Arc, Barrier};

use quorate::{
    Group, Map, Named, Read, TransactError, access::Grant, procedure::Procedure, testing::Cluster,
};
use quorate_http::Server;
use serde_json::json;
use tokio::sync::{RwLock, Semaphore};

use crate::{
    audit,
    peer::{ADMIN, Peer, alone, text},
};

const SEATS: Named<Map<u8, String>> = Named::new("seats");
const RESERVE: &str = "POST /v1/procedures/seat.reserve";

/// Writes the seat first, so that each kind of failure has something to discard.
fn offer(group: &Group) {
    group
        .procedures()
        .add(Procedure::new("seat.reserve"), |tx, call, seat: u8| {
            let owner = call.caller().unwrap_or("office").to_owned();
            if tx
                .write(tx.collection(SEATS).insert(seat, owner.clone()))?
                .is_some()
            {
                return Err(TransactError::abort("taken"));
            }
            match seat {
                101 => panic!("a secret"),
                102 => return Ok("x".repeat(16_000)),
                103 => tx.defer(tx.collection(SEATS).insert(0, "x".repeat(2 << 20))),
                104 => tx.defer(
                    tx.collection(Named::<quorate::Counter>::new("seats"))
                        .add(1),
                ),
                105 => _ = tx.view(&tx.collection(Named::<quorate::Counter>::new("seats")))?,
                _ => {}
            }
            Ok(owner)
        });
}

fn seat(number: u16) -> String {
    json!({"arguments": number}).to_string()
}

fn may_call(prefix: &str) -> Vec<Grant> {
    vec![Grant::Call {
        prefix: prefix.to_owned(),
    }]
}

#[tokio::test]
async fn a_call_has_its_callers_name_and_shows_in_the_audit_log_metrics_and_description() {
    let cluster = Cluster::memory(1).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit");
    let peer = Peer::serve(&cluster, 0, Server::builder().token(ADMIN).audit_log(&path)).await;
    offer(&peer.handles.group);
    let ada = peer.token("ada", may_call("seat.")).await;
    let done = ada.ok(RESERVE, &seat(1)).await;
    assert_eq!(done["result"], "ada");
    let expected = json!({
        "principal": "ada", "action": "call_procedure", "key": "seat.reserve", "result": 200,
        "cursor": done["cursor"],
    });
    assert_eq!(audit::lines(&path, 1).await, [expected]);
    ada.ask("POST /v1/procedures/other", "")
        .await
        .refused(403, "missing_right");
    ada.ask("POST /v1/procedures/seat.other", "")
        .await
        .refused(503, "no_such_procedure");
    assert_eq!(
        ada.ok("GET /v1/access/self", "").await["call"],
        json!(["seat."])
    );
    let description = ada.ok("GET /v1/openapi.json", "").await;
    assert!(description["paths"]["/v1/procedures/seat.reserve"]["post"].is_object());
    let metrics = peer.handles.net.metrics().openmetrics();
    assert!(metrics.contains(r#"kind="call",name="seat.reserve",outcome="applied"} 1"#));
}

#[tokio::test]
async fn a_retry_gets_the_first_result_or_refusal() {
    let (_cluster, peer) = alone().await;
    offer(&peer.handles.group);
    let admin = peer.client(Some(ADMIN));
    let client = text(&admin.ok("POST /v1/clients", "").await["client"]);
    let call = async |number: u8, body: &str| {
        let key = format!("{client}/{number}/1");
        admin
            .send(RESERVE, &[("quorate-request", &key)], body)
            .await
    };
    let first = call(1, &seat(1)).await.json();
    assert_eq!(first["result"], "office");
    assert_eq!(call(1, &seat(1)).await.json(), first);
    call(1, &seat(2)).await.refused(409, "name_in_use");
    assert_eq!(call(2, &seat(1)).await.refused(409, "refused"), "taken");
    let seats = peer.handles.group.collection(SEATS);
    seats.remove(1).await.unwrap();
    call(2, &seat(1)).await.refused(409, "refused");
    for number in 101..=104 {
        let message = admin
            .ask(RESERVE, &seat(number))
            .await
            .refused(422, "procedure_failed");
        assert!(!message.contains("secret"));
    }
    admin
        .ask(RESERVE, &seat(256))
        .await
        .refused(400, "invalid_arguments");
    assert_eq!(seats.len(Read::Linearizable).await, Ok(0));
}

#[tokio::test]
async fn an_outbox_goes_on_after_a_failure_and_waits_for_a_missing_procedure() {
    let (_cluster, peer) = alone().await;
    offer(&peer.handles.group);
    let ada = peer.token("ada", may_call("seat.")).await;
    let zeros = "0".repeat(32);
    let mut batch = json!({"device": zeros, "acknowledged": 0, "chain": zeros});
    batch["history"] = ada.ok("POST /v1/outbox", &batch.to_string()).await["history"].take();
    let calls = [
        ("seat.reserve", 101),
        ("other", 1),
        ("seat.reserve", 2),
        ("seat.later", 3),
    ];
    batch["writes"] = json!(calls.map(|(name, seat)| json!({
        "chain": format!("{seat:032}"), "call": {"procedure": name, "arguments": seat},
        "transaction": null,
    })));
    let first = ada.ok("POST /v1/outbox", &batch.to_string()).await;
    let receipts = first["receipts"].as_array().unwrap();
    let states = Vec::from_iter(receipts.iter().map(|receipt| text(&receipt["state"])));
    assert_eq!(states, ["refused", "refused", "applied"]);
    assert_eq!(receipts[2]["results"], json!(["ada"]));
    peer.handles
        .group
        .procedures()
        .add(Procedure::new("seat.later"), |_, _, seat: u8| Ok(seat));
    let second = ada.ok("POST /v1/outbox", &batch.to_string()).await;
    assert_eq!(second["receipts"].as_array().unwrap()[..3], receipts[..]);
    assert_eq!(second["receipts"][3]["results"], json!([3]));
}

/// All peers share this test's only thread.
#[tokio::test]
#[ignore = "slow"]
async fn a_closure_that_blocks_costs_only_its_call() {
    let cluster = Cluster::memory(3).await.unwrap();
    let peer = Peer::serve(&cluster, 0, Server::builder().token(ADMIN)).await;
    let group = &peer.handles.group;
    offer(group);
    let barrier = Arc::new(Barrier::new(2));
    let blocked = Arc::clone(&barrier);
    group
        .procedures()
        .add(Procedure::new("block"), move |_, _, ()| {
            Ok(blocked.wait().is_leader())
        });
    let admin = peer.client(Some(ADMIN));
    admin.ok(RESERVE, &seat(1)).await;
    let term = group.status().term;
    let timed_out = admin
        .ask("POST /v1/procedures/block?timeout_ms=6000", "")
        .await;
    let other = admin.ask(RESERVE, &seat(2)).await;
    barrier.wait();
    timed_out.refused(409, "procedure_timed_out");
    assert_eq!(other.status, 200);
    assert_eq!(group.status().term, term);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_peer_whose_closures_hang_sends_callers_away_and_names_the_call_of_an_outbox() {
    const HANG: Procedure<()> = Procedure::new("hang");
    let (_cluster, peer) = alone().await;
    let procedures = peer.handles.group.procedures();
    let gate = Arc::new(RwLock::new(()));
    let _closed = Arc::clone(&gate).write_owned().await;
    let hanging = Arc::new(Semaphore::new(0));
    let started = Arc::clone(&hanging);
    procedures.add(HANG, move |_, _, ()| {
        started.add_permits(1);
        drop(gate.blocking_read());
        Ok(())
    });
    let when = peer.handles.group.when();
    when.holds(|status| status.version >= 5 && status.is_caught_up())
        .await
        .unwrap();
    for _ in 0..16 {
        tokio::spawn(procedures.call(HANG, ()));
    }
    drop(hanging.acquire_many(16).await);
    let admin = peer.client(Some(ADMIN));
    admin
        .ask("POST /v1/procedures/hang", "")
        .await
        .refused(429, "busy");
    let zeros = "0".repeat(32);
    let mut batch = json!({"device": zeros, "acknowledged": 0, "chain": zeros});
    batch["history"] = admin.ok("POST /v1/outbox", &batch.to_string()).await["history"].take();
    batch["writes"] = json!([{"chain": zeros, "transaction": null, "call": {"procedure": "hang"}}]);
    let reply = admin.ask("POST /v1/outbox", &batch.to_string()).await;
    assert!(
        reply
            .refused(504, "unknown")
            .contains("the call of \"hang\"")
    );
}

#[tokio::test]
async fn a_failed_call_names_its_collection_or_its_size() {
    let (_cluster, peer) = alone().await;
    offer(&peer.handles.group);
    let admin = peer.client(Some(ADMIN));
    for (number, detail) in [(105, r#"collection "seats""#), (103, "bytes")] {
        let reply = admin.ask(RESERVE, &seat(number)).await;
        let message = reply.refused(422, "procedure_failed");
        assert!(message.contains(detail), "{message}");
    }
}

#[tokio::test]
async fn an_applied_call_keeps_its_result_without_the_code_and_after_a_withdrawal() {
    let cluster = Cluster::memory(2).await.unwrap();
    let new = Peer::serve(&cluster, 0, Server::builder()).await;
    let old = Peer::serve(&cluster, 1, Server::builder()).await;
    offer(&new.handles.group);
    let send = async |peer: &Peer, batch: &serde_json::Value| {
        peer.client(None)
            .ok("POST /v1/outbox", &batch.to_string())
            .await
    };
    let zeros = "0".repeat(32);
    let mut batch = json!({"device": zeros, "acknowledged": 0, "chain": zeros});
    batch["history"] = send(&new, &batch).await["history"].take();
    let withdrawn = json!([{"chain": "1".repeat(32), "transaction": null}]);
    batch["writes"] = withdrawn.clone();
    batch["writes"][0]["call"] = json!({"procedure": "seat.reserve", "arguments": 1});
    let first = send(&new, &batch).await;
    assert_eq!(first["receipts"][0]["results"], json!(["office"]));

    old.client(None).ok("GET /v1/collections", "").await;
    assert_eq!(send(&old, &batch).await, first);
    batch["writes"] = withdrawn;
    assert_eq!(send(&old, &batch).await, first);
}
