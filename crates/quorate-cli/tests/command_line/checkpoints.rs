//! `quorate checkpoint`, `up --checkpoint` and the checkpoint routes.
//!
//! A running peer writes checkpoints. The commands can read them at any time, but change them only
//! while the peer is stopped.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use quorate::checkpoints::{About, Checkpointer};
use quorate_tests::{Ran, Request, Up, World, eventually, settles};
use serde_json::Value;

/// The machine and the data directory of a single-voter group.
struct Setup {
    world: World,
    data: String,
}

impl Setup {
    fn new() -> Self {
        let world = World::new();
        let data = world.path("data").to_str().unwrap().to_owned();
        Self { world, data }
    }

    fn start(&self) -> Up {
        let keeping = ["--data-dir", &self.data, "--checkpoint", "200"];
        let up = self
            .world
            .up(&[&["--bootstrap", "alone"], &keeping[..]].concat());
        up.wait_ready();
        up
    }

    /// Runs `quorate checkpoint`, with the data directory inserted after the subcommand.
    fn checkpoint(&self, arguments: &[&str]) -> Ran {
        let (command, rest) = arguments.split_first().unwrap();
        let words = [&["checkpoint", command, &self.data], rest].concat();
        self.world.run(&words)
    }

    /// Returns the checkpoint ids, oldest first.
    fn ids(&self) -> Vec<u64> {
        let listed = self.checkpoint(&["list", "--json"]).code(0).json();
        let listed = listed["checkpoints"].as_array().unwrap().iter();
        listed.map(|one| one["id"].as_u64().unwrap()).collect()
    }

    /// Returns the checkpoint directory of the only history.
    fn vault(&self) -> PathBuf {
        let mut found = fs::read_dir(self.world.path("data/checkpoints")).unwrap();
        found.next().unwrap().unwrap().path()
    }

    /// Returns the paths of the chunk files.
    fn chunks(&self) -> BTreeSet<PathBuf> {
        let chunks = fs::read_dir(self.vault().join("chunk")).unwrap();
        chunks.map(|chunk| chunk.unwrap().path()).collect()
    }
}

fn put(up: &Up, key: &str, value: Vec<u8>) {
    let put = Request::put(format!("/v1/kv/{key}"), value);
    assert_eq!(put.send(up.http).unwrap().status, 200);
}

/// Writes more than the log retains for catch-up, and then requests a checkpoint.
fn fill(up: &Up, round: u8) {
    for n in 0..12 {
        put(up, &n.to_string(), vec![round; 1_000_000]);
    }
    let kept = Request::new("POST", "/v1/checkpoint?timeout_ms=60000");
    assert_eq!(kept.send(up.http).unwrap().status, 200);
}

#[track_caller]
fn holds(up: &Up, round: u8) {
    for n in 0..12 {
        let got = Request::get(format!("/v1/kv/{n}")).send(up.http).unwrap();
        assert!(got.body == vec![round; 1_000_000], "{n} is not of {round}");
    }
}

fn ask(up: &Up, path: &str) -> Value {
    let answer = Request::get(path).send(up.http).unwrap();
    assert_eq!(answer.status, 200);
    answer.json()
}

#[test]
fn a_running_peer_writes_a_checkpoint_on_request_and_reports_it() {
    let setup = Setup::new();
    let mut up = setup.start();
    let none = setup.checkpoint(&["list"]).code(0);
    assert!(none.out.contains("no checkpoints in"), "{}", none.out);
    put(&up, "k", b"v".to_vec());
    let kept = setup.world.run(&["checkpoint", "create", "--json"]);
    let cursor = kept.code(0).json()["cursor"].clone();
    assert!(cursor["index"].as_u64().unwrap() > 1, "{cursor}");
    // Nothing was written since, so a second request returns the same checkpoint.
    let shown = setup.world.run(&["checkpoint", "create"]).code(0).out;
    let place = format!("cursor ({}, {})", cursor["term"], cursor["index"]);
    let kept = format!("checkpoint 1 in {}", setup.data);
    assert_eq!(shown, format!("{kept} covers the log up to {place}\n"));

    let listed = setup.checkpoint(&["list", "--json"]).code(0).json();
    assert_eq!(listed["checkpoints"][0]["cursor"], cursor);
    assert_eq!(ask(&up, "/v1/checkpoints"), listed);
    let status = ask(&up, "/v1/checkpoint_status");
    assert_eq!(status["activity"]["state"], "idle");
    assert_eq!(status["latest"], listed["checkpoints"][0]);
    assert_eq!(
        (&status["failure"], &status["started_from"]),
        (&Value::Null, &Value::Null)
    );
    let status = setup.world.run(&["status"]).code(0).out;
    assert!(
        status.contains(&format!("checkpoint  at {place}")),
        "{status}"
    );
    assert_eq!(
        setup.checkpoint(&["verify"]).code(0).out,
        "ok       1 checkpoint\n"
    );

    let in_use = format!("by process {}", up.pid());
    for command in [
        &["gc"][..],
        &["pin", "1"],
        &["unpin", "1"],
        &["rollback", "1"],
        &["rebuild-catalog"],
    ] {
        setup.checkpoint(command).fails(7, &in_use, "stop the peer");
    }
    up.stop("TERM");
    assert_eq!(setup.checkpoint(&["list", "--json"]).json(), listed);
}

