//! `quorate serve` and `quorate call` as processes.

use std::{fs, path::Path};

use quorate_tests::{Up, World, eventually};

fn serve(world: &World, arguments: &[&str]) -> Up {
    let server = Up::spawn(world.command(&[&["serve"], arguments].concat()));
    server.wait_line(|line| line.contains("serving"));
    server
}

fn call(world: &World, arguments: &[&str]) -> Up {
    Up::spawn(world.command(&[&["call", "--timeout", "2m"], arguments].concat()))
}

/// Waits until a served script has written a process id into `file`.
fn started(file: &Path) -> u32 {
    eventually("the command starts", || {
        let text = fs::read_to_string(file).ok()?;
        text.strip_suffix('\n')?.parse().ok()
    })
}

fn is_running(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
#[ignore = "slow"]
fn a_request_is_stdin_and_the_reply_is_stdout() {
    let world = World::new();
    let mut early = call(&world, &["echo", "$(first)"]);
    early.wait_line(|line| line.contains("waiting for a handler of echo"));
    let mut server = serve(&world, &["echo", "--", "cat"]);
    early.wait_line(|line| line == "$(first)");
    assert!(early.wait_end().success());

    let large: Vec<u8> = (0..1_000_000_u32).map(|number| number as u8).collect();
    assert!(world.run_with(&["call", "echo"], &large).code(0).bytes == large);
    let oversized = world.run_with(&["call", "echo"], &vec![0; 5 << 20]);
    oversized.fails(2, "larger than the limit", "smaller parts");
    assert!(server.stop("TERM").0.success());
    let nobody = world.run(&["call", "echo", "--timeout", "1s"]);
    nobody.fails(3, "did not run within 1s", "quorate serve");
}

#[test]
fn a_failing_command_is_an_application_error() {
    let world = World::new();
    let missing = world.run(&["serve", "f", "--", "no such program"]);
    missing.fails(3, "not an executable file", "sh -c");
    world.run(&["call", ""]).fails(2, "invalid name", "--help");
    let script = r#"case $(cat) in
        fail) printf 'bad \033[2Jinput\n' >&2; exit 3;;
        flood) yes;;
        *) echo "$QUORATE_FUNCTION ${#QUORATE_CALLER}";;
    esac"#;
    let server = serve(&world, &["f", "--", "sh", "-c", script]);
    let failed = world.run(&["call", "f", "fail"]);
    failed.fails(1, "exit code 3:\nbad \\u001b[2Jinput", "the handler ran");
    server.wait_line(|line| line.contains("exit code 3"));
    let flooded = world.run(&["call", "f", "flood"]);
    flooded.fails(1, "output exceeds", "--stream");
    assert_eq!(world.run(&["call", "f"]).code(0).out, "f 64\n");
}

#[test]
#[ignore = "slow"]
fn cancellation_stops_the_command_and_its_children() {
    let world = World::new();
    let script = r#"trap '' TERM; file=$(cat); tail -f /dev/null & echo $! > "$file"; wait"#;
    let mut server = serve(&world, &["hang", "--", "sh", "-c", script]);
    for signal in ["INT", "KILL"] {
        let file = world.path(signal);
        let mut caller = call(&world, &["hang", file.to_str().unwrap()]);
        let child = started(&file);
        assert!(is_running(child));
        assert!(!caller.stop(signal).0.success());
        eventually("the child ends", || (!is_running(child)).then_some(()));
    }

    let file = world.path("shutdown");
    let mut caller = call(&world, &["hang", file.to_str().unwrap()]);
    let child = started(&file);
    server.signal("INT");
    server.wait_line(|line| line.contains("waiting for 1 call"));
    assert!(server.stop("INT").0.success());
    eventually("the child ends", || (!is_running(child)).then_some(()));
    assert_eq!(caller.wait_end().code(), Some(5));
}

#[test]
#[ignore = "slow"]
fn a_killed_handler_is_unknown_unless_the_call_is_idempotent() {
    let world = World::new();
    // The loop ends by itself once nobody reads its output.
    let script = r#"echo $$ > "$(cat)"; while echo; do sleep 1; done"#;
    let mut first = serve(&world, &["f", "--", "sh", "-c", script]);
    let files = ["once", "again"].map(|name| world.path(name));
    let mut once = call(&world, &["f", files[0].to_str().unwrap()]);
    let mut again = call(&world, &["f", files[1].to_str().unwrap(), "--idempotent"]);
    for file in &files {
        started(file);
    }
    first.kill();
    let _second = serve(&world, &["f", "--", "echo", "second"]);
    once.wait_line(|line| line.contains("it is unknown whether the call ran"));
    assert_eq!(once.wait_end().code(), Some(5));
    again.wait_line(|line| line == "second");
    assert!(again.wait_end().success());
}

#[test]
fn streamed_lines_arrive_while_the_command_runs() {
    let world = World::new();
    let file = world.path("log");
    fs::write(&file, "one\n").unwrap();
    let tail = [
        "log",
        "--stream",
        "--",
        "tail",
        "-f",
        file.to_str().unwrap(),
    ];
    let mut server = serve(&world, &tail);
    let mut caller = call(&world, &["log"]);
    caller.wait_line(|line| line == "one");
    fs::write(&file, "one\ntwo\n").unwrap();
    caller.wait_line(|line| line == "two");
    caller.stop("INT");
    server.wait_line(|line| line.contains("stopping the command"));
    assert!(server.stop("TERM").0.success());
}

#[test]
#[ignore = "slow"]
fn tags_select_handlers_and_all_calls_each() {
    let world = World::new();
    let _servers = ["a", "b"].map(|name| {
        let tag = format!("zone={name}");
        let options = ["f", "--name", name, "--tag", &tag];
        serve(&world, &[&options[..], &["--", "echo", name]].concat())
    });
    for zone in ["a", "b"] {
        let ran = world.run(&["call", "f", "--require", &format!("zone={zone}")]);
        assert_eq!(ran.code(0).out.trim_end(), zone);
    }
    eventually("both handlers answer", || {
        let ran = world.run(&["call", "f", "--all"]).code(0);
        ["a: a\nb: b\n", "b: b\na: a\n"]
            .contains(&ran.out.as_str())
            .then_some(())
    });
}

#[cfg(target_os = "linux")]
#[test]
fn a_closed_terminal_leaves_no_command_running() {
    let world = World::new();
    let script = r#"echo $$ > "$(cat)"; exec tail -f /dev/null"#;
    // The test itself may run under `nohup`, and the signal would then be ignored.
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let ignored = status.lines().find_map(|it| it.strip_prefix("SigIgn:"));
    let is_ignored = u128::from_str_radix(ignored.unwrap().trim(), 16).unwrap() & 1 == 1;
    let mut server = serve(&world, &["hang", "--", "sh", "-c", script]);
    let file = world.path("pid");
    let mut caller = call(&world, &["hang", file.to_str().unwrap()]);
    let child = started(&file);
    server.signal(if is_ignored { "TERM" } else { "HUP" });
    server.wait_line(|line| line.contains("waiting for 1 call"));
    caller.stop("INT");
    assert!(server.wait_end().success());
    eventually("the child ends", || (!is_running(child)).then_some(()));
}
