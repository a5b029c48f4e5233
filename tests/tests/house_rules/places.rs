//! No file depends on the directories or the package mirror of one machine.

use super::repository::{files, report};

/// Top-level directories that usually hold home directories and checkouts.
const LOCAL_DIRECTORIES: [&str; 5] = ["home", "Users", "root", "work", "workspace"];

/// Settings that select a mirror for cargo, pip or npm.
const MIRROR_SETTINGS: [&str; 4] = ["sparse+http", "replace-with", "index-url", "registry=http"];

#[test]
fn no_file_names_a_local_path_or_a_mirror() {
    let mut violations = Vec::new();
    for file in files(|path| !path.ends_with("house_rules/places.rs")) {
        for (index, line) in file.text.lines().enumerate() {
            if has_local_path(line) || has_mirror(line) {
                violations.push(file.line(index + 1));
            }
        }
    }
    report(
        "no file names a directory or a package mirror of one machine",
        "use a relative path or an environment variable, and configure mirrors outside the clone",
        &violations,
    );
}

fn has_local_path(line: &str) -> bool {
    line.match_indices('/').any(|(at, _)| {
        let is_absolute =
            !line[..at].ends_with(|c: char| c.is_alphanumeric() || "/.-_".contains(c));
        let first = line[at + 1..].split_once('/');
        is_absolute && first.is_some_and(|(name, _)| LOCAL_DIRECTORIES.contains(&name))
    })
}

fn has_mirror(line: &str) -> bool {
    // npm records the URL of each package in its lock file.
    let url = line.trim_start().strip_prefix("\"resolved\": \"http");
    url.is_some_and(|url| !url.starts_with("s://registry.npmjs.org/"))
        || MIRROR_SETTINGS.iter().any(|it| line.contains(it))
}

#[test]
fn local_paths_and_mirrors_are_detected() {
    assert!(has_local_path("in \"/home/ada\""));
    assert!(!has_local_path(
        "src/home/a https://x.org/home/a /srv/quorate/a"
    ));
    assert!(has_mirror("registry = \"sparse+https://example.org/\""));
    assert!(has_mirror(r#" "resolved": "https://example.org/a""#));
    assert!(!has_mirror(
        r#" "resolved": "https://registry.npmjs.org/a""#
    ));
}
