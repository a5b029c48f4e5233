//! A peer near its quota stays within its memory under a seeded mix of requests.
//!
//! Slow readers and writers, checkpoints, a backup and a joiner run beside the requests.
//! `QUORATE_MIX_MIB` sets the memory, and `QUORATE_MIX_REQUESTS` the requests of each client.

use std::{
    collections::{BTreeMap, VecDeque},
    env, fs,
    io::Write as _,
    net::{SocketAddr, TcpStream},
    thread,
    time::Duration,
};

use quorate_tests::{Dice, Request, Up, World, eventually, pause, rounds};
use serde_json::json;

const CLIENTS: usize = 24;

/// The connections that each client leaves stalled, at most.
const STALLED: usize = 24;

/// The base64 of an ordinary value. Values of this size make large leaves, which a write copies.
const ENCODED_VALUE: usize = 12_000;

const LARGE: usize = 900_000;

/// The reads, which a client either completes or leaves unread.
const READS: [&str; 8] = [
    "/v1/kv?limit=25",
    "/v1/kv?limit=1&keys_only=true",
    "/v1/kv",
    "/v1/kv/large",
    "/v1/collections/map/kv/list",
    "/v1/collections",
    "/v1/status",
    "/v1/leases",
];

/// The streams, which no client reads.
const STREAMS: [&str; 4] = [
    "/v1/export",
    "/v1/collections/export",
    "/v1/watch?prefix=key1",
    "/v1/watch?prefix=large",
];

fn setting(name: &str, default: usize) -> usize {
    env::var(name).map_or(default, |text| text.parse().unwrap())
}

fn import(keys: impl Iterator<Item = usize>, letter: &str) -> Request {
    let value = letter.repeat(ENCODED_VALUE);
    let lines = keys.map(|key| format!("{{\"key\":\"key{key}\",\"value\":\"{value}\"}}\n"));
    Request::new("POST", "/v1/import")
        .header("Content-Type", "application/x-ndjson")
        .body(String::from_iter(lines))
}

fn succeed(request: &Request, peer: &Up) {
    let send = || {
        request
            .send(peer.http)
            .filter(|response| response.status == 200)
    };
    eventually("a success", send);
}

/// Begins a request, and neither finishes its body nor reads its response.
fn stall(dice: &mut Dice, to: SocketAddr) -> TcpStream {
    let get = |path| format!("GET {path} HTTP/1.1\r\nHost: {to}\r\n\r\n");
    let text = match dice.below(8) {
        0 => format!("PUT /v1/kv/large HTTP/1.1\r\nHost: {to}\r\nContent-Length: {LARGE}\r\n\r\nx"),
        1..=3 => get(STREAMS[dice.below(STREAMS.len())]),
        // The socket's buffers would take a single response.
        _ => get(READS[dice.below(READS.len())]).repeat(4),
    };
    let mut socket = TcpStream::connect(to).unwrap();
    socket.write_all(text.as_bytes()).unwrap();
    socket
}

fn run_client(mut dice: Dice, to: SocketAddr, keys: usize) {
    let mut stalled = VecDeque::new();
    for _ in 0..setting("QUORATE_MIX_REQUESTS", rounds(15, 150)) {
        let letter = ["A", "B", "C"][dice.below(3)];
        let request = match dice.below(40) {
            0 => Request::new("POST", "/v1/checkpoint"),
            1 => {
                stalled.clear();
                continue;
            }
            2..=4 => Request::put("/v1/kv/large", letter.repeat(LARGE)),
            5..=6 => Request::post("/v1/txn", &json!({"then": [{"op": "get", "key": "large"}]})),
            7..=11 => import((0..30).map(|_| dice.below(keys)), letter),
            12..=19 => import([dice.below(keys)].into_iter(), letter),
            20..=31 => Request::get(READS[dice.below(READS.len())]),
            _ => {
                stalled.push_front(stall(&mut dice, to));
                stalled.truncate(STALLED);
                continue;
            }
        };
        // An overloaded peer may refuse a request, let it time out, or close its connection.
        if let Some(response) = request.send(to) {
            let is_expected = matches!(response.status, 200 | 202 | 429 | 503 | 504);
            assert!(is_expected, "{}", String::from_utf8_lossy(&response.body));
        }
    }
}

/// Raises each of `peaks` to the present value of its metric, in MiB.
fn note_peaks(peer: &Up, peaks: &mut BTreeMap<String, u64>) {
    let Some(response) = Request::get("/metrics").send(peer.http) else {
        return;
    };
    assert_eq!(response.status, 200);
    for line in String::from_utf8(response.body).unwrap().lines() {
        if let Some(rest) = line.strip_prefix("quorate_memory_bytes") {
            let (kind, bytes) = rest.split_once(' ').unwrap();
            let peak = peaks.entry(kind.to_owned()).or_default();
            *peak = (bytes.parse::<u64>().unwrap() >> 20).max(*peak);
        }
    }
}

/// Returns the peak RSS in MiB, without the program's code, which the kernel can evict.
fn peak_rss(peer: &Up) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", peer.pid())).unwrap();
    let kibibytes = |name| {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        value
            .unwrap()
            .trim_end_matches("kB")
            .trim()
            .parse::<usize>()
            .unwrap()
    };
    (kibibytes("VmHWM:") - kibibytes("RssFile:")) >> 10
}

#[test]
fn a_peer_near_its_quota_stays_within_its_memory() {
    let world = World::new();
    let mebibytes = setting("QUORATE_MIX_MIB", 512);
    let memory = format!("--max-memory={mebibytes}MiB");
    let directory = world.path("data").display().to_string();
    let backup = format!("--backup=file://{}", world.path("backup").display());
    let peer = world.up(&[
        "--bootstrap=alone",
        "--data-dir",
        &directory,
        &memory,
        &backup,
        "--backup-plaintext",
    ]);
    peer.wait_ready();
    let quota = peer.status()["max_state_bytes"].as_u64().unwrap() as usize;
    let keys = quota / 10_500 / 100 * 100;
    for first in (0..keys).step_by(100) {
        succeed(&import(first..first + 100, "A"), &peer);
    }
    succeed(&Request::put("/v1/kv/large", "A".repeat(LARGE)), &peer);

    let mut dice = Dice::from_env();
    let to = peer.http;
    let clients = Vec::from_iter((0..CLIENTS).map(|_| {
        let dice = Dice::of(&mut dice);
        thread::spawn(move || run_client(dice, to, keys))
    }));
    let joiner = world.up(&["--bootstrap=join", "--reader", &memory]);
    let mut peaks = BTreeMap::new();
    while !clients.iter().all(thread::JoinHandle::is_finished) {
        note_peaks(&peer, &mut peaks);
        pause(Duration::from_millis(200));
    }
    clients
        .into_iter()
        .for_each(|client| client.join().unwrap());

    succeed(&Request::get("/v1/kv"), &peer);
    succeed(&Request::get("/v1/kv/large"), &joiner);
    let rss = [&peer, &joiner].map(peak_rss);
    eprintln!("peak RSS of the peer and the joiner: {rss:?} of {mebibytes} MiB; {peaks:?}");
    assert!(rss.iter().all(|peak| *peak <= mebibytes));
}
