//! A rolling upgrade of three peers while clients write through all of them.
//!
//! `.ci/compat` runs this module and its children once for each release. Without a release the
//! group starts from this build, which tests a rolling restart.

mod access;
mod backup;
mod coordination;
mod hold;
mod mesh;
mod writers;

use std::{fs, path::Path, thread};

use quorate_tests::{Request, Up, World, eventually, settles};
use serde_json::json;

use crate::compatibility::{
    interface,
    program::{Program, succeed},
};

use writers::{StopOnDrop, Writer, key, wait_for_writes};

const PEERS: usize = 3;

#[test]
#[ignore = "slow"]
fn a_rolling_upgrade_keeps_every_acknowledged_write() {
    Program::released().inspect(interface::assert_stored);
    let (old, new) = (Program::upgraded_from(), Program::this_build());
    let world = World::new();
    let mut peers: Vec<Up> = (0..PEERS).map(|nth| start(&world, &old, nth)).collect();
    compact_logs(&peers);
    let writers: [Writer; PEERS] = Default::default();
    thread::scope(|scope| {
        let _stop = StopOnDrop(&writers);
        for (nth, writer) in writers.iter().enumerate() {
            writer.point_at(Some(peers[nth].http));
            scope.spawn(move || writer.run(nth));
        }
        wait_for_writes(&writers);
        for nth in 0..PEERS {
            writers[nth].point_at(None);
            assert!(peers[nth].stop("TERM").0.success());
            wait_for_writes(&writers);
            peers[nth] = start(&world, &new, nth);
            peers[nth].wait_ready();
            writers[nth].point_at(Some(peers[nth].http));
            // Each version leads the other one, and forwards writes to it.
            for peer in &peers {
                make_leader(peer);
                wait_for_writes(&writers);
            }
            if nth == 0 {
                for program in [&old, &new] {
                    join_and_leave(&world, program);
                }
            }
        }
    });
    let acknowledged = assert_all_readable(&writers, &peers);
    assert_one_digest(&peers);
    // The old command still works as a client of the new peers.
    let http = peers[0].http.to_string();
    let client = |words: &[&str]| {
        let arguments = [words, &["--http", &http]].concat();
        old.run(&world, &arguments).code(0)
    };
    client(&["put", "greeting", "hello"]);
    assert_eq!(client(&["get", "greeting"]).out.trim_end(), "hello");
    client(&["status"]);
    // `.ci/compat` looks for this line, to be sure that the release took part.
    println!(
        "upgraded from {}: {acknowledged} writes",
        old.path.display()
    );
}

#[test]
#[ignore = "slow"]
fn new_operations_wait_for_the_last_peer_of_the_first_release() {
    let (world, old, new) = (
        World::new(),
        Program::upgraded_from(),
        Program::this_build(),
    );
    let mut peers: Vec<Up> = (0..PEERS).map(|nth| start(&world, &old, nth)).collect();
    peers.iter().for_each(Up::wait_ready);
    let with_ttl = Request::put("/v1/kv/session?ttl=1h", "v");
    for nth in 0..PEERS {
        succeed(&peers[0], &Request::put(format!("/v1/kv/{nth}"), "v"));
        assert!(peers[nth].stop("TERM").0.success());
        peers[nth] = start(&world, &new, nth);
        peers[nth].wait_ready();
        if old.is_first_release() && nth + 1 < PEERS {
            for leader in [&peers[0], &peers[PEERS - 1]] {
                make_leader(leader);
                assert_refused_for(&peers[0], &with_ttl, &peers[nth + 1..]);
            }
            assert_one_digest(&peers);
        }
    }
    for peer in &peers {
        succeed(peer, &with_ttl);
    }
    let tag = |key| {
        let response = succeed(&peers[0], &Request::get(format!("/v1/kv/{key}")));
        response.header("etag").unwrap().to_owned()
    };
    // A key from machine version 1 has no revision.
    assert_eq!(tag("0") == "\"0.0.0\"", old.is_first_release());
    assert_ne!(tag("session"), "\"0.0.0\"");
    // The lease clock ticks while a key has a TTL.
    succeed(&peers[0], &Request::delete("/v1/kv/session"));
    assert_one_digest(&peers);
}

