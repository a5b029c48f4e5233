//! Each rule for two versions, in the situation that needs it.

use quorate::{KeyRange, Read, WriteError, health::ProblemKind, prelude::*};
use quorate_client::{
    offline::Offline,
    sign_in::request_token,
    unstable::{
        call::ApiRequest,
        endpoint::{CallError, Endpoint},
    },
};
use quorate_testkit::{Fault, Host, Result, check};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Fleet, REMINDED, TASKS, fill, one, two};
use crate::common::{ADMIN, client, secs, until};

fn scenario<F: Future<Output = Result> + 'static>(steps: fn(Host, Fleet) -> F) {
    check(0..1, move |sim| {
        let fleet = Fleet::start(sim);
        sim.finish_within(secs(4_000));
        sim.client("operator", move |host| {
            let fleet = fleet.clone();
            async move {
                fill(&client(&host, ADMIN)).await;
                steps(host, fleet).await
            }
        });
    });
}

/// Sends one request to one peer, and returns the status and the body.
async fn send(peer: usize, request: &str, token: &str, body: Value) -> (u16, Value) {
    let (method, path) = request.split_once(' ').unwrap();
    let mut endpoint = Endpoint::parse(&format!("http://peer-{peer}:80")).unwrap();
    endpoint.token = Some(token.to_owned());
    let mut request = ApiRequest::get(path, secs(5));
    request.method = method.parse().unwrap();
    if !body.is_null() {
        request.body = body.to_string().into();
    }
    let answer = match endpoint.exchange(request).await {
        Ok(answer) => answer,
        Err(CallError::Status(answer)) => *answer,
        Err(error) => panic!("{error:?}"),
    };
    (answer.status.as_u16(), answer.json().unwrap())
}

async fn edit(peer: usize, arguments: Value) -> (u16, Value) {
    let body = json!({"arguments": arguments});
    send(peer, "POST /v1/procedures/edit", ADMIN, body).await
}

async fn due(fleet: &Fleet, id: u64) -> Option<u64> {
    let read = async move |group: Group| {
        let task = group.collection(two::BOARD).get(&id, Read::Linearizable);
        task.await.unwrap()?.due
    };
    fleet.on(1, read).await.unwrap()
}

/// An old program cannot move or update task 0, but can copy it.
async fn transact_as_old(old: Group) {
    let board = old.collection(one::BOARD);
    let moved = old.transact(|tx| {
        let task = tx.write(board.remove(0))?.unwrap();
        tx.write(old.map("archive").insert(0_u64, task))
    });
    let paged = old.transact(|tx| {
        for (id, task) in tx.view(&board)?.page(&KeyRange::all(), 1)?.items {
            tx.defer((board.remove(id), old.map("archive").insert(id, task)));
        }
        Ok(())
    });
    for error in [
        moved.await.err(),
        paged.await.err(),
        board.update(0, |task| task).await.err(),
    ] {
        let error = error.unwrap();
        assert!(matches!(
            error,
            TransactError::Write(WriteError::Outdated { .. })
        ));
    }
    let copied = old.transact(|tx| {
        let task = tx.view(&board)?.get(&0)?.unwrap();
        tx.write(board.insert(TASKS, task))
    });
    copied.await.unwrap();
}

