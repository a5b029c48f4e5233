//! A peer serves thousands of watches, and takes over those of a dead peer.

use std::{io::Write as _, net::TcpStream};

use quorate_tests::{Request, Stream, Up, World, eventually, rounds};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};

/// Lets this process open as many connections as the peer takes.
fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let current = Some(limit.maximum.map_or(16_384, |it| it.min(16_384))).max(limit.current);
    setrlimit(Resource::Nofile, Rlimit { current, ..limit }).unwrap();
}

fn watch(up: &Up, parameters: &str) -> Stream {
    let request = Request::get(format!("/v1/watch?{parameters}"));
    let stream = request.open(up.http).unwrap();
    assert_eq!(stream.status, 200);
    stream
}

fn put(up: &Up, key: &str, value: impl Into<Vec<u8>>) -> String {
    let answer = Request::put(format!("/v1/kv/{key}"), value).send(up.http);
    answer.unwrap().cursor().to_owned()
}

#[test]
#[ignore = "slow"]
fn the_watchers_of_a_dead_peer_resume_from_before_the_buffer() {
    raise_open_files();
    let world = World::new();
    let directory = |n: usize| world.path(&format!("peer{n}")).display().to_string();
    let start = |n| world.up(&["--expect", "3", "--data-dir", &directory(n)]);
    let mut peers: Vec<Up> = (0..3).map(start).collect();
    peers.iter().for_each(Up::wait_ready);
    let (count, prefix) = (rounds(1_200, 10_000), |n| format!("prefix=team{}/", n % 2));
    let mut streams = Vec::from_iter((0..count).map(|n| watch(&peers[0], &prefix(n))));
    let ids = Vec::from_iter(streams.iter_mut().map(|it| it.event().unwrap().id.unwrap()));
    peers[0].kill();
    drop(streams);

    let import = |lines: String| {
        let command = ["import", "-", "--http", &peers[1].http.to_string()];
        let imported = || world.run_with(&command, lines.as_bytes()).success().ok();
        eventually("the others take writes", imported);
    };
    let line = |key: String| format!("{{\"key\":\"{key}\",\"value\":\"\"}}\n");
    import(line("team0/missed".to_owned()));
    import((0..9_000).map(|n| line(format!("other{n}"))).collect());
    let resume = |(n, id)| watch(&peers[1 + n / 2 % 2], &format!("{}&from={id}", prefix(n)));
    let streams = Vec::from_iter(ids.iter().enumerate().map(resume));
    import(line("team1/live".to_owned()));
    for (n, mut stream) in streams.into_iter().enumerate() {
        let change = stream.change().unwrap().data.unwrap();
        assert_eq!(change["key"], ["team0/missed", "team1/live"][n % 2]);
    }
}

#[test]
#[ignore = "slow"]
fn slow_watchers_share_one_limit_and_a_quick_one_loses_nothing() {
    let world = World::new();
    let up = world.alone();
    // Each slow watcher stays far below its own limit of 32 MiB.
    let slow = Vec::from_iter((0..20).map(|n| watch(&up, &format!("prefix={n}/"))));
    let (mut quick, large) = (watch(&up, "prefix=quick"), vec![0; 1_000_000]);
    for n in 0..20 * 15 {
        put(&up, &format!("{}/k", n % 20), large.clone());
        let cursor = put(&up, "quick", "v");
        assert_eq!(quick.change().unwrap().id, Some(cursor));
    }
    let is_complete = |mut stream: Stream| {
        (0..15).all(|_| stream.change().is_some_and(|event| event.kind == "put"))
    };
    assert!(!slow.into_iter().all(is_complete));
}

