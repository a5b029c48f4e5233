//! What clients see after a peer with a data directory restarts.

use quorate_tests::{Request, Up, World};

fn start(world: &World, number: usize, flags: &[&str]) -> Up {
    let directory = world.path(&format!("peer{number}"));
    world.up(&[flags, &["--data-dir", directory.to_str().unwrap()]].concat())
}

#[test]
#[ignore = "slow"]
fn a_watch_resumes_from_before_the_checkpoint_after_a_restart() {
    let world = World::new();
    let mut up = start(&world, 0, &["--bootstrap", "alone"]);
    up.wait_ready();
    let seen = world.run(&["put", "seen", "1", "--json"]).code(0).json();
    world.run(&["put", "missed", "2"]).code(0);
    let checkpoint = ["checkpoint", "create", "--timeout-ms", "1m"];
    world.run(&checkpoint).code(0);
    up.stop("TERM");
    let up = start(&world, 0, &[]);
    up.wait_ready();
    world.run(&["put", "later", "3"]).code(0);
    let from = seen["cursor"].as_str().unwrap();
    let watched = world.run(&["watch", "--from", from, "--count", "2"]);
    assert_eq!(watched.code(0).out, "missed = 2\nlater = 3\n");
}

#[test]
#[ignore = "slow"]
fn a_restart_without_a_quorum_never_denies_an_acknowledged_key() {
    let world = World::new();
    let founder = |number| start(&world, number, &["--expect", "3"]);
    let mut peers: Vec<Up> = (0..3).map(founder).collect();
    peers.iter().for_each(Up::wait_ready);
    let put = Request::put("/v1/kv/colour", "teal").send(peers[0].http);
    assert_eq!(put.unwrap().status, 200);
    peers.iter_mut().rev().for_each(Up::kill);
    let alone = founder(0);
    alone.wait_line(|line| line.contains("quorum"));
    let local = |command: &[&str], timeout| {
        let http = alone.http.to_string();
        let flags = ["--consistency", "local", "--timeout-ms", timeout];
        world.run(&[command, &flags, &["--http", &http]].concat())
    };
    for command in [&["get", "colour"][..], &["list"], &["export"]] {
        local(command, "300").fails(4, "has not caught up", "quorate status");
    }
    let _second = founder(1);
    assert_eq!(local(&["get", "colour"], "1m").code(0).out, "teal");
}

#[test]
#[ignore = "slow"]
fn a_restart_without_a_quorum_serves_the_last_known_state_with_its_age() {
    let world = World::new();
    let founder = |number| start(&world, number, &["--expect", "2"]);
    let mut peers: Vec<Up> = (0..2).map(founder).collect();
    peers.iter().for_each(Up::wait_ready);
    let put = Request::put("/v1/kv/colour", "teal").send(peers[0].http);
    assert_eq!(put.unwrap().status, 200);
    let current = Request::get("/v1/kv/colour").send(peers[0].http).unwrap();
    assert_eq!(current.header("quorate-age-ms"), None);
    peers[1].kill();
    peers[0].stop("TERM");
    let alone = founder(0);
    alone.wait_line(|line| line.contains("quorum"));
    for (path, status) in [
        ("kv/colour", 200),
        ("kv/other", 404),
        ("kv", 200),
        ("export", 200),
        ("leases", 200),
        ("locks/door", 200),
        ("collections", 200),
        ("collections/map/kv/size", 200),
    ] {
        let request = Request::get(format!(
            "/v1/{path}?consistency=last_known&timeout_ms=60000"
        ));
        let response = request.send(alone.http).unwrap();
        assert_eq!(response.status, status, "{path}");
        assert!(response.header("quorate-age-ms").is_some(), "{path}");
    }
    let http = alone.http.to_string();
    let flags = ["--consistency", "last_known", "--json", "--http", &http];
    let got = world.run(&[&["get", "colour"][..], &flags].concat());
    let got = got.code(0).json();
    assert_eq!(got["value"], "dGVhbA==");
    assert!(got["age_ms"].as_u64().unwrap() > 0);
}

#[test]
#[ignore = "slow"]
fn a_last_known_state_with_tokens_is_never_served_anonymously() {
    let world = World::new();
    let founder = |number| start(&world, number, &["--expect", "2"]);
    let mut peers: Vec<Up> = (0..2).map(founder).collect();
    peers.iter().for_each(Up::wait_ready);
    let http = peers[0].http.to_string();
    let create = [
        "token", "create", "phone", "--read", "list/", "--http", &http,
    ];
    world.run(&create).code(0);
    let read = |peer: &Up| {
        let request = Request::get("/v1/kv?consistency=last_known&timeout_ms=500");
        request.send(peer.http).unwrap().status
    };
    assert_eq!(read(&peers[0]), 401);
    peers[1].kill();
    peers[0].stop("TERM");
    let mut alone = founder(0);
    assert_eq!(read(&alone), 401);
    alone.stop("TERM");
    std::fs::remove_file(world.path("peer0").join("access")).unwrap();
    let status = read(&founder(0));
    assert!([401, 503].contains(&status), "{status}");
}
