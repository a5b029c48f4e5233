//! A group on three machines, one of whose members was removed.
//!
//! The peers share no home or runtime directory, and restart without options. They therefore find
//! each other only through `DIR/discovery`. One voter has the removal in a checkpoint, and the
//! other has it in its log.

use std::{fs, path::Path};

use quorate_tests::{Request, Up, World, eventually, settles};
use serde_json::{Value, json};

use crate::compatibility::{
    fixture,
    program::{Program, export, succeed},
};

const FIXTURE: &str = "members";
const NAMES: [&str; 3] = ["a", "b", "removed"];
/// The address of the first peer. No other test uses 127.0.47.0/24.
const FIRST: &str = "127.0.47.1:4701";

#[test]
#[ignore = "slow"]
fn a_released_group_remembers_its_addresses_and_its_removed_member() {
    for archive in fixture::archives(FIXTURE, "0.1.1") {
        let (_addresses, world) = (fixture::reserve(FIRST), World::new());
        fixture::unpack(&archive, &world.home());
        read_back_and_write(&world.home());
    }
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn members_written_by_this_command_are_remembered() {
    let (_addresses, world, writer) = (fixture::reserve(FIRST), World::new(), Program::old());
    let (root, machines) = (world.home(), NAMES.map(|_| World::new()));
    let start = |nth, options: &[&str]| start(&writer, &machines[nth], &root, nth, options);
    let a = start(
        0,
        &["--bootstrap=alone", "--listen", FIRST, "--advertise", FIRST],
    );
    let b = start(
        1,
        &["--listen=127.0.47.2:0", "--peer", &announced(&a, "ticket")],
    );
    let key = format!("--key-file={}", root.join("a/key").display());
    let mut removed = start(2, &["--listen=127.0.47.3:4703", "--peer", FIRST, &key]);
    wait_for_voters(&a, 3);
    succeed(&removed, &Request::put("/v1/kv/before", "1"));
    let addresses = [&a, &b, &removed].map(|peer| peer.status()["addresses"].clone());
    change(&a, "remove");
    assert!(removed.stop("TERM").0.success());
    succeed(&a, &Request::new("POST", "/v1/checkpoint"));
    succeed(&b, &Request::put("/v1/kv/after", "2"));
    let expected = json!({ "addresses": addresses, "contents": export(&b) });
    drop((a, b));
    fixture::record(&writer, FIXTURE, &root, &expected);
    read_back_and_write(&root);
}

fn read_back_and_write(root: &Path) {
    let (expected, program) = (fixture::expected(root), Program::this_build());
    let machines = NAMES.map(|_| World::new());
    for name in NAMES {
        let discovery = fs::read_to_string(root.join(name).join("discovery")).unwrap();
        assert!(discovery.starts_with("quorate-discovery "), "{discovery}");
        let directory = root.join(name);
        let verify = ["log", "verify", directory.to_str().unwrap()];
        program.run(&machines[0], &verify).code(0);
    }
    let restart = || [0, 1, 2].map(|nth| start(&program, &machines[nth], root, nth, &[]));
    let peers = restart();
    for (nth, peer) in peers.iter().enumerate() {
        assert_eq!(json!(export(peer)), expected["contents"]);
        // The second peer's port was ephemeral, and another process may have it by now.
        let host = |all: &Value| {
            all[0]
                .as_str()
                .unwrap()
                .split(':')
                .next()
                .map(str::to_owned)
        };
        assert_eq!(
            host(&peer.status()["addresses"]),
            host(&expected["addresses"][nth])
        );
    }
    assert_eq!(peers[2].status()["addresses"], expected["addresses"][2]);
    for voter in &peers[..2] {
        settles("the member is a learner because it was removed", || {
            let list = succeed(voter, &Request::get("/v1/members")).json();
            let is_held =
                |it: &Value| it["name"] == "removed" && it["why"].to_string().contains("removed");
            let found = list["members"].as_array().unwrap().iter().any(is_held);
            found.then_some(()).ok_or(list.to_string())
        });
        wait_for_voters(voter, 2);
    }

    change(&peers[1], "promote");
    succeed(&peers[2], &Request::put("/v1/kv/promoted", "3"));
    let written = export(&peers[0]);
    drop(peers);
    for peer in &restart() {
        assert_eq!(export(peer), written);
        wait_for_voters(peer, 3);
    }
}

fn start(program: &Program, machine: &World, root: &Path, nth: usize, options: &[&str]) -> Up {
    let directory = format!("--data-dir={}", root.join(NAMES[nth]).display());
    let always = ["--json", "--name", NAMES[nth], &directory];
    program.up(machine, &[&always, options].concat())
}

fn announced(peer: &Up, field: &str) -> String {
    let line: Value = serde_json::from_str(&peer.wait_line(|it| it.starts_with('{'))).unwrap();
    line[field].as_str().unwrap().to_owned()
}

fn change(peer: &Up, verb: &str) {
    let member = json!({ "member": "removed" });
    succeed(peer, &Request::post(format!("/v1/members/{verb}"), &member));
}

fn wait_for_voters(peer: &Up, count: usize) {
    let has = || peer.status()["voters"].as_array().unwrap().len() == count;
    eventually("the number of voters", || has().then_some(()));
}
