//! Options from variables and files, the log's level and format, and tickets that stay out of both.

use std::process::Command;

use quorate::Ticket;
use quorate_tests::{Up, World, finish};
use serde_json::Value;

const KEY: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2";

fn with(world: &World, arguments: &[&str], variables: &[(&str, &str)]) -> Command {
    let mut command = world.command(arguments);
    command.envs(variables.iter().copied());
    command
}

fn secret(ticket: &str) -> String {
    data_encoding::HEXLOWER.encode(&ticket.parse::<Ticket>().unwrap().secret)
}

#[test]
fn a_peer_takes_its_options_from_flags_variables_and_a_file() {
    let world = World::new();
    let text = "network = 'file'\ngroup = 'file'\ndata-dir = 'data'\nexpect = 3\njson = true\n";
    let file = world.secret("up.toml", text);
    let variables = [
        ("QUORATE_UP_CONFIG", file.as_str()),
        ("QUORATE_UP_NETWORK", "variable"),
        ("QUORATE_UP_GROUP", "variable"),
        ("QUORATE_UP_BOOTSTRAP", "alone"),
    ];
    let peer = Up::start(with(&world, &["up", "--group", "flag"], &variables));
    peer.wait_ready();
    let banner: Value = serde_json::from_str(&peer.wait_line(|it| it.starts_with('{'))).unwrap();
    assert_eq!(banner["network"], "variable");
    assert_eq!(banner["group"], "flag");
    assert_eq!(banner["data_dir"], world.path("data").to_str().unwrap());
}

#[test]
fn an_invalid_value_is_reported_at_its_origin_and_never_repeated() {
    let world = World::new();
    for (line, says) in [
        (format!("expect = '{KEY}'"), "invalid value for expect"),
        (format!("profile = '{KEY}'"), "expected one of lan, wan"),
        (format!("peer = '{KEY}'"), "invalid value for peer"),
        (format!("peer = \"{KEY}"), "invalid TOML"),
        (format!("secret = '{KEY}'"), "QUORATE_SECRET"),
        (format!("{KEY} = 1"), "unknown key"),
    ] {
        let file = world.secret("up.toml", &format!("# options\n{line}\n"));
        let ran = world.run(&["up", "--config", &file]);
        let ran = ran.fails(2, &format!("{file}:2: "), says);
        assert!(!ran.err.contains(&KEY[..12]), "{}", ran.err);
    }
    for name in ["QUORATE_UP_EXPECT", "QUORATE_UP_CONFIG", "QUORATE_UP_KEY"] {
        let ran = finish(with(&world, &["up"], &[(name, KEY)]), b"").fails(2, name, "hint: ");
        assert!(!ran.err.contains(&KEY[..12]), "{}", ran.err);
    }
    let variables = [("QUORATE_SECRET", KEY), ("QUORATE_UP_PEER", KEY)];
    let help = finish(with(&world, &["up", "--help"], &variables), b"").code(0);
    assert!(!help.out.contains(&KEY[..12]));
}

#[test]
fn a_secret_from_the_environment_is_checked() {
    let world = World::new();
    let up = |secret: &str, more: &[&str]| {
        let arguments = [&["up", "--memory"], more].concat();
        finish(with(&world, &arguments, &[("QUORATE_SECRET", secret)]), b"")
    };
    up("", &[]).fails(2, "QUORATE_SECRET is empty", "openssl rand");
    up(&KEY[..40], &[]).fails(2, "is truncated: 40 of 64", "openssl rand");
    let ran = up("hunter2", &[]).fails(2, "is not a key", "openssl rand");
    assert!(!ran.err.contains("hunter2"));
    let other = world.secret("other", &"0".repeat(64));
    up(KEY, &["--key-file", &other]).fails(6, "different secrets", "unset QUORATE_SECRET");
}

