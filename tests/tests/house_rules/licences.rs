//! Every dependency has a licence that `deny.toml` allows.
//!
//! `cargo deny` checks the same list, but is an optional tool.

use std::{collections::BTreeSet, fs, process::Command};

use serde_json::Value;

use super::repository::{files, report, root, text_of};

#[test]
fn dependencies_have_allowed_licences() {
    let deny = text_of("deny.toml");
    let (_, list) = deny
        .split_once("\nallow = [\n")
        .expect("deny.toml allows licences");
    let (list, _) = list.split_once("\n]").expect("a list has an end");
    let allowed: BTreeSet<&str> = list
        .lines()
        .map(|line| line.trim_matches([' ', '"', ',']))
        .collect();
    // The packages of other platforms are available only after `cargo fetch`.
    let all = metadata(&[]);
    let metadata = all.or_else(|_| metadata(&["--filter-platform", "host-tuple"]));
    let metadata = metadata.unwrap_or_else(|error| panic!("{error}"));
    let packages = metadata["packages"].as_array().expect("there are packages");
    assert!(
        packages.len() > 50,
        "only {} packages were seen",
        packages.len()
    );
    let violations: Vec<String> = packages
        .iter()
        .filter(|package| {
            let licence = package["license"].as_str().unwrap_or("none");
            !may_be_used(licence, &allowed)
        })
        .map(|package| format!("{}: {}", package["name"], package["license"]))
        .collect();
    report(
        "every licence is one that deny.toml allows",
        "do without the crate, or allow its licence in deny.toml if it is permissive",
        &violations,
    );
}

#[test]
fn every_package_has_the_licence_texts() {
    let mut violations = Vec::new();
    for manifest in files(|path| path.starts_with("crates/") && path.ends_with("/Cargo.toml")) {
        for licence in ["LICENSE-APACHE", "LICENSE-MIT"] {
            let path = manifest.path.replace("Cargo.toml", licence);
            let text = fs::read(root().join(licence)).expect("the root has the licence texts");
            if fs::read(root().join(&path)).ok() != Some(text) {
                violations.push(path);
            }
        }
    }
    report(
        "every published package includes both licence texts",
        "add a symbolic link to the file in the repository's root",
        &violations,
    );
}

/// Returns the output of `cargo metadata`, or its error message.
fn metadata(more: &[&str]) -> Result<Value, String> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--offline", "--locked", "--format-version=1"])
        .args(more)
        .current_dir(root())
        .output()
        .expect("the cargo that built this test runs");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    Ok(serde_json::from_slice(&output.stdout).expect("cargo writes JSON"))
}

/// Returns whether the allowed licences satisfy an SPDX expression.
fn may_be_used(expression: &str, allowed: &BTreeSet<&str>) -> bool {
    let spaced = expression
        .replace('(', " ( ")
        .replace(')', " ) ")
        .replace('/', " OR ")
        .replace(" WITH ", "+");
    let mut words = spaced.split_whitespace().peekable();
    either(&mut words, allowed) && words.next().is_none()
}

type Words<'a, 'b> = &'a mut std::iter::Peekable<std::str::SplitWhitespace<'b>>;

fn either(words: Words<'_, '_>, allowed: &BTreeSet<&str>) -> bool {
    let mut met = both(words, allowed);
    while words.next_if_eq(&"OR").is_some() {
        met |= both(words, allowed);
    }
    met
}

fn both(words: Words<'_, '_>, allowed: &BTreeSet<&str>) -> bool {
    let mut met = one(words, allowed);
    while words.next_if_eq(&"AND").is_some() {
        met &= one(words, allowed);
    }
    met
}

fn one(words: Words<'_, '_>, allowed: &BTreeSet<&str>) -> bool {
    match words.next() {
        Some("(") => either(words, allowed) & words.next_if_eq(&")").is_some(),
        Some(word) => allowed.contains(word.replace('+', " WITH ").as_str()),
        None => false,
    }
}

#[test]
fn spdx_expressions_are_evaluated() {
    let allowed = BTreeSet::from(["MIT", "A", "B WITH C"]);
    for usable in [
        "MIT",
        "GPL OR MIT",
        "GPL/MIT",
        "(GPL OR A) AND MIT",
        "B WITH C",
        "GPL AND X OR A AND MIT",
    ] {
        assert!(may_be_used(usable, &allowed), "{usable}");
    }
    for unusable in [
        "GPL",
        "GPL AND MIT",
        "B",
        "(GPL OR MIT",
        "MIT AND (X OR GPL)",
        "",
        "none",
    ] {
        assert!(!may_be_used(unusable, &allowed), "{unusable}");
    }
}
