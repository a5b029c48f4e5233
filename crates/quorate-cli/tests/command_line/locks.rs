//! `quorate lock` and `quorate elect`, with real commands under them.

use quorate_tests::{Request, Up, World, eventually};
use serde_json::{Value, json};

/// Prints its token and a child's process id, and waits. The child leaves the process group, loses
/// its parent and ignores SIGTERM.
const STUBBORN: &str = "echo token $QUORATE_FENCING_TOKEN; echo lease $QUORATE_LEASE
    (setsid sh -c 'trap \"\" TERM; echo child $$; exec tail -f /dev/null' &)
    exec tail -f /dev/null";

fn lock(world: &World, options: &[&str], script: &str) -> Up {
    let words = [&["lock", "l"], options, &["--", "sh", "-c", script]].concat();
    Up::spawn(world.command(&words))
}

/// Waits for the line that begins with `word`, and returns its rest.
pub(crate) fn said(process: &Up, word: &str) -> String {
    let line = process.wait_line(|line| line.starts_with(word));
    line[word.len()..].trim().to_owned()
}

pub(crate) fn runs(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

fn state(up: &Up) -> Value {
    Request::get("/v1/locks/l?timeout_ms=60000")
        .send(up.http)
        .unwrap()
        .json()
}

#[test]
fn the_command_gets_its_input_and_a_growing_token_and_sets_the_exit_code() {
    let world = World::new();
    let up = world.alone();
    let script = "read code; echo $QUORATE_FENCING_TOKEN; exit $code";
    let token = |code: i32| -> u128 {
        let words = ["lock", "l", "--", "sh", "-c", script];
        let ran = world.run_with(&words, format!("{code}\n").as_bytes());
        ran.code(code).out.trim().parse().unwrap()
    };
    assert!(token(0) < token(42));
    world
        .run(&["lock", "l", "--", "sh", "-c", "kill -KILL $$"])
        .code(137);
    world
        .run(&["lock", "l", "--", "no-such-program"])
        .fails(127, "cannot run", "sh -c");
    world
        .run(&["lock", "l", "--ttl", "0", "--", "true"])
        .fails(2, "cannot be zero", "30s");
    assert_eq!(state(&up)["holder"], Value::Null);
    assert_eq!(
        world.run(&["lease", "list", "--json"]).json()["leases"],
        json!([])
    );
}

#[test]
fn waiters_are_listed_and_run_in_order() {
    let world = World::new();
    let up = world.alone();
    let mut holder = Up::spawn(world.command(&["lock", "l", "--value", "first"]));
    said(&holder, "holding");
    let log = world.path("log");
    let mut waiters = ["a", "b", "c"].map(|name| {
        let script = format!("echo {name} >> '{}'", log.display());
        let waiter = lock(&world, &["--value", name], &script);
        assert!(said(&waiter, "waiting for").ends_with("held by \"first\""));
        waiter
    });
    for impatient in [&["--no-wait"][..], &["--wait", "100ms"]] {
        let words = [&["lock", "l"], impatient, &["--", "echo", "ran"]].concat();
        world
            .run(&words)
            .fails(7, "held by \"first\"", "try again later");
    }
    assert_eq!(waiters[1].stop("TERM").0.code(), Some(143));
    let listed = &Request::get("/v1/locks").send(up.http).unwrap().json()["locks"][0];
    assert_eq!(listed["holder"]["value"], "first");
    assert_eq!(
        (&listed["waiting"], &listed["waiters"][1]["value"]),
        (&json!(2), &json!("c"))
    );
    assert_eq!(
        world.run(&["lock", "--list"]).code(0).out.lines().count(),
        4
    );
    assert!(!log.exists());

    assert_eq!(holder.stop("TERM").0.code(), Some(0));
    assert!(waiters[2].wait_end().success());
    assert_eq!(std::fs::read_to_string(log).unwrap(), "a\nc\n");
}

#[test]
fn signals_reach_the_command_and_its_children_end_before_the_release() {
    let world = World::new();
    let up = world.alone();
    let script = "trap 'echo got USR1' USR1; trap 'exit 9' TERM
        tail -f /dev/null & echo child $!; while :; do wait; done";
    let mut holder = lock(&world, &[], script);
    let child = said(&holder, "child");
    holder.signal("USR1");
    said(&holder, "got USR1");
    assert_eq!(holder.stop("TERM").0.code(), Some(9));
    assert!(!runs(&child));
    assert_eq!(state(&up)["holder"], Value::Null);
}

#[test]
#[ignore = "slow"]
fn a_revoked_lease_stops_the_command_and_fences_its_writes() {
    let world = World::new();
    let _up = world.alone();
    // No renewal is due during the test, so only watching the lock can notice the loss.
    let mut holder = lock(&world, &["--ttl", "1h"], STUBBORN);
    let child = said(&holder, "child");
    let fenced = json!({
        "if": [{"lock": "l", "token": said(&holder, "token")}],
        "then": [{"op": "put", "key": "k", "value": "v"}],
    });
    world
        .run_with(&["txn"], fenced.to_string().as_bytes())
        .code(0);
    world
        .run(&["lease", "revoke", &said(&holder, "lease")])
        .code(0);
    world
        .run_with(&["txn"], fenced.to_string().as_bytes())
        .code(6);
    assert_eq!(holder.wait_end().code(), Some(7));
    assert!(said(&holder, "error: lost the lock").ends_with("the command was stopped"));
    assert!(!runs(&child));
}

#[test]
#[ignore = "slow"]
fn an_unreachable_peer_stops_the_command() {
    let world = World::new();
    let up = world.alone();
    let mut holder = lock(&world, &["--ttl", "4s", "--timeout-ms", "2000"], STUBBORN);
    let child = said(&holder, "child");
    up.signal("STOP");
    assert_eq!(holder.wait_end().code(), Some(7));
    assert!(said(&holder, "error:").contains("could not be renewed"));
    assert!(!runs(&child));
}

#[test]
#[ignore = "slow"]
fn a_killed_holder_takes_its_command_along_and_the_lock_passes_on() {
    let world = World::new();
    let _up = world.alone();
    let mut holder = lock(
        &world,
        &["--ttl", "4s"],
        "echo child $$; exec tail -f /dev/null",
    );
    let child = said(&holder, "child");
    holder.kill();
    eventually("the command ends", || (!runs(&child)).then_some(()));
    world
        .run(&["lock", "l", "--wait", "60s", "--", "true"])
        .code(0);
}

#[test]
#[ignore = "slow"]
fn the_lock_and_the_queue_survive_the_loss_of_their_peer_which_was_the_leader() {
    let world = World::new();
    let mut peers = world.group(3);
    let leader = eventually("there is a leader", || {
        peers.iter().position(|it| it.status()["role"] == "leader")
    });
    peers.swap(0, leader);
    let addresses = Vec::from_iter(peers.iter().map(|it| it.http.to_string())).join(",");
    let options = ["--http", &addresses, "--ttl", "15s"];
    let mut holder = lock(
        &world,
        &options,
        "echo token $QUORATE_FENCING_TOKEN; exec tail -f /dev/null",
    );
    let token = said(&holder, "token");
    let mut waiter = lock(&world, &options, "true");
    said(&waiter, "waiting for");
    world.run(&["put", "timer", "1", "--ttl", "16s"]).code(0);
    peers[0].kill();
    eventually("a TTL passes", || {
        (world.run(&["get", "timer"]).code == Some(3)).then_some(())
    });
    assert_eq!(state(&peers[1])["holder"]["token"], token);
    assert!(holder.is_running() && waiter.is_running());
    assert_eq!(holder.stop("TERM").0.code(), Some(143));
    assert!(waiter.wait_end().success());
}

#[test]
fn an_observer_sees_each_leader_of_an_election() {
    let world = World::new();
    let _up = world.alone();
    let mut observer = Up::spawn(world.command(&["elect", "web/1", "--observe", "--count", "2"]));
    said(&observer, "there is no leader");
    let mut first = Up::spawn(world.command(&["elect", "web/1", "ada:80"]));
    said(&observer, "ada:80");
    let second = Up::spawn(world.command(&["elect", "web/1", "grace:80"]));
    said(&second, "waiting for the leadership");
    let listed = world.run(&["elect", "--list", "--json"]).code(0).json();
    assert_eq!(listed["elections"][0]["waiters"][0]["value"], "grace:80");
    // Locks and elections have separate namespaces.
    world
        .run(&["lock", "web/1", "--no-wait", "--", "true"])
        .code(0);

    assert!(first.stop("TERM").0.success());
    said(&observer, "grace:80");
    assert!(observer.wait_end().success());
    let leader = world
        .run(&["elect", "web/1", "--observe", "--count", "1", "--json"])
        .json();
    let fenced = json!({"if": [{"election": "web/1", "token": leader["leader"]["token"]}]});
    world
        .run_with(&["txn"], fenced.to_string().as_bytes())
        .code(0);
}
