//! Faults under write load: peers are killed, paused and removed, and their files are damaged.
//! Acknowledged writes must survive, and retried writes must be applied once.

mod checkpoints;
mod full_disk;
mod load;
mod lost_files;
#[cfg(target_os = "linux")]
mod memory;
mod restarts;
mod small_volume;
mod stuck_voter;
mod volume;

use std::{net::SocketAddr, time::Instant};

use load::{Load, Written};
use quorate_tests::{Dice, Up, World, settles};
use serde_json::Value;

/// The number of concurrent writers.
const WRITERS: usize = 6;

/// Writes that must be acknowledged between two events.
const SOME: usize = 150;

#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_when_the_leader_is_killed() {
    killed(leader);
}

#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_when_a_follower_is_killed() {
    killed(|peers| (leader(peers) + 1) % peers.len());
}

/// Kills one of three peers under load, and replaces it with a new process.
fn killed(victim: impl Fn(&[Up]) -> usize) {
    let mut dice = Dice::from_env();
    let world = World::new();
    let mut peers = world.group(3);
    let load = Load::start(WRITERS, &addresses(&peers), &mut dice);
    load.wait(SOME);
    let victim = victim(&peers);
    peers[victim].kill();
    load.wait(SOME);
    peers[victim] = world.up(&[]);
    load.ask(&addresses(&peers));
    load.wait(SOME);
    voters(&peers);
    load.wait(SOME);
    let written = load.finish();
    assert!(written.repeats > 0, "the accident went by unnoticed");
    all_have(&peers, &written);
}

#[test]
#[ignore = "slow"]
fn a_leader_that_was_paused_during_an_election_serves_no_stale_read() {
    let mut dice = Dice::from_env();
    let world = World::new();
    let peers = world.group(3);
    let load = Load::start(WRITERS, &addresses(&peers), &mut dice);
    for _ in 0..3 {
        load.wait(SOME);
        let at = leader(&peers);
        let mut others = addresses(&peers);
        others.swap_remove(at);
        load.ask(&others);
        peers[at].signal("STOP");
        load.wait(SOME);
        peers[at].signal("CONT");
        // The old leader first receives the messages that were queued during its pause.
        load.ask(&addresses(&peers));
    }
    load.wait(SOME);
    voters(&peers);
    all_have(&peers, &load.finish());
}

#[test]
#[ignore = "slow"]
fn a_stopping_leader_transfers_leadership() {
    let mut dice = Dice::from_env();
    let world = World::new();
    let mut peers = Vec::from_iter((0..3).map(|_| world.up(&["--expect=3", "--profile=wan"])));
    peers.iter().for_each(Up::wait_ready);
    let load = Load::start(WRITERS, &addresses(&peers), &mut dice);
    let mut silences = Vec::new();
    for _ in 0..3 {
        load.wait(SOME);
        let at = leader(&peers);
        let mut stopping = peers.swap_remove(at);
        let since = Instant::now();
        let (status, _) = stopping.stop("TERM");
        assert_eq!(status.code(), Some(0), "{:#?}", stopping.lines());
        load.ask(&addresses(&peers));
        load.wait(SOME);
        silences.push(load.longest_silence(since, stopping.http));
        peers.push(world.up(&["--profile=wan"]));
        voters(&peers);
        load.ask(&addresses(&peers));
    }
    let written = load.finish();
    all_have(&peers, &written);
    // Only the shortest outage counts, because a busy machine may delay any single transfer.
    let shortest = silences.iter().min().unwrap();
    let election = quorate::GroupProfile::wan().election_min;
    assert!(*shortest < election, "nobody could write for {silences:?}");
}

#[test]
#[ignore = "slow"]
fn every_voter_but_the_last_can_leave_under_load() {
    let mut dice = Dice::from_env();
    let world = World::new();
    let mut peers = world.group(3);
    let load = Load::start(WRITERS, &addresses(&peers), &mut dice);
    load.wait(SOME);
    for left in [2, 1] {
        let mut leaves = peers.swap_remove(dice.below(peers.len()));
        let named = leaves.http.to_string();
        world.run(&["leave", "--http", &named]).code(0);
        let status = leaves.wait_end();
        assert_eq!(status.code(), Some(0), "{:#?}", leaves.lines());
        load.ask(&addresses(&peers));
        voters(&peers);
        assert_eq!(peers.len(), left);
        load.wait(SOME);
    }
    let last = &mut peers[0];
    let named = last.http.to_string();
    let refused = world.run(&["leave", "--http", &named]);
    assert_ne!(refused.code, Some(0), "{refused:?}");
    assert!(refused.err.contains("--dissolve"), "{}", refused.err);
    load.wait(SOME);
    let written = load.finish();
    assert!(last.is_running());
    written.check(last.http);
    world
        .run(&["leave", "--dissolve", "--http", &named])
        .code(0);
    let status = last.wait_end();
    assert_eq!(status.code(), Some(0), "{:#?}", last.lines());
}

fn addresses(peers: &[Up]) -> Vec<SocketAddr> {
    peers.iter().map(|peer| peer.http).collect()
}

/// Waits for a leader, and returns its position in `peers`.
fn leader(peers: &[Up]) -> usize {
    settles("one of them leads", || {
        let all = statuses(peers);
        let mut leading = (0..all.len()).filter(|at| all[*at]["role"] == "leader");
        match (leading.next(), leading.next()) {
            (Some(leader), None) => Ok(leader),
            _ => Err(format!("{all:#?}")),
        }
    })
}

/// Waits until these peers, and no others, are the voters.
pub(crate) fn voters(peers: &[Up]) {
    settles("these peers are the voters", || {
        let all = statuses(peers);
        let mut here: Vec<&Value> = all.iter().map(|status| &status["peer"]).collect();
        here.sort_by_key(|peer| peer.as_str());
        let agree = all.iter().all(|status| {
            let mut voters: Vec<&Value> = status["voters"].as_array().unwrap().iter().collect();
            voters.sort_by_key(|peer| peer.as_str());
            voters == here
        });
        if agree {
            Ok(())
        } else {
            Err(format!("{all:#?}"))
        }
    });
}

fn statuses(peers: &[Up]) -> Vec<Value> {
    peers.iter().map(Up::status).collect()
}

/// Checks that all peers have the same state, with every acknowledged write.
fn all_have(peers: &[Up], written: &Written) {
    for peer in peers {
        written.check(peer.http);
    }
    settles("equal digests at one cursor", || {
        let ask = quorate_tests::Request::get("/v1/digest");
        let all: Vec<Value> = peers
            .iter()
            .map(|peer| ask.send(peer.http).unwrap().json())
            .collect();
        let cursor = |digest: &Value| digest["cursor"].clone();
        if all.iter().any(|one| cursor(one) != cursor(&all[0])) {
            return Err(format!("{all:#?}"));
        }
        assert!(
            all.iter().all(|one| *one == all[0]),
            "peers differ: {all:#?}"
        );
        Ok(())
    });
}