#[test]
fn the_soft_limit_on_files_is_raised_and_the_hard_one_is_named() {
    let world = World::new();
    let up = [
        "up",
        "--memory",
        "--bootstrap=alone",
        "--http-max-connections=300",
        "--http-allow-origin=http://page.invalid",
    ];
    let under = |limit| world.under(&["sh", "-c", limit, "sh"], &up);
    let mut refused = Up::spawn(under("ulimit -n 256 && exec \"$@\""));
    refused.wait_line(|line| line.contains("need 492 open files, but the limit is 256"));
    assert_eq!(refused.wait_end().code(), Some(1));

    let up = Up::start(under("ulimit -Sn 256 && exec \"$@\""));
    // A readiness probe could still count as a connection when the others arrive.
    up.wait_line(|line| line.contains("ready: "));
    raise_open_files();
    let _idle = Vec::from_iter((0..310).map(|_| TcpStream::connect(up.http).unwrap()));
    let get = world.run(&["get", "k"]);
    get.fails(1, "limit of 300 open HTTP connections", "try again");

    // A page must be able to read the refusal.
    let preflight =
        Request::new("OPTIONS", "/v1/kv/k").header("Access-Control-Request-Method", "PUT");
    for (request, status) in [(preflight, 204), (Request::get("/v1/kv/k"), 429)] {
        let response = request
            .header("Origin", "http://page.invalid")
            .send(up.http)
            .unwrap();
        assert_eq!(response.status, status);
        assert_eq!(
            response.header("access-control-allow-origin"),
            Some("http://page.invalid")
        );
    }
}

/// Starts an upload of `length` bytes, and sends `sent` of them.
fn upload(up: &Up, length: usize, sent: usize) -> TcpStream {
    let head =
        format!("PUT /v1/kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n");
    let mut socket = TcpStream::connect(up.http).unwrap();
    // The peer may refuse the upload before it has arrived.
    socket
        .write_all(&[head.as_bytes(), &vec![0; sent]].concat())
        .unwrap_or_default();
    socket
}

/// Waits until the peer counts at least `least` bytes of bodies, and returns their number.
#[cfg(target_os = "linux")]
fn body_bytes(up: &Up, least: u64) -> u64 {
    eventually("the uploads are counted", || {
        let status = Request::get("/v1/status").send(up.http)?.json();
        status["memory"]["kinds"]["bodies"]
            .as_u64()
            .filter(|bytes| *bytes >= least)
    })
}

#[test]
#[cfg(target_os = "linux")]
fn uploads_count_as_they_arrive_and_borrow_spare_memory() {
    let world = World::new();
    let up = world.up(&["--bootstrap=alone", "--max-memory=1GiB"]);
    up.wait_ready();
    let _slow = Vec::from_iter((0..100).map(|_| upload(&up, 524_288, 1)));
    assert_eq!(body_bytes(&up, 400), 400);
    // These take more than the share of 128 MiB.
    let _stalled = Vec::from_iter((0..130).map(|_| upload(&up, 524_288, 524_287)));
    body_bytes(&up, 129 << 20);
    assert_eq!(Request::get("/v1/kv").send(up.http).unwrap().status, 200);
}

#[test]
fn a_write_commits_while_a_batch_computes() {
    let world = World::new();
    let up = world.alone();
    let set = |value| {
        let request = Request::post("/v1/collections/cell/c/set", &json!({ "value": value }));
        assert_eq!(request.send(up.http).unwrap().status, 200);
    };
    set(json!(vec![[0]; 15_000]));
    // This read publishes a snapshot, so that no read of the batch waits for anything.
    let path = "/v1/collections/cell/c/get?consistency=local";
    assert_eq!(Request::get(path).send(up.http).unwrap().status, 200);
    let batch = Request::new("POST", "/v1/batch").body(format!("GET {path} 0\n\n\n").repeat(256));
    let mut responses = batch.open(up.http).unwrap();
    let mut lines = std::iter::from_fn(|| responses.line());
    assert!(lines.any(|line| line.contains("[0],[0]")));
    set(json!("replaced"));
    assert!(lines.any(|line| line.contains("replaced")));
}

#[test]
fn a_large_document_passes_every_route_and_is_not_converted_for_a_batch() {
    let world = World::new();
    let up = world.alone();
    let route = |operation| format!("/v1/collections/list/l/{operation}?timeout_ms=60000");
    let push = |value: &Value| Request::post(route("push"), &json!({ "value": value }));
    assert_eq!(push(&json!(0)).send(up.http).unwrap().status, 200);
    let open = |_| Request::get(route("watch")).open(up.http).unwrap();
    let watches = [(); 3].map(open);
    let document = json!(vec![[0]; 40_000]);
    assert_eq!(push(&document).send(up.http).unwrap().status, 200);
    for mut changes in watches {
        assert_eq!(changes.change().unwrap().data.unwrap()["value"], document);
    }
    let get = route("get") + "&index=1";
    let batch = Request::new("POST", "/v1/batch").body(format!("GET {get} 0\n\n\n"));
    let head = batch.open(up.http).unwrap().line().unwrap();
    assert!(head.starts_with("0 421 "), "{head}");
    for request in [Request::get(get), Request::post(route("pop"), &json!({}))] {
        assert_eq!(
            request.send(up.http).unwrap().json()["result"]["value"],
            document
        );
    }
}

