//! Free space, preallocation, positioned I/O and file owners on Windows.
//!
//! A new file inherits its directory's access list, whoever creates it. An administrator's files
//! therefore stay usable by the directory's user, and owners need no check.

use std::{
    fs::{File, Metadata},
    io::{self, ErrorKind, Seek as _, Write as _},
    os::windows::fs::FileExt as _,
    path::{Path, PathBuf},
};

use super::Space;

/// Returns the space of the file system that holds `path`, if the file system reports it.
pub(crate) fn space(path: &Path) -> Option<Space> {
    let found = fs4::statvfs(path).ok()?;
    Space::new(found.total_space(), found.available_space())
}

/// Extends a file to `length` bytes and allocates its blocks, if there is room. Otherwise the file
/// grows with its writes, because only a sparse file can be extended without blocks.
pub(crate) fn reserve(file: &File, path: &Path, length: u64) -> io::Result<()> {
    if space(path).is_some_and(|space| space.is_too_small_for(length)) {
        return Ok(());
    }
    allocate(file, length).or_else(|error| match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Ok(()),
        _ => Err(error),
    })
}

/// Allocates the blocks of the first `length` bytes of a shorter file, as any extension does here.
pub(crate) fn allocate(file: &File, length: u64) -> io::Result<()> {
    file.set_len(length)
}

/// Reads at `offset`. The count can be short.
pub(crate) fn read_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(bytes, offset)
}

/// Only one thread may use the file, because the write goes through the file's position.
pub(crate) fn write_all_at(mut file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.seek(io::SeekFrom::Start(offset))?;
    file.write_all(bytes)
}

/// Returns true if the process has run out of handles.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    const ERROR_TOO_MANY_OPEN_FILES: i32 = 4;
    error.raw_os_error() == Some(ERROR_TOO_MANY_OPEN_FILES)
}

pub(crate) fn other_owner(_: &Metadata) -> Option<u32> {
    None
}

#[cfg(feature = "backup")]
pub(crate) fn keep_owner(_: &Path, _: &Path) -> io::Result<()> {
    Ok(())
}

/// Locks the staging directory of a restore. Windows cannot rename a directory that holds an open
/// file, so the lock is a hidden file beside the directory, which vanishes when it is closed.
#[cfg(feature = "backup")]
pub(crate) fn lock_staging(staging: &Path) -> Result<File, std::fs::TryLockError> {
    use std::{fs::TryLockError, os::windows::fs::OpenOptionsExt as _};
    const FILE_FLAG_DELETE_ON_CLOSE: u32 = 0x0400_0000;
    const ERROR_SHARING_VIOLATION: i32 = 32;
    let mut options = File::options();
    options.write(true).create(true).share_mode(0);
    options.custom_flags(FILE_FLAG_DELETE_ON_CLOSE);
    let file = options.open(staging.with_file_name(".restore-lock"));
    file.map_err(|error| match error.raw_os_error() {
        Some(ERROR_SHARING_VIOLATION) => TryLockError::WouldBlock,
        _ => TryLockError::Error(error),
    })
}

/// Returns true if an open file and a file that was found by its name seem to be the same. Stable
/// Rust does not tell a file's id here, but a copy usually has another creation time.
pub(crate) fn is_same_file(open: &Metadata, named: &Metadata) -> bool {
    open.created().ok() == named.created().ok()
}

/// Returns a name of the existing `path` that has no links and no `..`.
///
/// Users see this name, so a drive's path loses the verbatim prefix.
pub(crate) fn resolve(path: &Path) -> io::Result<PathBuf> {
    let resolved = path.canonicalize()?;
    let plain = resolved
        .to_str()
        .and_then(|text| text.strip_prefix(r"\\?\"));
    let plain = plain.map(PathBuf::from).filter(|plain| plain.is_absolute());
    Ok(plain.unwrap_or(resolved))
}
