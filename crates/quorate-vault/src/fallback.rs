//! Fallbacks for two things that `object_store`'s local backend cannot do.
//!
//! * Its listing fails as a whole on one file name that is no valid object path, such as the
//!   `Icon\r` of macOS or a name that is not UTF-8.
//! * It creates an object exclusively with a hard link. FAT, exFAT and many network and FUSE file
//!   systems have no hard links.
//!
//! Both fallbacks block, and run only after the backend has failed.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::Path,
};

use object_store::Error;

use crate::{error::is_out_of_space, local::sync_directory, objects::Name};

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
/// and this function blocks its caller, so it cannot outlive that lock.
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
    // The backend numbers its temporary files from 1. The next opening sweeps this name like those.
    let temporary = vault.join(format!("{name}#0"));
    write_and_rename(&temporary, &path, bytes).map_err(|_| {
        fs::remove_file(&temporary).unwrap_or_default();
        error
    })
}

fn write_and_rename(temporary: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    // The backend may have created the subdirectory just before it failed.
    path.ancestors()
        .skip(1)
        .take(2)
        .try_for_each(sync_directory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::CATALOG;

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
