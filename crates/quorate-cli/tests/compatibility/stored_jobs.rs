//! Timers for a date, and jobs that have failed, in a checkpoint and in the log.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use quorate::{TransactError, prelude::*};
use quorate_http::Server;
use quorate_tests::{PATIENCE, Request, World};
use serde_json::{Value, json};

use crate::compatibility::{fixture, program::Program};

const FIXTURE: &str = "jobs";
const PLACES: [&str; 2] = ["checkpoint", "log"];
const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);
const DATED: Named<Queue<String>> = Named::new("dated");
const MAIL: Named<Queue<String>> = Named::new("mail");
const FAILED_MAIL: Named<Queue<String>> = Named::new("mail.failed");
const DONE: Named<List<String>> = Named::new("done");
const ADMIN: &str = "token-of-a-throwaway-test-group";

/// The crashes, the failures, the last reported delivery, the token and the error of a job.
type Record = (u32, u32, u32, u64, String);
const DELIVERIES: Named<Map<(String, String, u64), Record>> = Named::new("quorate.deliveries");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn released_timers_keep_their_dates_and_failed_jobs_can_be_retried() {
    for archive in fixture::archives(FIXTURE, "0.1.5") {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        read_back(&world.home()).await;
    }
}

/// This test is also the generator of the fixture.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn jobs_written_by_this_library_continue() {
    let world = World::new();
    let expected = write(&world.home()).await;
    fixture::record(&Program::this_build(), FIXTURE, &world.home(), &expected);
    read_back(&world.home()).await;
}

async fn member(root: &Path) -> (Network, Group) {
    let net = Network::builder("fixture").without_rendezvous();
    let net = net.data_dir(root.join("member")).build().await.unwrap();
    let group = net.group(GroupKey::named("jobs"));
    let group = group.bootstrap(Bootstrap::Alone).ready().await.unwrap();
    (net, group)
}

/// Returns the timers that are not due.
async fn write(root: &Path) -> Value {
    let mut timers = Vec::new();
    for place in PLACES {
        // A worker lasts as long as its group is open, and would take the next job too early.
        let (net, group) = member(root).await;
        fail_for_good(&group, format!("mail in the {place}")).await;
        // No worker waits for this queue, so a timer stays although its date has passed.
        let dated = group.collection(DATED);
        let past = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
        let due = dated.push_at(format!("timer in the {place}"), past);
        due.await.unwrap();
        let early = dated.push_at("too early".to_owned(), SystemTime::now() + CENTURY);
        timers.push(early.await.unwrap().outcome);
        if place == "checkpoint" {
            group.checkpoint().timeout(PATIENCE).await.unwrap();
        }
        net.close().await;
    }
    json!({ "timers": timers })
}

/// Has a worker move a job to `mail.failed`. Twelve failures take 35 minutes, so this function
/// records the first eleven itself.
async fn fail_for_good(group: &Group, mail: String) {
    let (queue, failed) = (group.collection(MAIL), group.collection(FAILED_MAIL));
    let before = failed.len(Read::Linearizable).await.unwrap();
    let id = queue.push(mail).await.unwrap().outcome;
    let claim = queue.claim(PATIENCE).await.unwrap();
    let subject = ("job".to_owned(), MAIL.name().to_owned(), id);
    let record = (0, 11, claim.deliveries(), 0, String::new());
    let deliveries = group.collection(DELIVERIES);
    deliveries.insert(subject, record).await.unwrap();
    claim.nack().await.unwrap();
    group.procedures().on_job(MAIL, |_, _, mail| {
        Err(TransactError::abort(format!("cannot send the {mail}")))
    });
    until(async || failed.len(Read::Linearizable).await.unwrap() > before).await;
}

async fn read_back(root: &Path) {
    let (net, group) = member(root).await;
    for queue in [DATED, MAIL] {
        group.procedures().on_job(queue, |tx, _, job| {
            tx.defer(tx.collection(DONE).push_back(job));
            Ok(())
        });
    }
    let listener = Server::builder().token(ADMIN).bind().await.unwrap();
    let address = listener.local_addr();
    let _server = listener.serve(&net, &group);
    let ask = |request: Request| {
        let request = request.header("Authorization", &format!("Bearer {ADMIN}"));
        let response = request.send(address).unwrap();
        assert_eq!(response.status, 200, "{}", response.json());
        response.json().to_string()
    };
    let failed = ask(Request::get("/v1/jobs?queue=mail"));
    for place in PLACES {
        let error = format!("cannot send the mail in the {place}");
        assert!(failed.contains(&error), "{failed}");
    }
    ask(Request::new("POST", "/v1/jobs/retry?queue=mail&job=all"));

    let done = group.collection(DONE);
    until(async || done.len(Read::Linearizable).await.unwrap() >= 4).await;
    let view = done.view(Read::Linearizable).await.unwrap();
    let mut jobs = Vec::from_iter(view.iter().map(Result::unwrap));
    jobs.sort();
    let expected = ["mail", "timer"].map(|job| PLACES.map(|place| format!("{job} in the {place}")));
    assert_eq!(jobs, expected.concat());
    for timer in fixture::expected(root)["timers"].as_array().unwrap() {
        let timer = serde_json::from_value(timer.clone()).unwrap();
        assert!(group.collection(DATED).cancel(timer).await.unwrap().outcome);
    }
}

async fn until(holds: impl AsyncFn() -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    let waiting = async {
        while !holds().await {
            ticks.tick().await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap();
}
