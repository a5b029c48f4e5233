//! Free space, preallocation, positioned I/O and file owners on Unix.

use std::{
    fs::File,
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use rustix::{fs::StatVfs, io::Errno};

use super::Space;

/// Returns the space of the file system that holds `path`, if the file system reports it.
pub(crate) fn space(path: &Path) -> Option<Space> {
    space_of(rustix::fs::statvfs(path).ok()?)
}

fn space_of(found: StatVfs) -> Option<Space> {
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    Space::new(bytes(found.f_blocks), bytes(found.f_bavail))
}

/// Extends a file to `length` bytes, and allocates its blocks if there is room. Later writes and
/// fsyncs within that length then cannot run out of space.
pub(crate) fn reserve(file: &File, _: &Path, length: u64) -> io::Result<()> {
    let space = rustix::fs::fstatvfs(file).ok().and_then(space_of);
    if space.is_some_and(|space| space.is_too_small_for(length)) {
        return file.set_len(length);
    }
    let Err(error) = allocate(file, length) else {
        return Ok(());
    };
    // Not every file system can preallocate, but all can extend a file. And if the whole length
    // does not fit, the next write still may.
    let is_harmless = matches!(
        Errno::from_io_error(&error),
        Some(Errno::OPNOTSUPP | Errno::NOSYS | Errno::NOSPC | Errno::DQUOT)
    );
    if is_harmless || quorate_vault::platform::is_unsupported(&error) {
        return file.set_len(length);
    }
    Err(error)
}

/// Allocates the blocks of the first `length` bytes of a shorter file. macOS has `F_PREALLOCATE`.
#[cfg(any(target_os = "linux", target_vendor = "apple"))]
pub(crate) fn allocate(file: &File, length: u64) -> io::Result<()> {
    let allocate = || rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, length);
    Ok(rustix::io::retry_on_intr(allocate)?)
}

#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
pub(crate) fn allocate(_: &File, _: u64) -> io::Result<()> {
    Err(Errno::NOSYS.into())
}

/// Reads at `offset`. The count can be short.
pub(crate) fn read_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(bytes, offset)
}

pub(crate) fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

/// Returns true if the process or the system has run out of file descriptors.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::NFILE | Errno::MFILE)
    )
}

/// Returns a name of the existing `path` that has no links and no `..`.
pub(crate) fn resolve(path: &Path) -> io::Result<PathBuf> {
    path.canonicalize()
}

/// Returns the owner of a file, if this process is root's and the file is another user's. That user
/// could not open the private files that this process creates.
pub(crate) fn other_owner(file: &std::fs::Metadata) -> Option<u32> {
    Some(file.uid()).filter(|owner| *owner != 0 && rustix::process::geteuid().is_root())
}

/// Gives `path` and everything below it to the owner of `dir`, if root has created it.
#[cfg(feature = "backup")]
pub(crate) fn keep_owner(dir: &Path, path: &Path) -> io::Result<()> {
    let (owner, found) = (dir.metadata()?, path.symlink_metadata()?);
    if found.uid() != 0 || owner.uid() == 0 {
        return Ok(());
    }
    if found.is_dir() {
        for entry in std::fs::read_dir(path)? {
            keep_owner(dir, &entry?.path())?;
        }
    }
    std::os::unix::fs::lchown(path, Some(owner.uid()), Some(owner.gid()))
}

/// Locks the staging directory of a restore, which can still be renamed under the lock.
#[cfg(feature = "backup")]
pub(crate) fn lock_staging(staging: &Path) -> Result<File, std::fs::TryLockError> {
    let file = File::create(staging.join("lock")).map_err(std::fs::TryLockError::Error)?;
    file.try_lock().map(|()| file)
}

/// Returns true if an open file and a file that was found by its name are the same.
pub(crate) fn is_same_file(open: &std::fs::Metadata, named: &std::fs::Metadata) -> bool {
    (open.dev(), open.ino()) == (named.dev(), named.ino())
}
