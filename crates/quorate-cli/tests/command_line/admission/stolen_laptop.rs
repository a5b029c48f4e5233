//! The recipe "A laptop was stolen", with its commands read from the book.

use std::{env, fs, path::Path, process::Command};

use quorate_tests::{Ran, Request, Up, World, eventually, finish, settles};
use serde_json::json;

use super::{
    access, announced, closed_group, dir, holds, invite, start, succeed, wait_refused,
    wait_up_to_date,
};

const PAGE: &str = include_str!("../../../../../book/src/security.md");

/// The members that stay, and the shell in which their operator types.
struct Office {
    world: World,
    members: Vec<Up>,
    token_file: String,
}

const NAMES: [&str; 2] = ["a", "b"];

impl Office {
    /// Prepares a line for `sh` in the home directory, with `quorate` on its path.
    fn shell(&self, line: &str) -> Command {
        let program = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
        let path = format!("{}:{}", program.display(), env::var("PATH").unwrap());
        let mut command = self.world.command_of("sh", &["-c", line]);
        command.current_dir(self.world.home());
        command.env("QUORATE_HTTP_TOKEN_FILE", &self.token_file);
        command.env("PATH", path);
        command
    }

    #[track_caller]
    fn run(&self, line: &str) -> Ran {
        settles(line, || {
            let ran = finish(self.shell(line), b"");
            match ran.code {
                Some(0) => Ok(ran),
                _ => Err(ran.err),
            }
        })
    }

    fn restart(&mut self, line: &str) {
        for (nth, name) in NAMES.into_iter().enumerate() {
            self.members[nth].stop("TERM");
            let line = line.replace("DIR", &dir(&self.world, name));
            self.members[nth] = Up::start(self.shell(&format!("exec {line} --json")));
        }
        self.members.iter().for_each(Up::wait_ready);
    }
}

fn recipe() -> Vec<&'static str> {
    let (_, section) = PAGE.split_once("## A laptop was stolen").unwrap();
    let (section, _) = section.split_once("\n## ").unwrap();
    let blocks = section.split("```").skip(1).step_by(2);
    let lines = blocks.flat_map(|block| block.lines().skip(1));
    lines.map(str::trim).filter(|it| !it.is_empty()).collect()
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-Rp").args([from, to]).status();
    assert!(copied.unwrap().success());
}

/// Tries the stolen directory in every way, and returns once each attempt has been refused.
fn assert_locked_out(stolen: &Path, member: &Up) {
    let (thief, ticket) = (World::new(), announced(member, "ticket"));
    copy(stolen, &thief.path("old-key"));
    let join = ["--peer", &ticket];
    let new_key = start(&thief, "new-key", &join);
    wait_refused(&new_key);
    drop(new_key);
    assert!(!holds(&thief, "new-key", "written-"));
    copy(&stolen.join("access"), &thief.path("new-key/access"));
    for name in ["new-key", "old-key"] {
        wait_refused(&start(&thief, name, &join));
        assert!(!holds(&thief, name, "written-afterwards"));
    }
    let key = dir(&thief, "old-key/key");
    let mesh = ["peers", "--json", "--timeout", "1s", "--key-file", &key];
    let mesh = thief.run(&[&mesh[..], &join].concat()).code(0);
    assert_eq!(mesh.json()["peers"], json!([]));
    assert!(mesh.err.contains("admission"), "{}", mesh.err);
}

/// Starts a closed group with a backup, whose third voter runs on `laptop`.
fn set_up(laptop: &World) -> (Office, Up) {
    let world = World::new();
    let (key, store) = (dir(&world, "old-backup.key"), dir(&world, "old-store"));
    world.run(&["backup", "keygen", &key]).code(0);
    let options = ["--expect=2", "--backup", &store, "--backup-key-file", &key];
    let members = Vec::from(NAMES.map(|name| start(&world, name, &options)));
    succeed(&world, &members[0], &["access", "close"]);
    let invitation = invite(&world, &members[0], &[]);
    let stolen = start(laptop, "laptop", &["--invite", &invitation]);
    succeed(laptop, &stolen, &["put", "k", "written-before"]);
    wait_up_to_date(&world, &members[0]);
    let token_file = world.secret("old.token", "old-administrator");
    let office = Office {
        world,
        members,
        token_file,
    };
    (office, stolen)
}

