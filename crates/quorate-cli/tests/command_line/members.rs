//! `quorate member remove|promote|demote` and the membership options of `quorate up`.

use quorate_tests::{Ran, Request, Up, World, eventually};
use serde_json::json;

fn id(up: &Up) -> String {
    up.status()["peer"].as_str().unwrap().to_owned()
}

fn wait_for_voters(up: &Up, count: usize) {
    let has = || up.status()["voters"].as_array().unwrap().len() == count;
    eventually("the number of voters", || has().then_some(()));
}

fn member(world: &World, at: &Up, verb: &str, whom: &str) -> Ran {
    let http = at.http.to_string();
    world.run(&["member", verb, whom, "--http", &http, "--timeout-ms", "30s"])
}

/// Repeats a change until it succeeds: on a loaded machine the leader may miss a voter's answer.
fn change(world: &World, at: &Up, verb: &str, whom: &str) {
    quorate_tests::settles(verb, || member(world, at, verb, whom).success());
}

#[test]
#[ignore = "slow"]
fn dead_voters_are_removed_and_the_rest_tolerates_a_failure_again() {
    let world = World::new();
    let mut peers = world.group(5);
    let ids: Vec<String> = peers.iter().map(id).collect();
    peers[3..].iter_mut().for_each(Up::kill);
    peers[0].wait_ready();
    member(&world, &peers[0], "remove", &ids[1]).fails(1, "quorum would be lost", "members");
    change(&world, &peers[0], "remove", &ids[3][..10]);
    change(&world, &peers[1], "remove", &ids[4].to_uppercase());
    wait_for_voters(&peers[0], 3);
    peers[2].kill();
    let put = Request::put("/v1/kv/after", "1");
    let written = || put.send(peers[0].http).filter(|it| it.status == 200);
    eventually("a write with two of three voters", written);
}

#[test]
#[ignore = "slow"]
fn members_are_changed_by_name_and_the_preferred_voter_leads() {
    let world = World::new();
    let up = |words: &[&str]| world.up(&[&["--voters", "3"], words].concat());
    let a = up(&["--expect", "3", "--name", "a"]);
    let b = up(&["--expect", "3", "--name", "b", "--leader-priority", "7"]);
    let c = up(&["--expect", "3", "--name", " twin "]);
    let reader = up(&["--reader", "--name", "reader"]);
    [&a, &b, &c, &reader].into_iter().for_each(Up::wait_ready);
    eventually("b leads", || (b.status()["role"] == "leader").then_some(()));
    change(&world, &reader, "demote", "B");
    wait_for_voters(&b, 2);
    // The joint configuration has two voters too, and b is still an outgoing voter in it.
    eventually("b is a learner", || {
        (b.status()["role"] == "learner").then_some(())
    });
    let promote = Request::post("/v1/members/promote", &json!({"member": "b"}));
    let promoted = || promote.send(b.http).filter(|it| it.status == 200);
    let answer = eventually("the promotion", promoted).json();
    assert_eq!(
        (&answer["name"], &answer["voters"]),
        (&json!("b"), &json!(3))
    );
    let gained = format!("peer {} is now a voter", &id(&b)[..10]);
    eventually("a leader's line about the promotion", || {
        let has_said = |peer: &&Up| peer.lines().iter().any(|it| it.contains(&gained));
        [&a, &b, &c].into_iter().find(has_said)
    });
    member(&world, &a, "promote", "nobody").fails(3, "no member has", "quorate members");
    member(&world, &a, "remove", " ").fails(2, "empty", "quorate members");
    let says = |verb, whom, text| {
        member(&world, &a, verb, whom)
            .err
            .contains(text)
            .then_some(())
    };
    eventually("a refusal", || {
        says("promote", "reader", "runs as a reader")
    });
    let _twin = up(&["--reader", "--name", "twin"]);
    eventually("an ambiguity", || {
        says("promote", "twin", "several members")
    });
}

#[test]
fn invalid_membership_options_are_usage_errors() {
    let world = World::new();
    for (option, value, says) in [
        ("--voters", "0", "from 1 to 15"),
        ("--reader", "--bootstrap=alone", "conflicts with"),
        ("--voters", "16", "from 1 to 15"),
        ("--leader-priority", "-1", "from 0 to"),
        ("--voter-priority", "high", "from 0 to"),
        ("--zone", " ", "use 1 to 63"),
        ("--name", "a\u{1b}b", "control character"),
        ("--name", &"x".repeat(64), "use 1 to 63"),
    ] {
        let ran = world.run(&["up", "--memory", option, value]).code(2);
        assert!(ran.err.contains(says), "{}", ran.err);
    }
}
