//! A peer at its quota stays within its memory under a seeded mix of requests.
//!
//! Slow readers and writers, checkpoints, a backup and joiners run beside the requests.
//!
//! | `QUORATE_MIX_` | Sets |
//! |---|---|
//! | `MIB` | The memory of each peer |
//! | `VALUE` | The bytes of a value. The default makes large leaves, which a write copies. |
//! | `SECONDS` | A long run, with nearly all connections that the peer admits, and in a cgroup |
//! | `BINARY` | Another build of the command |

mod cgroup;
mod client;

use std::{
    collections::BTreeMap,
    env, fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use quorate_tests::{Dice, Request, Up, World, eventually, pause};

use self::{
    cgroup::Cgroup,
    client::{Client, Data, LARGE},
};

const CLIENTS: usize = 24;

/// The least steps of each client.
const STEPS: usize = 15;

/// The time for which bodies stall, and then for which they do not.
const PERIOD: Duration = Duration::from_secs(30);

fn setting(name: &str) -> Option<usize> {
    Some(
        env::var(format!("QUORATE_MIX_{name}"))
            .ok()?
            .parse()
            .unwrap(),
    )
}

fn mebibytes() -> usize {
    setting("MIB").unwrap_or(512)
}

/// A peer that ends before its cgroup does.
struct Limited {
    up: Up,
    cgroup: Option<Cgroup>,
}

fn start(world: &World, options: &[&str]) -> Limited {
    let memory = format!("--max-memory={}MiB", mebibytes());
    let arguments = [&["up", &memory], options].concat();
    let up = Up::start(match env::var_os("QUORATE_MIX_BINARY") {
        Some(binary) => world.command_of(binary, &arguments),
        None => world.command(&arguments),
    });
    let cgroup = setting("SECONDS").and_then(|_| Cgroup::limit(up.pid(), mebibytes() << 20));
    Limited { up, cgroup }
}

fn succeed(request: &Request, peer: &Up) {
    let send = || {
        request
            .send(peer.http)
            .filter(|response| response.status == 200)
    };
    eventually("a success", send);
}

/// Writes keys until the state is within two imports of its quota.
fn fill(peer: &Up) -> Data {
    let mut data = Data {
        keys: 0,
        value_bytes: setting("VALUE").unwrap_or(9_000),
    };
    let field = |name: &str| peer.status()[name].as_u64().unwrap() as usize;
    let quota = field("max_state_bytes");
    let create = Request::new("POST", "/v1/collections/queue/jobs/create");
    succeed(&create, peer);
    succeed(&Request::put("/v1/kv/large", "A".repeat(LARGE)), peer);
    while field("bytes") + 3 * LARGE < quota {
        succeed(&data.import(data.keys..data.keys + data.batch(), "A"), peer);
        data.keys += data.batch();
    }
    data
}

/// Raises each of `peaks` to the present use of its kind, in MiB.
fn note_peaks(peer: &Up, peaks: &mut BTreeMap<String, u64>) {
    // The peer may have no free connection.
    let response = Request::get("/v1/status").send(peer.http);
    let Some(response) = response.filter(|response| response.status != 429) else {
        return;
    };
    for (kind, bytes) in response.json()["memory"]["kinds"].as_object().unwrap() {
        let peak = peaks.entry(kind.clone()).or_default();
        *peak = (bytes.as_u64().unwrap() >> 20).max(*peak);
    }
}

/// Returns the peak RSS in MiB, without the program's code, which the kernel can evict.
fn peak_rss(peer: &Up) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", peer.pid())).unwrap();
    let kibibytes = |name| {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        value
            .expect("the peer is alive")
            .trim_end_matches("kB")
            .trim()
            .parse::<usize>()
            .unwrap()
    };
    (kibibytes("VmHWM:") - kibibytes("RssFile:")) >> 10
}

/// Runs a client, and returns the number of its responses by status.
fn run(mut client: Client) -> BTreeMap<u16, usize> {
    let (began, seconds) = (Instant::now(), setting("SECONDS").unwrap_or(0) as u64);
    (0..STEPS).for_each(|_| client.step(true));
    while began.elapsed().as_secs() < seconds {
        client.step((began.elapsed().as_secs() / PERIOD.as_secs()).is_multiple_of(2));
    }
    client.statuses
}