#[test]
#[ignore = "slow"]
fn a_checkpoint_records_its_name_command_count_and_size() {
    let setup = Setup::new();
    let mut up = setup.start();
    for n in 0..30 {
        put(&up, &n.to_string(), b"v".to_vec());
    }
    let create = |name: &str| {
        let command = ["checkpoint", "create", "--identifier", name];
        setup.world.run(&command)
    };
    let said = create("before & after").code(0).out;
    assert!(
        said.starts_with("checkpoint 1 (before & after) in "),
        "{said}"
    );
    // Nothing was written since, so this is the same checkpoint, which cannot be renamed.
    create("before & after").code(0);
    create("another").fails(1, "is already named \"before & after\"", "after a write");
    for (name, why) in [
        ("", "the identifier is empty"),
        ("two\nlines", "control characters"),
        (&"x".repeat(2000), "more than 1024 bytes"),
    ] {
        create(name).fails(2, why, "--identifier");
        let sent = name.replace('\n', "%0A");
        let ask = Request::new("POST", format!("/v1/checkpoint?identifier={sent}"));
        let refused = ask.send(up.http).unwrap();
        assert!(refused.json()["message"].as_str().unwrap().contains(why));
        assert_eq!(refused.error(400), "malformed");
    }
    up.stop("TERM");
    let up = setup.start();
    put(&up, "k", b"v".to_vec());
    setup.world.run(&["checkpoint", "create"]).code(0);
    let listed = setup.checkpoint(&["list", "--json"]).code(0).json();
    assert_eq!(ask(&up, "/v1/checkpoints"), listed);
    let of = |field: &str| [0, 1].map(|at| listed["checkpoints"][at][field].clone());
    assert_eq!(of("identifier"), ["before & after".into(), Value::Null]);
    assert_eq!(of("commands"), [30, 31]);
    let bytes = of("state_bytes").map(|bytes| bytes.as_u64().unwrap());
    assert!(0 < bytes[0] && bytes[0] < bytes[1], "{bytes:?}");
    let table = setup.checkpoint(&["list"]).code(0).out;
    for words in [
        "COMMANDS",
        "STATE BYTES",
        &bytes[0].to_string(),
        "before & after",
    ] {
        assert!(table.contains(words), "{words} is not in {table}");
    }
}

#[test]
fn a_damaged_catalog_is_repaired_at_startup() {
    let setup = Setup::new();
    let mut up = setup.start();
    put(&up, "k", b"v".to_vec());
    setup.world.run(&["checkpoint", "create"]).code(0);
    up.stop("TERM");
    let catalogs = fs::read_dir(setup.vault().join("catalog")).unwrap();
    let newest = catalogs.map(|entry| entry.unwrap().path()).max().unwrap();
    fs::write(&newest, "nonsense").unwrap();
    let found = setup.checkpoint(&["verify"]).code(6);
    assert!(
        found.err.contains("hint: start or restart the peer"),
        "{}",
        found.err
    );
    let mut up = setup.start();
    up.wait_line(|line| line.contains("ALARM: checkpoints: ") && line.contains("pinned"));
    up.stop("TERM");
    let whole = setup.checkpoint(&["verify", "--deep"]).code(0);
    assert_eq!(whole.out, "ok       1 checkpoint\n");
}

