//! The file operations that differ by operating system: fsync, locks and private files.
//!
//! Quorate's other crates share these items, which are no part of the stable API.
//!
//! A sync falls back to a weaker one only if the file system says that it lacks the operation, and
//! then warns once. Any other error is returned, because a second fsync can succeed after the
//! kernel has dropped the pages that the first one failed to write.

#[cfg(unix)]
mod unix;
pub mod unstable;
#[cfg(windows)]
mod windows;

use std::{
    fs::{File, TryLockError},
    io::{self, Read as _, Seek as _, Write as _},
    path::Path,
};

#[cfg(unix)]
use unix as os;
#[cfg(windows)]
use windows as os;

pub use os::{
    Directory, is_locked, is_unsupported, private, private_directory, sync_all, sync_data,
    warn_if_shared,
};

/// Whether the local backend of `object_store` syncs directories. On Windows it skips them.
pub(crate) const BACKEND_SYNCS_DIRECTORIES: bool = cfg!(unix);

/// Makes the entries of a directory survive a power loss.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    Directory::open(path)?.sync()
}

/// The reason why [`lock`] has failed.
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "internal")]
pub enum LockError {
    /// The file is locked, by the process with this id if the file names one.
    Held(Option<u32>),
    /// The operation with this verb has failed.
    Io(&'static str, io::Error),
}

/// Locks a file until the result is dropped, and writes this process's id and `note` to it. Creates
/// the file if it is missing. Other processes can still read the file.
pub fn lock(path: &Path, note: &str) -> Result<File, LockError> {
    let mut options = File::options();
    private(&mut options).read(true).write(true).create(true);
    let mut file = match os::open_locked(&mut options, path) {
        Ok(file) => file,
        Err((_, TryLockError::WouldBlock)) => return Err(LockError::Held(holder(path))),
        Err((verb, TryLockError::Error(error))) => return Err(LockError::Io(verb, error)),
    };
    warn_if_shared(path.parent().unwrap_or(path));
    // The text is only informational, so a failure on a full disk is ignored.
    let told = file.set_len(0).and_then(|()| file.rewind());
    let told = told.and_then(|()| writeln!(file, "{}{note}", std::process::id()));
    told.unwrap_or_default();
    Ok(file)
}

/// Reads the process id in a lock file. The holder may still be writing it.
fn holder(path: &Path) -> Option<u32> {
    let (file, mut text) = (File::open(path).ok()?, String::new());
    file.take(32).read_to_string(&mut text).ok()?;
    text.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_locked_file_is_readable_and_names_its_holder() {
        let directory = tempfile::tempdir().unwrap();
        let (path, id) = (directory.path().join("lock"), std::process::id());
        assert!(!is_locked(&path));
        let held = lock(&path, " note").unwrap();
        assert!(is_locked(&path));
        assert!(matches!(lock(&path, ""), Err(LockError::Held(Some(it))) if it == id));
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text, format!("{id} note\n"));
        drop(held);
        assert!(!is_locked(&path));
    }
}
