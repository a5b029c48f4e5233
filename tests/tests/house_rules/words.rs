//! Identifiers that are banned from some or all of the code, beyond the bans in `clippy.toml`.

use super::{
    repository::{File, LOWER, crate_sources, files, report},
    source::{code_of, line_of, occurrences},
};

/// Sources of nondeterminism, which the lower crates must not use.
const NONDETERMINISTIC: [&str; 15] = [
    "std::thread",
    "std::fs",
    "std::net",
    "std::env",
    "std::process",
    "thread_local!",
    "tokio",
    "iroh",
    "chrono",
    "rand",
    "getrandom",
    "dashmap",
    "futures",
    "f32",
    "f64",
];

/// The file, the word and the reason of each exception.
const EXCEPTIONS: [(&str, &str, &str); 3] = [
    (
        "crates/quorate-sim/src/util/panics.rs",
        "thread_local!",
        "it only silences panic messages, which cannot affect a run",
    ),
    (
        "crates/quorate-state/src/value/trace.rs",
        "f32",
        "a serializer must accept floats; it only copies their bits",
    ),
    (
        "crates/quorate-state/src/value/trace.rs",
        "f64",
        "a serializer must accept floats; it only copies their bits",
    ),
];

#[test]
fn lower_crates_use_no_source_of_nondeterminism() {
    let mut violations = search(
        crate_sources()
            .iter()
            .filter(|file| LOWER.contains(&file.crate_name().unwrap_or_default())),
        &NONDETERMINISTIC,
    );
    for (path, word, why) in EXCEPTIONS {
        let before = violations.len();
        violations.retain(|found| !(found.starts_with(path) && found.ends_with(word)));
        if violations.len() == before {
            violations.push(format!("{path}: {word} is not there any more: {why}"));
        }
    }
    report(
        "core, state, store and sim have no I/O, thread, randomness or floats of their own",
        "take it as an input or give it out as an effect; integers for floats, \
         quorate_core::Random for randomness",
        &violations,
    );
}

#[test]
fn only_net_names_the_transport() {
    let mut violations = Vec::new();
    for file in crate_sources() {
        if file.crate_name() == Some("quorate-net") {
            continue;
        }
        let code = code_of(&file.text);
        for word in ["iroh", "noq"] {
            for at in occurrences(&code, word) {
                if !is_through_net(&code[..at]) {
                    violations.push(format!("{}: {word}", file.line(line_of(&code, at))));
                }
            }
        }
    }
    report(
        "only quorate-net names iroh",
        "give quorate-net a function for it; where the application's own endpoint or router is \
         part of a signature, name it through quorate_net::iroh",
        &violations,
    );
}

/// Returns whether the path that `before` ends with starts at quorate-net, in a group or alone.
fn is_through_net(before: &str) -> bool {
    let mut open = 0;
    let group = before.rfind(|c| {
        match c {
            '}' => open += 1,
            '{' => open -= 1,
            _ => {}
        }
        open < 0
    });
    let through = |path: &str| path.ends_with("quorate_net::");
    through(before) || group.is_some_and(|at| through(&before[..at]))
}

#[test]
fn only_the_command_prints() {
    let printers = ["println!", "eprintln!", "print!", "eprint!", "dbg!"];
    let violations = search(
        crate_sources()
            .iter()
            .filter(|file| file.crate_name() != Some("quorate-cli"))
            // The test harness captures the output of tests.
            .filter(|file| !file.path.ends_with("tests.rs"))
            .filter(|file| file.path != "crates/quorate-testkit/src/check.rs"),
        &printers,
    );
    report(
        "only quorate-cli prints",
        "return it, send an event, or use tracing",
        &violations,
    );
}

#[test]
fn queues_are_bounded() {
    let without_bound = ["UnboundedSender", "UnboundedReceiver", "unbounded("];
    let violations = search(&rust_files(), &without_bound);
    report(
        "every queue is bounded",
        "name its capacity in a limits.rs, with the reason for the number",
        &violations,
    );
}

#[test]
fn no_work_is_marked_unfinished() {
    let mut violations = search(&rust_files(), &["todo!", "unimplemented!"]);
    // The markers are split, so that this file does not match.
    let marks = [["TO", "DO"], ["FIX", "ME"], ["XX", "X"], ["HA", "CK"]].map(|part| part.concat());
    for file in files(|path| path.ends_with(".rs") || path.ends_with(".md")) {
        for mark in &marks {
            for at in occurrences(&file.text, mark) {
                violations.push(format!("{}: {mark}", file.line(line_of(&file.text, at))));
            }
        }
    }
    report(
        "the code has no unfinished work",
        "finish the work, or remove it and document the limit in the book",
        &violations,
    );
}

#[test]
fn a_test_is_ignored_only_as_slow() {
    const MARKER: &str = "#[ignore = \"slow\"]";
    const ALWAYS_SLOW: [&str; 5] = [
        "torture",
        "terminals",
        "histories",
        "compatibility/upgrade",
        "compatibility/stored_",
    ];
    let mut violations = Vec::new();
    for file in rust_files() {
        let code = code_of(&file.text);
        for at in occurrences(&code, "#[ignore") {
            if !file.text[at..].starts_with(MARKER) {
                violations.push(file.line(line_of(&code, at)));
            }
        }
        let module = file.path.strip_prefix("crates/quorate-cli/tests/");
        let is_slow = |module: &str| ALWAYS_SLOW.iter().any(|slow| module.starts_with(slow));
        let tests = code.matches("#[test]").count() + code.matches("#[tokio::test").count();
        if module.is_some_and(is_slow) && tests > file.text.matches(MARKER).count() {
            violations.push(file.line(1));
        }
    }
    report(
        "slow tests have one marker, which `.ci/run` overrides",
        &format!("write {MARKER}; every test in {ALWAYS_SLOW:?} needs it"),
        &violations,
    );
}

fn rust_files() -> Vec<File> {
    files(|path| path.ends_with(".rs"))
}

fn search<'a>(files: impl IntoIterator<Item = &'a File>, words: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for file in files {
        let code = code_of(&file.text);
        for word in words {
            for at in occurrences(&code, word) {
                found.push(format!("{}: {word}", file.line(line_of(&code, at))));
            }
        }
    }
    found
}

#[test]
fn search_skips_comments_and_strings() {
    let file = File {
        path: "planted.rs".to_owned(),
        text: "// HashMap\nlet a = \"HashMap\";\nlet b = HashMap::new();\n".to_owned(),
    };
    assert_eq!(search([&file], &["HashMap"]), ["planted.rs:3: HashMap"]);
}

#[test]
fn the_transport_may_be_named_through_net() {
    assert!(is_through_net("use quorate_net::"));
    assert!(is_through_net("use quorate_net::{a::{b, c}, "));
    assert!(!is_through_net("use quorate_net::{a}; use "));
    assert!(!is_through_net("fn f() { "));
}
