//! `quorate pub` and `quorate sub` find each other and deliver, with no running `quorate up`.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Stdio},
};

use quorate_tests::{Up, World};

/// Starts a subscriber of `news`, and waits until it listens.
fn subscriber(world: &World, options: &[&str]) -> Up {
    let sub = Up::spawn(world.command(&[&["sub", "news"], options].concat()));
    sub.wait_line(|line| line.contains("subscribed to news"));
    sub
}

/// Waits for a subscriber's last message and its exit, and returns its messages.
fn messages(mut sub: Up, last: &str) -> Vec<String> {
    sub.wait_line(|line| line == last);
    assert!(sub.wait_end().success());
    let lines = sub.lines().into_iter();
    lines.filter(|it| !it.contains("subscribed")).collect()
}

#[test]
fn every_subscriber_prints_what_plain_pub_sends() {
    let world = World::new();
    let subs = [(); 2].map(|()| subscriber(&world, &["--count", "3"]));
    // Until both have joined, a plain `pub` may find only one of them.
    world
        .run_with(&["pub", "news", "-", "--wait", "2"], b"hello\n")
        .code(0);
    for message in ["-5", "last"] {
        assert_eq!(world.run(&["pub", "news", message]).code(0).out, "");
    }
    for sub in subs {
        assert_eq!(messages(sub, "last"), ["hello", "-5", "last"]);
    }
}

#[test]
#[ignore = "slow"]
fn pub_says_when_nobody_receives() {
    let world = World::new();
    let run = |options: &[&str]| world.run(&[&["pub", "news", "hello"], options].concat());
    run(&[]).fails(3, "no subscriber of news", "--wait 1");
    run(&["--wait", "2", "--timeout", "100ms"]).fails(5, "0 of 2 subscribers", "");
    run(&["--wait", "0"]).code(0);
    assert!(
        run(&["--subject", "eu.*"])
            .code(2)
            .err
            .contains("only in filters")
    );
    world
        .run(&["sub", ""])
        .fails(2, "name", "quorate sub --help");
}

#[test]
#[ignore = "slow"]
fn pub_waits_for_a_later_subscriber_and_flushes_its_lines() {
    let world = World::new();
    let lines: String = (0..50_000).map(|n| format!("{n}\n")).collect();
    std::fs::write(world.path("lines"), &lines).unwrap();
    let mut command = world.command(&["pub", "news", "--wait", "1"]);
    command.stdin(std::fs::File::open(world.path("lines")).unwrap());
    let mut publisher = Up::spawn(command);
    publisher.wait_line(|line| line.contains("waiting for 1 subscriber of news"));
    let printed = world.run(&["sub", "news", "--count", "50000"]).code(0).out;
    assert!(printed == lines, "{} bytes were printed", printed.len());
    assert!(publisher.wait_end().success());
}

#[test]
fn only_the_oversized_line_is_dropped() {
    let world = World::new();
    let sub = subscriber(&world, &["--count", "4"]);
    let long = "x".repeat(5 << 20);
    let input = format!("\u{feff}first\r\n\n{long}\n  spaced \nlast");
    let ran = world.run_with(&["pub", "news", "--wait", "1"], input.as_bytes());
    let ran = ran.fails(1, "skipped 1 long line", "split");
    assert!(ran.err.contains("skipped line 3"), "{}", ran.err);
    assert_eq!(messages(sub, "last"), ["first", "", "  spaced ", "last"]);
}

#[test]
fn subjects_and_tags_select_messages() {
    let world = World::new();
    let options = ["--subject", "eu.*", "--show-subject", "--tag", "tier=gold"];
    let sub = subscriber(&world, &[&options[..], &["--count", "1"]].concat());
    let publish = |options: &[&str]| world.run(&[&["pub", "news"], options].concat());
    publish(&["a", "--wait", "1", "--subject", "us.boston"]).code(0);
    publish(&[
        "b",
        "--subject",
        "eu.rome",
        "--require",
        "tier=iron",
        "--timeout",
        "1s",
    ])
    .code(3);
    publish(&[
        "c",
        "--wait",
        "1",
        "--subject",
        "eu.paris",
        "--require",
        "tier=gold",
    ])
    .code(0);
    assert_eq!(messages(sub, "eu.paris\tc"), ["eu.paris\tc"]);
}

