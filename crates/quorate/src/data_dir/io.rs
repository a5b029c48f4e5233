//! File helpers for a data directory: owner-only permissions and durable writes.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    path::Path,
};

/// The suffix of a file that is still being written.
pub(super) const DRAFT: &str = ".new";

/// Makes a created file readable and writable only by its owner.
#[cfg(unix)]
pub(super) fn private(options: &mut OpenOptions) -> &mut OpenOptions {
    std::os::unix::fs::OpenOptionsExt::mode(options, 0o600)
}

#[cfg(not(unix))]
pub(super) fn private(options: &mut OpenOptions) -> &mut OpenOptions {
    options
}

/// Creates a directory and its missing parents, with access for the owner only. Each directory's
/// name is fsynced before anything is created in it.
pub(super) fn make_directory(path: &Path) -> io::Result<()> {
    let missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let made: Vec<&Path> = path.ancestors().take_while(missing).collect();
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    for path in made.into_iter().rev() {
        match builder.create(path) {
            // Another process has just created the directory.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created?,
        }
        let above = path.parent().filter(|above| !above.as_os_str().is_empty());
        Directory::open(above.unwrap_or(Path::new(".")))?.sync()?;
    }
    if path.is_dir() {
        Ok(())
    } else {
        Err(io::ErrorKind::NotADirectory.into())
    }
}

/// Writes a file atomically and durably.
pub(super) fn write_whole(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let draft = directory.join(format!("{name}{DRAFT}"));
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    let mut file = private(&mut options).open(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&draft, directory.join(name))?;
    Directory::open(directory)?.sync()
}

/// A directory whose names can be made durable.
#[derive(Debug)]
pub(super) struct Directory {
    #[cfg(unix)]
    file: fs::File,
}

impl Directory {
    #[cfg(unix)]
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = fs::File::open(path)?;
        Ok(Self { file })
    }

    /// Other platforms cannot open a directory to fsync it. Their file systems journal the names.
    #[cfg(not(unix))]
    pub(super) fn open(_: &Path) -> io::Result<Self> {
        Ok(Self {})
    }

    /// Makes the directory's entries survive a power loss.
    pub(super) fn sync(&self) -> io::Result<()> {
        #[cfg(unix)]
        self.file.sync_all()?;
        Ok(())
    }
}
