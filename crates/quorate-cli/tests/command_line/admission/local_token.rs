//! The local administrator token, and the audit log of `quorate up`.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::TcpListener,
    os::unix::fs::PermissionsExt as _,
    time::{Duration, Instant},
};

use quorate_tests::{Request, Up, World, eventually};

use super::{ask, dir, holds, start, succeed};

/// Starts a watch, and writes until the watch shows a write.
fn watch(world: &World, writer: &Up, options: &[&str]) -> Up {
    let words = [&["watch", "--timeout-ms=30s"], options].concat();
    let mut watch = Up::spawn(world.command(&words));
    eventually("the watch has started", || {
        assert!(watch.is_running());
        succeed(world, writer, &["put", "k", "watched"]);
        watch.lines().concat().contains("watched").then_some(())
    });
    watch
}

#[test]
#[ignore = "slow"]
fn commands_find_the_token_of_whichever_local_peer_they_ask() {
    let (world, log) = (World::new(), "audit.jsonl");
    let group = ["--expect=3", "--network=shop"];
    let audit_log = format!("--audit-log={}", dir(&world, log));
    let mut peers = [
        start(&world, "a", &[group[0], group[1], &audit_log]),
        start(&world, "b", &group),
        world.up(&group),
    ];
    peers.iter().for_each(Up::wait_ready);
    succeed(&world, &peers[0], &["access", "close"]);
    let scoped = ask(&world, &peers[0], &["token", "create", "ci", "--read", "k"]).code(0);
    for peer in &peers {
        let is_refused = || Request::get("/v1/kv/k").send(peer.http).unwrap().status == 401;
        eventually("anonymous access ends", || is_refused().then_some(()));
        succeed(&world, peer, &["put", "k", "a-stored-value"]);
    }
    let file = world.path("a/admin-token");
    let token = fs::read_to_string(&file).unwrap().trim().to_owned();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!holds(&world, "b", &token));
    let page = ask(&world, &peers[0], &["ui"]).code(0);
    assert!(page.err.contains("a/admin-token"), "{}", page.err);
    eventually("the write is audited", || {
        holds(&world, log, "\"k\"").then_some(())
    });
    assert!(!holds(&world, log, &token) && !holds(&world, log, "a-stored-value"));

    let given = world.secret("ci.token", &scoped.out);
    let put = ["put", "k", "v", "--http-token-file", &given];
    assert!(ask(&world, &peers[0], &put).code(1).err.contains("write"));
    let elsewhere = ask(&World::new(), &peers[0], &["get", "k"]);
    assert_ne!(elsewhere.code, Some(0));

    // The watch starts on the first address, and must move to a peer with another token.
    let all = peers.each_ref().map(|it| it.http.to_string()).join(",");
    let watch = watch(&world, &peers[0], &["--http", &all]);
    for (nth, name) in ["a", "b"].into_iter().enumerate() {
        peers[nth].kill();
        succeed(&world, &peers[2], &["put", "k", &format!("without-{name}")]);
        watch.wait_line(|line| line.contains(&format!("without-{name}")));
        peers[nth] = start(&world, name, &group);
        peers[nth].wait_ready();
    }
    assert_eq!(fs::read_to_string(&file).unwrap().trim(), token);
    world.run(&["token", "list", "--network=shop"]).code(0);

    assert!(holds(&world, "run", "admin-token "));
    peers[2].stop("TERM");
    assert!(!holds(&world, "run", "admin-token "));
}

#[test]
fn a_program_on_the_port_of_a_stopped_peer_gets_no_token() {
    let world = World::new();
    // No other test uses this address, so the port stays free.
    let mut peer = start(&world, "a", &["--bootstrap=alone", "--http=127.0.52.1:0"]);
    let _watch = watch(&world, &peer, &["--http", &peer.http.to_string()]);
    peer.kill();
    let listener = TcpListener::bind(peer.http).unwrap();
    listener.set_nonblocking(true).unwrap();
    let (stream, _) = eventually("the watch reconnects", || listener.accept().ok());
    stream.set_nonblocking(false).unwrap();
    let lines = BufReader::new(stream).lines();
    let head = lines.map(Result::unwrap).take_while(|it| !it.is_empty());
    let head = head.collect::<String>().to_lowercase();
    assert!(head.starts_with("get /v1/"), "{head}");
    assert!(!head.contains("authorization"), "{head}");
}

#[test]
#[ignore = "slow"]
fn a_watch_waits_until_its_timeout_for_a_peer_that_is_still_joining() {
    let world = World::new();
    let first = start(&world, "a", &["--expect=2"]);
    let patient = Up::spawn(world.command(&["watch", "--from=0/0", "--timeout-ms=60s"]));
    let began = Instant::now();
    let hasty = world.run(&["watch", "--timeout-ms=500"]);
    hasty.fails(4, "has not joined a group yet", "quorate status");
    assert!(began.elapsed() >= Duration::from_millis(500));
    let _second = start(&world, "b", &["--expect=2"]);
    succeed(&world, &first, &["put", "k", "v"]);
    patient.wait_line(|line| line == "k = v");
}
