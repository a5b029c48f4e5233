//! File helpers for a data directory: owner-only permissions and durable writes.

use std::{fs::OpenOptions, io, path::Path};

use super::own_files::is_own_name;
use crate::platform::{private, private_directory, sync_directory, unstable::replace_file};

/// The suffix of a file that is still being written.
pub(super) const DRAFT: &str = ".new";

/// Creates a directory and its missing parents, with access for the owner only. Each directory's
/// name is fsynced before anything is created in it.
pub(super) fn make_directory(path: &Path) -> io::Result<()> {
    let missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let made: Vec<&Path> = path.ancestors().take_while(missing).collect();
    let builder = private_directory();
    for path in made.into_iter().rev() {
        match builder.create(path) {
            // Another process has just created the directory.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created?,
        }
        let above = path.parent().filter(|above| !above.as_os_str().is_empty());
        sync_directory(above.unwrap_or(Path::new(".")))?;
    }
    if path.is_dir() {
        Ok(())
    } else {
        Err(io::ErrorKind::NotADirectory.into())
    }
}

/// Writes a file atomically and durably.
pub(super) fn write_whole(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    debug_assert!(
        is_own_name(name),
        "{name} is missing in the list of own files"
    );
    let draft = directory.join(format!("{name}{DRAFT}"));
    let mut options = OpenOptions::new();
    replace_file(&directory.join(name), &draft, private(&mut options), bytes)
}
