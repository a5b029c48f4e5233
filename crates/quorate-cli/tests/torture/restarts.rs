//! Kills peers with data directories, singly or together, and damages their files while they are
//! down. A restarted peer must have every acknowledged write.
//!
//! `just torture CYCLES=1000` runs more cycles.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use quorate_tests::{Dice, Up, World, rounds, settles};

use crate::torture::{SOME, WRITERS, addresses, all_have, leader, load::Load};

/// The environment variable that sets the number of cycles, as in `CYCLES=1000`.
const VARIABLE: &str = "QUORATE_TORTURE";

/// The number of files to damage, one per cycle.
const DAMAGES: usize = 8;

/// Three peers that keep their directories and addresses across restarts.
struct Trio {
    world: World,
    peers: Vec<Up>,
}

impl Trio {
    fn start() -> Self {
        let world = World::new();
        let peers = (0..3).map(|nth| up(&world, nth)).collect();
        let trio = Self { world, peers };
        for peer in &trio.peers {
            peer.wait_ready();
        }
        trio
    }

    fn directory(&self, nth: usize) -> PathBuf {
        self.world.path(&format!("data-{nth}"))
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        addresses(&self.peers)
    }

    /// Kills these peers at once.
    fn end(&mut self, victims: &[usize]) {
        for victim in victims {
            self.peers[*victim].signal("KILL");
        }
        for victim in victims {
            self.peers[*victim].wait_end();
        }
    }

    /// Kills these peers at once, runs `while_down`, and restarts them.
    fn kill(&mut self, victims: &[usize], while_down: impl FnOnce(&Self)) {
        self.end(victims);
        while_down(self);
        for victim in victims {
            self.peers[*victim] = up(&self.world, *victim);
        }
    }

    /// Releases the pins that a rebuilt catalog has set, as its alarm tells the operator to.
    ///
    /// A pinned checkpoint is never removed, even if it is damaged later.
    fn unpin(&mut self, nth: usize) {
        let directory = self.directory(nth);
        let directory = directory.to_str().unwrap();
        let listed = self.world.run(&["checkpoint", "list", directory, "--json"]);
        let listed = listed.code(0).json();
        let checkpoints = listed["checkpoints"].as_array().unwrap().iter();
        let pinned: Vec<_> = checkpoints.filter(|it| !it["pinned"].is_null()).collect();
        if pinned.is_empty() {
            return;
        }
        self.kill(&[nth], |trio| {
            for checkpoint in pinned {
                let reason = checkpoint["pinned"].as_str().unwrap();
                assert!(reason.contains("the catalog was rebuilt"), "{checkpoint}");
                let id = checkpoint["id"].to_string();
                let unpin = ["checkpoint", "unpin", directory, &id];
                trio.world.run(&unpin).code(0);
            }
        });
        self.peers[nth].wait_ready();
    }

    /// Stops all peers, and checks that these commands find no damage in any directory.
    fn stop_whole(mut self, commands: &[&[&str]]) {
        for peer in &mut self.peers {
            peer.stop("TERM");
        }
        for (nth, command) in (0..3).flat_map(|nth| commands.iter().map(move |it| (nth, *it))) {
            let directory = self.directory(nth);
            let arguments = [command, &[directory.to_str().unwrap()]].concat();
            self.world.run(&arguments).code(0);
        }
    }
}

fn up(world: &World, nth: usize) -> Up {
    let directory = world.path(&format!("data-{nth}"));
    let directory = directory.to_str().unwrap();
    // Checkpoints are frequent, so that some kills interrupt one.
    world.up(&[
        "--expect",
        "3",
        "--data-dir",
        directory,
        "--checkpoint",
        "300",
    ])
}

#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_when_any_peers_are_killed_and_restarted() {
    let cycles = std::env::var(VARIABLE).map_or(rounds(8, 25), |text| {
        let number = text.strip_prefix("CYCLES=").unwrap_or(&text);
        number.parse().unwrap()
    });
    let mut dice = Dice::from_env();
    let mut trio = Trio::start();
    let ids: Vec<_> = trio
        .peers
        .iter()
        .map(|peer| peer.status()["peer"].clone())
        .collect();
    let load = Load::start(WRITERS, &trio.addresses(), &mut dice);
    for cycle in 0..cycles {
        load.wait(SOME);
        let first = leader(&trio.peers);
        let victims = match cycle % 3 {
            0 => vec![first],
            1 => vec![(first + 1 + dice.below(2)) % 3],
            _ => vec![0, 1, 2],
        };
        trio.kill(&victims, |_| {});
        load.ask(&trio.addresses());
    }
    load.wait(SOME);
    let written = load.finish();
    assert!(written.repeats > 0, "the accidents went by unnoticed");
    all_have(&trio.peers, &written);
    for (peer, id) in trio.peers.iter().zip(ids) {
        assert_eq!(peer.status()["peer"], id, "it came back as somebody else");
    }
    trio.stop_whole(&[&["log", "verify"], &["checkpoint", "verify", "--deep"]]);
}

#[test]
#[ignore = "slow"]
fn a_peer_whose_files_are_damaged_while_it_is_down_is_repaired() {
    let mut dice = Dice::from_env();
    let mut trio = Trio::start();
    let load = Load::start(WRITERS, &trio.addresses(), &mut dice);
    for _ in 0..DAMAGES {
        load.wait(SOME);
        let victim = dice.below(3);
        trio.kill(&[victim], |trio| damage(&trio.directory(victim), &mut dice));
        load.ask(&trio.addresses());
        trio.peers[victim].wait_ready();
    }
    for nth in 0..3 {
        trio.unpin(nth);
        load.ask(&trio.addresses());
    }
    load.wait(SOME);
    // A damaged checkpoint that no restart loaded remains until newer checkpoints replace it.
    for nth in 0..3 {
        let directory = trio.directory(nth);
        let verify = [
            "checkpoint",
            "verify",
            "--deep",
            directory.to_str().unwrap(),
        ];
        settles("no checkpoint is damaged", || {
            trio.world.run(&verify).success()
        });
    }
    let written = load.finish();
    all_have(&trio.peers, &written);
    trio.stop_whole(&[&["log", "verify"], &["checkpoint", "verify", "--deep"]]);
}

