//! The files of a running peer are deleted, replaced or damaged, or their disk could hang.

use std::{fs, net::SocketAddr};

use quorate_tests::{Dice, Request, Up, World, eventually, finish, settles, skip};

use super::{SOME, WRITERS, addresses, leader, load::Load, volume::Volume, voters};

fn start(world: &World, directory: &str, bootstrap: &str) -> Up {
    world.up(&[
        "--data-dir",
        world.path(directory).to_str().unwrap(),
        bootstrap,
    ])
}

fn alone(world: &World, directory: &str) -> Up {
    let peer = start(world, directory, "--bootstrap=alone");
    peer.wait_ready();
    peer
}

fn shell(world: &World, script: &str) {
    let mut command = world.command_of("sh", &["-ec", script]);
    command.current_dir(world.path(""));
    finish(command, b"").code(0);
}

fn put(peer: SocketAddr, key: &str, value: impl Into<Vec<u8>>) -> u16 {
    let request = Request::put(format!("/v1/kv/{key}?timeout_ms=60000"), value);
    request.send(peer).unwrap().status
}

fn get(peer: &Up, key: &str) -> Vec<u8> {
    Request::get(format!("/v1/kv/{key}"))
        .send(peer.http)
        .unwrap()
        .body
}

fn checkpoint(peer: &Up) -> u16 {
    let request = Request::new("POST", "/v1/checkpoint?timeout_ms=60000");
    request.send(peer.http).unwrap().status
}

/// Waits until the peer has saved its state, and returns the directory that its log names.
fn rescued(peer: &Up) -> String {
    let line = peer.wait_line(|line| line.contains("is saved. "));
    line.rsplit_once("--data-dir ").unwrap().1.to_owned()
}

/// Writes to a lone voter in `volume` until it refuses, and finds the writes in the saved state.
fn survives<T>(accident: impl FnOnce(&World, &Up) -> T) {
    let world = World::new();
    let mut peer = alone(&world, "volume");
    let mut last = 0;
    assert_eq!(put(peer.http, "0", "v"), 200);
    let _guard = accident(&world, &peer);
    eventually("a write is refused", || {
        last += 1;
        (put(peer.http, &last.to_string(), "v") != 200).then_some(())
    });
    let directory = rescued(&peer);
    assert!(
        peer.status()["poisoned"]
            .as_str()
            .unwrap()
            .ends_with(&directory)
    );
    for probe in ["/healthz", "/readyz"] {
        assert_eq!(Request::get(probe).send(peer.http).unwrap().status, 503);
    }
    assert_eq!(checkpoint(&peer), 503);
    peer.kill();
    // The saved directory must have the secret too.
    fs::remove_dir_all(world.home().join(".local")).unwrap();
    let peer = alone(&world, &directory);
    for key in 0..last {
        assert_eq!(get(&peer, &key.to_string()), b"v");
    }
    assert_eq!(put(peer.http, "later", "v"), 200);
}

#[test]
#[ignore = "slow"]
fn a_lone_voter_survives_the_loss_of_its_directory() {
    for script in [
        "mv volume gone; rm -r gone",
        "mv volume moved",
        "cp -a volume copy; mv volume moved; mv copy volume",
    ] {
        survives(|world, _| shell(world, script));
    }
}

#[test]
#[ignore = "slow"]
fn a_lone_voter_survives_the_loss_of_single_files() {
    for files in ["log/log-*", "log/superblock-b", "identity-*"] {
        survives(|world, _| shell(world, &format!("rm volume/{files}")));
    }
}

#[test]
#[ignore = "slow"]
fn a_lone_voter_survives_the_loss_of_a_closed_segment() {
    survives(|world, peer| {
        while !world.path("volume/log/log-0000000002").exists() {
            assert_eq!(put(peer.http, "large", vec![1; 500_000]), 200);
        }
        shell(world, "rm volume/log/log-0000000001");
    });
}

#[test]
#[ignore = "slow"]
fn a_lone_voter_survives_an_older_copy_over_its_files() {
    survives(|world, peer| {
        shell(world, "cp -a volume copy");
        assert_eq!(put(peer.http, "newer", "v"), 200);
        shell(world, "cp -a copy/. volume");
        rescued(peer);
    });
}

#[test]
#[ignore = "slow"]
fn a_lone_voter_survives_a_mount_over_its_directory() {
    let world = World::new();
    if Volume::mount(&world, 1).is_some() {
        survives(|world, _| Volume::mount(world, 64));
    }
}