#[test]
#[ignore = "slow"]
fn a_released_peer_gets_a_snapshot_only_if_it_can_read_it() {
    let (world, old, new) = (
        World::new(),
        Program::upgraded_from(),
        Program::this_build(),
    );
    let hold = ["--hold-upgrade", "0.1.2"];
    let peers = Vec::from_iter((0..PEERS).map(|nth| start_with(&world, &new, nth, &hold)));
    compact_logs(&peers);
    assert_eq!(peers[0].status()["version"], 3);
    let mut joiner = start(&world, &old, PEERS);
    if old.is_before_0_1_2() {
        let says = |peer: &Up, text| peer.lines().iter().any(|line| line.contains(text));
        let is_told = |peer: &Up| says(peer, "cannot read the state at machine version 3");
        eventually("the leader names the cause", || {
            peers.iter().any(is_told).then_some(())
        });
        assert!(!says(&joiner, "verification"), "{:?}", joiner.lines());
        joiner.kill();
        joiner = start(&world, &new, PEERS);
    }
    joiner.wait_ready();
}

#[test]
#[ignore = "slow"]
fn a_released_directory_is_recovered_and_upgraded() {
    const VALUE: &[u8] = b"written before the loss";
    let (old, new) = (Program::upgraded_from(), Program::this_build());
    let world = World::new();
    let mut peers: Vec<Up> = (0..PEERS).map(|nth| start(&world, &old, nth)).collect();
    peers[0].wait_ready();
    eventually("a write", || {
        let answer = Request::put("/v1/kv/k", VALUE).send(peers[0].http)?;
        (answer.status == 200).then_some(())
    });
    let survivor = world.home().join("peer-0");
    // The other two are a quorum, so the acknowledgement does not prove this.
    eventually("the survivor has stored the write", || {
        any_file_contains(&survivor, VALUE).then_some(())
    });
    peers.iter_mut().for_each(Up::kill);
    let recover = ["recover", survivor.to_str().unwrap(), "--accept-data-loss"];
    world.run(&recover).code(0);

    let (survivor, joiner) = (start(&world, &new, 0), start(&world, &new, PEERS));
    succeed(
        &survivor,
        &Request::put("/v1/kv/other", "v").header("If-None-Match", "*"),
    );
    eventually("the new peer has the recovered state", || {
        let read = Request::get("/v1/kv/k").send(joiner.http)?;
        let digest = |peer: &Up| Some(Request::get("/v1/digest").send(peer.http)?.json());
        (read.body == VALUE && digest(&joiner)? == digest(&survivor)?).then_some(())
    });
}

fn any_file_contains(path: &Path, wanted: &[u8]) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => (entries.flatten()).any(|it| any_file_contains(&it.path(), wanted)),
        Err(_) => fs::read(path).is_ok_and(|all| all.windows(wanted.len()).any(|it| it == wanted)),
    }
}

/// Checks that `peer` refuses the request, and names the members that are too old.
fn assert_refused_for(peer: &Up, request: &Request, too_old: &[Up]) {
    let short_id = |peer: &Up| peer.status()["peer"].as_str().unwrap()[..10].to_owned();
    settles("the refusal names the released peers", || {
        let response = request.send(peer.http).unwrap();
        assert_ne!(response.status, 200);
        let text = String::from_utf8_lossy(&response.body).into_owned();
        let is_named = |peer| text.contains(&short_id(peer));
        let is_complete = too_old.iter().all(is_named) && !is_named(peer);
        (text.contains("upgrade_required") && is_complete)
            .then_some(())
            .ok_or(text)
    });
}

