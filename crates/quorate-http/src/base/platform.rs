//! Everything in this crate that differs by operating system.

use std::{fs::File, io, path::Path};

pub(crate) use quorate::platform::warn_if_shared;

/// Returns the options that append to a file, and create it readable only by its owner.
pub(crate) fn private() -> std::fs::OpenOptions {
    let mut options = File::options();
    quorate::platform::private(&mut options)
        .append(true)
        .create(true);
    options
}

/// Shortens the file at `path`, which is open for appending.
pub(crate) fn truncate(file: &File, path: &Path, length: u64) -> io::Result<()> {
    // On Windows, a handle that appends may not change the length.
    if cfg!(windows) {
        return File::options().write(true).open(path)?.set_len(length);
    }
    file.set_len(length)
}

/// Returns the limit on open files, if the system has one.
pub(crate) fn open_files() -> Option<u64> {
    #[cfg(unix)]
    return rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    None
}
