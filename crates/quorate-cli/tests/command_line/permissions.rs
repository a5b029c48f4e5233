//! Unreadable files are reported as permission errors, not as lost or damaged.

use std::{
    fs,
    os::unix::{fs::lchown, process::CommandExt as _},
    path::Path,
    process::Command,
};

use quorate_tests::{Ran, Request, Up, World, finish, mode};

/// The id of an unprivileged user.
const NOBODY: u32 = 65_534;

/// A user who is subject to file permissions.
struct OrdinaryUser<'a> {
    world: &'a World,
    /// True if the tests run as root, so that commands must run as another user.
    is_other: bool,
}

impl<'a> OrdinaryUser<'a> {
    /// Makes the user the owner of all files in `world`.
    fn new(world: &'a World) -> Self {
        let closed = world.path("closed");
        fs::write(&closed, "").unwrap();
        mode(&closed, 0o000);
        let is_other = fs::read(&closed).is_ok();
        if is_other {
            world.install_program();
            mode(&world.path("."), 0o755);
            give(&world.path("."));
        }
        Self { world, is_other }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        if !self.is_other {
            return self.world.command(arguments);
        }
        let mut command = self.world.command_of(self.world.path("quorate"), arguments);
        command.uid(NOBODY).gid(NOBODY);
        command
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        finish(self.command(arguments), b"")
    }
}

/// Makes [`NOBODY`] the owner of `path`, recursively.
fn give(path: &Path) {
    lchown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    if path.symlink_metadata().unwrap().is_dir() {
        let entries = fs::read_dir(path).unwrap();
        entries.for_each(|entry| give(&entry.unwrap().path()));
    }
}

/// Runs `act` while `path` has no permissions.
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
fn an_inaccessible_directory_is_named_in_the_error() {
    let world = World::new();
    let data = world.path("data");
    fs::create_dir(&data).unwrap();
    let user = OrdinaryUser::new(&world);
    let name = data.to_str().unwrap();
    let refused = closed(&data, || user.run(&["up", "--data-dir", name]));
    refused.fails(1, name, "give this user read and write access");
}

#[test]
fn an_unreadable_secret_is_not_treated_as_missing() {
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
    let user = OrdinaryUser::new(&world);
    let key = data.join("key");
    let refused = closed(&key, || user.run(&["up", "--data-dir", name]));
    let says = format!("cannot read {}: Permission denied", key.display());
    refused.fails(1, &says, "give this user read and write access");
    Up::start(user.command(&["up", "--data-dir", name])).wait_ready();
}

#[test]
#[ignore = "slow"]
fn unreadable_checkpoints_are_not_reported_as_lost_or_damaged() {
    let world = World::new();
    let data = world.path("data");
    let name = data.to_str().unwrap();
    let mut up = world.up(&["--bootstrap", "alone", "--data-dir", name]);
    up.wait_ready();
    let put = Request::put("/v1/kv/k", "v").send(up.http).unwrap();
    assert_eq!(put.status, 200);
    world.run(&["checkpoint", "create"]).code(0);
    up.stop("TERM");
    let user = OrdinaryUser::new(&world);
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
        // A running peer reports the error at once, with a hint.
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
    // A read-only catalog stays unchanged.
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
    // The unreadable file still exists, so the catalog must not be rebuilt without it.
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
