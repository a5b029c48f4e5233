//! Keys, tokens and tickets: where they come from, and that no error repeats them.

use std::{fs, path::Path};

use quorate::{PeerId, Ticket};
use quorate_tests::{Up, World, finish};

const SECRET: [u8; 32] = *b"thirty-two bytes of a secret key";

fn key() -> String {
    data_encoding::HEXLOWER.encode(&SECRET)
}

fn ticket() -> String {
    let ticket = Ticket {
        network: "default".to_owned(),
        secret: SECRET,
        peer: PeerId([1; 32]),
        addresses: Vec::new(),
    };
    ticket.to_string()
}

fn ticket_line(peer: &Up) -> String {
    peer.wait_line(|line| line.starts_with("ticket"))
}

fn secret_of(peer: &Up) -> [u8; 32] {
    ticket_line(peer).parse::<Ticket>().unwrap().secret
}

#[test]
fn key_and_token_files_are_read_as_windows_saves_them() {
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.into(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        let world = World::new();
        let save = |name, text: &str| {
            let path = world.secret(name, "");
            fs::write(&path, encode(&format!("\u{feff}{text}\r\n"))).unwrap();
            path
        };
        let (key, token) = (save("key", &key()), save("token", "s3cret"));
        let peer = world.up(&["--key-file", &key, "--http-token-file", &token]);
        assert_eq!(secret_of(&peer), SECRET);
        let http = peer.http.to_string();
        for token in [token, world.secret("plain", "s3cret")] {
            let status = ["status", "--http", &http, "--http-token-file", &token];
            world.run(&status).code(0);
        }
    }
}

#[test]
fn a_pasted_ticket_joins_the_group() {
    let (here, there) = (World::new(), World::new());
    let first = here.alone();
    let line = ticket_line(&first).to_uppercase();
    let pasted = format!(" \"{}\r\n{}\"\r\n", &line[..80], &line[80..]);
    let second = there.up(&["--peer", &pasted]);
    second.wait_ready();
    assert_eq!(second.status()["genesis"], first.status()["genesis"]);
}

#[test]
fn the_key_of_a_data_directory_works_as_a_key_file() {
    let (here, there) = (World::new(), World::new());
    let data = here.path("data").display().to_string();
    let first = here.up(&["--data-dir", &data]);
    let second = there.up(&["--key-file", &format!("{data}/key")]);
    assert_eq!(secret_of(&second), secret_of(&first));
    let refused = there.run(&["up", "--key-file", &data]);
    refused.fails(1, "is a directory", "--key-file DIR/key");
}

#[test]
fn only_the_peer_that_creates_a_key_file_warns() {
    let world = World::new();
    let path = world.path("tpyo/kye").display().to_string();
    for creates in [true, false] {
        let peer = world.up(&["--bootstrap", "alone", "--key-file", &path]);
        peer.wait_line(|line| line.contains("ready: "));
        let warning = format!("warning: {path} did not exist, and now holds a new secret");
        let lines = peer.lines();
        assert_eq!(lines.iter().any(|it| it.starts_with(&warning)), creates);
    }
}

#[test]
fn a_missing_key_file_gets_the_secret_of_the_ticket() {
    let (here, there) = (World::new(), World::new());
    let first = here.alone();
    let path = there.path("key").display().to_string();
    drop(there.up(&["--key-file", &path, "--peer", &ticket_line(&first)]));
    let again = there.up(&["--key-file", &path]);
    assert_eq!(secret_of(&again), secret_of(&first));
}

#[test]
#[ignore = "slow"]
fn a_peer_without_a_home_keeps_its_secret_in_its_data_directory() {
    for home in [None, Some("/dev/null")] {
        let world = World::new();
        let data = world.path("data").display().to_string();
        let up = |arguments: &[&str]| {
            let mut command = world.command(&[&["up", "--bootstrap", "alone"], arguments].concat());
            command.env_remove("HOME").envs(home.map(|it| ("HOME", it)));
            command
        };
        let mut first = Up::start(up(&["--data-dir", &data]));
        first.wait_line(|line| line.contains(&format!("a new secret in {data}/key")));
        first.wait_ready();
        world.run(&["put", "colour", "teal"]).code(0);
        first.kill();
        let mut second = Up::start(up(&["--data-dir", &data]));
        second.wait_ready();
        assert_eq!(world.run(&["get", "colour"]).code(0).out, "teal");
        second.kill();

        // A new secret would hide the loss of the only one that fits the log.
        let key = Path::new(&data).join("key");
        fs::remove_file(&key).unwrap();
        finish(up(&["--data-dir", &data]), b"").fails(6, "key is missing", "--key-file");
        assert!(!key.exists());
        Up::start(up(&["--memory"])).wait_line(|line| line.contains("a new secret in memory"));
    }
}

/// Runs a command that fails, and checks that no 12 characters of `secret` are in its output.
#[track_caller]
fn assert_hidden(world: &World, arguments: &[&str], secret: &str) {
    let mut command = world.command(arguments);
    command.current_dir(world.home());
    let ran = finish(command, b"");
    assert!(ran.err.starts_with("error: "), "{arguments:?}: {ran:?}");
    let output = format!("{}{}", ran.out, ran.err).to_lowercase();
    for at in 0..=secret.len() - 12 {
        assert!(!output.contains(&secret[at..at + 12]), "{output}");
    }
}

#[test]
fn no_error_repeats_a_secret_that_is_in_the_wrong_place() {
    let world = World::new();
    let (key, ticket) = (key(), ticket());
    let wrapped = format!("{}\n{}", &ticket[..40], &ticket[40..]);
    let secret_part = &ticket[30..82];
    for (value, secret) in [
        (&key, key.as_str()),
        (&ticket, secret_part),
        (&ticket.to_uppercase(), secret_part),
        (&wrapped, secret_part),
    ] {
        for command in [
            &[][..],
            &["up"],
            &["up", "--listen"],
            &["up", "--checkpoint"],
            &["up", "--bootstrap"],
            &["up", "--key-file"],
            &["up", "--http-token-file"],
            &["status", "--http"],
            &["put", "k", "--file"],
            &["log", "verify"],
            &["demo", "--input"],
            &["simulate", "--scenario"],
        ] {
            assert_hidden(&world, &[command, &[value.as_str()]].concat(), secret);
        }
        let file = world.secret("quoted", &format!("\"{value}\""));
        assert_hidden(&world, &["simulate", "--scenario", &file], secret);
    }
    assert_eq!(fs::read_dir(world.home()).unwrap().count(), 0);
}

#[test]
fn no_error_repeats_a_damaged_ticket_or_a_token() {
    let world = World::new();
    let ticket = ticket();
    let damaged = format!("{}0{}1{}", &ticket[..4], &ticket[5..50], &ticket[51..]);
    for value in [&ticket[..90], &ticket[20..], &damaged] {
        assert_hidden(&world, &["up", "--peer", value], &ticket[30..82]);
    }
    let file = world.secret("ticket", &ticket);
    assert_hidden(&world, &["up", "--key-file", &file], &ticket[30..82]);
    for token in ["correct-horse-battery", "c2vjcmv0/dg9rzw4+cg=="] {
        assert_hidden(&world, &["status", "--http-token-file", token], token);
    }
}

#[test]
fn errors_still_name_hashes_that_are_data() {
    let world = World::new();
    let _peer = world.alone();
    let hash = key();
    world.run(&["get", &hash]).fails(3, &hash, "hint: ");
    let volume = world.path(&hash).display().to_string();
    let missing = world.run(&["log", "verify", &volume]);
    missing.fails(3, &volume, "hint: ");
}
