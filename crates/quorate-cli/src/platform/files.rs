//! The handle of stdin.

use std::{fs::File, io};

/// Returns a duplicate of stdin, which has no buffer and can seek in a regular file.
pub(crate) fn stdin() -> io::Result<File> {
    #[cfg(unix)]
    let duplicate = std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned();
    #[cfg(windows)]
    let duplicate = std::os::windows::io::AsHandle::as_handle(&io::stdin()).try_clone_to_owned();
    duplicate.map(File::from)
}

/// Returns true if the file can be read twice, unlike a pipe or a terminal.
pub(crate) fn is_regular(file: &File) -> io::Result<bool> {
    // The metadata of a pipe describes a regular file here, and a console has none.
    #[cfg(windows)]
    if !winapi_util::file::typ(file)?.is_disk() {
        return Ok(false);
    }
    Ok(file.metadata()?.is_file())
}