#[test]
fn a_subscriber_with_a_full_pipe_still_stops_on_a_signal_and_releases_pub() {
    let world = World::new();
    let mut command = world.command(&["sub", "news"]);
    let mut sub = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut command = world.command(&["pub", "news", "--wait", "1"]);
    let mut publisher = command.stdin(Stdio::piped()).spawn().unwrap();
    let mut input = publisher.stdin.take().unwrap();
    let megabyte = ("x".repeat(1023) + "\n").repeat(1024);
    input.write_all(megabyte.repeat(4).as_bytes()).unwrap();
    let mut output = BufReader::new(sub.stdout.take().unwrap());
    assert_eq!(output.read_line(&mut String::new()).unwrap(), 1024);

    terminate(&sub);
    assert!(sub.wait().unwrap().success());
    input.write_all(megabyte.repeat(12).as_bytes()).unwrap();
    drop(input);
    assert!(publisher.wait().unwrap().success());
}

#[test]
fn a_slow_subscriber_is_told_how_many_messages_it_missed() {
    const LINES: usize = 20_000;
    let world = World::new();
    let mut command = world.command(&["sub", "news"]);
    let piped = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut sub = piped.spawn().unwrap();
    let mut command = world.command(&["pub", "news", "--wait", "1"]);
    command.args(["--slow-subscriber", "drop-oldest"]);
    let mut publisher = command.stdin(Stdio::piped()).spawn().unwrap();
    let input = ("x".repeat(1023) + "\n").repeat(LINES - 1) + "last\n";
    let mut pipe = publisher.stdin.take().unwrap();
    pipe.write_all(input.as_bytes()).unwrap();
    drop(pipe);

    let lines = BufReader::new(sub.stdout.take().unwrap()).lines();
    let printed = lines
        .map(Result::unwrap)
        .position(|it| it == "last")
        .unwrap()
        + 1;
    assert!(publisher.wait().unwrap().success());
    terminate(&sub);
    let warnings = String::from_utf8(sub.wait_with_output().unwrap().stderr).unwrap();
    let counts = warnings.split("missed ").skip(1);
    let missed = counts.map(|it| it.split(' ').next().unwrap().parse::<usize>().unwrap());
    assert!(printed < LINES);
    assert_eq!(printed + missed.sum::<usize>(), LINES, "{warnings}");
}

#[test]
#[ignore = "slow"]
fn only_the_blocking_policy_waits_for_a_stalled_subscriber_at_the_end() {
    let world = World::new();
    // More than a subscriber's queue and its pipe hold, but less than would fill the buffer.
    let input = ("x".repeat(1023) + "\n").repeat(7_000);
    std::fs::write(world.path("lines"), input).unwrap();
    for policy in ["drop-oldest", "disconnect", "block"] {
        let mut command = world.command(&["sub", policy]);
        let mut stalled = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut command = world.command(&["pub", policy, "--wait", "1"]);
        command.args(["--slow-subscriber", policy]);
        command.stdin(std::fs::File::open(world.path("lines")).unwrap());
        let mut publisher = Up::spawn(command);
        if policy == "block" {
            publisher.wait_line(|line| line.contains("to acknowledge"));
        } else {
            publisher.wait_line(|line| line.contains("has stalled, and may miss the last"));
            assert!(publisher.wait_end().success());
        }
        stalled.kill().unwrap();
        stalled.wait().unwrap();
    }
}

fn terminate(child: &Child) {
    let pid = rustix::process::Pid::from_child(child);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
}
