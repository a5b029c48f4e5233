//! Closed admission on real processes: invitations, revocation, rotation and what restores revive.

mod audit_log;
mod invitations;
mod local_token;
mod recipes;
mod revival;
mod revocation;
mod stolen_laptop;

use std::process::Command;

use quorate_tests::{Ran, Up, World, eventually, settles};
use serde_json::Value;

/// What a peer logs when a member refuses it.
const NOT_ADMITTED: &str = "this peer is not admitted";

fn dir(world: &World, name: &str) -> String {
    world.path(name).to_str().unwrap().to_owned()
}

/// Starts the peer `name` in the directory of that name.
fn start(world: &World, name: &str, options: &[&str]) -> Up {
    let always = ["--json", "--name", name, "--data-dir", &dir(world, name)];
    world.up(&[&always, options].concat())
}

/// Starts a group with these voters, and closes its admission.
fn closed_group<const N: usize>(world: &World, names: [&str; N]) -> [Up; N] {
    let peers = names.map(|name| start(world, name, &["--expect", &N.to_string()]));
    peers.iter().for_each(Up::wait_ready);
    succeed(world, &peers[0], &["access", "close"]);
    peers
}

fn banner(peer: &Up) -> Value {
    serde_json::from_str(&peer.wait_line(|line| line.starts_with('{'))).unwrap()
}

fn announced(peer: &Up, field: &str) -> String {
    banner(peer)[field].as_str().unwrap().to_owned()
}

fn ask(world: &World, at: &Up, words: &[&str]) -> Ran {
    let http = at.http.to_string();
    world.run(&[words, &["--http", &http, "--timeout-ms", "30s"]].concat())
}

/// Repeats a command until it succeeds: on a loaded machine a member may miss an answer.
#[track_caller]
fn succeed(world: &World, at: &Up, words: &[&str]) -> Ran {
    settles(&words.join(" "), || {
        let ran = ask(world, at, words);
        match ran.code {
            Some(0) => Ok(ran),
            _ => Err(ran.err),
        }
    })
}

fn invite(world: &World, at: &Up, options: &[&str]) -> String {
    let invitation = succeed(world, at, &[&["invite"], options].concat()).out;
    invitation.trim().to_owned()
}

fn access(world: &World, at: &Up) -> Value {
    succeed(world, at, &["access", "status", "--json"]).json()
}

fn wait_up_to_date(world: &World, at: &Up) {
    settles("every member has the list and the secret", || {
        let access = access(world, at);
        let mut peers = access["peers"].as_array().unwrap().iter();
        let is_done = access["rotating"] == false && peers.all(|it| it["up_to_date"] != false);
        is_done.then_some(()).ok_or(access.to_string())
    });
}

fn make_leader(world: &World, peer: &Up) {
    let id = announced(peer, "peer");
    eventually("the peer leads", || {
        ask(world, peer, &["member", "transfer-leader", &id]);
        (peer.status()["role"] == "leader").then_some(())
    });
}

/// Returns true if any file of a data directory contains `text`.
fn holds(world: &World, name: &str, text: &str) -> bool {
    let arguments = ["-rqF", text, &dir(world, name)];
    let grep = Command::new("grep").args(arguments).status();
    grep.unwrap().success()
}

fn wait_refused(peer: &Up) {
    peer.wait_line(|line| line.contains(NOT_ADMITTED));
}
