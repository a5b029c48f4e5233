//! A group in three zones, with enough learners for a replication tree.
//!
//! Zones and parents are not stored. The directories do have their effects: the configurations of
//! the leader's swaps, the pin of an operator's promotion, and entries that a parent has relayed.

use std::collections::BTreeSet;

use quorate_tests::{Request, Up, World, settles};
use serde_json::{Value, json};

use crate::compatibility::{
    fixture,
    program::{Program, export, succeed},
};

const FIXTURE: &str = "zones";
/// A member's name starts with its zone. The first three bootstrap the group, so the leader must
/// swap two of them for members of the other zones.
const NAMES: [&str; 9] = ["a1", "a2", "a3", "b1", "b2", "b3", "c1", "c2", "c3"];

#[test]
#[ignore = "slow"]
fn a_released_group_keeps_its_voters_and_promotes_a_relayed_learner() {
    // The handshakes of nine peers keep two cores busy, so the releases take turns.
    for archive in fixture::archives(FIXTURE, "0.1.3") {
        println!("{}", archive.display());
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        read_back_and_write(&world);
    }
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn zones_written_by_this_command_are_remembered() {
    let (world, writer) = (World::new(), Program::old());
    let start = |name: &&str, option| start(&writer, &world, name, option);
    let (first, later) = NAMES.split_at(3);
    let mut peers = Vec::from_iter(first.iter().map(|name| start(name, "--expect=3")));
    succeed(&peers[0], &Request::put("/v1/kv/in-one-zone", "1"));
    peers.extend(later.iter().map(|name| start(name, "--bootstrap=join")));
    wait_for_zones(&peers[0]);
    let pinned = wait_for_relayed(&peers[0]).pop_first().unwrap();
    promote(&peers[0], &pinned);

    let relayed = wait_for_relayed(&peers[0]);
    for (peer, name) in peers.iter().zip(NAMES) {
        succeed(peer, &Request::put(format!("/v1/kv/{name}"), name));
    }
    let contents = export(&peers[0]);
    for peer in &peers {
        assert_eq!(export(peer), contents);
    }
    let expected = json!({ "pinned": pinned, "relayed": relayed, "contents": contents });
    // Dropping a peer kills it.
    drop(peers);
    fixture::record(&writer, FIXTURE, &world.home(), &expected);
    read_back_and_write(&world);
}

fn read_back_and_write(world: &World) {
    let (expected, program) = (fixture::expected(&world.home()), Program::this_build());
    for name in NAMES {
        program.run(world, &["log", "verify", name]).code(0);
    }
    let peers = NAMES.map(|name| start(&program, world, name, "--bootstrap=join"));
    for peer in &peers {
        assert_eq!(json!(export(peer)), expected["contents"]);
    }
    wait_for_zones(&peers[0]);
    assert!(is_voter(&peers[0], expected["pinned"].as_str().unwrap()));
    wait_for_relayed(&peers[0]);

    // A promotion compares the learner's stored entries with the leader's.
    promote(&peers[0], expected["relayed"][0].as_str().unwrap());
    succeed(&peers[0], &Request::put("/v1/kv/promoted", "2"));
    let written = export(&peers[0]);
    for peer in &peers {
        assert_eq!(export(peer), written);
    }
}

fn start(program: &Program, world: &World, name: &str, bootstrap: &str) -> Up {
    let member = ["--name", name, "--zone", &name[..1], "--data-dir", name];
    program.up(world, &[&member[..], &["--voters=3", bootstrap]].concat())
}

fn members(peer: &Up) -> Vec<Value> {
    let list = succeed(peer, &Request::get("/v1/members")).json();
    list["members"].as_array().unwrap().clone()
}

fn is_voter(peer: &Up, id: &str) -> bool {
    let status = peer.status();
    status["voters"].as_array().unwrap().contains(&json!(id))
}

fn promote(peer: &Up, id: &str) {
    let request = Request::post("/v1/members/promote", &json!({ "member": id }));
    succeed(peer, &request);
    settles("the learner votes", || {
        is_voter(peer, id).then_some(()).ok_or(id.to_owned())
    });
}

/// Waits until the group has all members, and has voters in every zone.
fn wait_for_zones(peer: &Up) {
    settles("every zone has a voter", || {
        let (members, status) = (members(peer), peer.status());
        let voters = status["voters"].as_array().unwrap();
        let voting = members.iter().filter(|row| voters.contains(&row["peer"]));
        let zones = BTreeSet::from_iter(voting.filter_map(|row| row["zone"].as_str()));
        let is_spread = members.len() == NAMES.len() && zones.len() == 3;
        is_spread.then_some(()).ok_or(status.to_string())
    });
}

/// Waits until some learners get their entries from a parent, and returns their ids.
fn wait_for_relayed(peer: &Up) -> BTreeSet<String> {
    settles("learners have parents", || {
        let members = members(peer);
        let children = members.iter().filter(|row| row["parent"].is_string());
        let ids = BTreeSet::from_iter(children.map(|row| row["peer"].as_str().unwrap().to_owned()));
        (ids.len() >= 2)
            .then_some(ids)
            .ok_or(format!("{members:?}"))
    })
}