#[test]
#[ignore = "slow"]
fn a_peer_writes_checkpoints_automatically_as_configured() {
    let setup = Setup::new();
    let up = setup.start();
    for n in 0..220 {
        put(&up, "k", vec![n as u8]);
    }
    eventually("it has kept its state", || {
        let latest = &ask(&up, "/v1/checkpoint_status")["latest"];
        latest["cursor"]["index"]
            .as_u64()
            .filter(|index| *index >= 200)
    });
    let metrics = Request::get("/metrics").send(up.http).unwrap().body;
    let metrics = String::from_utf8(metrics).unwrap();
    for line in [
        "quorate_checkpoints_kept{group=\"kv\"} 1\n",
        "quorate_checkpoints_written_total{group=\"kv\"} 1\n",
        "quorate_checkpoint_failures_total{group=\"kv\"} 0\n",
        "quorate_checkpoint_seconds_count{group=\"kv\"} 1\n",
    ] {
        assert!(metrics.contains(line), "{line}{metrics}");
    }
}

#[test]
fn a_peer_in_memory_refuses_a_checkpoint_with_a_hint() {
    let world = World::new();
    let up = world.alone();
    let refused = Request::new("POST", "/v1/checkpoint")
        .send(up.http)
        .unwrap();
    assert_eq!(refused.error(409), "no_checkpoints");
    let create = world.run(&["checkpoint", "create"]);
    create.fails(1, "checkpoints are disabled", "without --memory");
    assert_eq!(
        ask(&up, "/v1/checkpoints"),
        serde_json::json!({"checkpoints": []})
    );
    assert_eq!(ask(&up, "/v1/checkpoint_status")["activity"], Value::Null);
    assert_eq!(up.status()["checkpoint"], Value::Null);
    let got = Request::get("/v1/checkpoint").send(up.http).unwrap();
    assert_eq!(got.error(405), "method");
}

#[test]
fn a_failed_checkpoint_reports_its_cause_and_succeeds_later() {
    let setup = Setup::new();
    let up = setup.start();
    put(&up, "k", b"v".to_vec());
    setup.world.run(&["checkpoint", "create"]).code(0);
    // A regular file takes the place of the chunk directory.
    let chunk = setup.vault().join("chunk");
    let away = chunk.with_extension("away");
    fs::rename(&chunk, &away).unwrap();
    fs::write(&chunk, "in the way").unwrap();
    put(&up, "k", b"w".to_vec());
    let create = ["checkpoint", "create", "--timeout-ms", "60000"];
    let refused = setup.world.run(&create);
    refused.fails(1, "the checkpoint failed", "fix the cause");
    let activity = &ask(&up, "/v1/checkpoint_status")["activity"];
    assert_eq!(activity["state"], "delayed", "{activity}");
    assert!(activity["since"].is_string() && activity["reason"].is_string());
    fs::remove_file(&chunk).unwrap();
    fs::rename(&away, &chunk).unwrap();
    setup.world.run(&["checkpoint", "create"]).code(0);
    assert_eq!(
        ask(&up, "/v1/checkpoint_status")["activity"]["state"],
        "idle"
    );
}

