//! A vault in a local directory: its creation, its lock, and the cleanup of temporary files.
//!
//! An object is written to a temporary file `name#1`, synced, and then linked or renamed. A killed
//! process leaves that file behind. `object_store` hides such files and refuses to delete them, so
//! this module removes them under the lock, but only if the name before the `#` is a vault
//! object's.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, Weak},
};

use object_store::local::LocalFileSystem;
use quorate_env::unstable::{self as env, FileLock, Locked as _};

use crate::{
    error::{Unusable, VaultError},
    objects::{CATALOG, CHUNK, MANIFEST, Name, Objects},
    platform::{self, LockError, sync_directory, unstable::unblock},
    vault::Vault,
};

/// The file that is locked.
pub(crate) const LOCK: &str = "lock";

/// Fails if this user may not read `dir`. The error names the directory that denies access, which
/// may be an ancestor.
pub(crate) fn enter(dir: &Path) -> Result<(), VaultError> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            let mut above = dir.ancestors();
            let closed = above.find(|path| path.symlink_metadata().is_ok());
            Err(failed(closed.unwrap_or(dir), "read")(error))
        }
        _ => Ok(()),
    }
}

/// Returns a handle to the vault in an existing directory.
pub(crate) fn vault(dir: &Path) -> Result<Vault, VaultError> {
    enter(dir)?;
    let place = dir.display().to_string();
    let store = LocalFileSystem::new_with_prefix(dir).map_err(|source| Unusable::Unread {
        object: place.clone(),
        source,
    })?;
    let objects = Objects::new(Arc::new(store.with_fsync(!env::is_simulated())), &place);
    Ok(Vault {
        objects: objects.in_directory(dir),
    })
}

/// The directory of a local vault.
#[derive(Debug)]
pub(crate) struct LocalDir {
    path: PathBuf,
    /// The writer's lock. Handles for reading must not keep it.
    lock: Mutex<Weak<DirLock>>,
}

impl LocalDir {
    pub(crate) fn new(path: &Path) -> Self {
        Self {
            path: std::path::absolute(path).unwrap_or_else(|_| path.to_owned()),
            lock: Mutex::default(),
        }
    }

    pub(crate) fn set_lock(&self, lock: &Arc<DirLock>) {
        *self.lock.locked() = Arc::downgrade(lock);
    }

    /// Runs `work` on a blocking thread. The directory stays locked until the work has ended, even
    /// if the writer is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> T + Send + 'static,
    ) -> T {
        let path = self.path.clone();
        let lock = self.lock.locked().upgrade();
        unblock(move || {
            let _lock = lock;
            work(&path)
        })
        .await
    }
}

fn failed(path: &Path, doing: &'static str) -> impl FnOnce(io::Error) -> VaultError {
    let path = path.to_owned();
    move |source| VaultError::Io {
        path,
        doing,
        source,
    }
}

/// Creates a directory and its missing parents, accessible only to their owner, and syncs each new
/// name.
///
/// # Errors
/// [`VaultError::Io`] names the directory that could not be created or synced.
pub fn make_directory(dir: &Path) -> Result<(), VaultError> {
    let missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let made: Vec<&Path> = dir.ancestors().take_while(missing).collect();
    let builder = platform::private_directory();
    for path in made.into_iter().rev() {
        match builder.create(path) {
            // Another process has created it meanwhile.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => created.map_err(failed(path, "create"))?,
        }
        let above = path.parent().filter(|above| !above.as_os_str().is_empty());
        let above = above.unwrap_or(Path::new("."));
        sync_directory(above).map_err(failed(above, "sync"))?;
    }
    Ok(())
}

/// The exclusive write lock on a directory, released on drop.
#[derive(Debug)]
pub(crate) struct DirLock {
    file: FileLock,
}

impl DirLock {
    /// Frees the block that holds the process id, which only error messages use.
    pub(crate) fn clear(&self) {
        self.file.set_len(0).unwrap_or_default();
    }
}

/// Locks a directory for writing. Fails with [`VaultError::Locked`] if it has another writer.
pub(crate) fn lock(dir: &Path) -> Result<DirLock, VaultError> {
    let name = dir.join(LOCK);
    match platform::lock(&name, "") {
        Ok(file) => Ok(DirLock { file: file.into() }),
        Err(LockError::Held(holder)) => Err(VaultError::Locked {
            path: dir.to_owned(),
            holder,
        }),
        Err(LockError::Io(doing, error)) => Err(failed(&name, doing)(error)),
    }
}

/// The counts of a cleanup of temporary files.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Staged {
    pub(crate) removed: u64,
    pub(crate) failed: u64,
}

/// Removes the temporary files of interrupted writes. The directory must be locked.
pub(crate) fn sweep_staged(dir: &Path) -> Result<Staged, VaultError> {
    let mut staged = Staged::default();
    for below in [CATALOG, MANIFEST, CHUNK] {
        let path = dir.join(below);
        let entries = match fs::read_dir(&path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(failed(&path, "read")(error)),
        };
        for entry in entries {
            let entry = entry.map_err(failed(&path, "read"))?;
            let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
            if !is_file || !is_staged(below, &entry.file_name().to_string_lossy()) {
                continue;
            }
            match fs::remove_file(entry.path()) {
                Ok(()) => staged.removed += 1,
                Err(error) => {
                    staged.failed += 1;
                    let file = entry.path();
                    tracing::warn!(
                        target: "quorate::vault",
                        file = %file.display(), %error,
                            "cannot remove a temporary file of an interrupted write"
                    );
                }
            }
        }
    }
    Ok(staged)
}

/// Returns true if `file` is the temporary file of a vault object.
fn is_staged(directory: &str, file: &str) -> bool {
    file.split_once('#').is_some_and(|(name, number)| {
        let digits = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
        digits && Name::parse(directory, name).is_some()
    })
}
