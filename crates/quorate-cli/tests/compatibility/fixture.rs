//! Archives of data directories, one set per release.
//!
//! A fixture is a compressed tar file, because git keeps neither file modes nor empty directories,
//! and because a log segment is 4 MiB of mostly zeros. Each archive contains `expected.json`, in
//! which the release that wrote the data recorded what it read back. A later release may therefore
//! extend the workload without invalidating older fixtures.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

/// When this variable is set, the tests archive the data that this build writes.
const WRITE: &str = "QUORATE_WRITE_FIXTURES";
const EXPECTED: &str = "expected.json";

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compatibility/fixtures")
}

/// Returns the archive called `name` of every release.
pub(crate) fn archives(name: &str) -> Vec<PathBuf> {
    let releases = fs::read_dir(fixtures()).unwrap();
    let archives: Vec<PathBuf> = releases
        .map(|release| release.unwrap().path())
        .filter(|release| release.is_dir())
        .map(|release| release.join(format!("{name}.tar.gz")))
        .collect();
    assert!(!archives.is_empty(), "no release has fixtures");
    archives
}

/// Unpacks an archive into the existing directory `into`.
pub(crate) fn unpack(archive: &Path, into: &Path) {
    tar(&["--no-same-owner", "-xpzf"], archive, into, &[]);
}

/// Records what `directory` holds, and archives it as this version's fixture if that was requested.
pub(crate) fn record(name: &str, directory: &Path, expected: &Value) {
    fs::write(directory.join(EXPECTED), expected.to_string()).unwrap();
    if env::var_os(WRITE).is_none() {
        return;
    }
    let release = fixtures().join(env!("CARGO_PKG_VERSION"));
    let archive = release.join(format!("{name}.tar.gz"));
    assert!(
        !archive.exists(),
        "{} exists, and the fixtures of a release must not change: raise the version first",
        archive.display()
    );
    fs::create_dir_all(release).unwrap();
    let options = ["--owner=0", "--group=0", "--numeric-owner", "-czf"];
    tar(&options, &archive, directory, &["."]);
}

/// Returns what the writer of `directory` recorded.
pub(crate) fn expected(directory: &Path) -> Value {
    serde_json::from_slice(&fs::read(directory.join(EXPECTED)).unwrap()).unwrap()
}

fn tar(options: &[&str], archive: &Path, directory: &Path, members: &[&str]) {
    let mut command = Command::new("tar");
    command.args(options).arg(archive);
    command.arg("-C").arg(directory).args(members);
    let output = command.output().expect("tar is installed");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {error}", archive.display());
}
