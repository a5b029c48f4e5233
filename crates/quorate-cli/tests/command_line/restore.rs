//! `quorate up --backup` and `quorate restore` with real processes: kills, pauses and drills.

mod mistakes;

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use quorate::backup::store::testing::{S3_VARIABLE, s3};
use quorate_tests::{Dice, Ran, Request, Up, World, eventually, finish, pause, settles, skip};
use serde_json::Value;

/// A machine with one backup target.
struct Site {
    world: World,
    url: String,
    /// The flags that give the key, if the backup is encrypted.
    key: Vec<String>,
    /// The endpoint of the S3 server, if the target is on one.
    endpoint: Option<String>,
}

/// The acknowledged writes: each key with its log index.
type Written = BTreeMap<String, u64>;

impl Site {
    fn new() -> Self {
        let world = World::new();
        let url = text(&world.path("store"));
        let (key, endpoint) = (Vec::new(), None);
        Self {
            world,
            url,
            key,
            endpoint,
        }
    }

    fn encrypted() -> Self {
        let site = Self::new();
        let path = site.path("backup.key");
        site.world.run(&["backup", "keygen", &path]).code(0);
        let key = vec!["--backup-key-file".to_owned(), path];
        Self { key, ..site }
    }

    fn path(&self, name: &str) -> String {
        text(&self.world.path(name))
    }

    fn command(&self, arguments: &[&[&str]]) -> Command {
        let mut command = self.world.command(&arguments.concat());
        command.args(&self.key).env_remove("XDG_CACHE_HOME");
        if let Some(endpoint) = &self.endpoint {
            command.envs([
                ("AWS_ENDPOINT", endpoint.as_str()),
                ("AWS_ENDPOINT_URL", endpoint),
                ("AWS_ENDPOINT_URL_S3", endpoint),
                ("AWS_ALLOW_HTTP", "true"),
                ("AWS_REGION", "us-east-1"),
                ("AWS_ACCESS_KEY_ID", "test"),
                ("AWS_SECRET_ACCESS_KEY", "test"),
            ]);
        }
        command
    }

    fn up_command(&self, dir: &str, more: &[&str]) -> Command {
        let up = ["up", "--data-dir", &self.path(dir), "--backup", &self.url];
        let sizes = ["--backup-segment=20", "--backup-snapshot-interval=40"];
        self.command(&[&up, &sizes, &["--backup-max-lag=50ms"], more])
    }

    /// Starts a peer that backs up.
    fn up(&self, dir: &str, more: &[&str]) -> Up {
        Up::start(self.up_command(dir, more))
    }

    fn restore_command(&self, dir: &str, more: &[&str]) -> Command {
        self.command(&[&["restore", &self.url, "--data-dir", &self.path(dir)], more])
    }

    fn restore(&self, dir: &str, more: &[&str]) -> Ran {
        finish(self.restore_command(dir, more), b"")
    }

    fn backup(&self, verb: &str, more: &[&str]) -> Ran {
        finish(self.command(&[&["backup", verb, &self.url], more]), b"")
    }

    /// Starts a directory with no other flag.
    fn start(&self, dir: &str) -> Up {
        let up = self.world.up(&["--data-dir", &self.path(dir)]);
        up.wait_ready();
        up
    }

    fn restored_keys(&self, dir: &str, more: &[&str]) -> Vec<String> {
        self.restore(dir, more).code(0);
        self.keys(&self.start(dir))
    }

    fn keys(&self, up: &Up) -> Vec<String> {
        let exported = self.world.run(&["export", "--http", &up.http.to_string()]);
        let exported = exported.code(0).out;
        let lines = exported.lines().map(serde_json::from_str::<Value>);
        let key = |line: Value| line["key"].as_str().unwrap().to_owned();
        lines.map(|line| key(line.unwrap())).collect()
    }
}

fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

/// Writes a key until the write is acknowledged, and returns its index.
fn put(to: SocketAddr, key: &str) -> u64 {
    eventually("the write is acknowledged", || {
        let request = Request::put(format!("/v1/kv/{key}?timeout_ms=30000"), "a secret value");
        let response = request.send(to).filter(|it| it.status == 200)?;
        response.cursor().rsplit('/').next()?.parse().ok()
    })
}

fn write(up: &Up, prefix: &str, count: u64) -> Written {
    let keys = (0..count).map(|nth| format!("{prefix}{nth:03}"));
    keys.map(|key| (key.clone(), put(up.http, &key))).collect()
}

fn keys_at(written: &Written, index: u64) -> Vec<String> {
    let included = written.iter().filter(|(_, at)| **at <= index);
    included.map(|(key, _)| key.clone()).collect()
}

