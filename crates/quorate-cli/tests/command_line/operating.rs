//! What operators ask a group: the probes, the members and the cause of an outage.

use std::fs;

use quorate_tests::{Request, Up, World, eventually, settles};
use serde_json::json;

fn probe(peer: &Up, path: &str) -> u16 {
    Request::get(path).send(peer.http).unwrap().status
}

fn wait_for(peer: &Up, path: &str, status: u16) {
    eventually(path, || (probe(peer, path) == status).then_some(()));
}

fn wait_for_cause(peer: &Up, words: &[&str]) -> String {
    settles("the cause", || {
        let cause = peer.status()["standstill"].to_string();
        match words.iter().all(|word| cause.contains(word)) {
            true => Ok(cause),
            false => Err(cause),
        }
    })
}

fn id(peer: &Up) -> String {
    peer.status()["peer"].as_str().unwrap().to_owned()
}

fn address(peer: &Up) -> String {
    peer.status()["addresses"][0].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn voters_are_replaced_one_by_one_at_the_pace_of_readyz() {
    let world = World::new();
    let directory = |n: usize| world.path(&format!("volume{n}"));
    let start = |n: usize, how: [&str; 2]| {
        world.up(&["--data-dir", directory(n).to_str().unwrap(), how[0], how[1]])
    };
    let mut peers = [0, 1, 2].map(|n| start(n, ["--expect", "3"]));
    wait_for(&peers[0], "/readyz?spare=1", 200);
    world.run(&["put", "colour", "teal"]).code(0);
    for n in [2, 1] {
        peers[n].stop("TERM");
        wait_for(&peers[0], "/readyz", 200);
        wait_for(&peers[0], "/readyz?spare=1", 503);
        fs::remove_dir_all(directory(n)).unwrap();
        peers[n] = start(n, ["--bootstrap", "join"]);
        wait_for(&peers[n], "/readyz", 200);
        assert_ne!(peers[n].status()["role"], "learner");
    }
    wait_for(&peers[0], "/readyz?spare=1", 200);
    world.run(&["put", "after", "1"]).code(0);
    assert_eq!(world.run(&["get", "colour"]).code(0).out, "teal");
}

#[test]
fn a_reader_is_ready_and_a_single_voter_has_no_spare() {
    let world = World::new();
    let voter = world.alone();
    let reader = world.up(&["--reader"]);
    wait_for(&reader, "/readyz", 200);
    assert_eq!(reader.status()["role"], "learner");
    let refused = Request::get("/readyz?spare=1").send(voter.http).unwrap();
    assert_eq!(refused.error(503), "not_ready");
    assert_eq!(probe(&voter, "/readyz?spare=perhaps"), 400);
}

#[test]
fn probes_need_no_token_and_reveal_nothing_without_one() {
    let world = World::new();
    let token = "a-token-of-sufficient-length";
    let file = world.secret("token", token);
    let peer = world.up(&["--bootstrap", "alone", "--http-token-file", &file]);
    wait_for(&peer, "/readyz", 200);
    for (path, status) in [("/healthz", 200), ("/readyz", 200), ("/readyz?spare", 503)] {
        let response = Request::get(path).send(peer.http).unwrap();
        assert_eq!(response.status, status);
        assert_eq!(response.json(), json!({"ok": status == 200}));
        assert_eq!(response.header("quorate-cursor"), None);
    }
    let with = |token: &str| {
        let request = Request::get("/readyz?spare");
        let request = request.header("Authorization", &format!("Bearer {token}"));
        request.send(peer.http).unwrap()
    };
    assert_eq!(with(token).error(503), "not_ready");
    assert_eq!(with("wrong").error(401), "unauthorized");
    for path in ["/v1/status", "/v1/members", "/metrics", "/readyz/"] {
        assert_eq!(probe(&peer, path), 401, "{path}");
    }
}

#[test]
fn members_have_names_addresses_round_trips_and_lag() {
    let world = World::new();
    let peers = ["north", "south", "east"].map(|it| world.up(&["--expect", "3", "--name", it]));
    wait_for(&peers[0], "/readyz?spare=1", 200);
    let (south, at) = (id(&peers[1]), address(&peers[1]));
    for asked in [&peers[0], &peers[2]] {
        let http = asked.http.to_string();
        settles("the figures of a member", || {
            let list = world.run(&["members", "--json", "--http", &http]).json();
            let mut members = list["members"].as_array().unwrap().iter();
            let member = members.find(|it| it["peer"] == *south).unwrap();
            let placed = member["address"] == *at && member["path"] == "direct";
            let measured = member["rtt_us"].is_u64() && member["lag"] == 0;
            match member["name"] == "south" && placed && measured {
                true => Ok(()),
                false => Err(member.to_string()),
            }
        });
        let table = world.run(&["members", "--http", &http]).code(0).out;
        let row = table.lines().find(|row| row.contains("south")).unwrap();
        assert!(row.contains(&at) && row.contains(" ms"), "{table}");
    }
}

#[test]
#[ignore = "slow"]
fn a_lost_quorum_names_the_frozen_voters_and_their_addresses() {
    let world = World::new();
    let peers = world.group(3);
    let lost = [1, 2].map(|n| format!("{} at {}", &id(&peers[n])[..10], address(&peers[n])));
    peers[1].signal("STOP");
    peers[2].signal("STOP");
    let words = ["no quorum", &lost[0], &lost[1], "quorate recover --help"];
    wait_for_cause(&peers[0], &words);
    assert_eq!(probe(&peers[0], "/readyz"), 503);
}

#[test]
#[ignore = "slow"]
fn a_joiner_names_the_peer_that_it_cannot_reach() {
    let (one, two) = (World::new(), World::new());
    let mut first = one.alone();
    let at = address(&first);
    let ticket = one.run(&["ticket"]).code(0).out;
    first.stop("TERM");
    let joiner = two.up(&["--peer", ticket.trim()]);
    let cause = wait_for_cause(&joiner, &["does not answer", &at]);
    assert!(!cause.contains("bootstrap"), "{cause}");
}
