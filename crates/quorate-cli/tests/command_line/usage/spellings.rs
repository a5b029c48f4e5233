//! Sizes, durations, addresses and files as other tools write them.

use std::{fs, net::Ipv4Addr};

use quorate_sim::{GenOptions, Kinds, Scenario, ScenarioFile};
use quorate_tests::World;

#[test]
fn a_peer_takes_the_usual_units_and_addresses() {
    for (policy, address) in [
        ("32MB, 5m", "localhost:0"),
        ("1.5 GiB,1d", "http://127.0.0.1:0/"),
        ("32M", "0"),
    ] {
        let world = World::new();
        let data = world.path("data").display().to_string();
        let storage = ["--data-dir", &data, "--checkpoint", policy];
        let peer = world.up(&[storage, ["--listen", address, "--http", address]].concat());
        assert_eq!(peer.http.ip(), Ipv4Addr::LOCALHOST);
        peer.wait_line(|line| line.starts_with("listen ") && line.contains(" 127.0.0.1:"));
    }
}

#[test]
fn a_port_on_every_interface_still_needs_a_token() {
    let refused = World::new().run(&["up", "--http", ":0"]);
    refused.fails(2, "--http 0.0.0.0:0", "--http-token-file");
}

#[test]
fn peers_with_the_wan_profile_form_a_group() {
    let world = World::new();
    let wan = ["--profile", "wan", "--expect", "2"];
    let first = world.up(&wan);
    first.wait_line(|line| line.contains("`quorate up --profile wan --expect 2`"));
    world.up(&wan).wait_ready();
}

#[test]
fn a_scenario_is_read_as_windows_saves_it() {
    let drawing = GenOptions {
        nodes: 1,
        seconds: 1,
        faults: Kinds::Only([].into()),
        bug: None,
    };
    let file = ScenarioFile {
        story: "caf\u{e9}".to_owned(),
        scenario: Scenario::draw_for(1, &drawing),
    };
    let world = World::new();
    let path = world.path("scenario.json").display().to_string();
    let run = |bytes: Vec<u8>| {
        fs::write(&path, bytes).unwrap();
        world.run(&["simulate", "--json", "--scenario", &path])
    };
    let trace = |bytes| {
        run(bytes).code(0).json()["trace_hash"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let plain = file.to_json();
    let expected = trace(plain.clone().into_bytes());
    let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
    assert_eq!(ScenarioFile::parse(&windows), Ok(file));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes);
    assert_eq!(trace(utf16.collect()), expected);
    assert_eq!(trace(windows.into_bytes()), expected);
    let latin1 = plain.chars().map(|c| c as u8).collect();
    run(latin1).fails(2, "cannot be read as text", "save it as UTF-8");
}
