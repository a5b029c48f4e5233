//! The descendants of `lock`, `elect` and `serve`, and signals for a command that is PID 1.
#![cfg(target_os = "linux")]

use std::{
    fs,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
};

use quorate_tests::{Up, World, eventually, skip};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::command_line::locks::{runs, said};

/// Starts a process that leaves the session, loses its parent and ignores SIGTERM.
/// It is not `tail`, which ends by itself when its stdout is closed.
const DAEMON: &str = "(setsid sh -c 'trap \"\" TERM; echo daemon $$ >&2; exec sleep 300' &)";

fn pid(id: impl ToString) -> Pid {
    Pid::from_raw(id.to_string().parse().unwrap()).unwrap()
}

fn children(parent: impl ToString) -> Vec<String> {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let stats = processes.filter_map(|it| fs::read_to_string(it.path().join("stat")).ok());
    let child = |stat: String| {
        let is_child = stat.rsplit_once(") ")?.1.split(' ').nth(1)? == parent.to_string();
        is_child.then(|| stat.split(' ').next().unwrap().to_owned())
    };
    stats.filter_map(child).collect()
}

/// Starts a command as PID 1. Returns `None` where this process may not create namespaces.
fn first_process(world: &World, arguments: &[&str]) -> Option<Up> {
    let wrapper = ["unshare", "--pid", "--kill-child", "--mount-proc"];
    let probe = world.under(&wrapper, &["--version"]).output();
    if !probe.is_ok_and(|it| it.status.success()) {
        skip("root", "this user cannot create a PID namespace");
        return None;
    }
    Some(Up::spawn(world.under(&wrapper, arguments)))
}

#[test]
#[ignore = "slow"]
fn the_descendants_of_a_killed_holder_end_before_the_next_holder_starts() {
    let world = World::new();
    let _up = world.alone();
    let script = format!("{DAEMON}; tail -f /dev/null & echo child $!; wait");
    for (words, kills_group) in [(&["lock", "l"][..], false), (&["elect", "e", "v"], true)] {
        let command = |script: &str| {
            world.command(&[words, &["--ttl", "5s", "--", "sh", "-c", script]].concat())
        };
        let mut first = command(&script);
        first.process_group(0);
        let first = Up::spawn(first);
        let (daemon, child) = (said(&first, "daemon"), said(&first, "child"));
        let check = format!("test ! -e /proc/{daemon} && test ! -e /proc/{child}");
        let mut second = Up::spawn(command(&check));
        said(&second, "waiting for");
        match kills_group {
            true => kill_process_group(pid(first.pid()), Signal::KILL).unwrap(),
            false => first.signal("KILL"),
        }
        assert!(second.wait_end().success());
    }
}

#[test]
#[ignore = "slow"]
fn the_holder_stops_the_job_of_a_killed_supervisor() {
    let world = World::new();
    let _up = world.alone();
    let script = format!("{DAEMON}; exec tail -f /dev/null");
    let mut holder = Up::spawn(world.command(&["lock", "l", "--", "sh", "-c", &script]));
    let daemon = said(&holder, "daemon");
    kill_process(pid(&children(holder.pid())[0]), Signal::KILL).unwrap();
    assert_eq!(holder.wait_end().code(), Some(137));
    assert!(!runs(&daemon));
}

#[test]
fn a_normal_exit_leaves_a_daemon_running() {
    let world = World::new();
    let _up = world.alone();
    let script = "tail -f /dev/null >/dev/null 2>&1 & echo $!";
    let server = Up::spawn(world.command(&["serve", "f", "--", "sh", "-c", script]));
    said(&server, "serving");
    for words in [&["lock", "l", "--", "sh", "-c", script][..], &["call", "f"]] {
        let daemon = world.run(words).code(0).out.trim().to_owned();
        assert!(runs(&daemon));
        kill_process(pid(daemon), Signal::KILL).unwrap();
    }
}

#[test]
fn children_that_were_inherited_through_exec_are_left_alone() {
    let world = World::new();
    let _up = world.alone();
    let script = "tail -f /dev/null & echo inherited $!; exec \"$@\"";
    let job = "echo started; exec tail -f /dev/null";
    let words = ["lock", "l", "--", "sh", "-c", job];
    let mut holder = Up::spawn(world.under(&["sh", "-c", script, "sh"], &words));
    let inherited = said(&holder, "inherited");
    said(&holder, "started");
    assert_eq!(holder.stop("TERM").0.code(), Some(143));
    assert!(runs(&inherited));
    kill_process(pid(inherited), Signal::KILL).unwrap();
}