#[test]
fn an_old_peer_declines_what_it_does_not_understand_until_the_rollback() {
    scenario(|host, fleet| async move {
        fleet.deploy(&host, 0, 2).await;
        let (status, body) = edit(1, json!({"id": 0, "due": 7})).await;
        assert_eq!((status, &body["error"]), (503, &json!("no_such_procedure")));
        assert_eq!(edit(0, json!({"id": 0, "due": 7})).await.0, 200);
        assert_eq!(due(&fleet, 0).await, Some(7));

        let (status, body) = edit(1, json!({"id": 0})).await;
        assert!(
            status == 503 && body["message"].to_string().contains("due"),
            "{body}"
        );
        assert_eq!(edit(1, json!({"id": 1})).await.0, 200);
        fleet.on(1, transact_as_old).await.unwrap();

        let route = "/v1/collections/map/tasks";
        let (_, read) = send(1, &format!("GET {route}/get?key=0"), ADMIN, Value::Null).await;
        assert_eq!(read["result"]["value"]["due"], 7);
        let insert = format!("POST {route}/insert");
        for value in [json!({"edits": 9}), json!({"edits": 9, "due": 7})] {
            let (status, body) = send(1, &insert, ADMIN, json!({"key": 0, "value": value})).await;
            assert_eq!((status, &body["error"]), (503, &json!("outdated_peer")));
        }
        let client = client(&host, ADMIN);
        client
            .call_procedure::<()>("edit", json!({"id": 0}))
            .await?;
        assert_eq!(due(&fleet, 0).await, Some(7));
        assert_eq!(fleet.problem(ProblemKind::DroppedField).await, None);

        // A peer that restarts while the newer one does has never heard of that version.
        host.inject(Fault::crash("peer-0"), secs(8));
        fleet.deploy(&host, 1, 1).await;
        assert_eq!(edit(1, json!({"id": 0})).await.0, 503);
        until(async || fleet.visits(0).await).await;

        fleet.deploy(&host, 0, 1).await;
        assert_eq!(edit(1, json!({"id": 0, "due": 7})).await.0, 400);
        assert_eq!(edit(1, json!({"id": 0})).await.0, 200);
        let problem = fleet.problem(ProblemKind::DroppedField).await.unwrap();
        assert!(problem.contains("\"tasks\"") && problem.contains("\"due\""));

        // The problem outlasts a restart, and ends with a version that has the field.
        sleep(secs(5)).await;
        fleet.deploy(&host, 1, 1).await;
        assert_eq!(
            fleet.await_problem(ProblemKind::DroppedField).await,
            problem
        );
        fleet.deploy(&host, 1, 2).await;
        sleep(secs(5)).await;
        assert_eq!(fleet.problem(ProblemKind::DroppedField).await, None);
        Ok(())
    });
}

#[test]
fn an_old_peer_returns_a_removed_value_with_its_unknown_fields() {
    scenario(|host, fleet| async move {
        fleet.deploy(&host, 0, 2).await;
        let (route, whole) = (
            "POST /v1/collections/list/drafts",
            json!({"edits": 1, "due": 7}),
        );
        let push = json!({"value": whole});
        assert_eq!(send(0, &format!("{route}/push"), ADMIN, push).await.0, 200);
        let (_, popped) = send(1, &format!("{route}/pop"), ADMIN, json!({})).await;
        assert_eq!(popped["result"]["value"], whole, "{popped}");
        Ok(())
    });
}

#[test]
fn members_report_their_versions_and_an_old_peer_takes_no_grant() {
    scenario(|host, fleet| async move {
        fleet.deploy(&host, 0, 2).await;
        let (_, listed) = send(1, "GET /v1/members", ADMIN, Value::Null).await;
        let members = listed["members"].as_array().unwrap().iter();
        let mut versions = Vec::from_iter(members.map(|it| it["application_version"].as_str()));
        versions.sort_unstable();
        assert_eq!(versions, [Some("1"), Some("1"), Some("2")]);

        let token = request_token("http://peer-0:80", "ann").await?;
        assert_eq!(send(1, "PUT /v1/session", &token, Value::Null).await.0, 503);
        client(&host, &token)
            .call_procedure::<Value>("due", 0)
            .await?;
        Ok(())
    });
}

#[test]
fn a_group_that_stays_mixed_for_an_hour_says_so() {
    scenario(|host, fleet| async move {
        fleet.deploy(&host, 0, 2).await;
        sleep(secs(3_500)).await;
        assert_eq!(fleet.problem(ProblemKind::MixedVersions).await, None);
        fleet.await_problem(ProblemKind::MixedVersions).await;
        fleet.deploy(&host, 0, 1).await;
        fleet.await_end_of(ProblemKind::MixedVersions).await;
        Ok(())
    });
}

#[test]
fn a_migration_waits_for_all_members_and_then_keeps_an_old_program_from_serving() {
    scenario(|host, fleet| async move {
        fleet.deploy(&host, 0, 2).await;
        fleet.deploy(&host, 1, 2).await;
        // An absent member may return with its old version.
        host.inject(Fault::crash("peer-2"), secs(8));
        sleep(secs(12)).await;
        let waiting = fleet.problem(ProblemKind::PendingMigration).await.unwrap();
        assert!(waiting.contains("which runs version \"1\""), "{waiting}");
        assert_eq!(fleet.visits(0).await, Some(Vec::new()));

        fleet.deploy(&host, 2, 2).await;
        fleet.await_end_of(ProblemKind::PendingMigration).await;
        assert_eq!(fleet.visits(0).await, Some(vec![1; TASKS as usize]));
        let (_, overview) = send(0, "GET /v1/procedures", ADMIN, Value::Null).await;
        let row = &overview["migrations"][0];
        assert_eq!((&row["done"], &row["batches"]), (&json!(true), &json!(3)));

        for index in 0..3 {
            fleet.deploy(&host, index, 1).await;
        }
        fleet.await_problem(ProblemKind::UnknownMigration).await;
        assert_eq!(edit(0, json!({"id": 0})).await.0, 503);
        for request in ["GET /readyz", "GET /v1/collections/map/tasks/get?key=0"] {
            assert_eq!(send(0, request, ADMIN, Value::Null).await.0, 503);
        }
        fleet.0.borrow_mut()[0].accepts_migrations = true;
        fleet.deploy(&host, 0, 1).await;
        assert_eq!(edit(0, json!({"id": 0})).await.0, 200);
        Ok(())
    });
}