/// Waits until the peer reports that all of `written` can be restored, with a first snapshot.
fn wait_stored(up: &Up, written: &Written) {
    settles("the backup has the writes", || {
        let backup = &up.status()["backup"];
        let is_stored = backup["restorable_index"].as_u64() >= written.values().max().copied();
        let is_done = is_stored && backup["snapshot_index"].is_u64();
        is_done.then_some(()).ok_or_else(|| backup.to_string())
    });
}

fn ticket(up: &Up) -> String {
    let is_ticket = |word: &&str| word.parse::<quorate::Ticket>().is_ok();
    let line = up.wait_line(|line| line.split(' ').any(|word| is_ticket(&word)));
    line.split(' ').find(is_ticket).unwrap().to_owned()
}

/// Returns the paths and contents of all files below `dir`.
fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()) {
        match path.is_dir() {
            true => found.extend(files(&path)),
            false => found.extend([(text(&path), fs::read(&path).unwrap())]),
        }
    }
    found
}

/// Backs up three peers under load, wipes them and their secret, and restores two points.
fn three_peers_are_wiped_and_restored(site: &Site) {
    let names = ["--expect", "3", "--network", "shop", "--group", "orders"];
    let peers = ["a", "b", "c"].map(|dir| site.up(dir, &names));
    wait_stored(&peers[0], &Written::new());
    let mut written = Written::new();
    thread::scope(|scope| {
        let load = |(up, prefix)| scope.spawn(move || write(up, prefix, 70));
        let writers: Vec<_> = peers.iter().zip(["x", "y", "z"]).map(load).collect();
        loop {
            site.backup("verify", &["--replay"]).code(0);
            if writers.iter().all(|writer| writer.is_finished()) {
                break;
            }
        }
        written.extend(writers.into_iter().flat_map(|it| it.join().unwrap()));
    });
    wait_stored(&peers[0], &written);
    drop(peers);
    for dir in ["a", "b", "c", "home/.local"] {
        fs::remove_dir_all(site.path(dir)).unwrap();
    }

    let middle = site.restored_keys("middle", &["--to-index", "133"]);
    assert_eq!(middle, keys_at(&written, 133));
    assert!(middle.len() > 100);
    let result = site.restore("latest", &["--json"]).code(0).json();
    assert_eq!(
        (&result["secret"], &result["network"]),
        (&"backup".into(), &"shop".into())
    );
    let latest = site.start("latest");
    let (dir, ticket) = (site.path("joiner"), ticket(&latest));
    let joiner = ["--data-dir", &dir, "--group", "orders", "--peer", &ticket];
    let joiner = site.world.up(&joiner);
    joiner.wait_ready();
    assert_eq!(site.keys(&joiner), keys_at(&written, u64::MAX));
}

#[test]
#[ignore = "slow"]
fn a_wiped_group_is_restored_from_a_directory() {
    let site = Site::encrypted();
    three_peers_are_wiped_and_restored(&site);
    for (path, bytes) in files(Path::new(&site.url)) {
        let has = |word: &[u8]| bytes.windows(word.len()).any(|it| it == word);
        assert!(!has(b"a secret value") && !has(b"orders"), "{path}");
    }
}

#[test]
#[ignore = "slow"]
fn a_wiped_group_is_restored_from_s3() {
    let Some(store) = s3("restore") else {
        return skip("s3", "no S3 server; run the tests through .ci/s3");
    };
    three_peers_are_wiped_and_restored(&Site {
        url: store.location().to_owned(),
        endpoint: std::env::var(S3_VARIABLE).ok(),
        ..Site::encrypted()
    });
}

#[test]
#[ignore = "slow"]
fn a_killed_coordinator_and_a_killed_restore_both_resume() {
    let (site, mut dice, mut written) = (Site::new(), Dice::from_env(), Written::new());
    let mut up = site.up("a", &["--bootstrap", "alone"]);
    wait_stored(&up, &written);
    for round in 0..10 {
        written.extend(write(
            &up,
            &format!("r{round}-"),
            10 + dice.below(30) as u64,
        ));
        pause(dice.time(Duration::from_millis(80)));
        up.kill();
        site.backup("verify", &["--replay"]).code(0);
        up = site.up("a", &[]);
    }
    written.extend(write(&up, "last", 3));
    wait_stored(&up, &written);
    assert_eq!(up.status()["backup"]["gaps"], 0);
    drop(up);

    let mut dir = "new-0".to_owned();
    for round in 1..=10 {
        let mut restore = site.restore_command(&dir, &["--concurrent-downloads=1"]);
        let mut child = restore.stdout(Stdio::null()).spawn().unwrap();
        let unfinished = site.world.path(&dir).join("unfinished");
        while !unfinished.exists() && child.try_wait().unwrap().is_none() {
            thread::yield_now();
        }
        pause(dice.time(Duration::from_millis(5 * round)));
        child.kill().unwrap();
        child.wait().unwrap();
        if unfinished.exists() {
            let refused = site.world.run(&["up", "--data-dir", &site.path(&dir)]);
            assert!(refused.err.contains("has not finished"), "{refused:?}");
        } else {
            assert_eq!(site.keys(&site.start(&dir)), keys_at(&written, u64::MAX));
            dir = format!("new-{round}");
        }
    }
    assert_eq!(site.restored_keys(&dir, &[]), keys_at(&written, u64::MAX));
}

