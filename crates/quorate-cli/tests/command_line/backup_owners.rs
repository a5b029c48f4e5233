//! The owners and modes of the files that the backup commands write. Tests that need a second user
//! are skipped without root.

use std::{
    fs,
    os::unix::{
        fs::{MetadataExt, lchown},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::Command,
};

use quorate::{
    Cursor, GenesisId, GroupId, Index,
    backup::store::{
        About, ConfigRecord, HistoryInfo, Part, StoreConfig, StoreError, Time, Writer, limits,
    },
};
use quorate_tests::{Ran, Up, World, eventually, finish, mode, skip};

const USER: u32 = 65_534;
const TEAM: u32 = 65_000;

/// Opens a writer that has the lease and a configuration record.
pub(crate) async fn writer(config: &StoreConfig) -> Result<Writer, StoreError> {
    let info = HistoryInfo::new(GenesisId([1; 16]), GroupId([1; 16]));
    let writer = Writer::open(config, info, "peer", limits::LEASE_TIMEOUT).await?;
    writer.poll(Index(0)).await?;
    let record = ConfigRecord::new(Index(1), Default::default(), 1);
    writer.add_configuration(record).await?;
    Ok(writer)
}

pub(crate) async fn snapshot(
    writer: &Writer,
    index: u64,
    parts: Vec<Vec<u8>>,
) -> Result<(), StoreError> {
    let about = About {
        identifier: None,
        fingerprint: String::new(),
        cursor: Cursor::new(Default::default(), Index(index)),
        commands: None,
        items: 1,
        state_bytes: 1,
        digest: [0; 32],
        created: Time::UNIX_EPOCH,
    };
    let parts = parts.into_iter().map(|part| Part::of(part.into()));
    writer.add_snapshot(about, 1, parts).await.map(drop)
}

fn root_world() -> Option<World> {
    if !rustix::process::geteuid().is_root() {
        skip("root", "a second user needs root");
        return None;
    }
    Some(World::new())
}

fn with_umask(world: &World, umask: &str, arguments: &[&str]) -> Command {
    let script = format!("umask {umask}; exec \"$0\" \"$@\"");
    let mut command = world.under(&["sh", "-c", &script], arguments);
    command.current_dir(world.path("."));
    command
}

fn run(world: &World, arguments: &[&str]) -> Ran {
    finish(with_umask(world, "077", arguments), b"")
}

/// Runs a peer in `data` until it has a backup in the new directory `store`.
fn back_up(world: &World, store_mode: u32, umask: &str) -> PathBuf {
    let store = world.path("store");
    fs::create_dir(&store).unwrap();
    mode(&store, store_mode);
    let up = ["up", "--data-dir", "data", "--backup", "store"];
    let mut up = Up::start(with_umask(world, umask, &up));
    eventually("a backup", || {
        up.status()["backup"]["snapshot_index"].as_u64()
    });
    up.stop("TERM");
    store
}

/// Returns everything below a directory.
fn below(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths
        .flat_map(|it| [below(&it), vec![it]].concat())
        .collect()
}

fn give(path: &Path, group: u32) {
    for path in below(path).into_iter().chain([path.to_owned()]) {
        lchown(path, Some(USER), Some(group)).unwrap();
    }
}

#[track_caller]
fn assert_all(path: &Path, holds: impl Fn(&fs::Metadata) -> bool) {
    assert!(!below(path).is_empty());
    for path in below(path) {
        let found = path.symlink_metadata().unwrap();
        let (owner, mode) = (found.uid(), found.mode());
        assert!(holds(&found), "{}: {owner} {mode:o}", path.display());
    }
}

#[test]
#[ignore = "slow"]
fn a_plaintext_backup_is_private_unless_its_directory_is_shared() {
    let cases = [
        (0o755, "022", 0o600),
        (0o1777, "022", 0o600),
        (0o750, "027", 0o640),
        (0o2775, "077", 0o660),
        (0o777, "000", 0o666),
    ];
    for (directory, umask, file) in cases {
        let world = World::new();
        let store = back_up(&world, directory, umask);
        let subdirectory = file | (file & 0o444) >> 2;
        assert_all(&store, |it| {
            it.mode() & 0o777 == if it.is_dir() { subdirectory } else { file }
        });
    }
}

#[test]
fn root_leaves_a_store_a_cache_and_a_key_to_their_owner() {
    let Some(world) = root_world() else { return };
    let store = back_up(&world, 0o700, "022");
    give(&store, USER);
    give(&world.home(), USER);
    let key = world.home().join("keys/backup.key");
    run(&world, &["backup", "keygen", key.to_str().unwrap()]).code(0);
    for words in [
        "pin store a",
        "unpin store a",
        "prune store",
        "compact store",
    ] {
        let words: Vec<&str> = ["backup"].into_iter().chain(words.split(' ')).collect();
        run(&world, &words).code(0);
    }
    assert!(store.join("floor").exists());
    assert_all(&store, |it| it.uid() == USER);
    assert_all(&world.home(), |it| it.uid() == USER);
    assert_all(&world.home().join(".cache"), |it| it.mode() & 0o077 == 0);
    assert_eq!(key.metadata().unwrap().mode() & 0o777, 0o600);
}

#[test]
fn members_under_different_users_share_a_group_writable_store() {
    let Some(world) = root_world() else { return };
    let store = back_up(&world, 0o770, "022");
    give(&store, TEAM);
    mode(&world.path("."), 0o755);
    world.install_program();
    for user in [USER - 1, USER - 2, USER] {
        let mut command = Command::new("sh");
        command.args(["-c", "umask 077; ./quorate backup prune store --no-cache"]);
        command.current_dir(world.path(".")).uid(user).gid(TEAM);
        finish(command, b"").code(0);
    }
    assert_all(&store, |it| it.gid() == TEAM && it.mode() & 0o060 == 0o060);
}

#[test]
fn root_restores_for_the_directorys_owner_and_does_not_maintain_it() {
    let Some(world) = root_world() else { return };
    back_up(&world, 0o700, "022");
    let new = world.path("new");
    fs::create_dir(&new).unwrap();
    give(&new, USER);
    let restore = ["restore", "store", "--data-dir", "new"];
    finish(with_umask(&world, "022", &restore), b"").code(0);
    assert_all(&new, |it| it.uid() == USER);
    let mut entries = fs::read_dir(&new).unwrap();
    assert!(entries.all(|it| it.unwrap().metadata().unwrap().mode() & 0o077 == 0));
    let refused = [
        "checkpoint gc new",
        "checkpoint pin new 1",
        "checkpoint unpin new 1",
        "checkpoint rollback new 1",
        "checkpoint rebuild-catalog new",
    ];
    for words in refused {
        let ran = run(&world, &Vec::from_iter(words.split(' ')));
        ran.fails(1, "belongs to the user with id 65534", "sudo -u");
    }
    assert_all(&new, |it| it.uid() == USER);
    let up = Up::start(with_umask(&world, "022", &["up", "--data-dir", "new"]));
    up.wait_line(|line| line.contains("chown -R 65534 new"));
}

#[test]
fn root_is_told_how_to_reach_the_state_of_a_dynamic_user() {
    let Some(world) = root_world() else { return };
    let state = world.path("private/unit");
    world
        .up(&["--data-dir", state.join("data").to_str().unwrap()])
        .wait_ready();
    give(&state, USER);
    std::os::unix::fs::symlink("private/unit", world.path("unit")).unwrap();
    for (private, hint) in [(0o700, "-p StateDirectory=unit "), (0o755, "sudo -u")] {
        mode(&world.path("private"), private);
        for words in ["recover --accept-data-loss", "step-aside", "checkpoint gc"] {
            let words = Vec::from_iter(words.split(' ').chain(["unit/data"]));
            run(&world, &words).fails(1, "belongs to the user", hint);
        }
    }
}

#[test]
fn maintenance_deletes_leftovers_but_not_the_files_of_later_writes() {
    let world = World::new();
    let store = back_up(&world, 0o700, "022");
    let hash = "a".repeat(48);
    let over = [
        "backup.json#1".to_owned(),
        format!("journal/{:020}#1", 1),
        format!("part/0-{hash}#2"),
    ];
    let kept = [
        "part/notes#1".to_owned(),
        format!("journal/{:020}#1", 1000),
        format!("part/1000-{hash}#1"),
    ];
    let count = |names: &[String]| names.iter().filter(|it| store.join(it).exists()).count();
    for command in ["prune", "compact"] {
        for name in over.iter().chain(&kept) {
            fs::write(store.join(name), "x").unwrap();
        }
        run(&world, &["backup", command, "store", "--dry-run"]).code(0);
        assert_eq!(count(&over), 3);
        run(&world, &["backup", command, "store"]).code(0);
        assert_eq!((count(&over), count(&kept)), (0, 3));
    }
}
