//! Clients with several peers: failover, two histories, and commands that act on one peer.

mod scenarios;

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use quorate_tests::{Up, World, finish, settles};
use serde_json::{Value, json};

const DECLINED: &str = r#"{"error":"stopping","message":"stopping","hint":"ask another peer"}"#;

/// A server that reports `status`, and answers every other request with `response`.
struct Mock {
    http: String,
    requests: Arc<AtomicUsize>,
}

impl Mock {
    /// Without a response, the server closes the connection.
    fn start(status: &Value, response: Option<(u16, &'static str)>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let http = listener.local_addr().unwrap().to_string();
        let requests = Arc::new(AtomicUsize::new(0));
        let (counter, status) = (Arc::clone(&requests), status.to_string());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let response = if head.concat().starts_with("GET /v1/status") {
                    Some((200, status.as_str()))
                } else {
                    counter.fetch_add(1, Ordering::SeqCst);
                    response
                };
                if let Some((code, body)) = response {
                    let length = body.len();
                    let text =
                        format!("HTTP/1.1 {code} X\r\ncontent-length: {length}\r\n\r\n{body}");
                    stream.write_all(text.as_bytes()).unwrap_or_default();
                }
            }
        });
        Self { http, requests }
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

fn healthy() -> Value {
    json!({"peer": "aa", "genesis": "11", "leader": "aa"})
}

#[test]
fn a_write_is_sent_again_only_if_it_surely_was_not_applied() {
    let unknown = r#"{"error":"unknown","message":"unknown","hint":"read the key"}"#;
    let world = World::new();
    for (response, writes) in [
        (Some((503, DECLINED)), 2),
        (Some((429, DECLINED)), 2),
        (Some((503, "a proxy's page")), 1),
        (Some((504, unknown)), 1),
        (None, 1),
    ] {
        for (command, expected) in [("delete", writes), ("get", 2)] {
            let mocks = [(); 2].map(|()| Mock::start(&healthy(), response));
            let both = format!("{},{}", mocks[0].http, mocks[1].http);
            let ran = world.run(&[command, "key", "--http", &both]);
            assert_ne!(ran.code, Some(0));
            let sent = mocks[0].requests() + mocks[1].requests();
            assert_eq!(sent, expected, "{command} {response:?}: {ran:?}");
        }
    }
}

#[test]
fn a_declined_write_is_applied_by_the_next_peer() {
    let world = World::new();
    let peer = world.alone();
    let mock = Mock::start(&peer.status(), Some((503, DECLINED)));
    let http = peer.http.to_string();
    settles("the mock is chosen first", || {
        let ran = world.run(&["put", "k", "", "--http", &mock.http, "--http", &http]);
        let ran = ran.code(0);
        let failed_over = ran.err.contains(&format!("trying http://{http}"));
        failed_over.then_some(()).ok_or(ran.err)
    });
    world.run(&["get", "k"]).code(0);
}

#[test]
#[ignore = "slow"]
fn commands_and_watches_outlive_their_first_endpoint() {
    let (world, client) = (World::new(), World::new());
    let mut peers = world.group(3);
    let all: Vec<String> = peers.iter().map(|peer| peer.http.to_string()).collect();
    let command = |arguments: &[&str]| {
        let mut command = client.command(arguments);
        command.env("QUORATE_HTTP", all.join(", "));
        command
    };
    let put = |key: &str| {
        settles("a write", || {
            finish(command(&["put", key, "v"]), b"").success()
        })
    };
    let start = finish(command(&["put", "start", "v", "--json"]), b"").code(0);
    let from = start.json()["cursor"].as_str().unwrap().to_owned();
    let watch = Up::spawn(command(&["watch", "--from", &from]));
    put("before");
    watch.wait_line(|line| line == "before = v");
    peers[0].kill();
    put("after");
    watch.wait_line(|line| line == "after = v");
    assert_eq!(finish(command(&["get", "after"]), b"").code(0).out, "v");
    finish(command(&["leave"]), b"").fails(2, "3 addresses", "exactly one");
    peers.clear();
    let ran = finish(command(&["get", "after"]), b"").fails(1, "no peer answered", "hint: ");
    assert!(all.iter().all(|address| ran.err.contains(address)));
}

#[test]
fn a_peer_that_hangs_is_passed_over() {
    let world = World::new();
    let peer = world.alone();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let both = format!("{},{}", silent.local_addr().unwrap(), peer.http);
    world.run(&["put", "k", "v", "--http", &both]).code(0);
}

#[test]
fn clients_refuse_to_choose_between_two_histories() {
    let world = World::new();
    let peers = ["1", "2"].map(|digit| {
        let key = world.secret(digit, &digit.repeat(64));
        let peer = world.up(&["--bootstrap", "alone", "--key-file", &key]);
        peer.wait_ready();
        peer
    });
    let both = format!("{},{}", peers[0].http, peers[1].http);
    for (command, code) in [(&["get", "k"][..], 6), (&["status"], 0), (&["members"], 0)] {
        for target in [&[][..], &["--http", &both]] {
            let ran = settles("both peers answer in time", || {
                let ran = world.run(&[command, target].concat());
                match ran.err.contains("different histories") {
                    true => Ok(ran.code(code)),
                    false => Err(ran.err),
                }
            });
            for peer in &peers {
                let genesis = peer.status()["genesis"].as_str().unwrap()[..10].to_owned();
                let line = ran.err.lines().find(|line| line.contains(&genesis));
                assert!(line.unwrap().ends_with(&peer.http.to_string()), "{ran:?}");
            }
        }
    }
    let one = peers[0].http.to_string();
    world.run(&["put", "k", "v", "--http", &one]).code(0);
}

#[test]
fn a_peer_that_reports_a_conflict_is_used_only_if_it_is_named_alone() {
    let world = World::new();
    let mut status = healthy();
    status["conflict"] = json!("22");
    let mocks = [(); 2].map(|()| Mock::start(&status, Some((200, "value"))));
    let both = format!("{},{}", mocks[0].http, mocks[1].http);
    let ran = world.run(&["get", "k", "--http", &both]);
    ran.fails(6, "history 22", "--http ADDRESS");
    assert_eq!(mocks[0].requests() + mocks[1].requests(), 0);
    world.run(&["get", "k", "--http", &mocks[0].http]).code(0);
}

#[test]
fn a_bare_leave_lists_the_local_peers() {
    let world = World::new();
    let peers = world.group(3);
    let ran = world.run(&["leave"]).fails(2, "3 peers", "--http http://");
    for peer in &peers {
        assert!(ran.err.contains(&peer.http.to_string()), "{ran:?}");
        assert_eq!(peer.status()["voters"].as_array().unwrap().len(), 3);
    }
}
