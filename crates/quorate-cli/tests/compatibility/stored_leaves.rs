//! Three peers with `--leave-on-stop` that have stopped one after the other.
//!
//! They restart without that option and without their zones, which `DIR/role` remembers.

use std::path::Path;

use quorate_tests::{Request, Up, World};
use serde_json::json;

use crate::compatibility::{
    fixture,
    program::{Program, export, succeed},
};

const FIXTURE: &str = "leaves";
/// The order of the stops. Each name is also a zone.
const NAMES: [&str; 3] = ["first", "second", "last"];

#[test]
#[ignore = "slow"]
fn released_peers_that_have_left_at_their_stop_return_and_leave_again() {
    for archive in fixture::archives(FIXTURE, "0.1.5") {
        let stored = World::new();
        fixture::unpack(&archive, &stored.home());
        read_back(&stored.home());
    }
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn leaves_written_by_this_build_are_remembered() {
    // Releases up to 0.1.4 lack the option.
    let writer = Program::this_build();
    let (written, machine) = (World::new(), World::new());
    let root = written.home();
    let peers = NAMES.map(|name| {
        let options = ["--leave-on-stop", "--expect=3", "--zone", name];
        start(&writer, &machine, &root, name, &options)
    });
    let mut last = stop_all_but_the_last(peers, "written");
    let expected = json!({ "contents": export(&last) });
    assert!(last.stop("TERM").0.success());
    fixture::record(&writer, FIXTURE, &root, &expected);
    read_back(&root);
}

fn read_back(root: &Path) {
    let (program, machine) = (Program::this_build(), World::new());
    let restart = |name| start(&program, &machine, root, name, &[]);
    let last = restart("last");
    assert_eq!(json!(export(&last)), fixture::expected(root)["contents"]);
    succeed(&last, &Request::put("/v1/kv/restarted", "alone"));

    let peers = [restart("first"), restart("second"), last];
    for peer in &peers {
        assert_eq!(export(peer), export(&peers[2]));
    }
    succeed(&peers[2], &Request::get("/readyz?spare=1"));
    let members = succeed(&peers[2], &Request::get("/v1/members")).json();
    let members = members["members"].as_array().unwrap();
    assert_eq!(members.len(), NAMES.len());
    for member in members {
        assert_eq!(member["zone"].as_str().unwrap(), member["name"]);
    }
    stop_all_but_the_last(peers, "returned");
}

/// Writes `key` through the last peer, which has a quorum only if the others have left.
fn stop_all_but_the_last(peers: [Up; 3], key: &str) -> Up {
    for peer in &peers {
        succeed(peer, &Request::get("/readyz?spare=1"));
    }
    let [first, second, last] = peers;
    for (stopped, mut peer) in [first, second].into_iter().enumerate() {
        assert!(peer.stop("TERM").0.success());
        succeed(&last, &Request::put(format!("/v1/kv/{key}{stopped}"), "v"));
    }
    assert_eq!(last.status()["voters"].as_array().unwrap().len(), 1);
    last
}

fn start(program: &Program, machine: &World, root: &Path, name: &str, options: &[&str]) -> Up {
    let directory = format!("--data-dir={}", root.join(name).display());
    program.up(machine, &[&["--name", name, &directory], options].concat())
}
