//! Hints name a step that works in the situation, in the command's own terms.

use std::{
    net::{TcpListener, UdpSocket},
    os::unix::fs::symlink,
};

use quorate_tests::{Up, World, finish, settles};

#[test]
fn the_hint_for_a_port_in_use_keeps_the_interface() {
    let world = World::new();
    let token = world.secret("token", "0123456789abcdef0123456789abcdef");
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let listen = format!("0.0.0.0:{}", udp.local_addr().unwrap().port());
    let ran = world.run(&["up", "--memory", "--listen", &listen]);
    ran.fails(7, "cannot listen", "--listen 0.0.0.0:0");
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let http = format!("0.0.0.0:{}", tcp.local_addr().unwrap().port());
    let ran = world.run(&["up", "--http", &http, "--http-token-file", &token]);
    ran.fails(7, "cannot serve HTTP", "--http 0.0.0.0:0");
}

#[test]
fn a_command_without_a_peer_names_another_group_that_is_running() {
    let world = World::new();
    let up = world.up(&["--group=trial", "--bootstrap=alone"]);
    up.wait_ready();
    let ran = world.run(&["put", "k", "v"]);
    ran.fails(1, "no peer of group kv", "--group trial");
}

#[test]
fn a_browser_that_does_not_start_is_a_plain_warning() {
    let world = World::new();
    let _up = world.alone();
    symlink("/bin/false", world.home().join("xdg-open")).unwrap();
    let mut command = world.command(&["ui", "--open"]);
    command.env("PATH", world.home());
    let said = finish(command, b"").code(0).err;
    let warning = "cannot start a browser: the system's launcher failed\n";
    assert!(said.contains(warning), "{said}");
}

#[test]
#[ignore = "slow"]
fn a_write_with_an_unknown_outcome_points_to_the_quorum() {
    let world = World::new();
    // In a newer group, the command would fail at its registration, before it writes.
    let peers = [(); 3].map(|()| world.up(&["--expect=3", "--hold-upgrade=0.1.2"]));
    peers.iter().for_each(Up::wait_ready);
    let ran = settles("a write with an unknown outcome", || {
        let leader = peers.iter().find(|it| it.status()["role"] == "leader");
        let leader = leader.ok_or("no leader")?;
        let http = leader.http.to_string();
        let put = || world.run(&["put", "a", "1", "--http", &http, "--timeout-ms", "1s"]);
        put().success()?;
        let followers = || peers.iter().filter(|it| it.http != leader.http);
        followers().for_each(|it| it.signal("STOP"));
        let ran = put();
        followers().for_each(|it| it.signal("CONT"));
        match ran.err.contains("it is not known") {
            true => Ok(ran),
            false => Err(ran.err),
        }
    });
    let ran = ran.fails(5, "quorum", "`quorate status`");
    assert!(!ran.err.contains("Quorate-Request"), "{}", ran.err);
}

#[test]
#[ignore = "slow"]
fn hints_of_the_peer_name_flags_and_commands() {
    let world = World::new();
    let _up = world.alone();
    let foreign = format!("at_least:{}/1/1", "a".repeat(32));
    for (words, hint) in [
        (
            "get k --consistency at_least:(9,999) --timeout-ms 2s",
            "--timeout-ms",
        ),
        (
            &format!("get k --consistency {foreign}"),
            "`quorate export`",
        ),
        (
            "put k v --lease 0123456789abcdef",
            "`quorate lease grant TTL`\n",
        ),
        ("leave", "`quorate leave --dissolve`\n"),
    ] {
        let said = world.run(&words.split(' ').collect::<Vec<_>>()).err;
        assert!(said.contains(hint), "{words}: {said}");
    }
}

#[test]
#[ignore = "slow"]
fn a_bare_up_names_the_directory_of_a_group_with_another_secret() {
    let world = World::new();
    let key = world.secret("key", &"ab".repeat(32));
    let start = |words: &[&str]| Up::start(world.command(&[&["up"], words].concat()));
    for words in [&[][..], &["--key-file", &key, "--bootstrap", "alone"]] {
        let mut up = start(words);
        up.wait_ready();
        world
            .run(&["put", "words", &words.len().to_string()])
            .code(0);
        up.stop("TERM");
    }
    let line = start(&[]).wait_line(|line| line.contains("another secret"));
    let resumed = start(&["--data-dir", line.split_once("--data-dir ").unwrap().1]);
    resumed.wait_ready();
    assert_eq!(world.run(&["get", "words"]).code(0).out, "4");
}