#[test]
#[ignore = "slow"]
fn a_peer_at_its_quota_stays_within_its_memory() {
    let world = World::new();
    let directory = format!("--data-dir={}", world.path("data").display());
    let backup = format!("--backup=file://{}", world.path("backup").display());
    let peer = start(
        &world,
        &[
            "--bootstrap=alone",
            &directory,
            &backup,
            "--backup-plaintext",
        ],
    );
    peer.up.wait_ready();
    let data = fill(&peer.up);

    // A peer admits four connections per MiB, and each client needs one for its requests.
    let stalled = setting("SECONDS").map_or(8, |_| 4 * mebibytes() / CLIENTS - 1);
    let mut dice = Dice::from_env();
    let clients = Vec::from_iter((0..CLIENTS).map(|_| {
        let client = Client::new(Dice::of(&mut dice), peer.up.http, data, stalled);
        thread::spawn(move || run(client))
    }));
    let join = || start(&world, &["--memory", "--bootstrap=join", "--reader"]);
    let (mut joiner, mut joined_at, mut joiner_peaks) = (join(), Instant::now(), Vec::new());
    let mut peaks = BTreeMap::new();
    while !clients.iter().all(thread::JoinHandle::is_finished) {
        note_peaks(&peer.up, &mut peaks);
        let is_ready = || {
            Request::get("/readyz")
                .send(joiner.up.http)
                .is_some_and(|response| response.status == 200)
        };
        if joined_at.elapsed() > 3 * PERIOD && is_ready() {
            joiner_peaks.push(peak_rss(&joiner.up));
            joiner = join();
            joined_at = Instant::now();
        }
        pause(Duration::from_millis(200));
    }
    eprintln!("peaks by kind, in MiB: {peaks:?}");
    let mut statuses = BTreeMap::<u16, usize>::new();
    for (status, count) in clients
        .into_iter()
        .flat_map(|client| client.join().unwrap())
    {
        *statuses.entry(status).or_default() += count;
    }

    succeed(&Request::get("/v1/kv"), &peer.up);
    succeed(&Request::get("/v1/kv/large"), &joiner.up);
    joiner_peaks.push(peak_rss(&joiner.up));
    let (peak, limit) = (peak_rss(&peer.up), mebibytes());
    eprintln!("peak RSS: {peak} of {limit} MiB; joiners: {joiner_peaks:?}");
    eprintln!(
        "in a cgroup: {}; responses: {statuses:?}",
        peer.cgroup.is_some()
    );
    assert!(peak <= limit && joiner_peaks.iter().all(|peak| *peak <= limit));
    assert!(statuses[&200] > CLIENTS);
}

#[test]
#[ignore = "slow"]
fn small_requests_with_large_results_or_many_elements_stay_within_the_memory() {
    let world = World::new();
    let peer = world.up(&["--bootstrap=alone", "--max-memory=256MiB"]);
    // JSON needs six bytes for this character.
    succeed(&Request::put("/v1/kv/large", "\u{1}".repeat(LARGE)), &peer);
    let objects = format!(r#"{{"value":[{}0]}}"#, r#"{"":0},"#.repeat(280_000));
    let request = Request::new("POST", "/v1/collections/cell/cell/set").body(objects);
    assert_eq!(request.send(peer.http).unwrap().error(413), "too_large");

    let body = r#"{"then":[{"op":"get","key":"large"}]}"#;
    // An unoptimized peer can encode the first results for longer than the default timeout.
    let text = format!(
        "POST /v1/txn?timeout_ms=60000 HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        peer.http,
        body.len()
    );
    let mut sockets = Vec::from_iter((0..600).map(|_| TcpStream::connect(peer.http).unwrap()));
    for socket in &mut sockets {
        socket.write_all(text.as_bytes()).unwrap();
    }
    for mut socket in sockets {
        let mut head = [0; 12];
        socket.read_exact(&mut head).unwrap();
        let head = String::from_utf8_lossy(&head);
        assert!(matches!(&*head, "HTTP/1.1 200" | "HTTP/1.1 429"), "{head}");
    }
    assert!(peak_rss(&peer) < 128);
}

#[test]
#[ignore = "slow"]
fn damage_to_entries_that_have_left_the_memory_is_logged() {
    let world = World::new();
    let directory = world.path("data");
    let peer = world.up(&[
        "--bootstrap=alone",
        "--data-dir",
        directory.to_str().unwrap(),
    ]);
    peer.wait_ready();
    let first = Request::put("/v1/kv/first", "1").send(peer.http).unwrap();
    for _ in 0..24 {
        succeed(&Request::put("/v1/kv/large", "A".repeat(LARGE)), &peer);
    }
    fs::write(directory.join("log/log-0000000001"), "damage").unwrap();
    let _watch = Request::get(format!("/v1/watch?from={}", first.cursor())).open(peer.http);
    peer.wait_line(|line| line.contains("cannot read old log entries"));
}
