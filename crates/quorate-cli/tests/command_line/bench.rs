//! `quorate bench`.

use std::process::{Child, Stdio};

use quorate_tests::{Request, Up, World, eventually, signal};
use serde_json::Value;

fn keys(world: &World) -> usize {
    world.run(&["export"]).code(0).out.lines().count()
}

/// Starts a benchmark that does not end by itself, and waits for its first write.
fn endless(world: &World, more: &[&str]) -> Child {
    let arguments = ["bench", "put", "-c", "3", "-d", "1h", "--json"];
    let mut command = world.command(&[&arguments, more].concat());
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let bench = command.spawn().unwrap();
    eventually("a key is written", || (keys(world) > 0).then_some(()));
    bench
}

fn interrupt(bench: Child) -> (Option<i32>, Value) {
    signal(bench.id(), "TERM");
    let output = bench.wait_with_output().unwrap();
    let report = serde_json::from_slice(&output.stdout);
    let report = report.unwrap_or_else(|error| panic!("{error}: {output:?}"));
    (output.status.code(), report)
}

#[test]
#[ignore = "slow"]
fn a_mixed_run_counts_every_request_and_leaves_only_the_users_keys() {
    let world = World::new();
    let _peers = world.group(3);
    world.run(&["put", "bench/mine", "kept"]).code(0);
    let arguments = "bench mixed -n 300 -c 6 --keys 50 --consistency local --json";
    let report = world.run(&arguments.split(' ').collect::<Vec<_>>());
    let report = report.code(0).json();
    assert_eq!(
        (&report["requests"], &report["errors"]),
        (&300.into(), &0.into())
    );
    let mut counted = 0;
    for method in [&report["put"], &report["get"]] {
        let buckets = method["histogram"].as_array().unwrap().iter();
        let count: u64 = buckets.map(|it| it["count"].as_u64().unwrap()).sum();
        assert_eq!(method["requests"], count);
        counted += count;
    }
    assert_eq!(counted, 300);
    assert_eq!(keys(&world), 1);
    assert_eq!(world.run(&["get", "bench/mine"]).code(0).out, "kept");
}

#[test]
fn keep_leaves_the_keys_and_says_how_to_delete_them() {
    let world = World::new();
    let up = world.alone();
    let arguments = "bench GET -n 20 --keys 30 --value-size 1KiB --keep --leader";
    let ran = world.run(&arguments.split(' ').collect::<Vec<_>>()).code(0);
    assert!(ran.out.starts_with("20 requests in "), "{}", ran.out);
    assert!(ran.out.contains("\nGET: ") && !ran.out.contains("PUT"));
    assert_eq!(keys(&world), 30);
    let (_, prefix) = ran.err.split_once("quorate delete --prefix ").unwrap();
    let (prefix, _) = prefix.split_once('`').unwrap();
    let last = Request::get(format!("/v1/kv/{prefix}00000029"));
    assert_eq!(last.send(up.http).unwrap().body.len(), 1024);
    world.run(&["delete", "--prefix", prefix]).code(0);
    assert_eq!(keys(&world), 0);
}

#[test]
#[ignore = "slow"]
fn a_rate_limits_the_requests_of_a_duration() {
    let world = World::new();
    let _up = world.alone();
    let ran = world.run(&["bench", "put", "--rate", "4", "-d", "2", "--json"]);
    let requests = ran.code(0).json()["requests"].as_u64().unwrap();
    assert!((1..=8).contains(&requests), "{requests}");
}

#[test]
fn an_interrupted_run_reports_and_cleans_up() {
    let world = World::new();
    let _up = world.alone();
    let (code, report) = interrupt(endless(&world, &["--rate", "100"]));
    assert_eq!((code, &report["interrupted"]), (Some(0), &true.into()));
    assert!(report["put"]["requests"].as_u64().unwrap() > 0);
    assert_eq!(keys(&world), 0);
}

#[test]
#[ignore = "slow"]
fn failed_requests_are_counted_and_fail_the_command() {
    let world = World::new();
    let mut up: Up = world.alone();
    let mut command = world.command(&["bench", "put", "-n", "200", "--rate", "20", "--json"]);
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let bench = command.spawn().unwrap();
    let has_keys = || {
        let page = Request::get("/v1/kv?prefix=bench/").send(up.http)?;
        String::from_utf8_lossy(&page.body)
            .contains("bench/")
            .then_some(())
    };
    eventually("a key is written", has_keys);
    up.kill();
    let output = bench.wait_with_output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let [done, errors] = ["requests", "errors"].map(|field| report[field].as_u64().unwrap());
    assert!(errors > 0 && done + errors == 200, "{report}");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("keys were not deleted"), "{stderr}");
    assert!(
        stderr.contains(" failed; the first error was: "),
        "{stderr}"
    );
}

#[test]
fn bad_options_are_refused_before_anything_is_written() {
    let world = World::new();
    (world.run(&["bench", "put"])).fails(1, "no peer of group", "quorate up");
    let _up = world.alone();
    let bench = |arguments: &[&str]| world.run(&[&["bench"], arguments].concat());
    bench(&["put", "--reads", "9"]).fails(2, "--reads applies only", "bench mixed --reads 9");
    bench(&["put", "--value-size", "1MiB"]).fails(2, "1048576 bytes", "--value-size 1MB");
    bench(&["put", "-c", "0"]).fails(2, "from 1 to 1000", "--help");
    bench(&["get", "--consistency", "fresh"]).fails(2, "fresh", "linearizable");
    assert_eq!(keys(&world), 0);
}
