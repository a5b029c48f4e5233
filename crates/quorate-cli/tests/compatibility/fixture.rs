//! Archives of data directories, one set per release.
//!
//! A fixture is a compressed tar file, because git keeps neither file modes nor empty directories,
//! and because a log segment is 4 MiB of mostly zeros. Each archive contains `expected.json`, in
//! which the release that wrote the data recorded what it read back. A later release may therefore
//! extend the workload without invalidating older fixtures.

use std::{
    env, fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use quorate_tests::{PATIENCE, pause};
use serde_json::Value;

use crate::compatibility::program::Program;

/// When this variable is set, the tests archive the data that they write.
const WRITE: &str = "QUORATE_WRITE_FIXTURES";
const EXPECTED: &str = "expected.json";

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compatibility/fixtures")
}

/// Returns the path of a release's file.
pub(crate) fn path(release: &str, file: &str) -> PathBuf {
    fixtures().join(release).join(file)
}

/// Returns the file of the release `since` and of every later one, oldest first.
pub(crate) fn files(file: &str, since: &str) -> Vec<PathBuf> {
    let numbers =
        |release: &str| -> Vec<u32> { release.split('.').map(|it| it.parse().unwrap()).collect() };
    let mut releases: Vec<String> = (fs::read_dir(fixtures()).unwrap().map(Result::unwrap))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().into_string().unwrap())
        .filter(|release| numbers(release) >= numbers(since))
        .collect();
    releases.sort_by_key(|release| numbers(release));
    assert_eq!(releases.first().map(String::as_str), Some(since));
    releases.iter().map(|release| path(release, file)).collect()
}

/// Returns the archive called `name` of the release `since` and of every later one.
pub(crate) fn archives(name: &str, since: &str) -> Vec<PathBuf> {
    files(&format!("{name}.tar.gz"), since)
}

/// Unpacks an archive into the existing directory `into`.
pub(crate) fn unpack(archive: &Path, into: &Path) {
    tar(&["--no-same-owner", "-xpmzf"], archive, into, &[]);
}

/// Records what `directory` holds, and archives it as a fixture if that was requested.
pub(crate) fn record(writer: &Program, name: &str, directory: &Path, expected: &Value) {
    fs::write(directory.join(EXPECTED), expected.to_string()).unwrap();
    if let Some(archive) = requested(writer, &format!("{name}.tar.gz")) {
        pack(directory, &archive);
    }
}

fn pack(directory: &Path, archive: &Path) {
    let options = [
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--mtime=@0",
        "-czf",
    ];
    tar(&options, archive, directory, &["."]);
}

/// Returns the path for a new file of the writer's release, if fixtures were requested.
pub(crate) fn requested(writer: &Program, file: &str) -> Option<PathBuf> {
    env::var_os(WRITE)?;
    let path = path(&writer.version, file);
    assert!(
        !path.exists(),
        "{} exists, and the fixtures of a release must not change: raise the version first",
        path.display()
    );
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    Some(path)
}

/// Returns what the writer of `directory` recorded.
pub(crate) fn expected(directory: &Path) -> Value {
    serde_json::from_slice(&fs::read(directory.join(EXPECTED)).unwrap()).unwrap()
}

/// Waits for other tests with the fixed `address`, also in other processes. Peers use only UDP, so
/// the TCP port serves as a lock. The wait must outlast a whole test, which has many waits.
pub(crate) fn reserve(address: &str) -> TcpListener {
    let until = Instant::now() + PATIENCE * 10;
    loop {
        match TcpListener::bind(address) {
            Err(_) if Instant::now() < until => pause(Duration::from_millis(100)),
            bound => return bound.unwrap(),
        }
    }
}

fn tar(options: &[&str], archive: &Path, directory: &Path, members: &[&str]) {
    let mut command = Command::new("tar");
    command.args(options).arg(archive);
    command.arg("-C").arg(directory).args(members);
    let output = command.output().expect("tar is installed");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {error}", archive.display());
}
