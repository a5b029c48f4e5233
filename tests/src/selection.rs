//! The variables that decide how much of a test runs.

use std::{env, io::Write as _};

/// Reports that the calling test cannot do its work without `capability`.
///
/// # Panics
/// If the comma-separated list in `QUORATE_REQUIRE` names the capability, as it does in CI.
#[track_caller]
pub fn skip(capability: &str, reason: &str) {
    let required = env::var("QUORATE_REQUIRE").unwrap_or_default();
    assert!(
        !required.split(',').any(|it| it.trim() == capability),
        "QUORATE_REQUIRE names `{capability}`: {reason}"
    );
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let line = format!("SKIPPED ({capability}) {test}: {reason}\n");
    // The harness hides the output of `eprintln!` if the test passes.
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}

/// Returns `all` if `QUORATE_THOROUGH` or `QUORATE_SOAK` is set, as in CI, and otherwise `few`.
pub fn thorough<T>(few: T, all: T) -> T {
    let is_set = |name| env::var_os(name).is_some();
    if is_set("QUORATE_THOROUGH") || is_set("QUORATE_SOAK") {
        all
    } else {
        few
    }
}

/// Returns `long` if `QUORATE_SOAK` is set, and otherwise `short`.
pub fn rounds<T>(short: T, long: T) -> T {
    env::var_os("QUORATE_SOAK").map_or(short, |_| long)
}