#[test]
#[ignore = "slow"]
fn the_recipe_closes_each_exposure() {
    let laptop = World::new();
    let (mut office, stolen) = set_up(&laptop);
    let first = &office.members[0];
    let reusable = succeed(&office.world, first, &["invite", "--reusable", "--json"]).json();
    assert_eq!(access(&office.world, first)["has_secret"], true);
    office.restart("quorate up --data-dir DIR --http-token-file ../old.token");
    let token = office.run("quorate token create ci --read ''").out;
    eventually("the laptop has the data", || {
        holds(&laptop, "laptop", "written-before").then_some(())
    });
    drop(stolen);

    let mut restart = None;
    for line in recipe() {
        let line = (line.replace("INVITATION_ID", reusable["id"].as_str().unwrap()))
            .replace("TOKEN_NAME", "ci")
            .replace("NEW_URL", "new-store");
        if !line.starts_with("quorate up") {
            office.run(&line);
            continue;
        }
        office.run("quorate put k written-afterwards");
        assert_locked_out(&laptop.path("laptop"), &office.members[0]);
        office.restart(&line);
        office.token_file = "new.token".to_owned();
        restart = Some(line);
    }
    assert!(restart.is_some() && holds(&office.world, "a", "written-afterwards"));
    assert_locked_out(&laptop.path("laptop"), &office.members[1]);

    for old in ["old-administrator", token.trim()] {
        let read = Request::get("/v1/kv/k").header("Authorization", &format!("Bearer {old}"));
        for member in &office.members {
            assert_eq!(read.send(member.http).unwrap().status, 401);
        }
    }
    let invitation = reusable["invitation"].as_str().unwrap();
    assert_ne!(laptop.run(&["up", "--invite", invitation]).code, Some(0));
    assert_eq!(
        office
            .run("quorate access status")
            .out
            .matches("member")
            .count(),
        2
    );
    let old_key = "quorate backup list new-store --backup-key-file ../old-backup.key";
    assert_ne!(finish(office.shell(old_key), b"").code, Some(0));
    assert!(fs::exists(office.world.home().join("new-store")).unwrap());
    settles("a member's machine is in the mesh", || {
        let peers = office.run("quorate peers --json").json();
        let is_complete = peers["peers"].as_array().unwrap().len() == NAMES.len();
        is_complete.then_some(()).ok_or(peers.to_string())
    });
}

#[test]
#[ignore = "slow"]
fn a_group_that_was_still_open_is_closed_without_the_laptop() {
    let world = World::new();
    let [a, _b, stolen] = ["a", "b", "laptop"].map(|name| start(&world, name, &["--expect=3"]));
    succeed(&world, &stolen, &["put", "k", "written-before"]);
    let id = announced(&stolen, "peer");
    drop(stolen);
    for command in ["member remove ID", "access close", "member revoke ID"] {
        assert!(PAGE.contains(&format!("`quorate {command}`")));
        let command = command.replace("ID", &id);
        succeed(&world, &a, &Vec::from_iter(command.split(' ')));
    }
    succeed(&world, &a, &["put", "k", "written-afterwards"]);
    wait_refused(&start(&world, "laptop", &[]));
    assert!(!holds(&world, "laptop", "written-afterwards"));
}

#[test]
#[ignore = "slow"]
fn a_former_member_is_revoked_by_its_name_after_a_restart() {
    let (world, elsewhere) = (World::new(), World::new());
    let [mut a] = closed_group(&world, ["a"]);
    let options = ["--reader", "--invite", &invite(&world, &a, &[])];
    let laptop = start(&elsewhere, "laptop", &options);
    let id = announced(&laptop, "peer");
    // The first entry with the name is the edit that stores it.
    eventually("the name is stored", || {
        holds(&world, "a", "laptop").then_some(())
    });
    drop(laptop);
    succeed(&world, &a, &["member", "remove", &id]);
    a.stop("TERM");
    let a = start(&world, "a", &[]);
    for was in ["listed", "revoked"] {
        let done = succeed(&world, &a, &["member", "revoke", "laptop", "--json"]).json();
        assert_eq!((&done["peer"], &done["was"]), (&json!(id), &json!(was)));
    }
    let status = succeed(&world, &a, &["access", "status"]).out;
    assert!(status.contains("laptop"), "{status}");
}
