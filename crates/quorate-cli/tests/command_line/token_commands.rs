//! `quorate token create|list|revoke`, and what the other commands say about a refused token.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
};

use quorate_tests::{Ran, Request, Up, World, eventually, settles};
use serde_json::json;

/// Runs a command line whose arguments are separated by spaces.
fn run(world: &World, line: &str) -> Ran {
    let words = line.split(' ').chain(["--timeout-ms", "30s"]);
    world.run(&words.collect::<Vec<_>>())
}

/// Creates a token, and returns the option that presents it.
fn create(world: &World, name: &str, grants: &str) -> String {
    let created = run(world, &format!("token create {name} {grants}")).code(0);
    format!("--http-token-file {}", world.secret(name, &created.out))
}

#[test]
fn a_token_is_printed_once_and_allows_only_its_grants() {
    let world = World::new();
    let directory = world.path("data");
    let up = world.up(&[
        "--bootstrap=alone",
        "--data-dir",
        directory.to_str().unwrap(),
    ]);
    up.wait_ready();
    run(&world, "put config/a 1").code(0);
    let line = "token create ci --read config/ --write builds/ --ttl 30d";
    let first = run(&world, line).code(0);
    let token = first.out.strip_suffix('\n').unwrap();
    assert!(token.starts_with("qt_") && !token.contains(['\n', ' ']));
    assert!(
        first.err.contains("anonymous access has ended"),
        "{first:?}"
    );
    let local = directory.join("admin-token");
    assert!(first.err.contains(local.to_str().unwrap()), "{first:?}");
    assert!(!first.err.contains(token));
    let anonymous = Request::get("/v1/kv/config/a").send(up.http).unwrap();
    assert_eq!(anonymous.status, 401);

    let ci = format!("--http-token-file {}", world.secret("ci", &first.out));
    let as_ci = |line: &str| run(&world, &format!("{line} {ci}"));
    assert_eq!(as_ci("get config/a").code(0).out.trim(), "1");
    as_ci("put builds/1 ok").code(0);
    for line in ["get builds/1", "put config/a 2", "token list", "invite"] {
        as_ci(line).fails(1, "right", "hint: ");
    }

    let lease = as_ci("lease grant 10m").code(0).out;
    as_ci(&format!("put builds/2 ok --lease {}", lease.trim())).code(0);
    as_ci(&format!("lease keep-alive --once {}", lease.trim())).code(0);
    as_ci(&format!("lease revoke {}", lease.trim())).code(0);

    let line = "token create all --read-in stock=a=b --write-in jobs --lock j/ --admin --json";
    let second = run(&world, line).code(0);
    assert!(!second.err.contains("anonymous"), "{second:?}");
    let grants = json!([
        {"right": "read", "collection": "stock", "prefix": "a=b"},
        {"right": "write", "collection": "jobs", "prefix": ""},
        {"right": "lock", "prefix": "j/"},
        {"right": "admin"},
    ]);
    assert_eq!(second.json()["grants"], grants);
    assert_eq!(second.json()["expires"], json!(null));
    let table = run(&world, "token list").code(0).out;
    assert!(
        table.contains(r#"read kv "config/"*, write kv "builds/"*"#),
        "{table}"
    );
    let listed = run(&world, "token list -o jsonl").code(0);
    assert_eq!(listed.out.lines().count(), 2);
    assert!(!table.contains(token) && !listed.out.contains(token));

    run(&world, "token create ci --admin").fails(1, "exists", "quorate token list");
    let revoked = run(&world, "token revoke ci").code(0);
    assert_eq!(revoked.out, "token ci revoked\n");
    assert!(revoked.err.contains("lease revoke --orphaned"));
    run(&world, "token revoke ci").fails(3, "token", "quorate token list");
    for line in ["get config/a", "status --watch", "watch config/"] {
        as_ci(line).fails(1, "revoked", "hint: ");
    }
}

#[test]
fn invalid_tokens_are_usage_errors_and_leave_the_peer_open() {
    let world = World::new();
    let up = world.alone();
    for (line, says) in [
        ("token create ci", "--read <PREFIX>"),
        ("token create ci --admin --ttl 0", "cannot be zero"),
        ("token create ci --admin --ttl 5M", "ambiguous"),
        ("token create ci --read-in =a", "collection"),
        ("token create a\u{1b}b --admin", "name"),
    ] {
        run(&world, line).fails(2, says, "--help");
    }
    for grant in [
        json!({"right": "admin", "prefix": "a/"}),
        json!({"right": "lock", "collection": "kv"}),
        json!({"right": "read", "prefix": "a/"}),
        json!({"right": "read", "collection": "kv", "prefx": "a/"}),
    ] {
        let body = json!({"name": "ci", "grants": [grant]});
        let response = Request::post("/v1/access/tokens", &body).send(up.http);
        assert_eq!(response.unwrap().error(400), "malformed");
    }
    let listed = Request::get("/v1/access/tokens").send(up.http).unwrap();
    assert_eq!(listed.json()["tokens"], json!([]));
}

#[test]
fn a_watch_ends_with_the_revocation_of_its_token() {
    let world = World::new();
    let _up = world.alone();
    let reader = create(&world, "reader", "--read a/");
    let line = format!("watch a/ --timeout-ms 30s {reader}");
    let mut watch = Up::spawn(world.command(&line.split(' ').collect::<Vec<_>>()));
    eventually("the watch shows a change", || {
        run(&world, "put a/1 v").code(0);
        watch.lines().into_iter().find(|line| line == "a/1 = v")
    });
    run(&world, "token revoke reader").code(0);
    assert_eq!(watch.wait_end().code(), Some(1));
    let error = watch.wait_line(|line| line.starts_with("error: "));
    assert_eq!(error, "error: the bearer token is unknown or was revoked");
    assert!(!watch.lines().concat().contains("ended the watch"));
}

#[test]
fn without_a_quorum_lists_are_local_and_nothing_is_created() {
    let world = World::new();
    let mut peers = world.group(2);
    settles("the members know each other's release", || {
        run(&world, "token create ci --admin").success()
    });
    let http = peers[0].http.to_string();
    run(&world, &format!("token list --http {http}")).code(0);
    peers[1].kill();
    let brief = ["--http", &http, "--timeout-ms", "300"];
    let ask = |words: &[&str]| world.run(&[words, &brief].concat());
    let listed = ask(&["token", "list", "--json"]).code(0);
    assert_eq!(listed.json()["tokens"][0]["name"], "ci");
    assert_eq!(listed.json()["local"], true);
    assert!(listed.err.contains("may be stale"), "{listed:?}");
    assert!(
        ask(&["access", "status"])
            .code(0)
            .err
            .contains("may be stale")
    );
    ask(&["token", "create", "late", "--admin"]).fails(4, "nothing was changed", "quorate status");
}

#[test]
fn a_creation_whose_outcome_is_unknown_is_not_repeated() {
    let world = World::new();
    for (line, hint) in [
        ("token create ci --admin", "quorate token revoke ci"),
        ("invite", "quorate invite revoke ID"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let line = format!("{line} --http {}", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let is_body = |line: &std::io::Result<String>| line.as_ref().unwrap().starts_with('{');
            stream.by_ref().lines().find(is_body).unwrap().unwrap();
            // The response breaks off, as if the peer had crashed after the commit.
            stream.get_mut().write_all(b"HTTP/1.1 2").unwrap();
            listener
        });
        run(&world, &line).fails(5, "the outcome is unknown", hint);
        let listener = server.join().unwrap();
        listener.set_nonblocking(true).unwrap();
        assert!(listener.accept().is_err(), "the request was repeated");
    }
}

#[test]
fn a_prefix_of_a_collection_that_does_not_exist_gets_a_warning() {
    let world = World::new();
    let peer = world.alone();
    let insert = Request::post("/v1/collections/set/old/insert", &json!({"key": "a"}));
    assert_eq!(insert.send(peer.http).unwrap().status, 200);
    let line = "token create t --write-in new=a/ --write-in old=a/ --write-in whole";
    let warned = run(&world, line).code(0).err;
    assert!(warned.contains("collection new does not exist"), "{warned}");
    assert_eq!(warned.matches("does not exist").count(), 1, "{warned}");
}