#[test]
fn the_ticket_stays_out_of_the_output_and_is_read_from_files() {
    let (here, there) = (World::new(), World::new());
    here.run(&["ticket"]).fails(1, "no peer", "--data-dir");
    let arguments = ["up", "--no-ticket", "--log-level", "trace"];
    let mut first = Up::start(with(&here, &arguments, &[("QUORATE_SECRET", KEY)]));
    first.wait_ready();
    let ticket = here.run(&["ticket"]).code(0).out;
    assert_eq!(secret(&ticket), KEY);

    let arguments = ["up", "--memory", "--no-ticket", "--json"];
    let second = Up::start(with(&there, &arguments, &[("QUORATE_UP_PEER", &ticket)]));
    second.wait_ready();
    assert_eq!(second.status()["genesis"], first.status()["genesis"]);
    let output = [first.lines(), second.lines()].concat().join("\n");
    assert!(!output.contains(&ticket[30..50]) && !output.contains(KEY));
    assert!(output.contains("\"ticket\":null"));

    // The second peer has the secret only in memory, and its user's default key is another one.
    drop(there.up(&["--group", "other"]));
    there.run(&["ticket"]).fails(3, "no file", "QUORATE_SECRET");
    let given = finish(with(&there, &["ticket"], &[("QUORATE_SECRET", KEY)]), b"");
    assert_eq!(secret(&given.code(0).out), KEY);

    let data = here.home().join(".local/share/quorate/default/kv/1");
    let by_directory = ["ticket", "--data-dir", data.to_str().unwrap()];
    assert_eq!(here.run(&by_directory).code(0).out, ticket);
    there
        .run(&by_directory)
        .fails(1, "record", "XDG_RUNTIME_DIR");
    first.kill();
    let stopped = here.run(&by_directory).code(0);
    assert!(stopped.err.contains("has no address"), "{stopped:?}");
    assert_eq!(secret(&stopped.out), KEY);
}

#[test]
fn the_ticket_command_prints_the_ticket_of_the_banner() {
    let world = World::new();
    let peer = world.alone();
    let banner = peer.wait_line(|line| line.starts_with("ticket"));
    assert!(banner.ends_with(world.run(&["ticket"]).code(0).out.trim()));
    let _other = world.up(&["--key-file", &world.secret("key", KEY)]);
    let ambiguous = world.run(&["ticket"]);
    ambiguous.fails(2, "different secrets", "--key-file");
}

#[test]
fn every_line_of_a_json_log_is_an_object() {
    let world = World::new();
    let key = world.path("new-key").display().to_string();
    let json = ["--json", "--log-format", "JSON", "--log-level", "debug"];
    let mut peer = world.up(&[&json[..], &["--key-file", &key]].concat());
    peer.wait_line(|line| line.contains("ready: "));
    peer.stop("TERM");
    peer.wait_line(|line| line.contains("\"message\":\"stopped\""));
    let parse = |line: &String| serde_json::from_str::<Value>(line).expect(line);
    let records: Vec<Value> = peer.lines().iter().map(parse).collect();
    let has = |level: &str, target: &str| {
        let mut of_level = records.iter().filter(|record| record["level"] == level);
        of_level.any(|record| record["target"].as_str().unwrap().starts_with(target))
    };
    assert!(has("warn", "quorate::up") && has("info", "quorate::up"));
    assert!(has("debug", "quorate::group") && has("debug", "iroh"));

    let failed = world.run(&["up", "--log-format", "json", "--http", "0.0.0.0:0"]);
    let record = parse(&failed.code(2).err);
    assert_eq!(record["level"], "error");
    assert!(record["fields"]["hint"].is_string());
}

#[test]
#[ignore = "slow"]
fn the_level_warn_keeps_only_what_needs_attention() {
    let world = World::new();
    let quiet = world.up(&["--bootstrap", "alone", "--log-level", "warning"]);
    let mut other = world.up(&[]);
    other.wait_ready();
    other.kill();
    quiet.wait_line(|line| line.contains("is unreachable"));
    assert!(!quiet.lines().iter().any(|line| line.contains("ready: ")));
}
