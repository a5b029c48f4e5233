//! The failover cases of `clients/scenarios`, with the command as the client.
//!
//! The leases here outlast the test, so a busy machine cannot cost one. `lock_outages` tests
//! renewals through another peer.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener},
    thread,
};

use quorate_tests::{Ran, Request, Up, World, eventually, finish};
use serde_json::json;

use crate::command_line::locks::said;

/// A status and a body. `None` closes the connection without a response.
type Reply = Option<(u16, String)>;

/// Runs `counter add` against a server that calls `reply` with each request and its key.
fn add_through(
    world: &World,
    timeout: &str,
    mut reply: impl FnMut(Request, Option<&str>) -> Reply,
) -> Ran {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let http = format!("--http={}", listener.local_addr().unwrap());
    let command = world.command(&["counter", "add", "adds", &http, "--timeout-ms", timeout]);
    let adding = thread::spawn(|| finish(command, b""));
    while let Some(mut stream) = eventually("a request or the exit", || match listener.accept() {
        Ok((stream, _)) => Some(Some(stream)),
        Err(_) => adding.is_finished().then_some(None),
    }) {
        stream.set_nonblocking(false).unwrap();
        let mut reader = BufReader::new(&stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
        if head.is_empty() || reader.read_exact(&mut body).is_err() {
            continue;
        }
        let mut request = Request::new("POST", head[0].split(' ').nth(1).unwrap()).body(body);
        let key = header("quorate-request: ");
        if let Some(key) = key {
            request = request.header("Quorate-Request", key);
            request = request.header("Content-Type", "application/json");
        }
        if let Some((status, body)) = reply(request, key) {
            let length = body.len();
            let text = format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}");
            stream.write_all(text.as_bytes()).unwrap_or_default();
        }
    }
    adding.join().unwrap()
}

fn forward(request: &Request, to: SocketAddr) -> Reply {
    let response = request.send(to)?;
    Some((response.status, String::from_utf8(response.body).unwrap()))
}

/// Adds 1 to a new counter. The first peer applies the write, and gets `signal` before the command
/// has the response. The second peer gets the retries.
fn fail_during_an_add(world: &World, peers: &[Up], signal: &str) {
    let mut at = 0;
    let added = add_through(world, "60s", |request, key| {
        let reply = forward(&request, peers[at].http);
        if at == 0 && key.is_some() && matches!(reply, Some((200, _))) {
            peers[0].signal(signal);
            at = 1;
            return None;
        }
        reply
    });
    assert_eq!((added.code(0).out.as_str(), at), ("1\n", 1));
}

fn commands_outlive_the_leader(signal: &str) {
    let world = World::new();
    let mut peers = world.group(3);
    let is_leader = |peer: &Up| peer.status()["role"] == "leader";
    let leader = eventually("a leader", || peers.iter().position(is_leader));
    peers.swap(0, leader);
    let all = Vec::from_iter(peers.iter().map(|it| it.http.to_string())).join(",");
    let command = |words: &str| {
        let mut command = world.command(&Vec::from_iter(words.split(' ')));
        command.env("QUORATE_HTTP", &all).current_dir(world.home());
        command
    };
    let run = |words: &str| finish(command(&format!("{words} --timeout-ms=60s")), b"").code(0);
    let start = |words: &str| Up::spawn(command(&format!("{words} --timeout-ms=60s")));

    run("put a1 1 --map=m");
    let watch = start("watch --map=m --from=0/0");
    said(&watch, "a1 = 1");
    let mut holder = start("lock l --ttl=10m");
    let token = |it: &Up| {
        it.wait_line(|line| line.parse::<u64>().is_ok())
            .parse::<u64>()
            .unwrap()
    };
    let first_token = token(&holder);
    let rival = start("lock l --ttl=10m");
    said(&rival, "waiting for");
    run("queue push q 1");
    let mut work = command("queue work q --ttl=10m --timeout-ms=1s -- sh -c");
    work.arg("echo ran $(cat) $QUORATE_JOB_DELIVERIES; until [ -e go ]; do sleep 0.1; done");
    let worker = Up::spawn(work);
    said(&worker, "ran 1 1");

    fail_during_an_add(&world, &peers, signal);
    std::fs::write(world.home().join("go"), "").unwrap();
    assert_eq!(run("counter add adds").out, "2\n");
    run("put a2 2 --map=m");
    run("queue push q 2");
    said(&worker, "ran 2 1");
    eventually("both acks", || {
        let page = Request::get("/v1/collections/queue/q/list").send(peers[1].http)?;
        (page.json()["result"]["items"] == json!([])).then_some(())
    });
    assert_eq!(lines(&worker, "ran "), ["ran 1 1", "ran 2 1"]);
    assert!(holder.is_running() && lines(&rival, "holding").is_empty());

    // A watch and a long poll are slow to give up on a paused peer.
    if signal == "STOP" {
        peers[0].signal("CONT");
    }
    assert!(holder.stop("TERM").0.success());
    assert!(token(&rival) > first_token);
    run("delete --prefix a --map=m");
    said(&watch, "a2 removed");
    let changes = ["a1 = 1", "a2 = 2", "a1 removed", "a2 removed"];
    assert_eq!(lines(&watch, "a"), changes);
    assert_eq!(run("counter get adds").out, "2\n");
}

fn lines(process: &Up, prefix: &str) -> Vec<String> {
    let all = process.lines().into_iter();
    all.filter(|line| line.starts_with(prefix)).collect()
}

#[test]
fn adds_watches_locks_and_claims_outlive_a_killed_leader() {
    commands_outlive_the_leader("KILL");
}

#[test]
#[ignore = "slow"]
fn adds_watches_locks_and_claims_outlive_a_paused_leader() {
    commands_outlive_the_leader("STOP");
}

#[test]
#[ignore = "slow"]
fn a_failed_write_keeps_its_key_and_says_whether_it_may_have_been_applied() {
    let world = World::new();
    let error = |status: u16, name: &str| {
        let body = json!({"error": name, "message": name, "hint": "none"});
        Some((status, body.to_string()))
    };
    let unknown = "error: the write may or may not have been applied";
    for (first, later, code, says) in [
        (None, None, 5, unknown),
        (None, error(401, "unauthorized"), 5, unknown),
        (None, error(403, "forbidden"), 5, unknown),
        (Some((500, "<html>".to_owned())), None, 5, unknown),
        (error(401, "unauthorized"), None, 1, "error: unauthorized"),
        (None, error(410, "client_expired"), 5, unknown),
        (error(504, "unknown"), error(503, "no_quorum"), 5, unknown),
        (error(503, "no_quorum"), None, 4, "error: no_quorum"),
        (error(410, "client_expired"), None, 6, "error: client_"),
        (error(429, "too_many_attempts"), None, 1, "error: too_many"),
    ] {
        let (mut first, mut clients) = (Some(first), 0);
        let ran = add_through(&world, "200ms", |_, key| {
            let Some(key) = key else {
                clients += 1;
                return Some((200, json!({"client": format!("c{clients}")}).to_string()));
            };
            assert!(key.starts_with("c1/1"), "{key}");
            first.take().unwrap_or_else(|| later.clone())
        });
        ran.fails(code, says, "hint: ");
    }
    let unregistered = add_through(&world, "200ms", |_, _| error(504, "unknown"));
    unregistered.fails(5, "nothing was changed", "quorate status");
    let unanswered = add_through(&world, "200ms", |_, _| None).err;
    assert!(unanswered.contains("nothing was changed"), "{unanswered}");
}
