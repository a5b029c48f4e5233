//! Which versions were measured, as the lock files and the installed etcd say.

/// The lock files that this program and the one that it starts were built with.
const LOCKS: &str = concat!(
    include_str!("../Cargo.lock"),
    include_str!("../mosaik/Cargo.lock")
);

/// Returns `name` with its version.
pub(crate) fn of(name: &str) -> String {
    if name == "etcd" {
        return format!("etcd {}", crate::etcd::version().unwrap_or_default());
    }
    let wanted = format!("name = \"{name}\"");
    let mut lines = LOCKS.lines().skip_while(|line| *line != wanted);
    let version = lines
        .nth(1)
        .and_then(|line| line.strip_prefix("version = "))
        .map(|version| version.trim_matches('"'))
        .expect("what is measured is in a lock file");
    format!("{name} {version}")
}