#[test]
#[ignore = "slow"]
#[cfg(target_os = "linux")]
fn waiting_reads_return_their_memory_when_their_client_hangs_up() {
    let world = World::new();
    let up = world.alone();
    let cursor = put(&up, "k", "v");
    let (term, _) = cursor.rsplit_once('/').unwrap();
    let query = format!("consistency=at_least:{term}/99999999&timeout_ms=600000");
    let mut listing = TcpStream::connect(up.http).unwrap();
    write!(
        listing,
        "GET /v1/kv?{query} HTTP/1.1\r\nHost: localhost\r\n\r\n"
    )
    .unwrap();
    let lines = format!("GET /v1/kv/k?{query} 0\n\n\n").repeat(256);
    let batch = Request::new("POST", "/v1/batch").body(lines).open(up.http);
    body_bytes(&up, 2 << 20);
    drop((listing, batch));
    eventually("the memory is free", || {
        (body_bytes(&up, 0) == 0).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn large_bodies_are_limited_and_small_requests_go_on() {
    raise_open_files();
    let world = World::new();
    let up = world.up(&["--bootstrap=alone", "--max-memory=256MiB"]);
    up.wait_ready();
    put(&up, "large", vec![0; 1_000_000]);
    let put_large = || Request::put("/v1/kv/large", vec![0; 1_000_000]).send(up.http);
    // The spare memory changes with the peer's use, and a refused upload returns what it has
    // borrowed. So uploads keep coming, each of which needs a quarter of the large value's room.
    let mut uploads = Vec::new();
    let refused = eventually("there is no room", || {
        uploads.extend((0..16).map(|_| upload(&up, 256 << 10, (256 << 10) - 1)));
        put_large().filter(|response| response.status != 200)
    });
    assert_eq!(refused.error(429), "busy");
    let message = refused.json()["message"].to_string();
    assert!(message.contains("for large requests"), "{message}");
    let small = Request::put("/v1/kv/small", "v").send(up.http);
    assert_eq!(small.unwrap().status, 200);
    let removal = Request::delete("/v1/kv/small");
    for request in [removal, Request::get("/readyz"), Request::get("/metrics")] {
        assert_eq!(request.send(up.http).unwrap().status, 200);
    }
    // These reserve for the worst case, and only Linux reports the spare memory.
    if cfg!(target_os = "linux") {
        let swap = Request::post("/v1/kv/small/cas", &json!({"expect": null, "value": ""}));
        for request in [swap, Request::get("/v1/kv?prefix=small")] {
            assert_eq!(request.send(up.http).unwrap().status, 200);
        }
    }
    drop(uploads);
    eventually("there is room again", || {
        put_large().filter(|it| it.status == 200)
    });
}

#[test]
#[ignore = "slow"]
fn results_beyond_the_budget_do_not_cut_a_batch_off() {
    let world = World::new();
    let up = world.up(&["--bootstrap=alone", "--max-memory=256MiB"]);
    up.wait_ready();
    put(&up, "large", vec![0; 900_000]);
    let body = r#"{"expect":null,"value":""}"#;
    let length = body.len();
    // An unoptimized peer can encode the first results for longer than the default timeout.
    let path = "/v1/kv/large/cas?timeout_ms=600000";
    let swap = format!("POST {path} {length}\nContent-Type: application/json\n\n{body}\n");
    let batch = Request::new("POST", "/v1/batch").body(swap.repeat(40));
    let responses = String::from_utf8(batch.send(up.http).unwrap().body).unwrap();
    // A swap that waits too long for its memory is refused, as it would be alone.
    let is_head = |line: &&str| matches!(line.split(' ').nth(1), Some("200" | "429"));
    let errors = Vec::from_iter(responses.lines().filter(|line| line.contains("\"error\"")));
    assert_eq!(responses.lines().filter(is_head).count(), 40, "{errors:#?}");
}
