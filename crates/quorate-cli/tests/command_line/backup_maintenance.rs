//! `backup keygen`, `status`, `list`, `verify`, `prune`, `compact` and pins, on a backup that the
//! library wrote.

use std::{fs, path::PathBuf};

use quorate::backup::store::{
    About, BackupKey, ConfigRecord, HistoryInfo, Part, StoreConfig, Time, Writer, limits,
};
use quorate::{Cursor, GenesisId, GroupId, Index};
use quorate_tests::{Ran, World};
use serde_json::json;

struct Stored {
    world: World,
    url: String,
    key: String,
}

impl Stored {
    /// Writes a backup with snapshots at 10, 20 and 30.
    fn new() -> Self {
        let world = World::new();
        let [url, key] = ["shop", "key"].map(|it| world.path(it).to_str().unwrap().to_owned());
        world.run(&["backup", "keygen", &key]).code(0);
        let config = StoreConfig::directory(&url).key(BackupKey::read(key.as_ref()).unwrap());
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(write(&config));
        Self { world, url, key }
    }

    fn run(&self, command: &str, options: &[&str]) -> Ran {
        let words = ["backup", command, &self.url, "--backup-key-file", &self.key];
        self.world.run(&[&words, options].concat())
    }

    fn parts(&self) -> Vec<PathBuf> {
        let parts = fs::read_dir(self.world.path("shop/part")).unwrap();
        parts.map(|part| part.unwrap().path()).collect()
    }
}

async fn write(config: &StoreConfig) {
    let mut info = HistoryInfo::new(GenesisId([0xab; 16]), GroupId([1; 16]));
    info.network = "red\u{1b}[31m".to_owned();
    let writer = Writer::open(config, info, "peer", limits::LEASE_TIMEOUT)
        .await
        .unwrap();
    writer.poll(Index(0)).await.unwrap();
    let record = ConfigRecord::new(Index(1), Default::default(), 1);
    writer.add_configuration(record).await.unwrap();
    for index in [10, 20, 30] {
        let about = About {
            identifier: None,
            fingerprint: String::new(),
            cursor: Cursor::new(Default::default(), Index(index)),
            commands: None,
            items: 1,
            state_bytes: 1,
            digest: [0; 32],
            created: Time::from_timestamp(index as i64 * 86_400, 0).unwrap(),
        };
        let parts = [Part::of(index.to_string().into())].into_iter();
        writer.add_snapshot(about, 1, parts).await.unwrap();
    }
}

#[test]
fn a_backup_is_shown_pinned_and_pruned() {
    let stored = Stored::new();
    let status = stored
        .run("status", &["--json", "--history", "ABA"])
        .code(0)
        .json();
    assert_eq!(status["restorable_index"], 30);
    assert_eq!(
        status["gaps"][0],
        json!({"first": 11, "last": 19, "cause": "not_uploaded"})
    );
    for command in ["status", "list"] {
        let text = stored.run(command, &[]).code(0).out;
        assert!(
            text.contains("ababababab") && !text.contains('\u{1b}'),
            "{text}"
        );
    }
    stored
        .run("status", &["--history", "c"])
        .fails(3, "no history", "ababababab");
    stored
        .run("pin", &["audit", "--index", "11"])
        .fails(1, "index 10 to 10", "choose");
    stored.run("pin", &["audit", "--index", "10"]).code(0);
    stored.run("prune", &["--keep-last", "0"]).code(2);
    let planned = stored.run("prune", &["--keep-for", "0s", "--dry-run", "--json"]);
    assert_eq!(planned.code(0).json()["snapshots"], 1);
    assert_eq!(stored.parts().len(), 3);
    stored.run("prune", &["--keep-last", "1"]).code(0);
    assert_eq!(stored.parts().len(), 2);
    stored.run("unpin", &["audit"]).code(0);
    stored
        .run("unpin", &["audit"])
        .fails(3, "no pin", "backup list");
    stored.run("prune", &["--keep-last", "1"]).code(0);
    stored.run("compact", &[]).code(0);
    let listed = stored.run("list", &["--json"]).code(0).json();
    assert_eq!(listed["snapshots"].as_array().unwrap().len(), 1);
    assert_eq!(
        stored.run("verify", &["--deep", "--json"]).code(0).json()["ok"],
        true
    );
}

#[test]
fn damage_exits_with_6_and_other_failures_with_1() {
    let stored = Stored::new();
    let (world, parts) = (&stored.world, stored.parts());
    fs::remove_file(&parts[0]).unwrap();
    let mut bytes = fs::read(&parts[1]).unwrap();
    bytes[30] ^= 1;
    fs::write(&parts[1], bytes).unwrap();
    let shallow = stored.run("verify", &["--json"]).code(6).json();
    assert_eq!(shallow["problems"].as_array().unwrap().len(), 1);
    let deep = stored.run("verify", &["--deep"]).code(6).out;
    assert!(
        parts[..2]
            .iter()
            .all(|part| deep.contains(part.to_str().unwrap())),
        "{deep}"
    );

    let key = fs::read(&stored.key).unwrap();
    world
        .run(&["backup", "keygen", &stored.key])
        .fails(1, "already exists", "another name");
    assert_eq!(fs::read(&stored.key).unwrap(), key);
    let verify =
        |url: &str, options: &[&str]| world.run(&[&["backup", "verify", url], options].concat());
    verify(&stored.url, &[]).fails(1, "encrypted", "--backup-key-file");
    let other = world.secret("other", &"12".repeat(32));
    verify(&stored.url, &["--backup-key-file", &other]).fails(1, "wrong key", "--backup-key-file");
    verify(&format!("{}/none", stored.url), &[]).fails(1, "no backup", "check the location");

    fs::remove_dir_all(&stored.url).unwrap();
    stored.run("status", &[]).fails(6, "had data", "delete");
    stored
        .run("status", &["--no-cache"])
        .fails(1, "no backup", "check the location");
}
