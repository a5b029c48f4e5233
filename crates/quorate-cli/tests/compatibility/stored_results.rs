//! Machine version 6: awaited and acknowledged results, in a checkpoint and in the log.

use std::path::Path;

use quorate_tests::{Request, Up, World, eventually};
use serde_json::{Value, json};

use crate::compatibility::{
    fixture,
    program::{Program, succeed},
};

const FIXTURE: &str = "results";

/// Two such results are more than the group keeps for a client that does not acknowledge.
const ITEM_BYTES: usize = 600_000;

#[test]
#[ignore = "slow"]
fn released_results_stay_until_they_are_acknowledged() {
    for archive in fixture::archives(FIXTURE, "0.1.5") {
        let stored = World::new();
        fixture::unpack(&archive, &stored.home());
        read_back(&stored.home());
    }
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn results_written_by_this_build_stay_until_they_are_acknowledged() {
    let written = World::new();
    let clients = write(&written.home());
    fixture::record(&Program::this_build(), FIXTURE, &written.home(), &clients);
    read_back(&written.home());
}

fn read_back(root: &Path) {
    let (world, clients) = (World::new(), fixture::expected(root));
    let peer = start(&world, root);
    for place in ["checkpoint", "log"] {
        let client = clients[place].as_str().unwrap();
        let awaited = succeed(&peer, &pop(client, 1)).json();
        assert!(awaited["result"]["value"] == "1".repeat(ITEM_BYTES));
        let acknowledged = pop(client, 2).send(peer.http).unwrap();
        assert_eq!(acknowledged.error(410), "answer_dropped");
    }
}

/// Returns the ids of the clients, by the place of their results.
fn write(root: &Path) -> Value {
    let mut clients = json!({});
    let world = World::new();
    let peer = start(&world, root);
    for place in ["checkpoint", "log"] {
        let post = |path: &str, body| succeed(&peer, &Request::post(path, &body)).json();
        let registered = post("/v1/clients", json!({"acknowledges": true}));
        let client = registered["client"].as_str().unwrap();
        for number in [1, 2] {
            let value = number.to_string().repeat(ITEM_BYTES);
            post("/v1/collections/list/work/push", json!({"value": value}));
            succeed(&peer, &pop(client, number));
        }
        post(
            &format!("/v1/clients/{client}"),
            json!({"last": 2, "open": [1]}),
        );
        clients[place] = client.into();
        if place == "checkpoint" {
            let http = format!("--http={}", peer.http);
            world
                .run(&["checkpoint", "create", "--timeout-ms=30s", &http])
                .code(0);
        }
    }
    clients
}

fn pop(client: &str, number: u64) -> Request {
    Request::post("/v1/collections/list/work/pop", &json!({}))
        .header("Quorate-Request", &format!("{client}/{number}/1"))
}

fn start(world: &World, root: &Path) -> Up {
    let directory = format!("--data-dir={}", root.join("member").display());
    let peer = Program::this_build().up(world, &[&directory, "--bootstrap=alone"]);
    eventually("machine version 6", || {
        (peer.status()["version"].as_u64() >= Some(6)).then_some(())
    });
    peer
}
