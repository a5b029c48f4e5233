//! A plaintext and an encrypted backup, each with two histories, after a prune and a compaction.
//!
//! A fixture has the store, the data directory of its last writer, and a restored directory that
//! was never started. Its record lists points with their contents. All times in the tests come from
//! that record, so the results do not depend on the date.

use std::{collections::BTreeMap, fs};

use quorate_tests::{Ran, Request, Up, World, eventually};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::compatibility::{
    fixture, for_each_release,
    program::{Program, export, succeed, wait_backed_up},
};

const PLAINTEXT: &str = "backup-plaintext";
const ENCRYPTED: &str = "backup-encrypted";
const KEY_FILE: &str = "backup.key";
const NAMES: [&str; 2] = ["--network=shop", "--group=orders"];
const SNAPSHOT_INTERVAL: u64 = 20;
/// With this many writes, a round is about as long as a snapshot interval.
const KEYS_PER_ROUND: usize = 18;

/// A state of the group, and how the writer of the fixture could restore it.
#[derive(Serialize, Deserialize)]
struct Point {
    history: String,
    index: u64,
    /// A time at which the group had this state.
    time: String,
    contents: BTreeMap<String, String>,
    by_index: bool,
    by_time: bool,
}

#[test]
#[ignore = "slow"]
fn released_plaintext_backups_restore_and_continue() {
    open_released(PLAINTEXT);
}

