//! Clients that dial by key: `--connect`, `proxy` and the library, against real peers.

mod embedded;
mod flood;
mod proxy;

use quorate_api::connection_string::ConnectionString;
use quorate_client::Client;
use quorate_tests::{Ran, Up, World, finish, settles};
use serde_json::Value;

/// Runs a command line whose arguments are separated by spaces.
fn run(world: &World, line: &str) -> Ran {
    let words = line.split(' ').chain(["--timeout-ms", "30s"]);
    world.run(&words.collect::<Vec<_>>())
}

/// Creates the token `phone`, and returns its connection string.
fn create(world: &World, grants: &str) -> String {
    let line = format!("token create phone {grants} --connection-string");
    let created = run(world, &line).code(0);
    assert!(created.err.contains("only on loopback"), "{created:?}");
    created.out.trim_end().to_owned()
}

fn client(string: &str) -> Client {
    let builder = Client::builder().connection_string(string);
    builder.timeout(quorate_tests::PATIENCE).build().unwrap()
}

#[test]
fn a_device_writes_and_watches_until_its_token_is_revoked() {
    let (home, device) = (World::new(), World::new());
    let _peer = home.alone();
    let string = create(&home, "--read list/ --write list/");
    let connect = format!("--connect @{}", device.secret("string", &string));
    let put = run(
        &device,
        &format!("put list/milk 2 --json --connect {string}"),
    );
    let cursor = put.code(0).json()["cursor"].as_str().unwrap().to_owned();
    let mut watch = device.command(&["watch", "--from", &cursor, "list/"]);
    watch.env("QUORATE_CONNECT", &string);
    let mut watch = Up::spawn(watch);
    // The value is larger than the window of an unauthenticated connection.
    let value = "tea".repeat(100_000);
    let put = ["put", "list/tea", "-", "--connect", &string];
    device.run_with(&put, value.as_bytes()).code(0);
    watch.wait_line(|line| line.contains("list/tea"));
    let read = run(&device, &format!("get list/tea {connect}")).code(0);
    assert!(read.out.trim() == value);
    run(&device, &format!("put other 1 {connect}")).fails(1, "lacks the right", "hint: ");

    run(&home, "token revoke phone").code(0);
    assert_eq!(watch.wait_end().code(), Some(1));
    watch.wait_line(|line| line.contains("revoked"));
    run(&device, &format!("get list/milk {connect}")).fails(1, "revoked", "token create");
}

#[test]
#[ignore = "slow"]
fn the_first_token_works_although_the_leader_dies_right_after_its_creation() {
    let (home, device) = (World::new(), World::new());
    // The long heartbeat interval keeps the followers from learning of the commit.
    let up = |_| home.up(&["--expect=3", "--profile=wan", "--crash-port=off"]);
    let mut peers = [0, 1, 2].map(up);
    peers.iter().for_each(Up::wait_ready);
    let leader = settles("a leader", || {
        let leader = peers
            .iter()
            .position(|peer| peer.status()["role"] == "leader");
        leader.ok_or("none".to_owned())
    });
    let http = peers[leader].http;
    let string = create(&home, &format!("--admin --http {http}"));
    peers[leader].kill();
    run(&device, &format!("put key value --connect {string}")).code(0);
}

#[test]
#[ignore = "slow"]
fn a_command_waits_until_its_timeout_for_a_peer_that_is_out_of_contact() {
    let (home, device) = (World::new(), World::new());
    let peers = home.group(3);
    let string = create(&home, &format!("--admin --http {}", peers[0].http));
    peers[1..].iter().for_each(|peer| peer.signal("STOP"));
    let put = |timeout| {
        [
            "put",
            "k",
            "v",
            "--connect",
            &string,
            "--timeout-ms",
            timeout,
        ]
    };
    let is_declined = || {
        let hasty = device.run(&put("1s"));
        let says_so = hasty.err.contains("no contact with a leader");
        says_so.then_some(()).ok_or(hasty.err)
    };
    settles("the peer is out of contact", is_declined);
    let mut patient = Up::spawn(device.command(&put("60s")));
    for _ in 0..2 {
        settles("the peer stays out of contact", is_declined);
    }
    assert!(patient.is_running(), "{:?}", patient.lines());
    peers[1..].iter().for_each(|peer| peer.signal("CONT"));
    assert_eq!(patient.wait_end().code(), Some(0), "{:?}", patient.lines());
}

