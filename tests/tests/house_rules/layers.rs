//! Imports within a crate point one way: from a module to those that are listed before it.

use super::{
    repository::{crate_sources, report},
    source::{code_of, line_of, occurrences},
};

/// The layered top-level modules of each crate, lowest first. A module that is not listed may be
/// imported by all, and may import none of the listed ones.
const LAYERS: [(&str, &[&str]); 6] = [
    ("quorate-cli", &["base", "commands"]),
    (
        "quorate-server",
        &["base", "peer", "offline", "up", "sign_in", "app"],
    ),
    ("quorate-core", &["raft", "sync", "group", "peer"]),
    ("quorate-http", &["base", "peer", "auth", "routes", "serve"]),
    (
        "quorate",
        &[
            "base",
            "data_dir",
            "model",
            "mailbox",
            "driver",
            "api",
            "health",
            "access",
            "offline",
            "outbox",
            "procedure",
            "mesh",
            "backup",
            "history",
            "testing",
            "error",
        ],
    ),
    (
        "quorate-sim",
        &[
            "util", "scenario", "workload", "trace", "check", "env", "world", "explorer", "runner",
        ],
    ),
];

/// Modules that only re-export the others.
const REEXPORTS: [&str; 4] = ["lib", "prelude", "compat", "unstable"];

#[test]
fn imports_within_a_crate_point_one_way() {
    let (mut violations, mut seen) = (Vec::new(), 0);
    for file in crate_sources() {
        let layered = LAYERS.iter().find(|it| file.crate_name() == Some(it.0));
        let (Some((_, layers)), Some((_, path))) = (layered, file.path.split_once("/src/")) else {
            continue;
        };
        let module = path.split(['/', '.']).next().unwrap_or_default();
        if REEXPORTS.contains(&module) || path.contains("tests") {
            continue;
        }
        let rank = |name: &str| layers.iter().position(|layer| *layer == name);
        let code = code_of(&file.text);
        let code = code.split("\nmod tests {").next().unwrap_or_default();
        for (at, target) in imported_modules(code, "crate") {
            seen += 1;
            // A name that the crate root re-exports would hide the module that it comes from.
            if rank(target) > rank(module) || target.starts_with(char::is_uppercase) {
                violations.push(format!("{}: {target}", file.line(line_of(code, at))));
            }
        }
    }
    assert!(seen > 500, "only {seen} imports were seen");
    report(
        "imports within a crate point one way",
        "move the shared item to the lower module, and import it by its own path",
        &violations,
    );
}

/// The modules in `commands` that other commands may import, lowest first.
const SHARED_COMMANDS: [&str; 3] = ["client", "log", "backup"];

#[test]
fn commands_import_each_other_one_way() {
    let rank = |name: &str| {
        SHARED_COMMANDS
            .iter()
            .position(|it| *it == name)
            .unwrap_or(SHARED_COMMANDS.len())
    };
    let (mut violations, mut seen) = (Vec::new(), 0);
    for file in crate_sources() {
        let Some(path) = file.path.strip_prefix("crates/quorate-cli/src/commands/") else {
            continue;
        };
        let (command, code) = (
            path.split(['/', '.']).next().unwrap_or_default(),
            code_of(&file.text),
        );
        for (at, target) in imported_modules(&code, "commands") {
            seen += 1;
            if target != command && rank(target) >= rank(command) {
                violations.push(format!("{}: {target}", file.line(line_of(&code, at))));
            }
        }
    }
    assert!(seen > 5, "only {seen} imports were seen");
    report(
        "commands import each other one way",
        "move the shared item to `base` or `peer`",
        &violations,
    );
}

/// Returns the segment after `root` of every path through `root`, with its offset.
fn imported_modules<'a>(code: &'a str, root: &str) -> Vec<(usize, &'a str)> {
    let word = |at: usize| {
        let rest = code[at..].trim_start();
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_');
        (code.len() - rest.len(), &rest[..end.unwrap_or(rest.len())])
    };
    let mut found = Vec::new();
    for at in occurrences(code, root) {
        if !code[at + root.len()..].starts_with("::") {
            continue;
        }
        let start = at + root.len() + "::".len();
        found.push(word(start));
        let mut depth = 0;
        for (offset, c) in code[start..].char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            if depth <= 0 {
                break;
            }
            if depth == 1 && matches!(c, '{' | ',') {
                found.push(word(start + offset + 1));
            }
        }
    }
    found.retain(|(_, name)| !name.is_empty());
    found
}

#[test]
fn every_branch_of_an_import_is_found() {
    let code = "use crate::{a::{b, c},\n    d::E,\n};\npub(crate) fn f() { crate::g::h(); }";
    let found = imported_modules(code, "crate")
        .into_iter()
        .map(|(_, name)| name);
    assert_eq!(found.collect::<Vec<_>>(), ["a", "d", "g"]);
}
