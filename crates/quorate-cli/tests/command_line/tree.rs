//! The replication tree with real processes: its status, its options and a parent that dies.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
};

use quorate_tests::{Request, Up, World, eventually};
use serde_json::{Value, json};

/// Returns each child with its parent, once `count` members have one.
fn children(up: &Up, count: usize) -> Vec<(Value, Value)> {
    eventually("the parents", || {
        let body = Request::get("/v1/members").send(up.http)?.body;
        let body: Value = serde_json::from_slice(&body).ok()?;
        let members = body["members"].as_array()?.iter();
        let pairs = members.map(|it| (it["peer"].clone(), it["parent"].clone()));
        let pairs = Vec::from_iter(pairs.filter(|it| it.1.is_string()));
        (pairs.len() == count).then_some(pairs)
    })
}

#[test]
#[ignore = "slow"]
fn readers_feed_each_other_and_go_on_when_a_parent_is_killed() {
    let world = World::new();
    let voter = world.up(&["--bootstrap", "alone"]);
    let outside = world.up(&["--reader", "--no-replication-tree"]);
    let metered = world.up(&["--reader", "--no-children"]);
    let mut readers = Vec::from([(); 4].map(|()| world.up(&["--reader"])));
    let id = |up: &Up| up.status()["peer"].clone();
    // The leader feeds the reader that stays outside, and one other.
    let pairs = children(&voter, 4);
    assert!(pairs.iter().all(|it| it.0 != id(&outside)), "{pairs:?}");
    let is_leaf = |up: &Up| pairs.iter().all(|it| it.1 != id(up));
    assert!(is_leaf(&outside) && is_leaf(&metered), "{pairs:?}");
    for command in ["status", "members"] {
        eventually("the column of parents", || {
            let out = world
                .run(&[command, "--http", &metered.http.to_string()])
                .out;
            (out.contains("PARENT") && out.contains("(leader)")).then_some(())
        });
    }

    let parent = readers.iter().position(|it| !is_leaf(it)).unwrap();
    readers.remove(parent).stop("KILL");
    let put = Request::put("/v1/kv/after", "1");
    eventually("a write", || {
        put.send(metered.http).filter(|it| it.status == 200)
    });
    for up in readers.iter().chain([&outside, &metered]) {
        let get = Request::get("/v1/kv/after");
        eventually("a read", || get.send(up.http).filter(|it| it.status == 200));
    }
}

/// Serves `status`, and leaves every other request unanswered. Returns the address.
fn serve_only_status(status: &Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let body = status.to_string();
    let length = body.len();
    let response =
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    std::thread::spawn(move || {
        let mut unanswered = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
            if head.starts_with("GET /v1/status") {
                stream.write_all(response.as_bytes()).unwrap_or_default();
            } else {
                unanswered.push(stream);
            }
        }
    });
    address
}

#[test]
#[ignore = "slow"]
fn the_status_does_not_wait_for_the_figures_of_a_slow_leader() {
    let world = World::new();
    let mut status = world.alone().status();
    status["learners"] = json!(["ab".repeat(32)]);
    let address = serve_only_status(&status);
    let out = world.run(&["status", "--http", &address]).code(0).out;
    assert!(out.contains("available"), "{out}");
    assert!(out.contains("The leader answers slowly"), "{out}");
}
