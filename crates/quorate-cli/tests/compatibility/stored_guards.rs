//! Machine version 4: guarded commands in the log, and fingerprints and the owners of leases in a
//! checkpoint.

use std::path::Path;

use quorate_tests::{Request, Up, World};
use serde_json::json;

use crate::compatibility::{
    fixture,
    program::{Program, succeed},
};

const FIXTURE: &str = "guards";
const ADMIN: &str = "token-of-a-throwaway-test-group";

#[test]
#[ignore = "slow"]
fn stored_guards_and_owners_stay_in_effect() {
    for archive in fixture::archives(FIXTURE, "0.1.3") {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        read_back(&world.home());
    }
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn guards_written_by_this_command_are_remembered() {
    let (root, world, writer) = (World::new(), World::new(), Program::old());
    let peer = start(&writer, &world, &root.home());
    let mut callers = Vec::new();
    for name in ["checkpoint", "log"] {
        let grants = json!([{"right": "write", "collection": "kv", "prefix": ""}]);
        let create = Request::post(
            "/v1/access/tokens",
            &json!({"name": name, "grants": grants}),
        );
        let token = send(&peer, ADMIN, create)["token"].clone();
        let send = |request| send(&peer, token.as_str().unwrap(), request);
        let lease = send(Request::new("POST", "/v1/leases?ttl=1h"))["lease"].clone();
        let client = send(Request::new("POST", "/v1/clients"))["client"].clone();
        let key = format!("{}/1/1", client.as_str().unwrap());
        let answer = send(keyed_put(name, name, &key));
        callers.push(json!({
            "token": token,
            "lease": lease.as_str().unwrap()[..16],
            "key": key,
            "cursor": answer["cursor"],
        }));
        if name == "checkpoint" {
            let (http, file) = (peer.http.to_string(), world.secret("admin", ADMIN));
            let options = ["--http", &http, "--http-token-file", &file];
            let create = ["checkpoint", "create", "--timeout-ms=30s"];
            writer
                .run(&world, &[&create[..], &options].concat())
                .code(0);
        }
    }
    drop(peer);
    let expected = json!({ "callers": callers });
    fixture::record(&writer, FIXTURE, &root.home(), &expected);
    read_back(&root.home());
}

fn read_back(root: &Path) {
    let (expected, world) = (fixture::expected(root), World::new());
    let peer = start(&Program::this_build(), &world, root);
    assert!(send(&peer, ADMIN, Request::get("/v1/status"))["version"].as_u64() >= Some(4));
    for (nth, name) in ["checkpoint", "log"].into_iter().enumerate() {
        let caller = &expected["callers"][nth];
        let [token, key] = ["token", "key"].map(|field| caller[field].as_str().unwrap());
        let retried = send(&peer, token, keyed_put(name, name, key));
        assert_eq!(retried["cursor"], caller["cursor"]);
        let reuse = bearing(token, keyed_put(name, "another value", key));
        assert_eq!(reuse.send(peer.http).unwrap().error(409), "name_in_use");

        let read = bearing(ADMIN, Request::get(format!("/v1/kv/{name}")));
        assert_eq!(succeed(&peer, &read).body, name.as_bytes());
        let send = |path: &str| send(&peer, ADMIN, Request::delete(path));
        send(&format!("/v1/access/tokens/{name}"));
        let ended = send("/v1/leases?orphaned=true");
        assert_eq!(ended["leases"], json!([caller["lease"]]));
    }
}

fn keyed_put(name: &str, value: &str, key: &str) -> Request {
    Request::put(format!("/v1/kv/{name}"), value.to_owned()).header("Quorate-Request", key)
}

fn start(program: &Program, world: &World, root: &Path) -> Up {
    let directory = format!("--data-dir={}", root.join("member").display());
    let token = format!("--http-token-file={}", world.secret("admin", ADMIN));
    let peer = program.up(world, &[&directory, &token, "--bootstrap=alone"]);
    succeed(&peer, &bearing(ADMIN, Request::get("/v1/kv?limit=1")));
    peer
}

fn bearing(token: &str, request: Request) -> Request {
    request.header("Authorization", &format!("Bearer {token}"))
}

fn send(peer: &Up, token: &str, request: Request) -> serde_json::Value {
    succeed(peer, &bearing(token, request)).json()
}
