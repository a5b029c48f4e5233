//! Procedures: calls in the log and in both kinds of outbox, the grant to call, timers and a
//! schedule.

use std::{path::Path, time::Duration};

use quorate::{access::Grant, prelude::*, procedure::Procedure};
use quorate_client::offline::Offline;
use quorate_http::Server;
use quorate_tests::{PATIENCE, World};
use serde_json::{Value, json};

use crate::compatibility::{fixture, program::Program};

const FIXTURE: &str = "procedures";
const SOON: Duration = Duration::from_secs(3);
const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
const TIMERS: Named<Queue<i64>> = Named::new("timers");
const FIRED: Named<Counter> = Named::new("fired");
const RUNS: Named<Counter> = Named::new("runs");
const SUM: Named<Counter> = Named::new("sum");
const ADD: Procedure<i64, i64> = Procedure::new("add");
/// The writer lacks this procedure, so its calls stay pending.
const LATER: Procedure<i64, i64> = Procedure::new("later");
const ADMIN: &str = "token-of-a-throwaway-test-group";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn released_calls_keep_their_results_and_pending_work_runs() {
    for archive in fixture::archives(FIXTURE, "0.1.4") {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        read_back(&world.home()).await;
    }
}

/// This test is also the generator of the fixture.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn procedures_written_by_this_library_continue() {
    let world = World::new();
    let expected = write(&world.home()).await;
    fixture::record(&Program::this_build(), FIXTURE, &world.home(), &expected);
    read_back(&world.home()).await;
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

async fn write(root: &Path) -> Value {
    let (net, group) = member(root, ADD).await;
    group
        .access()
        .create_token("ada", grants(), None)
        .await
        .unwrap();
    run_schedule(&group, YEAR, 0).await;
    let timers = group.collection(TIMERS);
    timers.push_after(100, YEAR).await.unwrap();
    timers.push_after(1, SOON).await.unwrap();
    group.checkpoint().timeout(PATIENCE).await.unwrap();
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
    timers.push_after(2, SOON).await.unwrap();
    let expected = json!({"last_run": last_run(&group).await});
    net.close().await;
    expected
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
    resume_background_work(root, &group).await;
}

/// Starts the schedule, and waits until it has run more than `runs` times.
async fn run_schedule(group: &Group, period: Duration, runs: i64) {
    group.procedures().every("count", period, |tx, _| {
        tx.defer(tx.collection(RUNS).add(1));
        Ok(())
    });
    wait_above(group, RUNS, runs).await;
}

async fn wait_above(group: &Group, counter: Named<Counter>, least: i64) -> i64 {
    let counter = group.collection(counter);
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    let waiting = async {
        loop {
            ticks.tick().await;
            let value = counter.get(Read::Linearizable).await.unwrap();
            if value > least {
                return value;
            }
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap()
}

async fn last_run(group: &Group) -> u64 {
    let last_runs = group.map::<String, u64>("quorate.schedules");
    last_runs
        .get("count", Read::Linearizable)
        .await
        .unwrap()
        .unwrap()
}

async fn resume_background_work(root: &Path, group: &Group) {
    assert_eq!(last_run(group).await, fixture::expected(root)["last_run"]);
    run_schedule(group, Duration::from_millis(100), 1).await;
    group.procedures().on_job(TIMERS, |tx, _, amount| {
        tx.defer(tx.collection(FIRED).add(amount));
        Ok(())
    });
    assert_eq!(
        wait_above(group, FIRED, 2).await,
        3,
        "only the short timers are due"
    );
}