#[test]
fn the_timers_of_a_renamed_queue_are_reported_and_keep_their_times_when_they_move() {
    scenario(|host, fleet| async move {
        let count = async |group: Group| group.collection(REMINDED).get(Read::Linearizable).await;
        let reminded = async || fleet.on(0, count).await.unwrap();
        let now = host.wall_time();
        let push = async move |group: Group| {
            let queue = group.collection(one::REMINDERS);
            queue.push(0).await.unwrap();
            for seconds in [15, 70] {
                queue.push_after(1, secs(seconds)).await.unwrap();
                queue.push_at(2, now + secs(seconds)).await.unwrap();
            }
        };
        fleet.on(0, push).await.unwrap();
        for index in 0..3 {
            fleet.deploy(&host, index, 2).await;
        }
        let problem = fleet.await_problem(ProblemKind::UnhandledJobs).await;
        assert!(problem.contains("\"reminders\""), "{problem}");
        let request = "POST /v1/jobs/move?queue=reminders&to=alerts";
        assert_eq!(send(0, request, ADMIN, Value::Null).await.1["count"], 4);
        fleet.await_end_of(ProblemKind::UnhandledJobs).await;
        sleep(secs(10)).await;
        assert_eq!(reminded().await?, 3);
        until(async || reminded().await.ok().filter(|count| *count == 5)).await;
        assert!(host.elapsed() > secs(70));
        Ok(())
    });
}

#[test]
fn an_operator_refuses_the_calls_that_block_an_outbox() {
    scenario(|host, fleet| async move {
        let offline = Offline::open(&client(&host, ADMIN), host.dir()).await?;
        let outbox = offline.outbox();
        let unknown = outbox.push_call("", "due", 0).await?;
        let later = outbox.push_call("", "edit", json!({"id": 0})).await?;
        fleet.await_problem(ProblemKind::BlockedCall).await;
        let request = "POST /v1/jobs/refuse?procedure=due";
        assert_eq!(send(0, request, ADMIN, Value::Null).await.0, 200);
        outbox.wait(later).await?;
        outbox.call_result::<()>(later)?;
        let refusal = outbox
            .call_result::<Value>(unknown)
            .unwrap_err()
            .to_string();
        assert!(refusal.contains("no member offers"), "{refusal}");
        fleet.await_end_of(ProblemKind::BlockedCall).await;

        // The next deployment ends the refusal, so a call outlasts the absence of the newer peer.
        fleet.deploy(&host, 0, 2).await;
        sleep(secs(5)).await;
        host.inject(Fault::crash("peer-0"), secs(60));
        let waiting = outbox.push_call("", "due", 0).await?;
        fleet.await_problem(ProblemKind::BlockedCall).await;
        outbox.wait(waiting).await?;
        assert_eq!(outbox.call_result::<Option<u64>>(waiting)?, None);
        Ok(())
    });
}

#[test]
fn an_old_peer_leaves_undecodable_values_and_jobs_to_the_newer_one() {
    scenario(|host, fleet| async move {
        let leader = host.leader().unwrap();
        let newer = usize::from(leader == "peer-0");
        fleet.deploy(&host, newer, 2).await;
        let store = async |group: Group| {
            let (board, chores) = (group.map("tasks"), group.queue("chores"));
            board
                .insert(0_u64, Cbor(json!("a new variant")))
                .await
                .unwrap();
            for _ in 0..5 {
                chores.push_after((1_u64, 2_u64), secs(1)).await.unwrap();
            }
        };
        fleet.on(newer, store).await.unwrap();
        let body = json!({"key": 0, "value": {"edits": 1}});
        let (status, _) = send(2, "POST /v1/collections/map/tasks/insert", ADMIN, body).await;
        assert_eq!(status, 503);
        sleep(secs(10)).await;
        let count = async |group: Group| group.collection(REMINDED).get(Read::Linearizable).await;
        assert_eq!(fleet.on(newer, count).await.unwrap()?, 5);
        Ok(())
    });
}
