//! Machine version 5: calls in the log and in both kinds of outbox, and the grant to call.

use std::path::Path;

use quorate::{access::Grant, prelude::*, procedure::Procedure};
use quorate_client::offline::Offline;
use quorate_http::Server;
use quorate_tests::World;

use crate::compatibility::fixture;

const SUM: Named<Counter> = Named::new("sum");
const ADD: Procedure<i64, i64> = Procedure::new("add");
/// The writer lacks this procedure, so its calls stay pending.
const LATER: Procedure<i64, i64> = Procedure::new("later");
const ADMIN: &str = "token-of-a-throwaway-test-group";

/// This test is also the generator of the fixture.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_calls_keep_their_results_and_pending_ones_run() {
    let (written, stored) = (World::new(), World::new());
    write(&written.home()).await;
    fixture::unpack(
        &fixture::unreleased("machine-5.tar.gz", &written.home()),
        &stored.home(),
    );
    read_back(&stored.home()).await;
}

fn grants() -> Vec<Grant> {
    vec![Grant::Call {
        prefix: "a".to_owned(),
    }]
}

async fn member(root: &Path, procedure: Procedure<i64, i64>) -> (Network, Group) {
    let net = Network::builder("fixture").without_rendezvous();
    let net = net.data_dir(root.join("member")).build().await.unwrap();
    let group = net
        .group(GroupKey::named("calls"))
        .bootstrap(Bootstrap::Alone);
    let group = group.ready().await.unwrap();
    group.procedures().add(procedure, |tx, _, delta| {
        tx.write(tx.collection(SUM).add(delta))
    });
    (net, group)
}

async fn device(root: &Path, net: &Network, group: &Group) -> (Server, Offline) {
    let server = Server::builder()
        .token(ADMIN)
        .bind()
        .await
        .unwrap()
        .serve(net, group);
    let client = quorate_client::Client::builder()
        .addresses([server.url()])
        .token(ADMIN);
    let offline = Offline::open(&client.build().unwrap(), root.join("device")).await;
    (server, offline.unwrap())
}

async fn write(root: &Path) {
    let (net, group) = member(root, ADD).await;
    group
        .access()
        .create_token("ada", grants(), None)
        .await
        .unwrap();
    group.procedures().call(ADD, 1).await.unwrap();
    let outbox = group.outbox().await.unwrap();
    outbox
        .wait(outbox.push_call("done", ADD, 2).await.unwrap())
        .await
        .unwrap();
    outbox.push_call("pending", LATER, 4).await.unwrap();
    let (_server, offline) = device(root, &net, &group).await;
    offline
        .outbox()
        .push_call("pending", LATER.name(), 8)
        .await
        .unwrap();
    offline.close().await;
    net.close().await;
}

async fn read_back(root: &Path) {
    let (net, group) = member(root, LATER).await;
    let outbox = group.outbox().await.unwrap();
    let writes = outbox.writes();
    outbox.wait(writes[1].id).await.unwrap();
    assert_eq!(outbox.call_result(writes[0].id, ADD).unwrap(), 3);
    assert_eq!(outbox.call_result(writes[1].id, LATER).unwrap(), 7);
    assert_eq!(group.access().tokens()[0].grants, grants());
    let (_server, offline) = device(root, &net, &group).await;
    let outbox = offline.outbox();
    let decided = outbox.wait(outbox.writes()[0].id).await.unwrap();
    assert_eq!(outbox.results(decided.id).unwrap(), [15]);
    assert_eq!(outbox.call_result::<u128>(decided.id).unwrap(), 15);
}
