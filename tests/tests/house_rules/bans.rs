//! The lints that enforce determinism and safety stay enabled.

use super::repository::{LOWER, files, report, text_of};

/// The items that the clippy.toml of every lower crate forbids.
const BANNED: [&str; 11] = [
    "std::time::Instant::now",
    "std::time::SystemTime::now",
    "std::thread::spawn",
    "std::thread::sleep",
    "std::env::var",
    "std::sync::mpsc::channel",
    "std::collections::HashMap",
    "std::collections::HashSet",
    "std::time::Instant",
    "std::time::SystemTime",
    "std::fs::File",
];

#[test]
fn lower_crates_ban_nondeterminism_in_clippy() {
    let mut violations = Vec::new();
    for name in LOWER {
        let path = format!("crates/{name}/clippy.toml");
        let config = text_of(&path);
        for banned in BANNED {
            let entry = format!("path = \"{banned}\", reason = \"");
            if !config.contains(&entry) {
                violations.push(format!("{path}: {banned} is not banned with a reason"));
            }
        }
    }
    report(
        "each lower crate's clippy.toml bans clocks, threads, hash order and files",
        "copy the ban from another lower crate's clippy.toml",
        &violations,
    );
}

#[test]
fn workspace_lints_apply_to_every_crate() {
    let manifest = text_of("Cargo.toml");
    let lints = [
        "unsafe_code = \"forbid\"",
        "missing_docs = \"deny\"",
        "disallowed_methods = \"deny\"",
        "disallowed_types = \"deny\"",
        "unwrap_used = \"warn\"",
        "exhaustive_enums = \"warn\"",
        "exhaustive_structs = \"warn\"",
        "overflow-checks = true",
    ];
    let mut violations: Vec<String> = lints
        .iter()
        .filter(|lint| !manifest.contains(*lint))
        .map(|lint| format!("Cargo.toml: {lint}"))
        .collect();
    let members = files(|path| {
        path.ends_with("/Cargo.toml")
            && (path.starts_with("crates/") || path.starts_with("examples/"))
    });
    for member in members {
        if !member.text.contains("[lints]\nworkspace = true") {
            violations.push(format!("{}: [lints] workspace = true", member.path));
        }
    }
    report(
        "the workspace's lints apply to every crate",
        "put the line back",
        &violations,
    );
}