#[test]
fn ctrl_c_ends_the_holder_as_it_ends_the_command() {
    let world = World::new();
    let _up = world.alone();
    let start = |script: &str, line: &str| {
        // The test itself may run in the background, where SIGINT is ignored.
        let wrapper = ["env", "--default-signal=INT"];
        let mut command = world.under(&wrapper, &["lock", "l", "--", "sh", "-c", script]);
        command.process_group(0);
        let process = Up::spawn(command);
        said(&process, line);
        process
    };
    let interrupt = |mut process: Up| {
        kill_process_group(pid(process.pid()), Signal::INT).unwrap();
        process.wait_end()
    };
    let holder = start("echo started; exec tail -f /dev/null", "started");
    assert_eq!(interrupt(start("true", "waiting for")).signal(), Some(2));
    assert_eq!(interrupt(holder).signal(), Some(2));
    world.run(&["lock", "l", "--no-wait", "--", "true"]).code(0);
    let trapping = "trap 'exit 130' INT; tail -f /dev/null & echo started; wait";
    assert_eq!(interrupt(start(trapping, "started")).code(), Some(130));
}

#[test]
#[ignore = "slow"]
fn a_cancelled_call_and_a_killed_server_leave_no_descendant() {
    let world = World::new();
    // The command exits at once, but the call lasts while the daemon holds its stdout.
    let mut server = Up::spawn(world.command(&["serve", "f", "--", "sh", "-c", DAEMON]));
    let mut last = String::new();
    for kills_server in [false, true] {
        let seen = server.lines().len();
        let mut caller = Up::spawn(world.command(&["call", "f", "--timeout", "2m"]));
        last = server.wait_line_after(seen, |it| it.starts_with("daemon") && it != last);
        let daemon = last.trim_start_matches("daemon ");
        assert!(runs(daemon));
        match kills_server {
            true => server.kill(),
            false => caller.kill(),
        }
        eventually("the daemon ends", || (!runs(daemon)).then_some(()));
    }
}

#[test]
#[ignore = "slow"]
fn a_caller_learns_which_signal_ended_the_command() {
    let world = World::new();
    let script = "ulimit -c 0; kill -$(cat) $$";
    let _server = Up::spawn(world.command(&["serve", "f", "--", "sh", "-c", script]));
    for signal in ["KILL", "TERM", "SEGV"] {
        world
            .run(&["call", "f", signal])
            .fails(1, "was ended by", &format!("SIG{signal}"));
    }
}

#[test]
fn pid_1_reaps_orphans() {
    let world = World::new();
    let script = "tail -f /dev/null >/dev/null 2>&1 & echo done";
    let Some(mut server) = first_process(&world, &["serve", "f", "--", "sh", "-c", script]) else {
        return;
    };
    assert_eq!(world.run(&["call", "f"]).code(0).out, "done\n");
    let init = children(server.pid()).remove(0);
    kill_process(pid(&children(&init)[0]), Signal::KILL).unwrap();
    eventually("no zombie remains", || {
        children(&init).is_empty().then_some(())
    });
    kill_process(pid(init), Signal::TERM).unwrap();
    assert!(server.wait_end().success());
}

#[test]
fn pid_1_ends_at_sigterm() {
    let world = World::new();
    let up = world.alone();
    let http = up.http.to_string();
    let lease = world.run(&["lease", "grant", "10m"]).code(0).out;
    let job = "trap 'exit 9' TERM; tail -f /dev/null & echo started; wait";
    let commands: [(&[&str], &[&str], &str, i32); 4] = [
        (&["elect", "e", "--observe"], &[], "there is no", 143),
        (&["lease", "keep-alive", lease.trim()], &[], "renewing", 143),
        (&["lock", "l"], &[], "holding", 0),
        (&["lock", "l"], &["--", "sh", "-c", job], "started", 9),
    ];
    for (words, command, line, code) in commands {
        let words = [words, &["--http", &http], command].concat();
        let Some(mut process) = first_process(&world, &words) else {
            return;
        };
        said(&process, line);
        kill_process(pid(&children(process.pid())[0]), Signal::TERM).unwrap();
        assert_eq!(process.wait_end().code(), Some(code), "{words:?}");
    }
}