#[test]
#[ignore = "slow"]
fn a_damaged_checkpoint_is_reported_and_the_peer_starts_from_the_previous_one() {
    let setup = Setup::new();
    let mut up = setup.start();
    fill(&up, 1);
    let before = setup.chunks();
    fill(&up, 2);
    let base = eventually("the log is pruned", || {
        up.status()["base"].as_u64().filter(|base| *base > 0)
    });
    assert!(
        up.status()["durability"]
            .as_str()
            .unwrap()
            .starts_with("disk")
    );
    up.kill();
    let ids = setup.ids();
    assert_eq!(ids.len(), 2);
    let damaged = setup.chunks().difference(&before).next().unwrap().clone();
    let mut bytes = fs::read(&damaged).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    fs::write(&damaged, &bytes).unwrap();
    // Without `--deep`, it is enough that each chunk exists and has the right length.
    setup.checkpoint(&["verify"]).code(0);
    let found = setup.checkpoint(&["verify", "--deep"]).code(6);
    let name = damaged.file_name().unwrap().to_str().unwrap();
    let hurts = format!("affects checkpoint {}\n", ids[1]);
    assert!(
        found.out.contains(name) && found.out.ends_with(&hurts),
        "{}",
        found.out
    );
    assert!(
        found.err.contains("hint: start or restart the peer"),
        "{}",
        found.err
    );
    let found = setup
        .checkpoint(&["verify", "--deep", "--json"])
        .code(6)
        .json();
    assert_eq!(found["problems"][0]["hurts"][0], ids[1]);
    setup.checkpoint(&["rollback", &ids[1].to_string()]).fails(
        6,
        "cannot be used",
        "choose another checkpoint",
    );

    let up = setup.start();
    up.wait_line(|line| line.contains("ALARM: skipped a damaged checkpoint"));
    up.wait_line(|line| line.contains("loaded the checkpoint at cursor") && line.contains("B in "));
    holds(&up, 2);
    let from = &ask(&up, "/v1/checkpoint_status")["started_from"];
    assert!(from["cursor"]["index"].as_u64().unwrap() >= base, "{from}");
    assert_eq!(from["skipped"].as_array().unwrap().len(), 1);
    // An intact checkpoint replaces the damaged one, even without writes.
    settles("no checkpoint is damaged", || {
        setup.checkpoint(&["verify", "--deep"]).success()
    });
    // The new chunks repair the old checkpoint before the new one is listed.
    eventually("the new checkpoint is listed", || {
        (setup.ids().last() == Some(&(ids[1] + 1))).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn an_older_checkpoint_replays_to_the_same_state() {
    let setup = Setup::new();
    let mut up = setup.start();
    fill(&up, 1);
    fill(&up, 2);
    up.stop("TERM");
    assert_eq!(setup.ids(), [1, 2]);
    setup
        .checkpoint(&["rollback", "7"])
        .fails(3, "there is no checkpoint 7", "checkpoint list");
    let back = setup.checkpoint(&["rollback", "1", "--json"]).code(0);
    assert_eq!(back.json()["removed"], serde_json::json!([2]));
    assert_eq!(setup.ids(), [1]);
    let pinned = setup.checkpoint(&["pin", "1", "--reason", "audit"]).code(0);
    assert_eq!(pinned.out, "pinned checkpoint 1: audit\n");

    let mut up = setup.start();
    let from = &ask(&up, "/v1/checkpoint_status")["started_from"];
    let listed = ask(&up, "/v1/checkpoints");
    assert_eq!(from["cursor"], listed["checkpoints"][0]["cursor"]);
    assert_eq!(listed["checkpoints"][0]["pinned"], "audit");
    holds(&up, 2);
    for round in 3..6 {
        fill(&up, round);
    }
    eventually("the log is pruned", || {
        up.status()["base"].as_u64().filter(|base| *base > 20)
    });
    up.stop("TERM");
    // The pinned checkpoint remains, but has not held back log compaction.
    assert_eq!(setup.ids(), [1, 4, 5]);
    setup.checkpoint(&["rollback", "1"]).fails(
        6,
        "too old: the log begins after index",
        "choose a newer checkpoint",
    );
    setup
        .checkpoint(&["gc", "--keep", "9"])
        .fails(3, "no checkpoint 9", "list");
    setup.checkpoint(&["unpin", "1"]).code(0);
    let kept = setup.checkpoint(&["gc", "--keep", "1", "--json"]).code(0);
    assert_eq!(kept.json()["removed"], serde_json::json!([]));
    let gone = setup.checkpoint(&["gc"]).code(0).out;
    assert!(gone.starts_with("removed checkpoint 1; "), "{gone}");
    holds(&setup.start(), 5);
}

/// Runs a peer until its log has been compacted.
fn leave_a_pruned_log(setup: &Setup) {
    let mut up = setup.start();
    for round in 1..4 {
        fill(&up, round);
    }
    eventually("the log is pruned", || {
        up.status()["base"].as_u64().filter(|base| *base > 0)
    });
    up.stop("TERM");
}

#[test]
#[ignore = "slow"]
fn a_peer_without_its_catalog_does_not_serve_until_the_catalog_is_restored() {
    let setup = Setup::new();
    leave_a_pruned_log(&setup);
    let ids = setup.ids();
    fs::remove_dir_all(setup.vault().join("catalog")).unwrap();
    let command = format!("`quorate checkpoint rebuild-catalog {}`", setup.data);
    let way_out = format!("stop the peer, run {command}, and start it again");
    setup
        .checkpoint(&["list"])
        .fails(6, "is missing or damaged", &way_out);
    let found = setup.checkpoint(&["verify"]).code(6);
    assert!(
        found.out.contains("DAMAGED  the checkpoint catalog"),
        "{}",
        found.out
    );
    assert!(found.err.contains(&way_out), "{}", found.err);
    // Without its state, the peer serves nothing and reports why.
    let mut up = setup.world.up(&["--data-dir", &setup.data]);
    eventually("it says what is wrong", || {
        let status = up.status();
        let said = status["checkpoint"].as_str()?;
        said.contains(&way_out).then_some(())
    });
    up.wait_line(|line| line.contains("ALARM: ") && line.ends_with(&way_out));
    up.stop("TERM");

    let rebuilt = setup.checkpoint(&["rebuild-catalog", "--json"]).code(0);
    assert_eq!(rebuilt.json()["was_good"], false);
    assert_eq!(setup.ids(), ids);
    let again = setup.checkpoint(&["rebuild-catalog"]).code(0).out;
    assert!(again.starts_with("the catalog is intact"), "{again}");
    holds(&setup.start(), 3);
}

#[test]
fn a_command_must_select_one_of_several_histories() {
    let setup = Setup::new();
    let mut up = setup.start();
    put(&up, "k", b"v".to_vec());
    setup.world.run(&["checkpoint", "create"]).code(0);
    up.stop("TERM");
    let other = "0123456789abcdef0123456789abcdef";
    fs::create_dir(setup.world.path("data/checkpoints").join(other)).unwrap();
    let refused = setup.checkpoint(&["pin", "1"]);
    refused.fails(2, other, "--history GENESIS");
    let listed = setup.checkpoint(&["list", "--json"]).json();
    let first = &listed["checkpoints"][0];
    // A peer records its state machine's fingerprint, but does not name its checkpoints.
    let kind = first["fingerprint"].as_str().unwrap();
    assert!(kind.ends_with(", tree 2"), "{kind}");
    assert!(first["identifier"].is_null(), "{first}");
    let history = first["history"].as_str().unwrap();
    setup
        .checkpoint(&["pin", "1", "--history", &history[..8]])
        .code(0);
    setup.checkpoint(&["pin", "1", "--history", other]).fails(
        3,
        "there is no checkpoint 1",
        "checkpoint list",
    );
    let none = setup.checkpoint(&["pin", "1", "--history", "zz"]);
    none.fails(3, "no checkpoints of history zz", other);
    let nowhere = setup.world.run(&["checkpoint", "list", "nowhere"]);
    nowhere.fails(3, "nowhere", "check the path of the directory");
}

#[test]
#[ignore = "slow"]
fn verify_reports_missing_checkpoints_if_the_log_is_compacted() {
    let setup = Setup::new();
    leave_a_pruned_log(&setup);
    setup.checkpoint(&["verify"]).code(0);
    fs::remove_dir_all(setup.vault()).unwrap();
    let found = setup.checkpoint(&["verify"]).code(6);
    assert!(
        found.out.contains("no checkpoint reaches that index"),
        "{}",
        found.out
    );
}

#[test]
fn a_checkpoint_of_another_state_machine_is_skipped_only_with_accept_older() {
    let setup = Setup::new();
    let mut up = setup.start();
    fill(&up, 1);
    up.stop("TERM");
    // Writes a checkpoint as a program with another state machine would.
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_all().build().unwrap();
    runtime.block_on(async {
        let (mut vault, _) = Checkpointer::open_local(&setup.vault()).await.unwrap();
        let latest = vault.list().last().unwrap().about.clone();
        let about = About {
            fingerprint: "chess, format 9".to_owned(),
            ..latest
        };
        let kept = vault.create(about, std::iter::empty(), |_| ControlFlow::Continue(()));
        kept.await.unwrap();
    });
    let mut up = setup.world.up(&["--data-dir", &setup.data]);
    let refused = up.wait_line(|line| line.contains("chess, format 9"));
    assert!(refused.contains("--accept-older"), "{refused}");
    // While the peer has no state, the status gives the reason in its checkpoint row.
    let status = setup.world.run(&["status"]).code(0).out;
    let row = |name: &str| status.lines().find(|line| line.starts_with(name));
    let kept = row("checkpoint  ").unwrap();
    for words in ["no state", "chess, format 9", "--accept-older"] {
        assert!(kept.contains(words), "{words:?} is not in {kept}");
    }
    assert!(!status.contains("checkpoint verify"), "{status}");
    up.stop("TERM");
    let up = setup
        .world
        .up(&["--data-dir", &setup.data, "--accept-older"]);
    up.wait_ready();
    holds(&up, 1);
}

/// Returns the total size of the files below a directory.
fn size_of(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => size_of(&entry.path()),
        // A running peer may have removed it.
        found => found.map_or(0, |found| found.len()),
    });
    sizes.sum()
}

/// Writes 12 MB and one small item, and deletes the 12 MB.
fn fill_and_delete(setup: &Setup, up: &Up) {
    put(up, "stays", b"here".to_vec());
    fill(up, 1);
    assert!(size_of(&setup.world.path("data/log")) > 12_000_000);
    assert!(size_of(&setup.vault()) > 5 << 20);
    for n in 0..12 {
        let deleted = Request::delete(format!("/v1/kv/{n}")).send(up.http);
        assert_eq!(deleted.unwrap().status, 200);
    }
}

#[track_caller]
fn wait_for_space(setup: &Setup) {
    let (log, vault) = (setup.world.path("data/log"), setup.vault());
    settles("the space comes back", || {
        // The last segment stays, and a remainder under 4 MiB is not worth a compaction.
        let sizes = (size_of(&log), size_of(&vault));
        let small = sizes.0 < 5 << 20 && sizes.1 < 5 << 20;
        small.then_some(()).ok_or_else(|| format!("{sizes:?}"))
    });
}

#[test]
#[ignore = "slow"]
fn deletes_give_space_back_without_further_writes() {
    let setup = Setup::new();
    let mut up = setup.start();
    fill_and_delete(&setup, &up);
    wait_for_space(&setup);
    up.kill();
    let up = setup.start();
    let read = Request::get("/v1/kv/stays").send(up.http).unwrap();
    assert_eq!(read.body, b"here");
}

#[test]
#[ignore = "slow"]
fn a_requested_compaction_leaves_two_checkpoints_that_share_no_file() {
    let setup = Setup::new();
    let manual = ["--data-dir", &setup.data, "--checkpoint", "manual"];
    let mut up = setup
        .world
        .up(&[&["--bootstrap", "alone"], &manual[..]].concat());
    up.wait_ready();
    fill_and_delete(&setup, &up);
    setup.world.run(&["checkpoint", "create"]).code(0);
    wait_for_space(&setup);
    up.stop("TERM");
    for chunk in setup.chunks() {
        let copy = Setup::new();
        let mut cp = std::process::Command::new("cp");
        assert!(
            cp.args(["-a", &setup.data, &copy.data])
                .status()
                .unwrap()
                .success()
        );
        let name = chunk.file_name().unwrap();
        fs::write(copy.vault().join("chunk").join(name), "rotten").unwrap();
        let up = copy.start();
        let read = Request::get("/v1/kv/stays").send(up.http).unwrap();
        assert_eq!(read.body, b"here");
    }
}

fn respond(mut stream: &TcpStream, body: &str) {
    let head = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length";
    write!(stream, "{head}: {}\r\n\r\n{body}", body.len()).unwrap();
}

/// Runs the command against a peer that answers `probes` probes, and then calls `end` with the
/// connection that waits for the checkpoint.
fn create_on_a_slow_peer(probes: usize, end: fn(&TcpStream)) -> Ran {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let http = listener.local_addr().unwrap().to_string();
    // The join handle keeps the sockets open until the command has ended.
    let _peer = std::thread::spawn(move || {
        let accept = || {
            let (stream, _) = listener.accept().unwrap();
            let mut head = BufReader::new(&stream).lines();
            head.find(|line| line.as_ref().unwrap().is_empty());
            stream
        };
        let waiting = accept();
        for _ in 0..probes {
            respond(&accept(), "{}");
        }
        end(&waiting);
        (listener, waiting)
    });
    World::new().run(&["checkpoint", "create", "--timeout-ms=500", "--http", &http])
}

#[test]
#[ignore = "slow"]
fn the_command_waits_for_a_checkpoint_as_long_as_the_peer_answers() {
    let created = |stream: &TcpStream| respond(stream, r#"{"cursor":{"term":1,"index":2}}"#);
    create_on_a_slow_peer(5, created).code(0);
    let frozen = create_on_a_slow_peer(0, |_| ());
    assert!(frozen.success().is_err());
}
