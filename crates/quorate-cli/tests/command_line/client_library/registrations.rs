//! The nonces and the registrations of the library's and the command's writes.

use quorate_client::ErrorKind;
use quorate_tests::{World, eventually};
use serde_json::json;
use tokio::task::spawn_blocking;

use super::{
    PATIENCE, client,
    mock::{Mock, Reply, error},
};

/// Starts a group of a machine version. Its first registrations and writes get `failures`, each at
/// the next request for its route. Version 1 stands for a peer that has applied nothing.
fn group(version: u32, mut failures: Vec<(&'static str, Reply)>) -> Mock {
    let mut clients = 0;
    Mock::start(move |request| {
        let is_due = |it: &(&str, _)| request.path.split('?').next() == Some(it.0);
        if failures.first().is_some_and(is_due) {
            return failures.remove(0).1;
        }
        clients += u32::from(request.is("POST", "/v1/clients"));
        let body = json!({
            "version": version, "client": format!("g/{clients}"),
            "cursor": format!("{}/1/1", "0".repeat(32)), "existed": false, "deleted": 0,
            "applied": version - 1, "peer": "p", "genesis": "g", "leader": "l",
            "swapped": true, "succeeded": true, "results": [], "result": 1,
        });
        Some((200, body))
    })
}

const KEY: &str = "/v1/kv/k";
const REGISTER: &str = "POST /v1/clients";

#[tokio::test]
async fn each_write_has_its_own_nonce_and_a_client_releases_its_registration() {
    let mock = group(4, vec![(KEY, None)]);
    let client = client([mock.http], PATIENCE);
    client.kv().put("k", "v").await.unwrap();
    client.kv().put("k", "v").await.unwrap();
    client.close().await;
    client.kv().put("k", "v").await.unwrap();
    drop(client);

    let nonces = Vec::from_iter(mock.seen().into_iter().filter_map(|it| it.nonce));
    assert!(
        nonces[0] == nonces[1] && nonces[1] != nonces[2],
        "{nonces:?}"
    );
    assert!(nonces.iter().all(|it| it.len() == 32));
    let all = move || Some(mock.lines()).filter(|it| it.len() == 8);
    let lines = spawn_blocking(move || eventually("the second release", all));
    let expected = [
        REGISTER,
        "PUT /v1/kv/k g/1/1/1",
        "PUT /v1/kv/k g/1/1/1",
        "PUT /v1/kv/k g/1/2/2",
        "DELETE /v1/clients/g/1",
        REGISTER,
        "PUT /v1/kv/k g/2/1/1",
        "DELETE /v1/clients/g/2",
    ];
    assert_eq!(lines.await.unwrap(), expected);
}

#[tokio::test]
async fn a_used_key_is_replaced_unless_an_attempt_is_in_doubt() {
    let used = || (KEY, error(409, "name_in_use"));
    let mock = group(4, vec![used(), (KEY, None), used()]);
    let client = client([mock.http], PATIENCE);
    let failed = client.kv().put("k", "v").await.unwrap_err();
    assert_eq!(failed.kind(), ErrorKind::OutcomeUnknown, "{failed}");
    client.close().await;
    let (first, second) = ("PUT /v1/kv/k g/1/1/1", "PUT /v1/kv/k g/2/1/1");
    assert_eq!(mock.lines(), [REGISTER, first, REGISTER, second, second]);
}

#[test]
fn a_plain_command_has_a_key_if_the_group_can_release_it_and_has_room() {
    let world = World::new();
    let (keyed, plain) = ("PUT /v1/kv/k g/1/1/1", "PUT /v1/kv/k");
    let release = "DELETE /v1/clients/g/1";
    let (busy, lost) = (error(429, "busy"), (KEY, None));
    let twice = vec![REGISTER, keyed, keyed, release];
    let timed_out = ("/v1/clients", error(504, "timeout"));
    for (version, failures, code, expected) in [
        (3, vec![], 0, vec![plain]),
        (3, vec![lost.clone()], 1, vec![plain]),
        (4, vec![lost.clone()], 0, twice.clone()),
        (1, vec![lost.clone()], 0, twice.clone()),
        (
            4,
            vec![lost, (KEY, Some((404, json!("a proxy"))))],
            5,
            twice,
        ),
        (4, vec![timed_out], 4, vec![REGISTER, "GET /v1/status"]),
        (
            4,
            vec![("/v1/clients", busy.clone())],
            0,
            vec![REGISTER, plain],
        ),
        (
            4,
            vec![(KEY, busy)],
            0,
            vec![REGISTER, keyed, release, plain],
        ),
        (
            4,
            vec![(KEY, error(503, "no_quorum"))],
            4,
            vec![REGISTER, keyed, release],
        ),
        (
            4,
            vec![(KEY, error(410, "answer_dropped"))],
            5,
            vec![REGISTER, keyed, release],
        ),
    ] {
        let mock = group(version, failures);
        let http = format!("--http={}", mock.http);
        world
            .run(&["put", "k", "v", &http, "--timeout-ms=60s"])
            .code(code);
        // The command waits only briefly for the reply to its release.
        let all = || Some(mock.lines()).filter(|it| it.len() > expected.len());
        assert_eq!(eventually("the last request", all)[1..], expected);
    }
}

#[test]
fn a_command_repeats_a_write_on_another_peer() {
    let mocks = [0, 1].map(|_| group(4, vec![(KEY, None)]));
    let http = format!("--http={},{}", mocks[0].http, mocks[1].http);
    let put = ["put", "k", "v", &http, "--timeout-ms=60s"];
    World::new().run(&put).code(0);
    // Each peer loses its first write, so a command that stays would never ask the other.
    for mock in mocks {
        assert!(mock.seen().iter().any(|it| it.is("PUT", KEY)));
    }
}

#[test]
fn an_unknown_outcome_does_not_say_that_nothing_was_changed() {
    let refusal =
        json!({"error": "unauthorized", "message": "no: nothing was changed", "hint": ""});
    let mock = group(4, vec![(KEY, None), (KEY, Some((401, refusal)))]);
    let http = format!("--http={}", mock.http);
    let ran = World::new().run(&["put", "k", "v", &http, "--timeout-ms=60s"]);
    assert!(!ran.code(5).err.contains("nothing was changed"));
}

#[test]
fn every_writing_command_has_a_key_and_releases_it() {
    let (world, release) = (World::new(), "DELETE /v1/clients/g/1");
    for command in [
        "delete k",
        "delete --all",
        "cas k 1 2",
        "txn",
        "counter add c",
    ] {
        let mock = group(4, vec![]);
        let command = format!("{command} --http={} --timeout-ms=60s", mock.http);
        world.run(&Vec::from_iter(command.split(' '))).code(0);
        let all = || Some(mock.lines()).filter(|it| it.iter().any(|line| line == release));
        let lines = eventually("the release", all);
        let [.., write, last] = &lines[..] else {
            panic!("{lines:?}");
        };
        assert!(write.ends_with("g/1/1/1") && last == release, "{lines:?}");
    }
}
