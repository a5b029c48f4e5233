//! The subdirectory in which a restore works, and the commit that makes its result visible.
//!
//! ```text
//! DIR/unfinished/lock         held by the running restore; on Windows, DIR/.restore-lock
//!                downloads/   verified objects, which the next attempt reuses
//!                new/         the data directory while it is written
//!                moving/      one empty file for each entry that moves from new/ to DIR
//! ```
//!
//! A peer refuses a directory that has `unfinished`, so removing it is the commit. An
//! attempt starts by deleting the entries that an earlier attempt moved, and no other file.
//!
//! Root gives the result to the owner of DIR, so that a peer of that user can open it.
//!
//! Rejected alternative: renaming a sibling directory to DIR. DIR is often a mount point.

use std::{
    ffi::OsString,
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use quorate_env::unstable::FileLock;

use crate::{
    backup::error::RestoreError,
    data_dir::{UNFINISHED, stray::is_stray},
    platform::{keep_owner, lock_staging, private, private_directory, sync_all, sync_directory},
};

/// The name of the staging directory once the restore is committed, until it is deleted.
const FINISHED: &str = ".restore-finished";

/// The locked staging directory of one restore.
#[derive(Debug)]
pub(super) struct Staging {
    dir: PathBuf,
    path: PathBuf,
    /// Whether this attempt created `dir`.
    is_new: bool,
    lock: FileLock,
}

/// Checks that `dir` has nothing but the files of an interrupted restore.
pub(super) fn check(dir: &Path) -> Result<(), RestoreError> {
    let not_empty = || RestoreError::NotEmpty { path: dir.into() };
    if dir.is_file() {
        return Err(not_empty());
    }
    let moved = names(&dir.join(UNFINISHED).join("moving")).map_err(at(dir))?;
    let is_ours = |name: &OsString| name == UNFINISHED || moved.contains(name) || is_stray(name);
    let found = names(dir).map_err(at(dir))?;
    found
        .iter()
        .all(is_ours)
        .then_some(())
        .ok_or_else(not_empty)
}

impl Staging {
    pub(super) fn open(dir: &Path) -> Result<Self, RestoreError> {
        check(dir)?;
        let (is_new, path) = (!dir.exists(), dir.join(UNFINISHED));
        create_private(&path.join("downloads")).map_err(at(&path))?;
        let lock = match lock_staging(&path) {
            Ok(lock) => lock.into(),
            Err(TryLockError::WouldBlock) => return Err(RestoreError::Locked { path: dir.into() }),
            Err(TryLockError::Error(error)) => return Err(at(&path)(error)),
        };
        let staging = Self {
            dir: dir.into(),
            path,
            is_new,
            lock,
        };
        // Another restore may have committed between the first check and the lock.
        if let Err(error) = check(dir) {
            remove(&staging.path).map_err(at(dir))?;
            return Err(error);
        }
        // A root that may not change owners must learn so before the downloads.
        if let Err(error) = keep_owner(dir, &staging.path.join("lock")) {
            staging.discard()?;
            return Err(at(dir)(error));
        }
        staging.undo().map_err(at(dir))?;
        Ok(staging)
    }

    pub(super) fn downloads(&self) -> PathBuf {
        self.path.join("downloads")
    }

    /// Returns the path at which the data directory is written.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.path.join("new")
    }

    /// Adds `files` to the data directory, and moves its contents into place.
    pub(super) fn commit(self, files: &[(String, Vec<u8>)]) -> Result<(), RestoreError> {
        for (name, contents) in files {
            let path = self.data_dir().join(name);
            write_private(&path, contents).map_err(at(&path))?;
        }
        keep_owner(&self.dir, &self.data_dir()).map_err(at(&self.dir))?;
        self.move_into_place().map_err(at(&self.dir))?;
        // One rename commits. Deleting file by file could lose the list of moved entries first.
        let finished = self.dir.join(FINISHED);
        remove(&finished)
            .and_then(|()| fs::rename(&self.path, &finished))
            .and_then(|()| sync_directory(&self.dir))
            .and_then(|()| remove(&finished))
            .map_err(at(&self.dir))
    }

    /// Deletes everything that the restore has created.
    pub(super) fn discard(self) -> Result<(), RestoreError> {
        remove(&self.path).map_err(at(&self.path))?;
        // The lock file may be in `dir` until it is closed.
        drop(self.lock);
        if self.is_new {
            fs::remove_dir(&self.dir).map_err(at(&self.dir))?;
        }
        Ok(())
    }

    fn move_into_place(&self) -> io::Result<()> {
        let (new, moving) = (self.data_dir(), self.path.join("moving"));
        let names = names(&new)?;
        create_private(&moving)?;
        for name in &names {
            File::create(moving.join(name))?;
        }
        // An absolute path has a parent, whose entry for the directory must be durable too.
        let absolute = std::path::absolute(&self.dir)?;
        let parent = absolute.parent().filter(|_| self.is_new);
        let durable = [&moving, &self.path, &self.dir].map(PathBuf::as_path);
        durable
            .into_iter()
            .chain(parent)
            .try_for_each(sync_directory)?;
        for name in &names {
            fs::rename(new.join(name), self.dir.join(name))?;
        }
        sync_directory(&self.dir)
    }

    /// Deletes what an earlier attempt has written, except for its downloads.
    fn undo(&self) -> io::Result<()> {
        let moving = self.path.join("moving");
        for name in names(&moving)? {
            remove(&self.dir.join(name))?;
        }
        sync_directory(&self.dir)?;
        remove(&moving)?;
        remove(&self.data_dir())
    }
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> RestoreError + use<> {
    let path = path.to_owned();
    move |source| RestoreError::Io { path, source }
}

/// Lists a directory. A missing directory is empty.
fn names(dir: &Path) -> io::Result<Vec<OsString>> {
    match fs::read_dir(dir) {
        Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect(),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn create_private(dir: &Path) -> io::Result<()> {
    private_directory().recursive(true).create(dir)
}

fn write_private(path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = private(&mut options)
        .write(true)
        .create_new(true)
        .open(path)?;
    file.write_all(contents)?;
    sync_all(&file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn staged(dir: &Path) -> Staging {
        let staging = Staging::open(dir).unwrap();
        fs::create_dir_all(staging.data_dir().join("log")).unwrap();
        fs::write(staging.data_dir().join("identity"), "x").unwrap();
        staging
    }

    #[test]
    fn a_crash_after_the_move_is_undone_and_keeps_downloads_and_foreign_files() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("new");
        let first = staged(&dir);
        let download = first.downloads().join("part");
        fs::write(&download, "x").unwrap();
        first.move_into_place().unwrap();
        let second = Staging::open(&dir);
        assert!(matches!(second, Err(RestoreError::Locked { .. })));
        drop(first);

        fs::write(dir.join("notes"), "mine").unwrap();
        let refused = Staging::open(&dir);
        assert!(matches!(refused, Err(RestoreError::NotEmpty { .. })));
        fs::rename(dir.join("notes"), dir.join(".notes")).unwrap();

        let second = staged(&dir);
        assert!(download.exists() && !dir.join("log").exists());
        second.commit(&[("key".into(), vec![1])]).unwrap();
        let mut found = names(&dir).unwrap();
        found.sort();
        assert_eq!(found, [".notes", "identity", "key", "log"]);
        assert!(matches!(check(&dir), Err(RestoreError::NotEmpty { .. })));
    }
}
