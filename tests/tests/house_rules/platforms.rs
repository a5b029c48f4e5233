//! Code that differs by operating system is in the `platform` module of its crate.

use super::{
    repository::{crate_sources, report},
    source::{code_of, line_of, occurrences},
};

/// Names that only some systems have, and calls that need a fallback on some.
const NAMES: [&str; 12] = [
    "os::unix",
    "os::windows",
    "os::linux",
    "os::macos",
    "os::fd",
    "signal::unix",
    "signal::windows",
    "rustix",
    "libc",
    "raw_os_error",
    ".sync_all(",
    ".sync_data(",
];

/// The conditions of `cfg` that name a system.
const CONDITIONS: [&str; 6] = [
    "unix",
    "windows",
    "target_os",
    "target_family",
    "target_vendor",
    "target_env",
];

#[test]
#[ignore = "slow"]
fn only_platform_modules_have_os_specific_code() {
    let (mut violations, mut inside) = (Vec::new(), 0);
    for file in crate_sources() {
        let path = file.path.split_once("/src/").map_or("", |it| it.1);
        let mut modules = path.trim_start_matches("base/").split(['/', '.']);
        let found = system_words(&file.text);
        if modules.clone().next() == Some("platform") {
            inside += found.len();
        } else if !modules.any(|module| module == "tests") {
            let place = |(line, word)| format!("{}: {word}", file.line(line));
            violations.extend(found.into_iter().map(place));
        }
    }
    assert!(inside > 20, "only {inside} uses were seen");
    report(
        "only a crate's `platform` module differs by operating system",
        "call a function of that module, and say there what each system does",
        &violations,
    );
}

/// Returns each word that names a system, with its line. Skips the file's tests.
fn system_words(text: &str) -> Vec<(usize, &'static str)> {
    let code = code_of(text);
    let code = code.split("\nmod tests {").next().unwrap_or_default();
    let mut found = Vec::new();
    for name in NAMES {
        found.extend(occurrences(code, name).into_iter().map(|at| (at, name)));
    }
    for opening in ["cfg(", "cfg!(", "cfg_attr("] {
        for at in occurrences(code, opening) {
            let condition = code[at..].split([']', '{', ';']).next().unwrap_or_default();
            let names = |word: &&str| !occurrences(condition, word).is_empty();
            if !names(&"test") {
                found.extend(CONDITIONS.into_iter().filter(names).map(|word| (at, word)));
            }
        }
    }
    // The code has no string literals, so paths are looked up in the text.
    let paths = text.match_indices("\"/proc").map(|(at, _)| (at, "/proc"));
    found.extend(paths.filter(|(at, _)| *at < code.len()));
    found.sort_unstable();
    let located = found.into_iter();
    located
        .map(|(at, word)| (line_of(code, at), word))
        .collect()
}

#[test]
fn conditions_names_and_paths_are_found_outside_tests() {
    let text = "#[cfg(not(unix))] // rustix\nfn f() { all.windows(2); read(\"/proc/1\"); }\n\
                use std::os::fd::AsFd;\n#[cfg(all(test, unix))]\nmod tests { use rustix::fs; }";
    let found = [(1, "unix"), (2, "/proc"), (3, "os::fd")];
    assert_eq!(system_words(text), found);
}
