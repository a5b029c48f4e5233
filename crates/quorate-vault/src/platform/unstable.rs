//! File operations for Quorate's own crates, without a stable API.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    path::Path,
};

use quorate_env::unstable as env;

use super::{sync_all, sync_directory};

/// Creates or replaces the file at `path`, atomically and durably.
///
/// The bytes are first written to `draft`, which must be in the same directory and is opened with
/// `options`. A failure or a crash can leave the draft behind.
pub fn replace_file(
    path: &Path,
    draft: &Path,
    options: &mut OpenOptions,
    bytes: &[u8],
) -> io::Result<()> {
    env::check_disk()?;
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .open(draft)?;
    file.write_all(bytes)?;
    sync_all(&file)?;
    fs::rename(draft, path)?;
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
    sync_directory(directory.unwrap_or(Path::new(".")))
}
