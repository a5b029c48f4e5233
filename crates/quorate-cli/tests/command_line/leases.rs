//! Keys with a TTL, and leases.

use quorate_tests::{Request, Up, World, eventually};
use serde_json::json;

#[test]
fn a_key_expires_and_watchers_see_an_expiry() {
    let world = World::new();
    let up = world.alone();
    world.run(&["put", "kept", "1", "--ttl", "1h"]).code(0);
    assert_eq!(
        world.run(&["get", "kept", "--json"]).json()["ttl_ms"],
        3_600_000
    );
    let start = world.run(&["put", "kept", "2", "--json"]).code(0).json();
    assert_eq!(
        world.run(&["get", "kept", "--json"]).json().get("ttl_ms"),
        None
    );

    let mut watch = Request::get("/v1/watch").open(up.http).unwrap();
    world.run(&["put", "brief", "v", "--ttl", "200ms"]).code(0);
    assert_eq!(watch.change().unwrap().kind, "put");
    let expiry = watch.change().unwrap();
    assert_eq!(expiry.kind, "delete");
    assert_eq!(
        expiry.data,
        Some(json!({"key": "brief", "value": null, "expired": true}))
    );
    world.run(&["get", "brief"]).code(3);
    world.run(&["delete", "kept"]).code(0);
    let from = start["cursor"].as_str().unwrap();
    let ran = world
        .run(&["watch", "--from", from, "--count", "3"])
        .code(0);
    assert_eq!(ran.out, "brief = v\nbrief expired\nkept removed\n");
}

#[test]
fn a_bad_ttl_or_lease_changes_nothing() {
    let world = World::new();
    let up = world.alone();
    world.run(&["put", "k", "old"]).code(0);
    world
        .run(&["put", "k", "new", "--ttl", "0s"])
        .fails(2, "cannot be zero", "30s");
    world
        .run(&["lease", "grant", "0"])
        .fails(2, "cannot be zero", "30s");
    for query in [
        "ttl=0",
        "ttl=",
        "ttl=-1s",
        "ttl=soon",
        "ttl=99years",
        "lease=7x",
        "ttl=1&lease=0123456789abcdef",
    ] {
        let refused = Request::put(format!("/v1/kv/k?{query}"), "new").send(up.http);
        assert_eq!(refused.unwrap().error(400), "malformed", "{query}");
    }
    let lease = world.run(&["lease", "grant", "1ms"]).code(0).out;
    eventually("the lease expires", || {
        let read = Request::get(format!("/v1/leases/{}", lease.trim())).send(up.http)?;
        (read.status == 404).then_some(())
    });
    for command in [
        &["put", "k", "new", "--lease", &lease][..],
        &["lease", "keep-alive", &lease],
        &["lease", "revoke", &lease],
    ] {
        world
            .run(command)
            .fails(3, "the lease has expired", "quorate lease grant");
    }
    assert_eq!(world.run(&["get", "k"]).out, "old");
}

#[test]
fn a_lease_owns_its_keys_until_it_is_revoked() {
    let world = World::new();
    let up = world.alone();
    let grant = || {
        world
            .run(&["lease", "grant", "1h"])
            .code(0)
            .out
            .trim()
            .to_owned()
    };
    let (lease, other) = (grant(), grant());
    world.run(&["put", "a", "1", "--lease", &lease]).code(0);
    world.run(&["put", "b", "1", "--lease", &other]).code(0);
    assert_eq!(world.run(&["get", "a", "--json"]).json()["lease"], lease);
    world
        .run(&["lease", "keep-alive", &lease, "--once"])
        .code(0);

    let page = |query: &str| {
        Request::get(format!("/v1/leases?limit=1{query}"))
            .send(up.http)
            .unwrap()
            .json()
    };
    let first = page("");
    let second = page(&format!("&start={}", first["next"].as_str().unwrap()));
    assert_eq!(
        first["leases"][0]["lease"],
        lease.clone().min(other.clone())
    );
    assert_eq!(
        (&second["leases"][0]["attached"], &second["next"]),
        (&json!(1), &json!(null))
    );

    world.run(&["lease", "revoke", &lease]).code(0);
    assert_eq!(world.run(&["list"]).out, "b\n");
    let listed = world.run(&["lease", "list"]).code(0).out;
    assert!(
        listed.contains(&other) && !listed.contains(&lease),
        "{listed}"
    );
}

#[test]
#[ignore = "slow"]
fn keep_alive_outlasts_the_ttl_and_ends_with_its_lease() {
    let world = World::new();
    let _up = world.alone();
    let lease = world.run(&["lease", "grant", "6s"]).code(0).out;
    let mut renewing = Up::spawn(world.command(&["lease", "keep-alive", &lease]));
    world.run(&["put", "alive", "1", "--lease", &lease]).code(0);
    world.run(&["put", "timer", "1", "--ttl", "8s"]).code(0);
    eventually("the timer expires", || {
        (world.run(&["get", "timer"]).code == Some(3)).then_some(())
    });
    world.run(&["get", "alive"]).code(0);
    world.run(&["lease", "revoke", &lease]).code(0);
    assert_eq!(renewing.wait_end().code(), Some(3));
}
