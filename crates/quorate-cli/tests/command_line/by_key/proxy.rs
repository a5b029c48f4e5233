//! `quorate proxy`.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{Shutdown, TcpStream},
};

use quorate_tests::{Request, Up, World, eventually};

use super::{create, run};

fn start(world: &World, string: &str, options: &[&str]) -> Up {
    Up::start(world.command(&[&["proxy", "--connect", string], options].concat()))
}

#[test]
#[ignore = "slow"]
fn the_proxy_streams_fails_over_and_keeps_its_guard() {
    let (home, device) = (World::new(), World::new());
    let mut peers = home.group(3);
    let string = create(&home, "--read list/ --write list/");
    let mut proxy = start(&device, &string, &[]);
    let send = |request: Request| request.send(proxy.http).unwrap();
    let mut watch = Request::get("/v1/watch?prefix=list/")
        .open(proxy.http)
        .unwrap();
    assert_eq!(send(Request::put("/v1/kv/list/milk", "2")).status, 200);
    assert_eq!(watch.change().unwrap().kind, "put");
    assert_eq!(
        send(Request::get("/v1/kv/other")).error(403),
        "missing_right"
    );
    assert_eq!(send(Request::get("/ui")).status, 200);
    for (name, value) in [("Host", "evil.example"), ("Origin", "https://evil.example")] {
        let foreign = Request::get("/v1/kv/list/milk").header(name, value);
        assert_eq!(send(foreign).error(403), "forbidden");
    }

    let used = member_in_use(&home, &peers, &proxy);
    peers[used].stop("TERM");
    let read = send(Request::get("/v1/kv/list/milk?timeout_ms=30000"));
    assert_eq!((read.status, &read.body[..]), (200, &b"2"[..]));
    assert!(proxy.stop("TERM").0.success());
    assert!(!proxy.lines().concat().contains(&string));
}

/// Returns the index of the member that the proxy uses.
fn member_in_use(home: &World, peers: &[Up], proxy: &Up) -> usize {
    let used = Request::get("/v1/status").send(proxy.http).unwrap().json();
    let status = |peer: &Up| run(home, &format!("status --json --http {}", peer.http)).json();
    let is_used = |peer: &Up| status(peer)["peer"] == used["peer"];
    peers.iter().position(is_used).unwrap()
}

#[test]
fn the_proxy_does_not_dial_a_member_that_has_stopped() {
    let (home, device) = (World::new(), World::new());
    let mut peers = home.group(3);
    let proxy = start(&device, &create(&home, "--admin"), &[]);
    let used = member_in_use(&home, &peers, &proxy);
    peers[used].stop("TERM");
    // A dial fails after 5 s, which is later than this deadline.
    let read = Request::get("/v1/kv/k?consistency=local&timeout_ms=4000");
    assert_eq!(read.send(proxy.http).unwrap().status, 404);
}

#[test]
fn the_callers_deadline_ends_the_wait_for_a_hung_member() {
    let (home, device) = (World::new(), World::new());
    let peer = home.alone();
    let proxy = start(&device, &create(&home, "--admin"), &[]);
    peer.signal("STOP");
    let read = Request::get("/v1/kv/k?timeout_ms=250").send(proxy.http);
    let body = read.unwrap().json();
    let message = body["message"].as_str().unwrap();
    assert!(message.contains("within 1000 ms"), "{message}");
}

#[test]
fn a_disconnect_ends_the_long_poll_on_the_member() {
    let (home, device) = (World::new(), World::new());
    let audit = home.path("audit");
    let peer = home.up(&["--bootstrap=alone", "--audit-log", audit.to_str().unwrap()]);
    peer.wait_ready();
    let string = create(&home, "--lock=");
    let open = ["proxy", "--connect", &string, "--http", "0.0.0.0:0"];
    device
        .run(&open)
        .fails(2, "no loopback address", "127.0.0.1");
    let token = device.secret("token", "local");
    let proxy = start(&device, &string, &["--http-token-file", &token]);
    assert_eq!(
        Request::get("/v1/status").send(proxy.http).unwrap().status,
        401
    );

    let lease = || run(&device, &format!("lease grant 10m --connect {string}")).code(0);
    let acquire = || format!("/v1/locks/door?wait=5m&lease={}", lease().out.trim());
    let send = |request: Request| {
        request
            .header("Authorization", "Bearer local")
            .send(proxy.http)
    };
    assert_eq!(send(Request::new("POST", acquire())).unwrap().status, 200);
    let mut waiter = TcpStream::connect(proxy.http).unwrap();
    let headers = "host: localhost\r\nauthorization: Bearer local\r\ncontent-length: 0";
    write!(waiter, "POST {} HTTP/1.1\r\n{headers}\r\n\r\n", acquire()).unwrap();
    eventually("the second lease waits", || {
        let lock = send(Request::get("/v1/locks/door"))?.json();
        (lock["waiters"].as_array()?.len() == 1).then_some(())
    });
    drop(waiter);
    eventually("the member has ended both requests", || {
        let lines = std::fs::read_to_string(&audit).ok()?;
        (lines.matches("acquire_lock").count() == 2).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn an_event_source_gets_an_ended_stream_during_an_outage() {
    let (home, device) = (World::new(), World::new());
    let mut peer = home.alone();
    let proxy = start(&device, &create(&home, "--read list/"), &[]);
    let watch = |path| Request::get(path).header("Accept", "text/event-stream");
    let refused = watch("/v1/watch?prefix=other").send(proxy.http).unwrap();
    assert_eq!(refused.error(403), "missing_right");
    peer.stop("TERM");
    let ended = watch("/v1/watch?prefix=list/").send(proxy.http).unwrap();
    assert_eq!(ended.status, 200);
    assert_eq!(ended.header("content-type"), Some("text/event-stream"));
    assert!(
        ended
            .body
            .starts_with(b"event: end\ndata: {\"error\":\"no_")
    );
}

#[test]
fn a_half_closed_watch_goes_on_and_a_closed_one_ends_on_the_member() {
    let (home, device) = (World::new(), World::new());
    let _peer = home.alone();
    let proxy = start(&device, &create(&home, "--admin"), &[]);
    let has_watches = |count: usize| {
        let metrics = Request::get("/metrics").send(proxy.http).unwrap().body;
        String::from_utf8_lossy(&metrics).contains(&format!("\nquorate_http_watches {count}\n"))
    };
    let mut watch = TcpStream::connect(proxy.http).unwrap();
    write!(watch, "GET /v1/watch HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    watch.shutdown(Shutdown::Write).unwrap();
    let mut lines = BufReader::new(watch).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "event: position"));
    Request::put("/v1/kv/k", "v").send(proxy.http).unwrap();
    assert!(lines.any(|line| line == "event: put"));
    assert!(has_watches(1));
    drop(lines);
    eventually("the watch has ended", || {
        Request::put("/v1/kv/k", "v").send(proxy.http)?;
        has_watches(0).then_some(())
    });
}
