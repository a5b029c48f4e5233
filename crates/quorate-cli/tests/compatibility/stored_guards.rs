//! Machine version 4: guarded commands in the log, and the owners of leases in a checkpoint.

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
fn stored_guards_and_owners_stay_in_effect() {
    let world = World::new();
    fixture::unpack(&fixture::path(".", "guards.tar.gz"), &world.home());
    read_back(&world.home());
}

/// This test is also the generator of the fixture.
#[test]
fn guards_written_by_this_build_are_remembered() {
    let (root, world) = (World::new(), World::new());
    let peer = start(&world, &root.home());
    let mut leases = Vec::new();
    for name in ["checkpoint", "log"] {
        let grants = json!([{"right": "write", "collection": "kv", "prefix": ""}]);
        let create = Request::post(
            "/v1/access/tokens",
            &json!({"name": name, "grants": grants}),
        );
        let token = send(&peer, ADMIN, create)["token"].clone();
        let send = |request| send(&peer, token.as_str().unwrap(), request);
        let lease = send(Request::new("POST", "/v1/leases?ttl=1h"))["lease"].clone();
        leases.push(lease.as_str().unwrap()[..16].to_owned());
        let client = send(Request::new("POST", "/v1/clients"))["client"].clone();
        let key = format!("{}/1/1", client.as_str().unwrap());
        send(Request::put(format!("/v1/kv/{name}"), name).header("Quorate-Request", &key));
        if name == "checkpoint" {
            let (http, file) = (peer.http.to_string(), world.secret("admin", ADMIN));
            let options = ["--http", &http, "--http-token-file", &file];
            let create = ["checkpoint", "create", "--timeout-ms=30s"];
            world.run(&[&create[..], &options].concat()).code(0);
        }
    }
    drop(peer);
    let expected = json!({ "leases": leases });
    fixture::record(&Program::this_build(), FIXTURE, &root.home(), &expected);
    read_back(&root.home());
}

fn read_back(root: &Path) {
    let (expected, world) = (fixture::expected(root), World::new());
    let peer = start(&world, root);
    for (nth, name) in ["checkpoint", "log"].into_iter().enumerate() {
        let read = bearing(ADMIN, Request::get(format!("/v1/kv/{name}")));
        assert_eq!(succeed(&peer, &read).body, name.as_bytes());
        let send = |path: &str| send(&peer, ADMIN, Request::delete(path));
        send(&format!("/v1/access/tokens/{name}"));
        let ended = send("/v1/leases?orphaned=true");
        assert_eq!(ended["leases"], json!([expected["leases"][nth]]));
    }
}

fn start(world: &World, root: &Path) -> Up {
    let directory = format!("--data-dir={}", root.join("member").display());
    let token = format!("--http-token-file={}", world.secret("admin", ADMIN));
    let peer = Program::this_build().up(world, &[&directory, &token, "--bootstrap=alone"]);
    succeed(&peer, &bearing(ADMIN, Request::get("/v1/kv?limit=1")));
    peer
}

fn bearing(token: &str, request: Request) -> Request {
    request.header("Authorization", &format!("Bearer {token}"))
}

fn send(peer: &Up, token: &str, request: Request) -> serde_json::Value {
    succeed(peer, &bearing(token, request)).json()
}
