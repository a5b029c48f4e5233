//! Stored data on a terminal: it never acts as an escape sequence, and different values differ.

use std::collections::BTreeSet;

use quorate_tests::{Request, Up, World, terminal::Terminal};

/// Runs a command in a terminal and returns everything that it wrote there.
fn screen(world: &World, up: &Up, arguments: &[&str]) -> String {
    let http = up.http.to_string();
    let arguments = [arguments, &["--http", &http]].concat();
    let terminal = Terminal::start(env!("CARGO_BIN_EXE_quorate"), &arguments, &world.runtime());
    terminal.ends().1
}

#[test]
fn no_command_lets_stored_text_control_the_terminal() {
    let world = World::new();
    let up = world.alone();
    let text = "x\u{1b}]2;title\u{7}\u{9b}2J\u{7f}\u{202e}";
    let start = world.run(&["put", "start", "", "--json"]).code(0).json();
    let from = start["cursor"].as_str().unwrap();
    let commands: [&[&str]; 14] = [
        &["get", text],
        &["put", text, text],
        &["get", text],
        &["get", text, "--json"],
        &["list"],
        &["list", "--values"],
        &["list", "-o", "jsonl"],
        &["export"],
        &["cas", text, "other", "new"],
        &["cas", text, text, text],
        &["watch", "--from", from, "--count", "1"],
        &["watch", "--from", from, "--count", "1", "--json"],
        &["delete", text],
        &["cas", text, "other", "new", "--json"],
    ];
    for arguments in commands {
        let shown = screen(&world, &up, arguments);
        assert!(shown.contains("]2;title"), "{arguments:?}: {shown:?}");
        let harmless = |c: char| c.is_ascii_graphic() || c == ' ' || c == '\n';
        assert!(shown.chars().all(harmless), "{arguments:?}: {shown:?}");
    }
    world.run(&["put", text, text]).code(0);
    assert_eq!(world.run(&["get", text]).code(0).out, text);
    assert_eq!(world.run(&["list", "x"]).code(0).out, format!("{text}\n"));
}

#[test]
fn different_values_never_print_alike() {
    let world = World::new();
    let up = world.alone();
    let start = world.run(&["put", "k", "", "--json"]).code(0).json();
    let long = |last: u8| [&[b'x'; 300][..], &[last]].concat();
    let (long_1, long_2) = (long(b'1'), long(b'2'));
    let values: [&[u8]; 11] = [
        b"a",
        b"a\n",
        b"a ",
        b"\"a\\n\"",
        b"a\\n",
        b"a\nb",
        b"a\nb\n",
        b"\xfe",
        b"\xff",
        &long_1,
        &long_2,
    ];
    let mut got = BTreeSet::new();
    for value in values {
        Request::put("/v1/kv/k", value).send(up.http).unwrap();
        got.insert(screen(&world, &up, &["get", "k"]).trim_end().to_owned());
    }
    assert_eq!(got.len(), values.len(), "{got:?}");
    assert!(got.contains("a") && got.contains("a\nb"), "{got:?}");
    let from = start["cursor"].as_str().unwrap();
    let watched = screen(&world, &up, &["watch", "--from", from, "--count", "11"]);
    let lines: BTreeSet<&str> = watched.lines().map(str::trim_end).collect();
    assert_eq!(lines.len(), values.len(), "{watched}");
}