#[test]
#[ignore = "slow"]
fn a_paused_writer_is_replaced_and_fenced() {
    let site = Site::new();
    // The leader has no backup. It would take the lease only to offer it to the others, and the
    // paused peer could then get it back without ever standing by.
    let dir = site.path("a");
    let leader = (site.world).up(&["--data-dir", &dir, "--expect=3", "--leader-priority=1"]);
    let peers = ["b", "c"].map(|dir| site.up(dir, &["--expect", "3"]));
    let role = |up: &Up| up.status()["backup"]["role"].clone();
    let paused = eventually("a follower writes the backup", || {
        let leads = leader.status()["role"] == "leader";
        peers.iter().position(|up| leads && role(up) == "writer")
    });
    let (paused, other) = (&peers[paused], &peers[1 - paused]);
    let mut written = write(other, "before", 30);
    thread::scope(|scope| {
        let load = scope.spawn(|| write(other, "during", 60));
        paused.signal("STOP");
        written.extend(load.join().unwrap());
    });
    written.extend(write(other, "paused", 5));
    wait_stored(other, &written);
    paused.signal("CONT");
    paused.wait_line(|line| line.contains("backup: standing by"));
    eventually("the former writer stands by", || {
        (role(paused) == "standby").then_some(())
    });
    written.extend(write(other, "after", 30));
    wait_stored(paused, &written);
    site.backup("verify", &["--replay"]).code(0);
    assert_eq!(paused.status()["backup"]["gaps"], 0);
    drop((leader, peers));
    assert_eq!(site.restored_keys("new", &[]), keys_at(&written, u64::MAX));
}

#[test]
#[ignore = "slow"]
fn a_drill_does_not_disturb_the_live_group_and_can_succeed_it() {
    let site = Site::new();
    let mut live = site.up("live", &["--bootstrap", "alone"]);
    let mut written = write(&live, "old", 25);
    wait_stored(&live, &written);
    let plan = site.restore("drill", &[]).code(0).out;
    assert!(plan.contains("network of its own"), "{plan}");
    site.restore("same", &["--network", "default"]).code(0);
    let refused = site.world.run(&["up", "--data-dir", &site.path("same")]);
    refused.fails(7, "is running on this machine", "--network drill");

    let mut drill = site.up("drill", &[]);
    let mut copied = written.clone();
    copied.extend(write(&drill, "drill", 5));
    let mut joiner = site.world.up(&["--peer", &ticket(&drill)]);
    joiner.wait_ready();
    assert_eq!(site.keys(&joiner), keys_at(&copied, u64::MAX));
    drill.wait_line(|line| line.contains("another history"));
    site.world.run(&["put", "new", "x"]).code(0);
    written.extend(write(&live, "new", 1));
    wait_stored(&live, &written);
    assert_eq!(site.keys(&live).len(), 27, "clients find the live group");
    let status = live.status();
    assert_eq!(status["peers"], Value::Array(Vec::new()), "{status}");
    let old = site.backup("status", &["--json"]).code(0).json();

    joiner.stop("TERM");
    live.stop("TERM");
    wait_stored(&drill, &Written::new());
    copied.extend(write(&drill, "late", 1));
    wait_stored(&drill, &copied);
    drill.stop("TERM");
    assert_eq!(site.restored_keys("again", &[]), keys_at(&copied, u64::MAX));
    let history = ["--history", old["history"].as_str().unwrap()];
    assert_eq!(site.restored_keys("older", &history).len(), 27);
}