#[test]
fn errors_do_not_repeat_the_connection_string() {
    let (home, device) = (World::new(), World::new());
    let directory = home.path("data");
    let directory = directory.to_str().unwrap();
    let peer = home.up(&["--bootstrap=alone", "--data-dir", directory]);
    peer.wait_ready();
    let listed = quorate_tests::Request::get("/v1/addresses").send(peer.http);
    let listed = serde_json::from_value(listed.unwrap().json()).unwrap();
    let early = ConnectionString::new("guess".to_owned(), listed).encode();
    run(&device, &format!("get k --connect {early}")).fails(1, "no stored token", "hint: ");

    let string = create(&home, "--admin");
    let (cut, local) = (&string[..60], format!("{directory}/admin-token"));
    for (line, code, says) in [
        (format!("get k --connect {cut}"), 2, "cut short"),
        (format!("get k --connect @{string}"), 1, "cannot read"),
        (format!("get k {string}"), 2, "[redacted]"),
        (format!("get k --http {string}"), 2, "[redacted]"),
        (format!("get k --http 1 --connect {string}"), 2, "both"),
        (format!("ui --connect {string}"), 2, "quorate proxy"),
        (format!("leave --connect {string}"), 2, "one peer"),
        (format!("get k --connect {early}"), 1, "missing or wrong"),
        (
            format!("get k --connect {string} --http-token-file {local}"),
            1,
            "missing or wrong",
        ),
    ] {
        let ran = run(&device, &line).fails(code, says, "");
        assert!(!ran.err.contains(&string[20..50]), "{ran:?}");
    }
    let mut overriding = device.command(&["get", "k", "--connect", &string]);
    overriding.env("QUORATE_HTTP", "not an address");
    finish(overriding, b"").code(3);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_client_outlives_the_replacement_of_all_members() {
    let (home, device) = (World::new(), World::new());
    let mut old = home.alone();
    let string = create(&home, "--read= --write=");
    let new = home.up(&[]);
    new.wait_ready();
    let members = |status: Value| [&status["voters"], &status["learners"]].map(Value::to_string);
    let status = |peer: &Up| run(&home, &format!("status --json --http {}", peer.http)).json();
    let id = status(&new)["peer"].as_str().unwrap().to_owned();
    settles("the new peer votes", || {
        run(&home, &format!("member promote {id}"));
        let [voters, _] = members(status(&old));
        voters.contains(&id).then_some(()).ok_or(voters)
    });
    run(&device, &format!("put k 1 --connect {string}")).code(0);
    let first = client(&string);
    first.kv().put("k", "2").await.unwrap();
    let stored = first.connection_string().unwrap();
    assert!(!format!("{first:?}").contains("qt_"));

    run(&home, &format!("leave --http {}", old.http)).code(0);
    old.wait_end();
    first.kv().put("k", "3").await.unwrap();
    client(&stored).kv().put("k", "4").await.unwrap();
    let read = run(&device, &format!("get k --connect {string}")).code(0);
    assert_eq!(read.out.trim(), "4");
    let cache = std::fs::read_dir(device.home().join(".cache/quorate/connect"));
    let cached = std::fs::read_to_string(cache.unwrap().next().unwrap().unwrap().path());
    let cached = ConnectionString::parse(&cached.unwrap()).unwrap();
    assert_eq!((cached.token.as_str(), cached.members.len()), ("", 1));
}
