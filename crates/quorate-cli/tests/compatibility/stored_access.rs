//! A closed group with tokens and a revoked member: `DIR/access` and the replicated records.
//! The fixture also has an unused invitation and a connection string, which name the member.

use std::path::Path;

use chrono::Utc;
use quorate::access::Invitation;
use quorate_tests::{Request, Up, World, settles};
use serde_json::{Value, json};

use crate::compatibility::{
    fixture,
    program::{Program, succeed},
};

const FIXTURE: &str = "access";
/// The address of the member. No other test uses 127.0.48.0/24.
const ADDRESS: &str = "127.0.48.1:4801";
/// The longest TTL of an invitation.
const INVITATION_DAYS: i64 = 3650;

#[test]
#[ignore = "slow"]
fn released_tokens_revocations_invitations_and_connection_strings_stay_in_effect() {
    for archive in fixture::archives(FIXTURE, "0.1.2") {
        let (_address, world) = (fixture::reserve(ADDRESS), World::new());
        fixture::unpack(&archive, &world.home());
        read_back_and_write(&world.home());
    }
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn access_written_by_this_command_is_remembered() {
    let (_address, root, world) = (fixture::reserve(ADDRESS), World::new(), World::new());
    let (root, writer) = (root.home(), Program::old());
    let start = |name, options: &[&str]| start(&writer, &world, &root.join(name), options);
    let member = start("member", &["--bootstrap=alone", "--listen", ADDRESS]);
    let run = |words: &[&str]| run(&writer, &world, &member, words);
    run(&["put", "config/a", "1"]);
    run(&["access", "close"]);
    let invitation = run(&["invite"]);
    let options = ["--reader", "--invite", &invitation];
    let revoked = start("revoked", &options);
    revoked.wait_ready();
    let peer = revoked.status()["peer"].as_str().unwrap().to_owned();
    let token = |name| run(&["token", "create", name, "--read", "config/"]);
    let by_key = [
        "token",
        "create",
        "phone",
        "--read=config/",
        "--connection-string",
    ];
    let expected = json!({
        "valid": token("valid"),
        "revoked": token("revoked"),
        "peer": peer,
        "invitation": run(&["invite", &format!("--ttl={INVITATION_DAYS}d")]),
        "valid_until": Utc::now().timestamp() + (INVITATION_DAYS - 1) * 86_400,
        "connection": run(&by_key),
    });
    run(&["checkpoint", "create"]);
    run(&["token", "revoke", "revoked"]);
    run(&["member", "revoke", &peer]);
    drop((member, revoked));
    fixture::record(&writer, FIXTURE, &root, &expected);
    read_back_and_write(&root);
}

fn read_back_and_write(root: &Path) {
    let (expected, world) = (fixture::expected(root), World::new());
    let program = Program::this_build();
    let start = |name, options: &[&str]| start(&program, &world, &root.join(name), options);
    let member = start("member", &[]);
    let run = |words: &[&str]| run(&program, &world, &member, words);
    let read = |name: &str| {
        let bearer = format!("Bearer {}", expected[name].as_str().unwrap());
        Request::get("/v1/kv/config/a").header("Authorization", &bearer)
    };
    assert_eq!(succeed(&member, &read("valid")).body, b"1");
    for refused in [read("revoked"), Request::get("/v1/kv/config/a")] {
        assert_eq!(refused.send(member.http).unwrap().status, 401);
    }
    let access = run(&["access", "status", "--json"]);
    let access: Value = serde_json::from_str(&access).unwrap();
    // Only `DIR/access` holds the secret.
    assert_eq!(access["has_secret"], true, "{access}");
    let is_revoked = |it: &Value| it["peer"] == expected["peer"] && it["state"] == "revoked";
    assert!(access["peers"].as_array().unwrap().iter().any(is_revoked));
    start("revoked", &[]).wait_line(|line| line.contains("is not admitted"));
    run(&["secret", "rotate"]);

    // Another machine has only the stored texts to find the member with.
    let (other, text) = (World::new(), |name: &str| expected[name].as_str().unwrap());
    let get = ["get", "config/a", "--timeout-ms=30s", "--connect"];
    let value = other.run(&[&get[..], &[text("connection")]].concat());
    assert_eq!(value.code(0).out.trim_end(), "1");
    // The invitation of a ten-year-old release has expired, and can only be decoded.
    text("invitation").parse::<Invitation>().unwrap();
    if Some(Utc::now().timestamp()) < expected["valid_until"].as_i64() {
        let options = ["--reader", "--invite", text("invitation")];
        other.up(&options).wait_ready();
    }

    start("new", &["--invite", &run(&["invite"])]).wait_ready();
}

fn start(program: &Program, world: &World, directory: &Path, options: &[&str]) -> Up {
    let directory = format!("--data-dir={}", directory.display());
    program.up(world, &[&[directory.as_str()], options].concat())
}

/// Repeats a command until it succeeds, and returns its output.
fn run(program: &Program, world: &World, at: &Up, words: &[&str]) -> String {
    let options = ["--timeout-ms=30s", "--http", &at.http.to_string()];
    settles(words[0], || {
        let ran = program.run(world, &[words, &options].concat());
        let out = ran.out.trim().to_owned();
        ran.success().map(|()| out)
    })
}
