//! Holders, waiters and observers whose peers die or hang.

use std::time::{Duration, Instant};

use quorate_tests::{Request, Up, World, eventually};

use crate::command_line::locks::said;

fn grant(world: &World, ttl: &str) -> String {
    let granted = world.run(&["lease", "grant", ttl]).code(0);
    granted.out.trim().to_owned()
}

fn post(path: &str) -> Request {
    Request::new("POST", format!("{path}&timeout_ms=60000"))
}

#[test]
#[ignore = "slow"]
fn a_wait_ends_at_its_limit_when_the_peer_dies_or_hangs() {
    for signal in ["KILL", "STOP"] {
        let world = World::new();
        let up = world.alone();
        let holder = Up::spawn(world.command(&["lock", "l", "--ttl", "10m"]));
        said(&holder, "holding");
        let http = up.http.to_string();
        let words = ["lock", "l", "--wait", "5s", "--ttl", "10m", "--http", &http];
        let mut waiter = Up::spawn(world.command(&words));
        said(&waiter, "waiting for");
        up.signal(signal);
        assert_eq!(waiter.wait_end().code(), Some(5));
        said(&waiter, "error: gave up on the lock");
        said(&waiter, "warning: the lease may stay in the queue");
        if signal == "STOP" {
            // This time even the first request gets no response.
            let ran = world.run(&[&words[..], &["--timeout-ms", "10m"]].concat());
            ran.fails(5, "gave up on the lock", "--wait");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_wait_without_a_limit_survives_a_long_outage() {
    let world = World::new();
    let up = world.alone();
    let http = up.http.to_string();
    let elect = |words: &[&str]| {
        Up::spawn(world.command(&[&["elect", "e", "--http", &http], words].concat()))
    };
    let mut leader = elect(&["first", "--ttl", "10m"]);
    let mut observer = elect(&["--observe"]);
    said(&observer, "first");
    let mut waiter = elect(&["second", "--ttl", "4s"]);
    said(&waiter, "waiting for");
    up.signal("STOP");
    // Commands with a limit give up after 30 s and one more attempt.
    let end = Instant::now() + Duration::from_secs(38);
    eventually("both outlast the outage", || {
        assert!(waiter.is_running() && observer.is_running());
        (Instant::now() > end).then_some(())
    });
    observer.wait_line(|line| line.ends_with("retrying until a peer serves"));
    up.signal("CONT");
    up.wait_ready();
    leader.stop("TERM");
    said(&waiter, "holding");
    said(&observer, "second");
}

#[test]
#[ignore = "slow"]
fn a_short_lock_survives_a_hung_follower() {
    let world = World::new();
    let mut peers = world.group(3);
    // Load alone can make so short a lock expire, so one successful attempt is enough.
    eventually("the lock is renewed through another peer", || {
        let leader = peers
            .iter()
            .position(|it| it.status()["role"] == "leader")?;
        peers.swap(2, leader);
        let http = Vec::from_iter(peers.iter().map(|it| it.http.to_string())).join(",");
        let words = ["lock", "l", "--ttl", "2s", "--http", &http];
        let mut holder = Up::spawn(world.command(&words));
        said(&holder, "holding");
        peers[0].signal("STOP");
        let end = Instant::now() + Duration::from_secs(4);
        let is_held = eventually("two TTLs pass", || {
            (Instant::now() > end).then(|| holder.is_running())
        });
        peers[0].signal("CONT");
        let is_lost = holder.lines().iter().any(|it| it.starts_with("error"));
        // A holder that has lost its lock may still be busy with the revocation.
        (is_held && !is_lost && holder.stop("TERM").0.success()).then_some(())
    });
}

#[test]
fn a_very_short_ttl_is_accepted_with_a_warning() {
    let world = World::new();
    let _up = world.alone();
    let errors = |ttl| world.run(&["lock", "l", "--ttl", ttl, "--", "true"]).err;
    assert!(errors("1s").contains("use --ttl 2s or more"));
    assert!(!errors("2s").contains("use --ttl"));
}

#[test]
fn a_waiting_request_reports_that_its_lease_has_ended() {
    let world = World::new();
    let up = world.alone();
    for route in ["/v1/locks/l", "/v1/elections/e"] {
        let holder = format!("{route}?lease={}", grant(&world, "10m"));
        assert_eq!(post(&holder).send(up.http).unwrap().status, 200);
        let lease = grant(&world, "10m");
        let (path, http) = (format!("{route}?lease={lease}&wait=60s"), up.http);
        let waiter = std::thread::spawn(move || post(&path).send(http).unwrap());
        eventually("the request waits", || {
            (Request::get(route).send(http)?.json()["waiting"] == 1).then_some(())
        });
        world.run(&["lease", "revoke", &lease]).code(0);
        let response = waiter.join().unwrap();
        assert_eq!(response.status, 404);
        assert_eq!(response.json()["error"], "lease_not_found");
    }
}
