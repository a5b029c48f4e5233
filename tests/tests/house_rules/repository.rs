//! The files of the repository, and how violations are reported.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

/// The crates below the driver: no clock, no thread, no randomness, no network of their own.
pub(crate) const LOWER: [&str; 4] = [
    "quorate-core",
    "quorate-state",
    "quorate-store",
    "quorate-sim",
];

/// One text file of the repository.
#[derive(Debug)]
pub(crate) struct File {
    /// The path relative to the root, separated by `/`.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl File {
    /// Formats `PATH:LINE` for a report.
    pub(crate) fn line(&self, number: usize) -> String {
        format!("{}:{number}", self.path)
    }

    /// Returns the crate whose `src` holds the file, if one does.
    pub(crate) fn crate_name(&self) -> Option<&str> {
        let (name, rest) = self.path.strip_prefix("crates/")?.split_once('/')?;
        rest.starts_with("src/").then_some(name)
    }
}

/// Returns the root of the repository.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("this crate is in the repository")
        .to_owned()
}

/// Reads one file, by its path relative to the root.
pub(crate) fn text_of(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Reads the tracked files whose paths `wanted` accepts. Skips deleted and binary files.
pub(crate) fn files(wanted: impl Fn(&str) -> bool) -> Vec<File> {
    static PATHS: LazyLock<Vec<String>> = LazyLock::new(|| tracked().unwrap_or_else(|| walk("")));
    let mut found = Vec::new();
    for path in PATHS.iter().filter(|path| wanted(path)).cloned() {
        if let Ok(text) = fs::read_to_string(root().join(&path)) {
            found.push(File { path, text });
        }
    }
    assert!(!found.is_empty(), "no tracked file matches");
    found
}

/// Reads the Rust files of every crate's `src`.
pub(crate) fn crate_sources() -> Vec<File> {
    let mut files = files(|path| path.starts_with("crates/") && path.ends_with(".rs"));
    files.retain(|file| file.crate_name().is_some());
    files
}

/// Panics if there are violations, and lists them all.
#[track_caller]
pub(crate) fn report(rule: &str, hint: &str, violations: &[String]) {
    assert!(
        violations.is_empty(),
        "\n{rule}: {} violation(s)\n  {}\nhint: {hint}\n",
        violations.len(),
        violations.join("\n  ")
    );
}

/// Lists the tracked files. Returns `None` in a source archive, or if git is not installed.
fn tracked() -> Option<Vec<String>> {
    root().join(".git").metadata().ok()?;
    // With an explicit directory, git also reads a checkout that belongs to another user.
    let output = Command::new("git")
        .args(["--git-dir=.git", "ls-files", "-z"])
        .current_dir(root())
        .output()
        .ok()?;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "git ls-files: {error}");
    let paths = String::from_utf8_lossy(&output.stdout);
    Some(paths.split_terminator('\0').map(str::to_owned).collect())
}

/// Lists the files in the directory `prefix`, without hidden directories and build output.
fn walk(prefix: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(root().join(prefix)).expect("the directory is readable") {
        let entry = entry.expect("the directory is readable");
        let name = entry.file_name().to_string_lossy().into_owned();
        if !entry.path().is_dir() {
            paths.push(format!("{prefix}{name}"));
        } else if !name.starts_with('.') && !["target", "node_modules"].contains(&name.as_str()) {
            paths.extend(walk(&format!("{prefix}{name}/")));
        }
    }
    paths
}