#[test]
#[ignore = "slow"]
fn a_restore_prints_its_plan_and_refuses_bad_input_without_leftovers() {
    let site = Site::new();
    let mut up = site.up("a", &["--bootstrap", "alone"]);
    let mut written = write(&up, "early", 5);
    wait_stored(&up, &written);
    let zone = chrono::FixedOffset::east_opt(2 * 3_600).unwrap();
    let time = chrono::Utc::now().with_timezone(&zone);
    let (time, early) = (
        time.format("%F %T%.6f").to_string(),
        keys_at(&written, u64::MAX),
    );
    written.extend(write(&up, "late", 20));
    wait_stored(&up, &written);
    let status = site.world.run(&["status"]).code(0).out;
    assert!(
        status.contains("this peer writes, restorable to index"),
        "{status}"
    );
    up.stop("TERM");

    let at_time = |more: &[&str]| {
        let mut restore = site.restore_command("new", &[&["--to-time", &time], more].concat());
        restore.env("TZ", "EET-2");
        finish(restore, b"").code(0).out
    };
    let plan = at_time(&["--dry-run"]);
    assert!(
        plan.contains("assumed the local time zone UTC+02:00"),
        "{plan}"
    );
    let range = "outside the restorable range";
    site.restore("new", &["--to-index", "999"])
        .fails(1, range, "choose");
    site.restore("new", &["--to-time", "2001-01-01"])
        .fails(1, range, "time zone");
    site.restore("new", &["--to-time", "soon"])
        .fails(2, "expected a time", "10m ago");
    site.restore("a", &[])
        .fails(1, "is not empty", "--data-dir");

    let stored = files(Path::new(&site.url));
    let data = stored.iter().filter(|(path, _)| path.contains("segment"));
    data.for_each(|(path, bytes)| fs::write(path, &bytes[1..]).unwrap());
    let damaged = site.restore("new", &[]).code(6);
    assert!(damaged.err.contains("segment"), "{damaged:?}");
    assert!(!site.world.path("new").exists());
    stored
        .iter()
        .for_each(|(path, bytes)| fs::write(path, bytes).unwrap());

    // The secret is gone, and a backup without encryption does not have it.
    fs::remove_dir_all(site.path("home/.local")).unwrap();
    assert!(at_time(&[]).contains("old tickets will not work"));
    assert_eq!(site.keys(&site.start("new")), early);
    assert_eq!(files(Path::new(&site.url)), stored, "a restore only reads");
}

#[test]
#[ignore = "slow"]
fn up_refuses_a_misconfigured_backup_and_serves_despite_a_failing_store() {
    let site = Site::encrypted();
    let refused = |site: &Site, more: &[&str]| finish(site.up_command("b", more), b"");
    wait_stored(&site.up("a", &["--bootstrap", "alone"]), &Written::new());
    refused(&site, &["--group", "other"]).fails(6, "another group", "own directory");
    let other = Site {
        url: site.url.clone(),
        ..Site::encrypted()
    };
    refused(&other, &[]).fails(1, "wrong key", "--backup-key-file");
    let sizes = ["--backup-segment=30", "--backup-snapshot-interval=100"];
    let misaligned = site.command(&[&["up", "--backup", &site.url], &sizes]);
    finish(misaligned, b"").fails(2, "not a multiple", "interval 120");

    let blocked = Site::new();
    fs::write(&blocked.url, "a file is in the way").unwrap();
    let up = blocked.up("a", &["--bootstrap", "alone"]);
    let written = write(&up, "key", 3);
    up.wait_line(|line| line.contains("backup: failing"));
    assert!(up.status()["backup"]["error"].is_string());
    fs::remove_file(&blocked.url).unwrap();
    wait_stored(&up, &written);
    up.wait_line(|line| line.contains("backup: working again"));
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "slow"]
fn a_restore_and_a_stranded_device_both_ask_for_a_new_connection_string() {
    let site = Site::new();
    // No other test has this address, so the port stays free.
    let mut up = site.up("a", &["--bootstrap=alone", "--listen=127.0.53.1:0"]);
    wait_stored(&up, &Written::new());
    let create = ["token", "create", "phone", "--admin", "--connection-string"];
    let string = site.world.run(&create).code(0).out;
    let listen = up.wait_line(|line| line.starts_with("listen "));
    let address = listen.split_whitespace().nth(1).unwrap();
    // The status needs a token now, which the command finds.
    let status = || site.world.run(&["status", "--json"]).code(0).json();
    let put = site.world.run(&["put", "k", "v", "--json"]).code(0).json();
    let index = put["cursor"].as_str().unwrap().rsplit('/').next().unwrap();
    eventually("the backup has the token", || {
        (status()["backup"]["restorable_index"].as_u64() >= index.parse().ok()).then_some(())
    });
    up.kill();

    let restored = site.restore("b", &[]).code(0);
    assert!(
        restored.out.contains("new connection string"),
        "{restored:?}"
    );
    let up = site
        .world
        .up(&["--data-dir", &site.path("b"), "--listen", address]);
    up.wait_ready();
    let get = site.world.run(&["get", "k", "--connect", string.trim()]);
    assert!(get.err.contains("another key has its address"), "{get:?}");
}

quorate_tests::also_against_booking!(
    a_wiped_group_is_restored_from_a_directory,
    a_paused_writer_is_replaced_and_fenced,
    up_refuses_a_misconfigured_backup_and_serves_despite_a_failing_store,
);
