//! Peers on different machines: `--peer`, remembered options, and peers that must not bootstrap.
//!
//! Each [`World`] is a machine, with its own home and runtime directory, on loopback.

use std::fs;

use quorate_tests::{Request, Up, World, eventually};

fn field(up: &Up, name: &str) -> String {
    let line = up.wait_line(|line| line.starts_with(name));
    line.split_whitespace().nth(1).unwrap().to_owned()
}

fn durable(world: &World, arguments: &[&str]) -> Up {
    Up::start(world.command(&[&["up"], arguments].concat()))
}

fn key(world: &World, digit: &str) -> String {
    world.secret("key", &digit.repeat(64))
}

fn wait_for_record(world: &World) {
    let place = world.home().join(".local/share/quorate/default/kv");
    eventually("the history is recorded", || {
        let mut names = fs::read_dir(&place).ok()?.map(|it| it.unwrap().file_name());
        names.find(|name| name.to_string_lossy().starts_with("history-"))
    });
}

#[test]
fn a_key_file_and_a_host_name_are_enough_to_join() {
    let (here, there) = (World::new(), World::new());
    let first = here.up(&["--key-file", &key(&here, "1")]);
    first.wait_ready();
    let host = field(&first, "listen").replace("127.0.0.1", "localhost");
    let file = there.secret("peers", &format!("\u{feff}# the first\r\n{host}\r\n"));
    let second = there.up(&[
        "--key-file",
        &key(&there, "1"),
        "--peer",
        &format!("@{file}"),
    ]);
    second.wait_ready();
    assert_eq!(second.status()["genesis"], first.status()["genesis"]);
}

#[test]
fn a_host_with_another_secret_is_named_once_and_the_peer_waits() {
    let (here, there) = (World::new(), World::new());
    let first = here.alone();
    let host = field(&first, "listen");
    let second = there.up(&["--peer", &host]);
    let names = |line: &str| line.contains(&format!("at {host} has another secret"));
    second.wait_line(names);
    assert!(second.status()["genesis"].is_null());
    assert_eq!(second.lines().iter().filter(|it| names(it)).count(), 1);
}

#[test]
fn bad_discovery_options_are_usage_errors() {
    let world = World::new();
    let empty = format!("@{}", world.secret("empty", "# nobody\n"));
    for (arguments, says) in [
        (["--peer", "db1"], "needs a port"),
        (["--peer", &empty], "names no peer"),
        (["--advertise", "0.0.0.0:7000"], "only for listening"),
        (["--relay", "nonsense"], "default"),
        (["--lookup", "nonsense"], "dht"),
    ] {
        let ran = world.run(&[&["up"], &arguments[..]].concat()).code(2);
        assert!(ran.err.contains(says), "{}", ran.err);
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "slow"]
fn a_bare_restart_of_all_machines_restores_their_addresses_and_ports() {
    let (here, there) = (World::new(), World::new());
    // No other test has these addresses, so the ports stay free.
    let first = durable(&here, &["--listen", "127.0.36.3:0", "--expect", "2"]);
    let ticket = field(&first, "ticket");
    let arguments = [
        "--listen",
        "127.0.36.4:0",
        "--expect",
        "2",
        "--peer",
        &ticket,
    ];
    let mut peers = [first, durable(&there, &arguments)];
    peers.iter().for_each(Up::wait_ready);
    here.run(&["put", "k", "v"]).code(0);
    for peer in &mut peers {
        peer.stop("TERM");
    }
    let [mut first, second] = [durable(&here, &[]), durable(&there, &[])];
    second.wait_line(|line| line.contains("--listen 127.0.36.4:0 --peer TICKET"));
    assert_eq!(field(&first, "ticket"), ticket);
    second.wait_ready();
    assert_eq!(there.run(&["get", "k"]).code(0).out, "v");
    for arguments in [&["--reset-discovery"][..], &[]] {
        first.stop("TERM");
        first = durable(&here, arguments);
        assert!(field(&first, "listen").starts_with("127.0.0.1:"));
    }
}

#[test]
#[ignore = "slow"]
fn a_machine_that_lost_its_data_directory_waits_until_it_is_told_to_start_again() {
    let (here, there) = (World::new(), World::new());
    let volume = here.path("volume").display().to_string();
    let mut first = here.up(&["--data-dir", &volume]);
    let mut second = there.up(&["--peer", &field(&first, "ticket")]);
    second.wait_ready();
    wait_for_record(&here);
    first.kill();
    second.kill();
    for (flags, waits) in [
        (&[][..], true),
        (&["--bootstrap", "alone"], false),
        (&[], false),
    ] {
        fs::remove_dir_all(&volume).unwrap();
        let up = here.up(&[&["--data-dir", &volume], flags].concat());
        if waits {
            up.wait_line(|it| it.contains("on other machines") && it.contains("--bootstrap alone"));
            assert_eq!(Request::get("/v1/kv/k").send(up.http).unwrap().status, 503);
        } else {
            up.wait_ready();
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_second_local_peer_without_the_ticket_bootstraps_nothing() {
    let first = World::new();
    let first = (first.alone(), first);
    let ticket = field(&first.0, "ticket");
    for is_durable in [false, true] {
        let world = World::new();
        let mut joiner = match is_durable {
            true => durable(&world, &["--peer", &ticket]),
            false => world.up(&["--peer", &ticket]),
        };
        joiner.wait_ready();
        if is_durable {
            wait_for_record(&world);
            joiner.stop("TERM");
        }
        let second = world.up(&[]);
        second.wait_line(|line| line.contains("the same --peer TICKET"));
        assert!(second.status()["genesis"].is_null());
    }
}
