//! The programs of the README and of the quick start, run as printed.
//!
//! A package of their own would compile all dependencies again. So the programs are modules of this
//! test program, which starts itself to run one, and the pages' `cargo add` lines are compared with
//! the crates and features that the programs use.

use std::{env, fs, path::Path};

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::commands,
};

use crate::book::{readme_program, root};

const VARIABLE: &str = "FIRST_PROGRAM";

/// Text in a program, and the crate and the feature that it needs.
const FEATURES: [(&str, &str, &str); 6] = [
    ("#[tokio::main]", "tokio", "macros"),
    ("#[tokio::main]", "tokio", "rt-multi-thread"),
    ("tokio::time", "tokio", "time"),
    ("tokio::signal", "tokio", "signal"),
    (".lan()", "quorate", "mdns"),
    ("quorate::backup", "quorate", "backup"),
];

/// Also the entry point of the copies that [`start`] runs.
#[test]
fn the_pages_print_these_programs_and_add_what_they_need() {
    if env::var_os(VARIABLE).is_some() {
        return readme_program::run();
    }
    let source = include_str!("readme_program.rs");
    for page in ["README.md", "book/src/quick-start.md"] {
        let text = fs::read_to_string(root().join(page)).unwrap();
        let printed = text.split("```rust,no_run\n").nth(1).unwrap();
        let printed = printed.split("```").next().unwrap();
        assert!(
            source.contains(&format!("\n\n{printed}\npub(crate) fn run")),
            "{page}"
        );
        let mut added = commands(&text);
        added.retain(|(_, command)| command.starts_with("cargo add "));
        let adds = |name: &str, feature: &str| {
            added.iter().any(|(_, command)| {
                let words: Vec<&str> = command.split([' ', ',']).collect();
                let is_crate = |word: &&str| {
                    word.replace('-', "_") == name || word.ends_with(&format!("crates/{name}"))
                };
                words.iter().any(is_crate) && (feature.is_empty() || words.contains(&feature))
            })
        };
        let paths = printed.split(|c: char| !(c.is_alphanumeric() || "_:".contains(c)));
        for (first, _) in paths.filter_map(|path| path.split_once("::")) {
            let is_crate =
                first.starts_with(char::is_lowercase) && !["std", "filter"].contains(&first);
            assert!(!is_crate || adds(first, ""), "{page} does not add {first}");
        }
        for (used, name, feature) in FEATURES {
            assert!(
                !printed.contains(used) || adds(name, feature),
                "{page}: {feature}"
            );
        }
    }
}

/// Starts a copy of the program in a working directory of its own.
fn start(copy: &str, place: &Path) -> Terminal {
    let directory = place.join(copy);
    fs::create_dir_all(&directory).unwrap();
    let script = format!("cd \"$1\" && {VARIABLE}=1 exec \"$0\" --nocapture \"$2\"");
    let own = env::current_exe().unwrap();
    let (own, directory) = (own.to_str().unwrap(), directory.to_str().unwrap());
    let test = "the_pages_print_these_programs";
    Terminal::start("sh", &["-c", &script, own, directory, test], place)
}

fn exit(terminal: Terminal) -> String {
    terminal.types("");
    let (status, screen) = terminal.ends();
    assert!(status.success(), "{screen}");
    screen
}

#[test]
fn the_programs_run_alone_and_as_three_copies() {
    for copies in [&["a"][..], &["a", "b", "c"]] {
        let place = meeting_place();
        let start = |copy: &&str| start(copy, place.path());
        let mut terminals: Vec<Terminal> = copies.iter().map(start).collect();
        for terminal in &mut terminals {
            terminal.sees("press Enter to exit");
        }
        let screens: String = terminals.into_iter().map(exit).collect();
        // All copies share one group.
        for visit in 1..=copies.len() {
            assert!(
                screens.contains(&format!("this is visit {visit};")),
                "{screens}"
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_copy_that_waits_for_a_stopped_voter_says_so() {
    let place = meeting_place();
    let mut first = start("a", place.path());
    first.sees("press Enter to exit");
    exit(first);
    let mut second = start("b", place.path());
    second.sees("waiting: ");
    let _first = start("a", place.path());
    second.sees("press Enter to exit");
}
