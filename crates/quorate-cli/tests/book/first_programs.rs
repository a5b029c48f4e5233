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

use crate::book::{quick_start_program, readme_program, root};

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
    match env::var(VARIABLE).as_deref() {
        Ok("readme") => return readme_program::run(),
        Ok(_) => return quick_start_program::run(),
        Err(_) => {}
    }
    for (page, source) in [
        ("README.md", include_str!("readme_program.rs")),
        (
            "book/src/quick-start.md",
            include_str!("quick_start_program.rs"),
        ),
    ] {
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

/// Starts a copy of `program` in a working directory of its own.
fn start(program: &str, copy: &str, place: &Path) -> Terminal {
    let directory = place.join(copy);
    fs::create_dir_all(&directory).unwrap();
    let script = format!("cd \"$1\" && {VARIABLE}={program} exec \"$0\" --nocapture \"$2\"");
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
    for program in ["readme", "quick-start"] {
        for copies in [&["a"][..], &["a", "b", "c"]] {
            let place = meeting_place();
            let start = |copy: &&str| start(program, copy, place.path());
            let mut terminals: Vec<Terminal> = copies.iter().map(start).collect();
            for terminal in &mut terminals {
                terminal.sees("press Enter to exit");
            }
            let screens: String = terminals.into_iter().map(exit).collect();
            if program == "readme" {
                // The last copy to write sees all, because all share one group.
                let all = format!("this is visit {};", copies.len());
                assert!(screens.contains(&all), "{screens}");
            } else {
                let firsts = screens.matches("this is visit 1;").count();
                assert_eq!(firsts, 1, "{screens}");
            }
        }
    }
}

#[test]
fn a_copy_that_waits_for_a_stopped_voter_says_so() {
    let place = meeting_place();
    let mut first = start("readme", "a", place.path());
    first.sees("press Enter to exit");
    exit(first);
    let mut second = start("readme", "b", place.path());
    second.sees("waiting: ");
    let _first = start("readme", "a", place.path());
    second.sees("press Enter to exit");
}