#[test]
#[ignore = "slow"]
fn a_stop_waits_until_the_state_of_a_closed_group_can_be_saved() {
    let world = World::new();
    let mut peer = alone(&world, "parent/data");
    assert_eq!(put(peer.http, "key", "v"), 200);
    settles("admission closes", || {
        world.run(&["access", "close"]).success()
    });
    peer.signal("STOP");
    shell(&world, "mv parent gone; touch parent");
    peer.signal("CONT");
    peer.wait_line(|line| line.contains("cannot save its state yet"));
    peer.signal("TERM");
    peer.wait_line(|line| line.contains("waiting until the state is saved"));
    shell(&world, "rm parent");
    let directory = rescued(&peer);
    assert!(peer.wait_end().success());

    let restarted = start(&world, "parent/data", "--bootstrap=alone");
    restarted.wait_line(|line| line.contains("waiting to join") && line.contains(&directory));
    assert!(restarted.status()["genesis"].is_null());
    drop(restarted);
    assert_eq!(get(&alone(&world, &directory), "key"), b"v");
}

/// Lets the peer learn of an accident and of its stop at the same moment.
fn stop_after(world: &World, peer: &Up, script: &str) {
    peer.signal("STOP");
    shell(world, script);
    peer.signal("TERM");
    peer.signal("CONT");
}

#[test]
#[ignore = "slow"]
fn a_stop_just_after_the_loss_of_the_directory_saves_the_state() {
    let world = World::new();
    let mut peer = alone(&world, "data");
    assert_eq!(put(peer.http, "key", "v"), 200);
    stop_after(&world, &peer, "rm -r data");
    let directory = rescued(&peer);
    assert!(peer.wait_end().success());
    assert_eq!(get(&alone(&world, &directory), "key"), b"v");
}

#[test]
#[ignore = "slow"]
fn a_stop_just_after_the_loss_of_the_checkpoints_replaces_them() {
    for files in ["checkpoints", "checkpoints/*/chunk/*"] {
        let world = World::new();
        let mut peer = alone(&world, "data");
        for key in ["a", "b", "c"] {
            assert_eq!(put(peer.http, key, "v"), 200);
            assert_eq!(checkpoint(&peer), 200);
        }
        stop_after(&world, &peer, &format!("rm -r data/{files}"));
        assert!(peer.wait_end().success());
        assert_eq!(get(&alone(&world, "data"), "a"), b"v");
    }
}

#[test]
#[ignore = "slow"]
fn a_saved_state_that_is_deleted_too_is_saved_again_before_a_stop() {
    let world = World::new();
    let mut peer = alone(&world, "data");
    assert_eq!(put(peer.http, "key", "v"), 200);
    shell(&world, "mv data gone");
    let first = rescued(&peer);
    fs::remove_dir_all(&first).unwrap();
    peer.signal("TERM");
    let line = peer.wait_line(|line| line.contains("is saved. ") && !line.contains(&first));
    assert!(peer.wait_end().success());
    let (_, second) = line.rsplit_once("--data-dir ").unwrap();
    assert_eq!(get(&alone(&world, second), "key"), b"v");
}