#[test]
#[ignore = "slow"]
fn released_encrypted_backups_restore_and_continue() {
    open_released(ENCRYPTED);
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn a_plaintext_backup_written_by_this_command_restores_and_continues() {
    generate(PLAINTEXT);
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn an_encrypted_backup_written_by_this_command_restores_and_continues() {
    generate(ENCRYPTED);
}

fn open_released(name: &str) {
    for_each_release(fixture::archives(name, "0.1.1"), |archive| {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        read_back_and_write(&world);
    });
}

fn generate(name: &str) {
    let (world, writer) = (World::new(), Program::old());
    if name == ENCRYPTED {
        writer.run(&world, &["backup", "keygen", KEY_FILE]).code(0);
    }
    let site = Site {
        world: &world,
        program: writer,
    };
    let mut first = site.up("first", &["--bootstrap=alone", NAMES[0], NAMES[1]]);
    let mut points: Vec<Point> = (0..5).map(|round| write(&first, round)).collect();
    assert!(first.stop("TERM").0.success());
    let pinned = format!("--index={}", points[0].index);
    site.backup("pin", &["audit", &pinned]);

    // The second history lacks the last round of the first.
    let fork = format!("--to-index={}", points[3].index);
    site.run(&["restore", "store", "--data-dir=live", &fork])
        .code(0);
    let mut live = site.up("live", &[]);
    points.push(write(&live, 5));
    assert!(site.backup("prune", &["--keep-last=3"])["snapshots"].as_u64() > Some(0));
    assert!(site.backup("compact", &[])["merged_segments"].as_u64() > Some(0));
    points.push(write(&live, 6));
    assert!(live.stop("TERM").0.success());
    site.run(&["restore", "store", "--data-dir=restored"])
        .code(0);

    for point in &mut points {
        let can = |target: &str| site.restore(point, target, "--dry-run").code == Some(0);
        (point.by_index, point.by_time) = (can(&point.at_index()), can(&point.at_time()));
    }
    assert!(
        points[0].by_index && !points[1].by_index,
        "only the pin keeps an early point"
    );
    assert!(points[3].by_time && points[5].by_time);
    for unneeded in ["first", ".cache", ".local"] {
        fs::remove_dir_all(world.home().join(unneeded)).unwrap();
    }
    let expected = json!({ "points": points, "outline": site.outline() });
    fixture::record(&site.program, name, &world.home(), &expected);
    read_back_and_write(&world);
}

fn read_back_and_write(world: &World) {
    let site = Site {
        world,
        program: Program::this_build(),
    };
    let expected = fixture::expected(&world.home());
    let points: Vec<Point> = serde_json::from_value(expected["points"].clone()).unwrap();
    let latest = points.last().unwrap();
    site.backup("verify", &["--deep", "--replay"]);
    assert_eq!(site.outline(), expected["outline"]);
    for point in &points {
        if point.by_index {
            site.assert_restores(point, &point.at_index());
        } else {
            site.restore(point, &point.at_index(), "--dry-run").code(1);
        }
        if point.by_time {
            site.assert_restores(point, &point.at_time());
        }
    }
    assert_eq!(site.restore_latest(), latest.contents);

    // The last writer continues its history, and maintenance keeps the pin.
    let mut live = site.up("live", &[]);
    assert_eq!(export(&live), latest.contents);
    let continued = write(&live, points.len());
    assert_eq!(continued.history, latest.history);
    assert_eq!(live.status()["backup"]["gaps"], 0);
    assert!(live.stop("TERM").0.success());
    site.backup("prune", &["--keep-last=1"]);
    site.backup("compact", &[]);
    assert_eq!(site.restore_latest(), continued.contents);
    site.assert_restores(&points[0], &points[0].at_index());

    // `DIR/restored` names the network and the group, and the peer adds a third history.
    let mut restored = site.up("restored", &[]);
    assert_eq!(export(&restored), latest.contents);
    let status = restored.status();
    assert!(
        status["network"] == "shop" && status["group"] == "orders",
        "{status}"
    );
    let third = write(&restored, points.len() + 1);
    assert!(restored.stop("TERM").0.success());
    assert_eq!(site.contents("restored"), third.contents);
    site.backup("verify", &["--deep", "--replay"]);
    site.assert_restores(&third, &third.at_index());
}

/// Writes one round, waits until the backup has it, and returns the resulting state.
fn write(peer: &Up, round: usize) -> Point {
    // The first snapshot must precede the writes.
    wait_backed_up(peer);
    for number in 0..KEYS_PER_ROUND {
        let path = format!("/v1/kv/{round}/{number}");
        succeed(
            peer,
            &Request::put(path, format!("{number} in round {round}")),
        );
    }
    let transaction = json!({ "then": [
        { "op": "put", "key": "round", "value": round.to_string(), "ttl": "24h" },
        { "op": "delete", "prefix": format!("{}/1", round.saturating_sub(1)) },
    ]});
    succeed(peer, &Request::post("/v1/txn", &transaction));
    let index = wait_backed_up(peer);
    eventually("the due snapshot is stored", || {
        let stored = peer.status()["backup"]["snapshot_index"].as_u64()?;
        (stored + SNAPSHOT_INTERVAL > index).then_some(())
    });
    Point {
        history: peer.status()["genesis"].as_str().unwrap().to_owned(),
        index,
        time: chrono::Utc::now().format("%FT%T%.6fZ").to_string(),
        contents: export(peer),
        by_index: true,
        by_time: false,
    }
}

impl Point {
    fn at_index(&self) -> String {
        format!("--to-index={}", self.index)
    }

    fn at_time(&self) -> String {
        format!("--to-time={}", self.time)
    }
}

/// A binary, and a home directory with a backup in `store`.
struct Site<'a> {
    world: &'a World,
    program: Program,
}

impl Site<'_> {
    fn key(&self) -> &[&str] {
        match self.world.home().join(KEY_FILE).exists() {
            true => &["--backup-key-file", KEY_FILE],
            false => &[],
        }
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        self.program
            .run(self.world, &[arguments, self.key()].concat())
    }

    #[track_caller]
    fn backup(&self, verb: &str, options: &[&str]) -> Value {
        let arguments = [&["backup", verb, "store", "--json"], options].concat();
        self.run(&arguments).code(0).json()
    }

    /// Starts a peer that backs up.
    fn up(&self, directory: &str, more: &[&str]) -> Up {
        let target = [
            "--data-dir",
            directory,
            "--backup=store",
            "--backup-max-lag=50ms",
        ];
        let interval = format!("--backup-snapshot-interval={SNAPSHOT_INTERVAL}");
        let sizes = ["--backup-segment=10", &interval];
        self.program.up(
            self.world,
            &[&target[..], &sizes, self.key(), more].concat(),
        )
    }

    /// Returns the restorable ranges, the snapshots and the pins.
    fn outline(&self) -> Value {
        let pick = |list: &Value, fields: &[&str]| -> Vec<Vec<Value>> {
            let row = |it: &Value| fields.iter().map(|field| it[field].clone()).collect();
            list.as_array().unwrap().iter().map(row).collect()
        };
        let status = self.backup("status", &["--no-cache"]);
        let histories = status["histories"].as_array().unwrap().iter();
        let outlines = histories.map(|history| {
            let id = history["history"].as_str().unwrap();
            let list = self.backup("list", &["--no-cache", "--history", id]);
            let outline = json!({
                "ranges": pick(&history["ranges"], &["first", "last"]),
                "snapshots": pick(&list["snapshots"], &["index", "digest"]),
                "pins": pick(&list["pins"], &["name", "index"]),
            });
            (id.to_owned(), outline)
        });
        Value::Object(outlines.collect())
    }

    fn restore(&self, point: &Point, target: &str, option: &str) -> Ran {
        let history = format!("--history={}", point.history);
        self.run(&[
            "restore",
            "store",
            "--data-dir=copy",
            &history,
            target,
            option,
        ])
    }

    #[track_caller]
    fn assert_restores(&self, point: &Point, target: &str) {
        self.restore(point, target, "--json").code(0);
        assert_eq!(self.take_copy(), point.contents, "{target}");
    }

    fn restore_latest(&self) -> BTreeMap<String, String> {
        self.run(&["restore", "store", "--data-dir=copy"]).code(0);
        self.take_copy()
    }

    /// Returns the contents of the directory `copy`, and deletes it.
    fn take_copy(&self) -> BTreeMap<String, String> {
        let contents = self.contents("copy");
        fs::remove_dir_all(self.world.home().join("copy")).unwrap();
        contents
    }

    fn contents(&self, directory: &str) -> BTreeMap<String, String> {
        export(&self.program.up(self.world, &["--data-dir", directory]))
    }
}
