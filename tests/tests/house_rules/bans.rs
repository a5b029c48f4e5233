//! The lints that enforce determinism and safety stay enabled.

use super::repository::{files, report, text_of};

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
