//! Failover through crash detection, its option and its status, with real processes.

use std::net::TcpListener;

use quorate_tests::{Request, Up, World, settles};

/// Starts three peers with these options each. Returns the leader first.
fn group(world: &World, options: [&[&str]; 3]) -> Vec<Up> {
    let up = |own: &[&str]| world.up(&[&["--expect=3"], own].concat());
    let mut peers = Vec::from(options.map(up));
    peers.iter().for_each(Up::wait_ready);
    let leader = settles("a leader", || {
        let leader = peers
            .iter()
            .position(|peer| peer.status()["role"] == "leader");
        leader.ok_or("none".to_owned())
    });
    peers.swap(0, leader);
    peers
}

fn await_detection(peers: &[Up], expected: &str) {
    for peer in peers {
        settles(expected, || {
            let shown = peer.status()["crash_detection"].clone();
            (shown == expected).then_some(()).ok_or(shown.to_string())
        });
    }
}

fn await_line(world: &World, expected: &str) {
    settles(expected, || {
        let status = world.run(&["status"]).code(0).out;
        status.contains(expected).then_some(()).ok_or(status)
    });
}

#[test]
fn a_killed_leader_is_replaced_without_an_election_timeout() {
    let world = World::new();
    let options: &[&str] = &["--log-level=trace"];
    let mut peers = group(&world, [options; 3]);
    await_detection(&peers, "connection");
    await_line(&world, "at once if the leader's process ends");

    peers[0].kill();
    for survivor in &peers[1..] {
        survivor.wait_line(|line| line.contains("raft.leader_crashed"));
    }
    let written = Request::put("/v1/kv/key", "value").send(peers[1].http);
    assert_eq!(written.unwrap().status, 200);
}

#[test]
fn one_voter_of_three_without_it_leaves_the_group_to_its_timeouts() {
    let world = World::new();
    let mut peers = group(&world, [&["--crash-port", "OFF"], &[], &[]]);
    await_detection(&peers, "timeout");
    await_line(&world, "after an election timeout: some voters");
    peers[0].kill();
    let written = Request::put("/v1/kv/key?timeout_ms=60000", "value").send(peers[1].http);
    assert_eq!(written.unwrap().status, 200);
}

#[test]
fn a_group_that_cannot_spare_its_leader_shows_no_failover() {
    let world = World::new();
    let mut peers = group(&world, [&[], &[], &[]]);
    await_detection(&peers, "connection");
    peers[2].kill();
    for survivor in &peers[..2] {
        let status = settles("no spare voter", || {
            let status = survivor.status();
            if status["tolerated_failures"] == 0 {
                Ok(status)
            } else {
                Err(status.to_string())
            }
        });
        assert!(status["crash_detection"].is_null(), "{status}");
    }
}

#[test]
fn a_fixed_port_that_is_taken_or_invalid_is_named() {
    let world = World::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let up = |port: &str| world.run(&["up", "--memory", "--crash-port", port]);
    up(&port).fails(7, &format!("TCP port {port}"), "--crash-port auto");
    let invalid = up("0.0.0.0:7001").code(2);
    assert!(invalid.err.contains("that of --listen"), "{invalid:?}");
}
