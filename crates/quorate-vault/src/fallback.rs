//! Fallbacks for the things that `object_store`'s local backend cannot do.
//!
//! * Its listing fails as a whole on one file name that is no valid object path, such as the
//!   `Icon\r` of macOS or a name that is not UTF-8.
//! * It creates an object exclusively with a hard link. FAT, exFAT and many network and FUSE file
//!   systems have no hard links.
//! * It fails on a file system of macOS that lacks `F_FULLFSYNC`.
//! * It does not sync directories on Windows.
//!
//! All fallbacks block. The first three run only after the backend has failed.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind},
    iter,
    path::Path,
};

use object_store::Error;

use crate::{
    error::is_out_of_space,
    objects::Name,
    platform::{self, sync_directory},
};

/// Lists the objects in the subdirectory `below` of a vault, with their lengths. Other files are
/// skipped by name and never examined.
pub(crate) fn list(vault: &Path, below: &str) -> io::Result<BTreeMap<Name, u64>> {
    let mut objects = BTreeMap::new();
    for entry in fs::read_dir(vault.join(below))? {
        let entry = entry?;
        let file = entry.file_name();
        let Some(name) = file.to_str().and_then(|file| Name::parse(below, file)) else {
            continue;
        };
        match fs::metadata(entry.path()) {
            Ok(metadata) if metadata.is_file() => {
                objects.insert(name, metadata.len());
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(objects)
}

/// Creates an object by rename after the backend has failed to create it with `error`.
///
/// Systems report missing hard links in many ways, so every error is retried but the two that have
/// a clear meaning. If the retry fails too, the first error is returned.
///
/// The existence check and the rename are not atomic. The vault's lock excludes other processes,
/// and the caller holds that lock until this function has returned.
pub(crate) fn create(vault: &Path, name: Name, bytes: &[u8], error: Error) -> Result<(), Error> {
    if matches!(error, Error::AlreadyExists { .. }) || is_out_of_space(&error) {
        return Err(error);
    }
    let path = vault.join(name.to_string());
    if path.symlink_metadata().is_ok() {
        return Err(Error::AlreadyExists {
            path: path.display().to_string(),
            source: Box::new(error),
        });
    }
    write(vault, name, bytes, error)
}

/// Writes an object again if the backend's `error` says that the file system lacks its sync.
pub(crate) fn overwrite(vault: &Path, name: Name, bytes: &[u8], error: Error) -> Result<(), Error> {
    let first: &dyn std::error::Error = &error;
    let causes = iter::successors(Some(first), |&cause| cause.source());
    let mut of_system = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    if of_system.any(platform::is_unsupported) {
        return write(vault, name, bytes, error);
    }
    Err(error)
}

/// Syncs these subdirectories of a vault, if they exist, and then the vault's own directory.
pub(crate) fn sync_names(vault: &Path, below: &[&str]) -> Result<(), Error> {
    let existing = below
        .iter()
        .map(|it| vault.join(it))
        .filter(|it| it.exists());
    let synced = (existing.chain([vault.to_owned()])).try_for_each(|it| sync_directory(&it));
    synced.map_err(|error| Error::Generic {
        store: "directory",
        source: error.into(),
    })
}

fn write(vault: &Path, name: Name, bytes: &[u8], error: Error) -> Result<(), Error> {
    let path = vault.join(name.to_string());
    // The backend numbers its temporary files from 1. The next opening sweeps this name like those.
    let temporary = vault.join(format!("{name}#0"));
    write_and_rename(&temporary, &path, bytes).map_err(|_| {
        fs::remove_file(&temporary).unwrap_or_default();
        error
    })
}

fn write_and_rename(temporary: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    platform::unstable::replace_file(path, temporary, &mut File::options(), bytes)?;
    // The backend may have created the subdirectory just before it failed.
    path.ancestors().nth(2).map_or(Ok(()), sync_directory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        hash::Digest,
        objects::{CATALOG, CHUNK},
    };

    fn failure(kind: ErrorKind) -> Error {
        Error::Generic {
            store: "test",
            source: Box::new(io::Error::from(kind)),
        }
    }

    #[test]
    fn an_object_is_created_once_without_hard_links() {
        let directory = tempfile::tempdir().unwrap();
        let (vault, name) = (directory.path(), Name::Catalog(7));
        fs::create_dir(vault.join(CATALOG)).unwrap();
        create(vault, name, b"first", failure(ErrorKind::PermissionDenied)).unwrap();
        let again = create(vault, name, b"second", failure(ErrorKind::Unsupported));
        assert!(matches!(again, Err(Error::AlreadyExists { .. })));
        assert_eq!(fs::read(vault.join(name.to_string())).unwrap(), b"first");
        assert_eq!(fs::read_dir(vault.join(CATALOG)).unwrap().count(), 1);
    }

    #[test]
    fn a_failed_write_of_a_chunk_is_not_repeated() {
        let directory = tempfile::tempdir().unwrap();
        let (vault, name) = (directory.path(), Name::Chunk(Digest::of(b"x")));
        fs::create_dir(vault.join(CHUNK)).unwrap();
        assert!(overwrite(vault, name, b"x", failure(ErrorKind::Other)).is_err());
        assert!(list(vault, CHUNK).unwrap().is_empty());
    }

    #[test]
    fn a_missing_subdirectory_needs_no_sync_but_a_missing_vault_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        sync_names(directory.path(), &[CHUNK]).unwrap();
        assert!(sync_names(&directory.path().join("gone"), &[CHUNK]).is_err());
    }

    #[test]
    fn a_full_disk_is_not_taken_for_missing_hard_links() {
        let directory = tempfile::tempdir().unwrap();
        let vault = directory.path();
        fs::create_dir(vault.join(CATALOG)).unwrap();
        let full = failure(ErrorKind::StorageFull);
        let error = create(vault, Name::Catalog(7), b"x", full).unwrap_err();
        assert!(is_out_of_space(&error));
        assert!(list(vault, CATALOG).unwrap().is_empty());
    }
}
