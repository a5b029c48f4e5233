//! Files that this user may not read: they are named as such, and not taken for lost or damaged.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::{fs::lchown, process::CommandExt as _},
    path::Path,
    process::Command,
};

use crate::common::{Ran, Request, Up, World, finish, mode};

/// A user who has nothing.
const NOBODY: u32 = 65_534;

/// A user whom the modes of files bind.
struct Bound<'a> {
    world: &'a World,
    /// Whether it is not the one who runs the tests, since that one may do everything.
    is_other: bool,
}

impl<'a> Bound<'a> {
    /// Gives such a user all that is in `world`; nothing if that one may not run the program.
    fn new(world: &'a World) -> Option<Self> {
        let closed = world.path("closed");
        fs::write(&closed, "").unwrap();
        mode(&closed, 0o000);
        let is_other = fs::read(&closed).is_ok();
        let user = Self { world, is_other };
        if is_other {
            // It has to come as far as to its files.
            mode(&world.path("."), 0o755);
            give(&world.path("."));
            if user.command(&["--version"]).output().is_err() {
                // Past what the harness keeps to itself: whoever reads the output is to know.
                let mut stderr = io::stderr();
                writeln!(
                    stderr,
                    "skipped: the program lies where other users may not go"
                )
                .unwrap();
                return None;
            }
        }
        Some(user)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.world.command(arguments);
        if self.is_other {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        finish(self.command(arguments), b"")
    }
}

/// Gives a file, or a directory with all that is in it, to that user.
fn give(path: &Path) {
    lchown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    if path.symlink_metadata().unwrap().is_dir() {
        let entries = fs::read_dir(path).unwrap();
        entries.for_each(|entry| give(&entry.unwrap().path()));
    }
}

/// Does something while nobody may read a file or enter a directory.
fn closed<T>(path: &Path, act: impl FnOnce() -> T) -> T {
    let before = fs::metadata(path).unwrap().permissions();
    mode(path, 0o000);
    let done = act();
    fs::set_permissions(path, before).unwrap();
    done
}

fn first(directory: &Path) -> std::path::PathBuf {
    let mut entries = fs::read_dir(directory).unwrap();
    entries.next().unwrap().unwrap().path()
}

#[test]
fn a_directory_without_permission_is_named() {
    let world = World::new();
    let data = world.path("data");
    fs::create_dir(&data).unwrap();
    let Some(user) = Bound::new(&world) else {
        return;
    };
    let name = data.to_str().unwrap();
    let refused = closed(&data, || user.run(&["up", "--data-dir", name]));
    refused.fails(1, name, "give this user read and write access");
}

#[test]
fn a_secret_that_may_not_be_read_is_not_taken_for_none() {
    let world = World::new();
    let data = world.path("data");
    let name = data.to_str().unwrap();
    let secret = world.secret("secret", &"7".repeat(64));
    let mut up = world.up(&[
        "--bootstrap",
        "alone",
        "--key-file",
        &secret,
        "--data-dir",
        name,
    ]);
    up.wait_ready();
    up.stop("TERM");
    let Some(user) = Bound::new(&world) else {
        return;
    };
    let key = data.join("key");
    let refused = closed(&key, || user.run(&["up", "--data-dir", name]));
    let says = format!("cannot read {}: Permission denied", key.display());
    refused.fails(1, &says, "give this user read and write access");
    Up::start(user.command(&["up", "--data-dir", name])).wait_ready();
}

#[test]
fn checkpoints_that_may_not_be_read_are_neither_lost_nor_damaged() {
    let world = World::new();
    let data = world.path("data");
    let name = data.to_str().unwrap();
    let mut up = world.up(&["--bootstrap", "alone", "--data-dir", name]);
    up.wait_ready();
    let put = Request::put("/v1/kv/k", "v").send(up.http).unwrap();
    assert_eq!(put.status, 200);
    world.run(&["checkpoint", "create"]).code(0);
    up.stop("TERM");
    let Some(user) = Bound::new(&world) else {
        return;
    };
    let all = data.join("checkpoints");
    let vault = first(&all);
    let mut catalogs: Vec<_> = fs::read_dir(vault.join("catalog")).unwrap().collect();
    catalogs.sort_by_key(|entry| entry.as_ref().unwrap().path());
    let newest = catalogs.pop().unwrap().unwrap().path();
    let part = first(&vault.join("chunk"));
    for path in [&all, &vault, &vault.join("catalog"), &newest, &part] {
        let says = path.display().to_string();
        let verify = ["checkpoint", "verify", name, "--deep"];
        let refused = closed(path, || user.run(&verify));
        let refused = refused.fails(1, &says, "give this user read and write access");
        assert!(refused.err.contains("Permission denied"), "{}", refused.err);
        assert!(!refused.err.contains("rebuild"), "{}", refused.err);
        // A running peer says so at once, and how to go on.
        closed(path, || {
            let up = Up::start(user.command(&["up", "--data-dir", name]));
            let alarm = up.wait_line(|line| line.contains("ALARM: checkpoints: "));
            for words in [
                &says,
                "Permission denied",
                "give the user that this peer runs as",
            ] {
                assert!(alarm.contains(words), "{words:?} is not in {alarm}");
            }
        });
    }
    // A list that may be read and not written is as it was.
    let catalog = vault.join("catalog");
    mode(&catalog, 0o500);
    let pinned = user.run(&["checkpoint", "pin", name, "1"]);
    pinned.fails(
        1,
        &catalog.display().to_string(),
        "give this user read and write access",
    );
    mode(&catalog, 0o700);
    let listed = user
        .run(&["checkpoint", "list", name, "--json"])
        .code(0)
        .json();
    assert!(listed["checkpoints"][0]["pinned"].is_null(), "{listed}");
    // It is there: nothing is made of what is left.
    let rebuild = ["checkpoint", "rebuild-catalog", name];
    let refused = closed(&newest, || user.run(&rebuild));
    refused.fails(
        1,
        "Permission denied",
        "give this user read and write access",
    );
    let whole = user.run(&["checkpoint", "verify", name, "--deep"]).code(0);
    assert_eq!(whole.out, "ok       1 checkpoint\n");
}