#[test]
#[ignore = "slow"]
fn a_group_goes_on_without_a_leader_that_has_lost_its_directory() {
    let (world, mut dice) = (World::new(), Dice::from_env());
    let mut peers = Vec::from(["0", "1", "2"].map(|name| start(&world, name, "--expect=3")));
    voters(&peers);
    let load = Load::start(WRITERS, &addresses(&peers), &mut dice);
    load.wait(SOME);
    let victim = leader(&peers);
    shell(&world, &format!("mv {victim} gone"));
    let victim = peers.remove(victim);
    rescued(&victim);
    load.ask(&addresses(&peers));
    load.wait(SOME);
    load.finish().check(peers[0].http);
    eventually("the group counts no spare voter", || {
        let probe = Request::get("/readyz?spare=1").send(peers[0].http)?;
        (probe.status == 503).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_running_peer_repairs_what_another_process_has_found() {
    let world = World::new();
    let peer = alone(&world, "data");
    assert_eq!(checkpoint(&peer), 200);
    shell(
        &world,
        "for part in data/checkpoints/*/chunk/*; do printf rot 1<>$part; done",
    );
    let data = world.path("data");
    let verify = || world.run(&["checkpoint", "verify", "--deep", data.to_str().unwrap()]);
    let found = verify().code(6);
    assert!(found.err.contains("keep the peer running"), "{}", found.err);
    settles("the damage is repaired", || verify().success());
}

/// With one CPU, all tasks run on the main thread, which is the only one that strace follows.
#[test]
#[ignore = "slow"]
fn the_async_thread_touches_no_file_during_a_restore_and_checkpoints() {
    let world = World::new();
    let (trace, data) = (world.path("trace"), world.path("traced"));
    let (output, data) = (trace.to_str().unwrap(), data.to_str().unwrap());
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let cpus = status
        .lines()
        .find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let cpu = cpus.unwrap_or("0").trim().split([',', '-']).next().unwrap();
    let strace = [
        "taskset",
        "-c",
        cpu,
        "strace",
        "-Dy",
        "-s0",
        "-etrace=%file,%desc",
        "-o",
        output,
    ];
    let traces = world.under(&strace, &["--version"]).output();
    if !traces.is_ok_and(|ran| ran.status.success()) {
        return skip("strace", "strace is missing, or may not trace");
    }
    let first = world.up(&["--bootstrap=alone"]);
    first.wait_ready();
    for key in 0..24 {
        assert_eq!(
            put(first.http, &(key % 3).to_string(), vec![key; 500_000]),
            200
        );
    }
    first.signal("STOP");
    let arguments = ["up", "--bootstrap=join", "--reader", "--data-dir", data];
    let peer = Up::start(world.under(&strace, &arguments));
    peer.status();
    let start = fs::read_to_string(&trace).unwrap();
    assert!(start.contains(data), "the trace shows no paths");
    first.signal("CONT");
    peer.wait_ready();
    assert!(
        world.path("traced/checkpoints").exists(),
        "the peer has restored no snapshot"
    );
    for value in ["a", "b", "c"] {
        assert_eq!(put(peer.http, "key", value), 200);
        assert_eq!(checkpoint(&peer), 200);
    }
    let all = fs::read_to_string(&trace).unwrap();
    // The rendezvous directory, which has got a bootstrap guard, is below the same root.
    let root = data.strip_suffix("traced").unwrap();
    let calls = Vec::from_iter(
        all[start.len()..]
            .lines()
            .filter(|line| line.contains(root)),
    );
    assert!(calls.is_empty(), "{calls:#?}");
}

#[test]
#[ignore = "slow"]
fn no_file_that_a_server_leaves_makes_its_directory_foreign() {
    let world = World::new();
    let [data, backup] = ["data", "backup"].map(|name| world.path(name).display().to_string());
    let options = ["--zone=home", "--hold-upgrade=0.1.5", "--backup", &backup];
    let mut peer = world.up(&[&["--data-dir", &data, "--bootstrap=alone"], &options[..]].concat());
    peer.wait_ready();
    assert_eq!(put(peer.http, "key", "v"), 200);
    settles("admission closes", || {
        world.run(&["access", "close"]).success()
    });
    assert_eq!(checkpoint(&peer), 200);
    assert!(peer.stop("TERM").0.success());
    shell(
        &world,
        "cd data; ls role access; rm -r identity-* log checkpoints",
    );
    assert!(start(&world, "data", "--bootstrap=join").status()["genesis"].is_null());
}

#[test]
#[ignore = "slow"]
fn a_restart_names_the_saved_state_whatever_lies_beside_it() {
    let world = World::new();
    let mut peer = alone(&world, "data");
    assert_eq!(put(peer.http, "key", "v"), 200);
    stop_after(&world, &peer, "rm -r data/*; touch data/notes");
    let directory = rescued(&peer);
    assert!(peer.wait_end().success());
    let restarted = start(&world, "data", "--bootstrap=alone");
    restarted.wait_line(|line| line.contains("waiting to join") && line.contains(&directory));
}

#[test]
#[ignore = "slow"]
fn a_peer_outlives_the_directories_and_links_that_led_to_its_data() {
    for path in ["release/../data", "release/link"] {
        let world = World::new();
        shell(&world, "mkdir data release; ln -s ../data release/link");
        let mut peer = alone(&world, path);
        assert_eq!(put(peer.http, "key", "v"), 200);
        shell(&world, "rm -r release");
        assert_eq!(checkpoint(&peer), 200);
        // A stop checks all files.
        assert!(peer.stop("TERM").0.success());
        let lines = peer.lines();
        assert!(!lines.concat().contains("lost its files"), "{lines:?}");
        shell(&world, "test ! -e release");
        assert_eq!(get(&alone(&world, "data"), "key"), b"v");
    }
}
