//! Processes whose stdout or stderr is full and never read.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::ExitStatusExt as _},
    },
    process::{Child, ExitStatus, Stdio},
};

use quorate_tests::{PATIENCE, World, eventually, settles};
use rustix::process::{Pid, Signal, kill_process};

/// A child that is killed when its test fails.
struct Process(Child);

impl Process {
    fn wait(&mut self) -> ExitStatus {
        eventually("the process ends", || self.0.try_wait().unwrap())
    }

    fn terminate(&mut self) -> ExitStatus {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        self.wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Returns the reading end of a full stream, and the writing end, on which every write blocks.
fn full_stream() -> (UnixStream, Stdio) {
    let (reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(b"\n").is_ok() {}
    writer.set_nonblocking(false).unwrap();
    reader.set_read_timeout(Some(PATIENCE)).unwrap();
    (reader, OwnedFd::from(writer).into())
}

/// Starts a peer and waits until it has committed a write.
fn serving_peer(world: &World, stdout: Stdio, stderr: Stdio) -> Process {
    let mut command = world.command(&["up", "--memory", "--bootstrap", "alone"]);
    let peer = Process(command.stdout(stdout).stderr(stderr).spawn().unwrap());
    settles("the peer serves", || {
        world.run(&["put", "k", "v"]).success()
    });
    peer
}

fn wait_for(reader: UnixStream, text: &str) {
    let mut lines = BufReader::new(reader).lines();
    assert!(lines.any(|line| line.unwrap().contains(text)), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_peer_with_blocked_output_serves_and_stops_on_sigterm() {
    let world = World::new();
    let ((_out, stdout), (_err, stderr)) = (full_stream(), full_stream());
    let mut peer = serving_peer(&world, stdout, stderr);
    assert_eq!(peer.terminate().code(), Some(0));
}

#[test]
fn each_stream_continues_when_its_reader_does() {
    let world = World::new();
    let ((out, stdout), (err, stderr)) = (full_stream(), full_stream());
    let _peer = serving_peer(&world, stdout, stderr);
    wait_for(err, "ready: ");
    wait_for(out, "http://");
}

#[test]
fn a_peer_that_fails_exits_although_stderr_is_blocked() {
    let world = World::new();
    let file = world.secret("file", "");
    let (_err, stderr) = full_stream();
    let mut command = world.command(&["up", "--data-dir", &file]);
    let mut peer = Process(command.stderr(stderr).spawn().unwrap());
    assert_eq!(peer.wait().code(), Some(1));
}

#[test]
fn sigterm_ends_a_demo_that_cannot_print_its_result() {
    let world = World::new();
    let (_out, stdout) = full_stream();
    let (err, stderr) = full_stream();
    let mut command = world.command(&["demo", "--peers", "1", "--entries", "1", "--json"]);
    let mut demo = Process(command.stdout(stdout).stderr(stderr).spawn().unwrap());
    wait_for(err, "done: ");
    assert_eq!(demo.terminate().signal(), Some(Signal::TERM.as_raw()));
}

quorate_tests::also_against_booking!(a_peer_with_blocked_output_serves_and_stops_on_sigterm,);