fn assert_one_digest(peers: &[Up]) {
    settles("all peers have one digest", || {
        let digest = |peer: &Up| Request::get("/v1/digest").send(peer.http).unwrap().json();
        let all: Vec<_> = peers.iter().map(digest).collect();
        let equal = |it: &serde_json::Value| it["digest"].is_string() && *it == all[0];
        all.iter()
            .all(equal)
            .then_some(())
            .ok_or(format!("{all:?}"))
    });
}

fn start(world: &World, program: &Program, nth: usize) -> Up {
    start_with(world, program, nth, &[])
}

fn start_with(world: &World, program: &Program, nth: usize, more: &[&str]) -> Up {
    let directory = format!("peer-{nth}");
    let options = [
        "--expect",
        "3",
        "--checkpoint",
        "2MiB",
        "--data-dir",
        &directory,
    ];
    program.up(world, &[&options, more].concat())
}

/// Writes until every peer has compacted its log, so that a new peer needs a snapshot.
fn compact_logs(peers: &[Up]) {
    let ballast = Request::put("/v1/kv/ballast", vec![b'x'; 500_000]);
    let compacted = |peer: &Up| peer.status()["base"].as_u64().unwrap() > 1;
    // A peer retains 8 MiB. The limit counts writes, because a busy machine needs minutes for them.
    for _ in 0..400 {
        succeed(&peers[0], &ballast);
        if peers.iter().all(compacted) {
            return;
        }
    }
    panic!("a peer has not compacted its log after 200 MB");
}

fn make_leader(peer: &Up) {
    let transfer = json!({ "to": peer.status()["peer"] });
    let transfer = Request::post("/v1/transfer-leader", &transfer);
    settles("the peer leads", || {
        let answer = transfer.send(peer.http).unwrap();
        let leads = peer.status()["role"] == "leader";
        let body = String::from_utf8_lossy(&answer.body).into_owned();
        leads.then_some(()).ok_or(body)
    });
}

/// Starts a fourth peer, which restores a snapshot from the mixed group and then leaves.
fn join_and_leave(world: &World, program: &Program) {
    // Release 0.1.0 has no `--bootstrap`, so both programs get the old spelling.
    let mut late = program.up(world, &["--memory", "--form", "join"]);
    late.wait_ready();
    // A peer publishes its status after it has answered the reads of the same turn.
    eventually("the peer has restored a snapshot", || {
        (late.status()["base"].as_u64().unwrap() > 1).then_some(())
    });
    assert_value(&late, &key(0, 0));
    assert!(late.stop("TERM").0.success());
}

/// Reads every acknowledged write back through another peer, and returns their number.
fn assert_all_readable(writers: &[Writer], peers: &[Up]) -> usize {
    for (nth, writer) in writers.iter().enumerate() {
        for number in 0..writer.acknowledged() {
            assert_value(&peers[(nth + 1) % PEERS], &key(nth, number));
        }
    }
    writers.iter().map(Writer::acknowledged).sum()
}

#[track_caller]
fn assert_value(peer: &Up, key: &str) {
    let response = eventually("the peer answers a linearizable read", || {
        let response = Request::get(format!("/v1/kv/{key}")).send(peer.http)?;
        (response.status < 503).then_some(response)
    });
    assert_eq!(String::from_utf8_lossy(&response.body), key);
}

#[test]
#[ignore = "slow"]
fn the_last_laptop_writes_whatever_its_release_when_the_leader_stops_second() {
    let world = World::new();
    let (old, new) = (Program::upgraded_from(), Program::this_build());
    let leaves = ["--leave-on-stop"];
    let mut leader = start_with(&world, &new, 0, &leaves);
    let mut follower = start_with(&world, &new, 1, &leaves);
    let last = start(&world, &old, 2);
    [&leader, &follower, &last]
        .into_iter()
        .for_each(Up::wait_ready);
    make_leader(&leader);
    eventually("a spare voter", || {
        (leader.status()["tolerated_failures"] == 1).then_some(())
    });
    assert!(follower.stop("TERM").0.success());
    assert!(leader.stop("TERM").0.success());
    succeed(&last, &Request::put("/v1/kv/alone", "v"));
}
