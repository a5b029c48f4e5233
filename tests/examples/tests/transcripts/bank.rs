//! Runs the program, and compares its output with the README.
//!
//! The counts of runs, faults and commands change with the runtime, so the comparison ignores
//! numbers. If `QUORATE_WRITE_BOOK` is set, the test rewrites the pages and the saved scenario.

use std::{fs, path::Path, process::Command};

use quorate_tests::transcript::transcripts;

/// The saved scenario, and the pages that show the output.
const KEPT: &str = "examples/bank/kept/money-is-kept.json";
const README: &str = "examples/bank/README.md";
const TUTORIAL: &str = "book/src/tutorial-simulation.md";

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    fs::read_to_string(root.join(path)).unwrap()
}

/// Replaces `old` with `new` in a page.
fn rewrite(path: &str, old: &str, new: &str) {
    let page = read(path).replace(old, new);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    fs::write(root.join(path), page).unwrap();
}

/// Replaces each number with `N`, and ignores the difference between "peer" and "peers".
fn without_numbers(line: &str) -> String {
    let mut plain = String::new();
    for c in line.chars() {
        match c {
            '0'..='9' if plain.ends_with('N') => {}
            '0'..='9' => plain.push('N'),
            c => plain.push(c),
        }
    }
    plain.replace("N peer,", "N peers,")
}

/// Returns the line of the saved scenario that the tutorial shows.
fn shown_operation() -> String {
    let page = read(TUTORIAL);
    let (_, shown) = page
        .split_once(&format!("<!-- of {KEPT} -->\n```json\n"))
        .unwrap();
    shown.split_once("\n```").unwrap().0.to_owned()
}

#[test]
#[ignore = "slow"]
fn the_program_finds_what_the_pages_show() {
    let shown = transcripts(&read(README));
    assert_eq!(shown.len(), 3);
    let write = std::env::var_os("QUORATE_WRITE_BOOK").is_some();
    for transcript in &shown {
        let directory = tempfile::tempdir().unwrap();
        let output = Command::new(crate::program("bank"))
            .args(transcript.arguments_of("-p bank"))
            .current_dir(directory.path())
            .output()
            .unwrap();
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && told.is_empty(), "{told}");
        let found = String::from_utf8(output.stdout).unwrap();
        let screen = transcript.screen.join("\n");
        if write {
            rewrite(README, &screen, found.trim_end());
            rewrite(TUTORIAL, &screen, found.trim_end());
            if let Ok(kept) = fs::read_to_string(directory.path().join("money-is-kept.json")) {
                let operation = |line: &&str| line.contains("\"command\"");
                let line = kept.lines().find(operation).unwrap();
                rewrite(TUTORIAL, &shown_operation(), line);
                rewrite(KEPT, &read(KEPT), &kept);
            }
            continue;
        }
        assert!(
            without_numbers(&screen) == without_numbers(found.trim_end()),
            "the page shows (line {}):\n{screen}\nand the program, as `just reference` would \
             write it:\n{found}",
            transcript.line
        );
    }
    let shown = shown_operation();
    assert!(read(KEPT).lines().any(|kept| kept == shown), "{shown}");
}
