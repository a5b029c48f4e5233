//! Fsync, locks and private files on Unix.
//!
//! On macOS the standard library syncs with `F_FULLFSYNC`, which also flushes the drive's cache.
//! SMB, WebDAV and some other file systems have only `fsync`.

use std::{
    fs::{DirBuilder, File, OpenOptions, TryLockError},
    io,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
    sync::Once,
};

use quorate_env::unstable as env;
use rustix::io::{Errno, retry_on_intr};

/// The answers of Apple's file systems that lack `F_FULLFSYNC`.
const NO_FULL_SYNC: &[Errno] = &[Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOTTY, Errno::INVAL];

/// The errors of a sync that allow a fallback on this system.
const UNSUPPORTED: &[Errno] = match cfg!(target_vendor = "apple") {
    true => NO_FULL_SYNC,
    false => &[],
};

/// Makes a created file readable and writable only by its owner.
pub fn private(options: &mut OpenOptions) -> &mut OpenOptions {
    options.mode(0o600)
}

/// Returns a builder of directories that only their owner can access.
pub fn private_directory() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// Does nothing, because modes keep new files private in any directory.
pub fn warn_if_shared(_: &Path) {}

/// Makes a file's contents and metadata durable.
pub fn sync_all(file: &File) -> io::Result<()> {
    // A simulated host never loses power, and real syncs would take most of a simulation's time.
    if env::is_simulated() {
        return Ok(());
    }
    or_fsync(file, file.sync_all(), UNSUPPORTED)
}

/// Makes a file's contents and length durable.
pub fn sync_data(file: &File) -> io::Result<()> {
    if env::is_simulated() {
        return Ok(());
    }
    or_fsync(file, file.sync_data(), UNSUPPORTED)
}

/// Returns true if the file system lacks the operation, and this system has a fallback for a sync.
pub fn is_unsupported(error: &io::Error) -> bool {
    is_among(error, UNSUPPORTED)
}

fn is_among(error: &io::Error, codes: &[Errno]) -> bool {
    Errno::from_io_error(error).is_some_and(|code| codes.contains(&code))
}

fn or_fsync(file: &File, synced: io::Result<()>, unsupported: &[Errno]) -> io::Result<()> {
    static WARNED: Once = Once::new();
    match synced {
        Err(error) if is_among(&error, unsupported) => {
            retry_on_intr(|| rustix::fs::fsync(file))?;
            WARNED.call_once(|| {
                tracing::warn!(
                    target: "quorate::disk", %error,
                    "the file system lacks F_FULLFSYNC, so fsync is used, and a power loss can \
                     lose acknowledged writes: use a local APFS volume"
                );
            });
            Ok(())
        }
        synced => synced,
    }
}

/// An open directory, whose names can be made durable.
#[derive(Debug)]
pub struct Directory(File);

impl Directory {
    /// Opens an existing directory.
    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Makes the directory's entries survive a power loss.
    pub fn sync(&self) -> io::Result<()> {
        sync_all(&self.0)
    }
}

/// Opens and locks a file. The error has the verb of the step that failed.
pub(super) fn open_locked(
    options: &mut OpenOptions,
    path: &Path,
) -> Result<File, (&'static str, TryLockError)> {
    let file = options.open(path);
    let file = file.map_err(|error| ("open", TryLockError::Error(error)))?;
    file.try_lock().map_err(|error| ("lock", error))?;
    Ok(file)
}

/// Returns true if a process holds the [lock](super::lock) on a file.
pub fn is_locked(path: &Path) -> bool {
    let file = File::open(path).map(env::FileLock::from);
    file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(file: &File, code: Errno, unsupported: &[Errno]) -> Result<(), Option<Errno>> {
        let synced = or_fsync(file, Err(code.into()), unsupported);
        synced.map_err(|error| Errno::from_io_error(&error))
    }

    #[test]
    fn only_a_missing_full_sync_falls_back_to_fsync() {
        let file = tempfile::tempfile().unwrap();
        for code in [Errno::NOTSUP, Errno::NOTTY, Errno::INVAL] {
            assert_eq!(after(&file, code, NO_FULL_SYNC), Ok(()));
            let has_fallback = after(&file, code, UNSUPPORTED).is_ok();
            assert_eq!(has_fallback, cfg!(target_vendor = "apple"));
        }
        for code in [Errno::IO, Errno::NOSPC, Errno::DQUOT, Errno::ROFS] {
            assert_eq!(after(&file, code, NO_FULL_SYNC), Err(Some(code)));
        }
    }

    #[test]
    fn a_failed_fallback_is_an_error() {
        let (_reader, writer) = io::pipe().unwrap();
        let pipe = File::from(std::os::fd::OwnedFd::from(writer));
        assert!(after(&pipe, Errno::NOTSUP, NO_FULL_SYNC).is_err());
    }

    #[test]
    fn a_dropped_lock_is_free_although_a_child_has_inherited_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("lock");
        let held = env::FileLock::from(crate::platform::lock(&path, "").unwrap());
        let _inherited = held.try_clone().unwrap();
        assert!(is_locked(&path));
        drop(held);
        assert!(!is_locked(&path));
    }
}
