//! Writes to a directory store and to the cache, which keep the directory's owner and privacy.
//!
//! An object is written to `NAME#<random number>`, gets its owner and mode, and is then synced and
//! linked or renamed. Readers of every release skip such names.
//!
//! Rejected alternatives: `object_store`'s own write cannot set an owner or a mode before the
//! object is visible. Refusing root would stop peers that run as root on a user's volume.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use object_store::{Error, PutMode};
use quorate_env::unstable as env;
use quorate_vault::make_directory;

use crate::{
    diagnosis::NO_LINKS,
    header::HEADER,
    name::{Kind, Name},
    platform::{self, Access, inherit_owner},
};

/// A directory store. All methods block.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) root: PathBuf,
    pub(crate) is_plaintext: bool,
}

impl Directory {
    /// Writes an object atomically and durably.
    pub(crate) fn put(&self, name: &str, bytes: &[u8], mode: &PutMode) -> Result<(), Error> {
        let unique = u64::from_le_bytes(env::random_bytes().map_err(&failed)?);
        let (path, temporary) = (self.root.join(name), format!("{name}#{unique}"));
        let temporary = self.root.join(temporary);
        let written = self.stage(&temporary, bytes).and_then(|()| match mode {
            PutMode::Overwrite => fs::rename(&temporary, &path),
            _ => fs::hard_link(&temporary, &path).map_err(explain_link),
        });
        // A prune deletes the file if this fails.
        fs::remove_file(&temporary).unwrap_or_default();
        let synced = written.and_then(|()| sync_parent(&path));
        synced.map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => Error::AlreadyExists {
                path: name.to_owned(),
                source: error.into(),
            },
            _ => failed(error),
        })
    }

    fn stage(&self, temporary: &Path, bytes: &[u8]) -> io::Result<()> {
        make_directory(&self.root).map_err(io::Error::other)?;
        let access = Access::of(self)?;
        if let Some(parent) = temporary.parent().filter(|it| !it.exists()) {
            match fs::create_dir(parent) {
                Ok(()) => access.apply_to_directory(parent)?,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            sync_parent(parent)?;
        }
        let mut file = File::create_new(temporary)?;
        access.apply(&file, temporary)?;
        file.write_all(bytes)?;
        platform::sync_all(&file)
    }

    /// Deletes the temporary files of writes that began before a collection. Returns their sizes.
    ///
    /// A write that is still running fails to find its file, and is retried. Release 0.1.1 reuses
    /// the name `NAME#1`, so one of its writers could link the unfinished file of another. The file
    /// of a record is therefore deleted only when the record's number is taken.
    pub(crate) fn delete_leftovers(&self, head: u64, generation: u64) -> Result<Vec<u64>, Error> {
        let is_over = |kind: Option<Kind>, object: &str| {
            let Some(kind) = kind else {
                return object == HEADER;
            };
            let name = Name::parse(kind, &format!("{}/{object}", kind.directory()));
            name.is_some_and(|name| match kind {
                Kind::Journal | Kind::Summary => name.number <= head,
                Kind::Floor => self.root.join(name.to_string()).exists(),
                _ => name.number < generation,
            })
        };
        let kinds = [Kind::Journal, Kind::Summary, Kind::Floor].into_iter();
        let mut sizes = Vec::new();
        for kind in kinds.chain(Kind::CONTENT).map(Some).chain([None]) {
            let entries = fs::read_dir(self.root.join(kind.map_or("", Kind::directory)));
            for entry in found(entries)?.into_iter().flatten() {
                let entry = entry.map_err(failed)?;
                let file = entry.file_name();
                let parts = file.to_str().and_then(|it| it.split_once('#'));
                if parts.is_some_and(|it| it.1.parse::<u64>().is_ok() && is_over(kind, it.0)) {
                    let size = entry.metadata().map_or(0, |it| it.len());
                    sizes.extend(found(fs::remove_file(entry.path()))?.map(|()| size));
                }
            }
        }
        Ok(sizes)
    }
}

/// Creates a private directory and its missing parents. Root gives each to the owner of its parent.
pub(crate) fn make_inherited(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else {
        return Ok(());
    };
    make_inherited(parent)?;
    make_directory(path).map_err(io::Error::other)?;
    inherit_owner(path).inspect_err(|_| fs::remove_dir(path).unwrap_or_default())
}

/// Creates a private file. Root gives it to the owner of its directory.
pub(crate) fn write_inherited(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = File::options();
    platform::private(&mut options);
    let mut file = options.write(true).create_new(true).open(path)?;
    let written = inherit_owner(path).and_then(|()| file.write_all(bytes));
    written.inspect_err(|_| fs::remove_file(path).unwrap_or_default())
}

/// Names the cause of a failed link. The directory has just accepted a new file, so a denial is not
/// about permissions: FAT answers EPERM, and other file systems EOPNOTSUPP, ENOSYS or EINVAL.
fn explain_link(error: io::Error) -> io::Error {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    let is_refused = matches!(error.kind(), PermissionDenied | Unsupported | InvalidInput);
    if is_refused || platform::is_unsupported(&error) {
        return io::Error::other(format!("{NO_LINKS}: {error}"));
    }
    error
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), platform::sync_directory)
}

fn found<T>(result: io::Result<T>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(failed),
    }
}

fn failed(error: io::Error) -> Error {
    Error::Generic {
        store: "directory",
        source: error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoreError;

    #[test]
    fn a_file_system_without_hard_links_is_named() {
        for kind in [ErrorKind::PermissionDenied, ErrorKind::Unsupported] {
            let error = StoreError::Request {
                object: HEADER.to_owned(),
                action: "write",
                source: Box::new(failed(explain_link(kind.into()))),
            };
            assert!(format!("{error:?}").contains(NO_LINKS), "{error:?}");
            assert!(error.hint().contains("ext4") && !error.is_transient());
        }
    }
}
