//! At a limit, a peer refuses at once and names the limit and its value.

use std::net::TcpStream;

use quorate_tests::{Request, Stream, Up, World, eventually};

#[test]
fn connections_over_the_limit_are_refused_at_once() {
    let world = World::new();
    // With 256 open files a peer serves 64 connections, so this test needs few files itself.
    let limited = ["sh", "-c", "ulimit -n 256 && exec \"$@\"", "sh"];
    let up = Up::start(world.under(&limited, &["up", "--memory", "--bootstrap", "alone"]));
    // A readiness probe could still count as a connection when the others arrive.
    up.wait_line(|line| line.contains("ready: "));
    let connect = |_| TcpStream::connect(up.http).unwrap();
    let idle: Vec<TcpStream> = (0..150).map(connect).collect();
    for request in [
        Request::get("/v1/kv/k"),
        Request::put("/v1/kv/k", vec![0; 500_000]),
    ] {
        let refused = request.send(up.http).unwrap();
        assert_eq!(refused.error(429), "busy");
        assert_eq!(refused.header("retry-after"), Some("1"));
    }
    for path in ["/healthz", "/readyz", "/v1/status", "/metrics"] {
        assert_eq!(Request::get(path).send(up.http).unwrap().status, 200);
    }
    assert_ne!(
        Request::delete("/v1/kv/k").send(up.http).unwrap().status,
        429
    );
    let get = world.run(&["get", "k"]);
    get.fails(1, "limit of 64 open HTTP connections", "try again");
    up.wait_line(|line| line.contains("refusing HTTP connections: 64 are open"));
    drop(idle);
    up.wait_ready();
}

#[test]
fn exports_are_limited_in_number() {
    let world = World::new();
    let up = world.alone();
    // More than the socket buffers hold, so that an export that is not read keeps running.
    for n in 0..12 {
        let put = Request::put(format!("/v1/kv/{n}"), vec![0; 1_000_000]);
        assert_eq!(put.send(up.http).unwrap().status, 200);
    }
    let open = |_| Request::get("/v1/export").open(up.http).unwrap();
    let running: Vec<Stream> = (0..8).map(open).collect();
    let refused = world.run(&["export"]);
    refused.fails(1, "limit of 8 running exports", "try again");
    drop(running);
    eventually("there is room again", || {
        world.run(&["export", "none"]).success().ok()
    });
}

#[test]
fn the_longest_key_is_the_one_that_errors_name() {
    let world = World::new();
    let _up = world.alone();
    let import = |key: &str| {
        let line = format!("{{\"key\":\"{key}\",\"value\":\"\"}}");
        world.run_with(&["import", "-"], line.as_bytes())
    };
    let (longest, longer) = ("k".repeat(8_187), "k".repeat(8_188));
    world.run(&["put", &longest, "v"]).code(0);
    import(&longest).code(0);
    let put = world.run(&["put", &longer, "v"]);
    put.fails(2, "the limit is 8187 bytes", "shorter");
    import(&longer).fails(1, "line 1: the key takes 8188 bytes", "limit is 8187");
}

#[test]
fn a_batch_over_the_limit_is_refused_whole() {
    let world = World::new();
    let up = world.alone();
    let import = |body: String| {
        let request = Request::new("POST", "/v1/import").body(body);
        let request = request.header("Content-Type", "application/x-ndjson");
        request.send(up.http).unwrap()
    };
    let line = "{\"key\":\"k\",\"value\":\"\"}\n";
    let refused = import(line.repeat(4_097));
    assert_eq!(refused.error(413), "too_large");
    let message = refused.json()["message"].to_string();
    assert!(message.contains("the limit is 4096 keys"), "{message}");
    let malformed = import(format!("{line}\n{{"));
    assert_eq!(malformed.error(400), "malformed");
    assert!(malformed.json()["message"].to_string().contains("line 3"));
    assert_eq!(world.run(&["list"]).code(0).out, "");
    assert_eq!(import(line.repeat(4_096)).json()["imported"], 4_096);
}

#[test]
fn a_connection_ends_after_a_request_with_large_headers() {
    let world = World::new();
    let up = world.alone();
    let padding = "x".repeat(20_000);
    let text = format!("GET /healthz HTTP/1.1\r\nHost: localhost\r\nX: {padding}\r\n\r\n");
    let mut socket = TcpStream::connect(up.http).unwrap();
    std::io::Write::write_all(&mut socket, text.as_bytes()).unwrap();
    let response = std::io::read_to_string(socket).unwrap();
    assert!(response.contains("200 OK") && response.contains("connection: close"));
}