#[test]
#[ignore = "slow"]
fn peers_with_truncated_logs_elect_no_leader_that_lacks_acknowledged_writes() {
    let mut dice = Dice::from_env();
    let mut trio = Trio::start();
    let first = leader(&trio.peers);
    let (cut, behind) = ((first + 1) % 3, (first + 2) % 3);
    let load = Load::start(WRITERS, &[trio.peers[first].http], &mut dice);
    load.wait(SOME);
    trio.peers[behind].signal("STOP");
    load.wait(10 * SOME);
    trio.end(&[first]);
    // A graceful stop seals the log. A cut after the seal would look like a torn tail.
    trio.peers[cut].stop("TERM");
    cut_in_half(&trio.directory(cut));
    trio.peers[cut] = up(&trio.world, cut);
    trio.peers[cut].wait_line(|line| line.contains("was damaged"));
    trio.peers[behind].signal("CONT");
    // These two peers are a majority, but both lack acknowledged writes.
    settles("some seconds without a leader", || {
        let status = trio.peers[behind].status();
        let stands = status["standstill"].as_str().unwrap_or_default();
        let stood = stands.strip_prefix("no leader for ");
        let stood = stood.and_then(|text| text.split(' ').next()?.parse::<u32>().ok());
        assert!(status["leader"].is_null() || stood.is_none(), "{status:#?}");
        let long = stood.is_some_and(|seconds| seconds >= 3);
        long.then_some(()).ok_or(format!("{status:#?}"))
    });
    trio.peers[first] = up(&trio.world, first);
    load.ask(&trio.addresses());
    load.wait(SOME);
    all_have(&trio.peers, &load.finish());
}

/// Cuts off the later half of the newest segment.
fn cut_in_half(directory: &Path) {
    let mut files = files_of(&directory.join("log"));
    files.retain(|path| {
        path.file_name()
            .unwrap()
            .to_str()
            .unwrap()
            .starts_with("log-")
    });
    let newest = files.iter().max().unwrap();
    let mut bytes = fs::read(newest).unwrap();
    let written = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    bytes.truncate(written / 2);
    fs::write(newest, bytes).unwrap();
}

#[test]
#[ignore = "slow"]
fn an_old_copy_of_a_directory_is_refused_and_rejoins_as_a_new_member() {
    let mut dice = Dice::from_env();
    let mut trio = Trio::start();
    let load = Load::start(WRITERS, &trio.addresses(), &mut dice);
    load.wait(SOME);
    let (older, data) = (trio.world.path("older"), trio.directory(1));
    trio.kill(&[1], |_| copy(&data, &older));
    load.ask(&trio.addresses());
    trio.peers[1].wait_ready();
    let before = incarnation(&trio.world, &data);
    load.wait(SOME);
    // Replaces the directory with its older copy.
    trio.peers[1].stop("TERM");
    fs::remove_dir_all(&data).unwrap();
    copy(&older, &data);
    let path = data.to_str().unwrap();
    let mut refused = Up::spawn(
        trio.world
            .command(&["up", "--expect", "3", "--data-dir", path]),
    );
    assert_eq!(refused.wait_end().code(), Some(6), "{:#?}", refused.lines());
    refused.wait_line(|line| line.contains("copied or restored"));
    trio.peers[1] = up(&trio.world, 1);
    trio.peers[1].wait_line(|line| line.contains("joins as a new member"));
    load.ask(&trio.addresses());
    load.wait(SOME);
    let written = load.finish();
    all_have(&trio.peers, &written);
    assert_ne!(incarnation(&trio.world, &data), before);
}

fn incarnation(world: &World, directory: &Path) -> serde_json::Value {
    let path = directory.to_str().unwrap();
    world.run(&["log", "inspect", path, "--json"]).json()["incarnation"].clone()
}

/// Copies a directory recursively.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if source.is_dir() {
            copy(&source, &target);
        } else {
            fs::copy(&source, &target).unwrap();
        }
    }
}

/// Returns the files below a directory.
fn files_of(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let files = paths.flat_map(|path| match path.is_dir() {
        true => files_of(&path),
        false => vec![path],
    });
    files.collect()
}

/// Flips a bit in one file, or truncates it. The log and the checkpoints are equally likely.
fn damage(directory: &Path, dice: &mut Dice) {
    let checkpoints = directory.join("checkpoints");
    let mut files = match dice.below(2) {
        0 if checkpoints.exists() => files_of(&checkpoints),
        _ => files_of(&directory.join("log")),
    };
    files.push(directory.join("identity-a"));
    files.push(directory.join("identity-b"));
    files.push(directory.join("key"));
    // A new segment may still be empty.
    files.retain(|path| fs::metadata(path).unwrap().len() > 0);
    files.sort();
    let path = &files[dice.below(files.len())];
    let mut bytes = fs::read(path).unwrap();
    // Skips the preallocated zeros at the end of a segment, which hold no data.
    let at = dice.below(1 + bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0));
    if dice.below(3) == 0 {
        bytes.truncate(at);
    } else {
        bytes[at] ^= 1 << dice.below(8);
    }
    fs::write(path, bytes).unwrap();
}
