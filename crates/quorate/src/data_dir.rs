//! Data directories: a peer's identity, write-ahead log and checkpoints on disk.
//!
//! ```text
//! DIR/identity-a, identity-b   two copies of the network name and the secret key
//! DIR/peers                    saved addresses of peers on other machines
//! DIR/discovery                the listen address and discovery options of the last start
//! DIR/access                   the admitted peers and the members' secrets, with access control
//! DIR/applied-a, applied-b     how far each group was applied, for its last known state
//! DIR/outbox-GROUP             the writes that wait for a quorum, if the program has an outbox
//! DIR/lock                     locked by the process that uses the directory
//! DIR/ballast                  space reserved for compaction on a full volume
//! DIR/log/                     two copies of the superblock, and the log segments
//! DIR/checkpoints/             one vault of checkpoints per history
//! DIR/staging/                 snapshot chunks of a catch-up in progress
//! DIR/retired/                 copies of the directory from before its history was replaced
//! DIR/unfinished               present until a new directory has received its state
//! ```
//!
//! A directory belongs to one peer of one network, which opens it under an exclusive lock. Only a
//! missing or empty directory starts a new peer, where the leftovers of a deleted one do not count.
//! A directory is refused, and nothing in it is deleted, if it belongs to another network, has a
//! newer format, holds only unrelated files, or has lost both identity files.
//!
//! A crash can interrupt initialization between any two files, so the second identity file is
//! written last, after the log. A directory with both identity files, or with checkpoints, counts
//! as initialized. If such a directory has no log or no superblock, it has lost data and is not
//! treated as new.
//!
//! Never run a peer on a copy of a directory whose peer runs or will run again: both would claim
//! the same votes. The other members detect the copy by its boot history. The peer that they see
//! second ends its incarnation, and joins as a new member at its next start.
//!
//! The peer's key is stored beside the log under one lock, because a log under another key would
//! vote for another member.

pub(crate) mod access;
mod address_book;
pub(crate) mod applied;
mod files;
mod gaps;
mod held;
mod history_error;
mod identity;
mod inspection;
pub(crate) mod inventory;
mod io;
mod new_history;
mod offline_log;
mod options;
mod own_files;
pub(crate) mod recovery;
mod retired;
mod roster;
mod step_aside;
pub(crate) mod stray;
pub(crate) mod volume;

use std::{
    ffi::OsString,
    fs::{self, File, TryLockError},
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_core::{Cursor, GroupId, PeerId};
use quorate_env::unstable::FileLock;
use quorate_store::{LogGap, Opened, StoreOptions, recover_with_checkpoints, superblock};
use tokio::{runtime::Handle, time::Instant};

use crate::{
    limits::IDENTITY_TIME,
    platform::{self, LockError, unstable::unblock},
};
use identity::Identity;
use inventory::RESCUED;
use volume::Volume;

pub(crate) use address_book::AddressBook;
pub(crate) use files::RealFiles;
pub use held::{Held, hold, is_held, vaults};
pub use history_error::HistoryError;
pub use new_history::{Bootstrapped, NewHistory, is_unfinished};
pub(crate) use options::DiscoveryOptions;
pub use quorate_state::{Fork, new_history::ReplayError};
pub use quorate_store::RecoveryError;
pub use recovery::{Recovery, Survivor};
pub(crate) use roster::Roster;
pub use step_aside::{SteppedAside, step_aside};

pub use quorate_store::{Inspection as LogInspection, Position as LogPosition};

pub use inspection::{Damage, GroupFound, Inspection, SegmentFound, Torn, inspect};

/// The log's directory within a data directory.
pub(crate) const LOG: &str = "log";

/// The directory of checkpoints within a data directory.
pub(crate) const CHECKPOINTS: &str = "checkpoints";

/// The directory of staged snapshot chunks within a data directory.
pub(crate) const STAGING: &str = "staging";

/// The file that marks a directory that [`NewHistory`] has not finished.
pub(crate) const UNFINISHED: &str = "unfinished";

/// The file that is locked.
const LOCK: &str = "lock";

/// The interval between two attempts to lock a directory that another process holds.
const LOCK_LOOK: Duration = Duration::from_millis(20);

/// A data directory cannot be used. Nothing in it was changed or deleted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// Another process, or another peer in this process, has locked the directory.
    #[error("{} is in use{}", path.display(), by(*holder))]
    Locked {
        /// The directory.
        path: PathBuf,
        /// The process id in the lock file, if it could be read.
        holder: Option<u32>,
    },
    /// The directory belongs to a different network.
    #[error("{} belongs to network {found:?}, not to {wanted:?}", path.display())]
    OtherNetwork {
        /// The directory.
        path: PathBuf,
        /// The directory's network.
        found: String,
        /// The requested network.
        wanted: String,
    },
    /// The directory belongs to a peer with a different key than the configured one.
    #[error("{} belongs to peer {}, not to {}", path.display(), found.short(), wanted.short())]
    OtherPeer {
        /// The directory.
        path: PathBuf,
        /// The directory's peer.
        found: PeerId,
        /// The peer of the configured key.
        wanted: PeerId,
    },
    /// The path is not a data directory. A new peer needs a missing or empty directory.
    #[error("{} is not a Quorate data directory{}", path.display(), foreign_file(path))]
    Foreign {
        /// The directory.
        path: PathBuf,
    },
    /// A newer release wrote the file.
    #[error(
        "{} has format {found}, but this release reads formats up to {known}: use the release \
         that wrote it",
        path.display())]
    Format {
        /// The file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest format version that this release reads.
        known: u32,
    },
    /// The identity or the log is damaged or missing.
    #[error("{} is damaged: {what}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The kind of damage.
        what: &'static str,
    },
    /// A file operation failed.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operation, as a verb.
        doing: &'static str,
        /// The operating system's error.
        #[source]
        source: std::io::Error,
    },
    /// Log recovery failed.
    #[error("the log in {} cannot be used", path.display())]
    Log {
        /// The log's directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: RecoveryError,
    },
    /// A restore, or another use of [`NewHistory::create`], was interrupted and must be repeated.
    #[error("{} is incomplete: a restore into it has not finished", path.display())]
    Unfinished {
        /// The directory.
        path: PathBuf,
    },
    /// The caller is root and the directory is another user's, who could not read the new files.
    #[error("{} belongs to the user with id {owner}, not to root", path.display())]
    #[non_exhaustive]
    OtherOwner {
        /// The directory.
        path: PathBuf,
        /// The user id of its identity file.
        owner: u32,
    },
}

fn by(holder: Option<u32>) -> String {
    holder.map_or_else(String::new, |pid| format!(" by process {pid}"))
}

/// Names a file that keeps `path` from becoming a data directory. The released error has no field
/// for that name.
fn foreign_file(path: &Path) -> String {
    let names = fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name());
    // Other commands also call a directory foreign that holds only a peer's leftovers.
    let is_unrelated = |name: &OsString| {
        !stray::is_stray(name) && !own_files::is_own(path, &name.to_string_lossy())
    };
    let first = names.min_by_key(|name| (!is_unrelated(name), name.clone()));
    first.map_or_else(String::new, |name| {
        let name = name.to_string_lossy();
        format!(": it holds {name:?}, so a new peer needs a subdirectory of its own")
    })
}

impl DataDirError {
    pub(crate) fn io(path: &Path, doing: &'static str, source: std::io::Error) -> Self {
        let path = path.to_owned();
        Self::Io {
            path,
            doing,
            source,
        }
    }
}

/// A data directory that this process has locked.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    identity: Identity,
    /// Whether a peer has finished initializing the directory.
    initialized: bool,
    lock: DirLock,
}

/// A log that has been recovered, with everything that is needed to run it.
#[derive(Debug)]
pub(crate) struct RecoveredLog {
    pub(crate) opened: Opened,
    pub(crate) files: RealFiles,
    pub(crate) volume: Volume,
    pub(crate) lock: DirLock,
    /// The groups whose damaged log now starts after a checkpoint, with its cursor.
    pub(crate) repaired: Vec<(GroupId, Cursor)>,
}

/// The exclusive lock on a data directory. Dropping it unlocks the directory.
#[derive(Debug)]
pub(crate) struct DirLock {
    // Fields drop in this order. The lock file is last, because a caller that sees it free expects
    // to get both locks.
    _log: Option<FileLock>,
    _file: FileLock,
}

impl DataDir {
    /// Opens the data directory of a peer of `network`, or creates one with `secret`.
    ///
    /// Waits briefly for another process to release the lock.
    pub(crate) async fn open(
        path: &Path,
        network: &str,
        secret: impl FnOnce() -> [u8; 32],
    ) -> Result<Self, DataDirError> {
        let owned = path.to_owned();
        if unblock(move || is_unfinished(&owned)).await {
            let path = path.to_owned();
            return Err(DataDirError::Unfinished { path });
        }
        let secret = secret();
        let mut directory = wait_for_lock(|| {
            let (path, network) = (path.to_owned(), network.to_owned());
            unblock(move || Self::try_open(&path, &network, secret))
        })
        .await?;
        // The peer finds its files by name. The directories and links through which the given path
        // leads may be removed while the data stays. Some file systems cannot resolve a path.
        let given = path.to_owned();
        if let Ok(resolved) = unblock(move || platform::resolve(&given)).await {
            directory.path = resolved;
        }
        Ok(directory)
    }

    /// Locks the directory of a stopped peer, whatever its network. Creates nothing.
    fn open_existing(path: &Path) -> Result<Self, DataDirError> {
        fs::read_dir(path).map_err(|error| DataDirError::io(path, "read", error))?;
        let Some((identity, bad)) = Identity::read(path)? else {
            refuse_nameless(path)?;
            let path = path.to_owned();
            return Err(DataDirError::Foreign { path });
        };
        let lock = try_lock(path, held::BY_HAND)?;
        // A running peer whose lock file was deleted still holds this lock.
        drop(lock_log(path)?);
        Ok(Self {
            path: path.to_owned(),
            identity,
            initialized: is_initialized(path, bad),
            lock,
        })
    }

    /// Makes one attempt to open a directory, even one that [`NewHistory`] has not finished.
    /// Blocks.
    fn try_open(path: &Path, network: &str, secret: [u8; 32]) -> Result<Self, DataDirError> {
        refuse_foreign(path)?;
        io::make_directory(path).map_err(|error| DataDirError::io(path, "create", error))?;
        let lock = try_lock(path, "")?;
        let mut initialized = false;
        let identity = match Identity::read(path)? {
            Some((identity, bad)) => {
                if !identity.is_of(network) {
                    return Err(DataDirError::OtherNetwork {
                        path: path.to_owned(),
                        found: identity.network().to_owned(),
                        wanted: network.to_owned(),
                    });
                }
                initialized = is_initialized(path, bad);
                let log = path.join(LOG);
                if !has_no_log(path)? {
                    // During initialization, the second copy is written only after the log exists.
                    if let Some(copy) = bad.filter(|_| initialized) {
                        repair_identity(path, &identity, copy);
                    }
                } else if initialized {
                    return Err(DataDirError::Damaged {
                        path: log,
                        what: "the log is missing",
                    });
                } else {
                    io::make_directory(&log)
                        .map_err(|error| DataDirError::io(&log, "create", error))?;
                }
                identity
            }
            None => begin(path, Identity::new(network, secret))?,
        };
        let path = path.to_owned();
        Ok(Self {
            path,
            identity,
            initialized,
            lock,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the secret key of the directory's peer.
    pub(crate) fn secret(&self) -> [u8; 32] {
        self.identity.secret()
    }

    /// Fails unless the directory belongs to `wanted`.
    pub(crate) fn check_peer(&self, wanted: PeerId) -> Result<(), DataDirError> {
        let found = self.identity.peer();
        if found == wanted {
            return Ok(());
        }
        let path = self.path.clone();
        Err(DataDirError::OtherPeer {
            path,
            found,
            wanted,
        })
    }

    /// Recovers the log and repairs it where possible. Blocks for as long as that takes, so it must
    /// run on a blocking thread of `runtime`.
    pub(crate) fn recover(
        mut self,
        mut options: StoreOptions,
        runtime: &Handle,
    ) -> Result<RecoveredLog, DataDirError> {
        self.lock._log = lock_log(&self.path)?;
        let path = self.path.join(LOG);
        let files = RealFiles::new(path.clone());
        let mut files = files.map_err(|error| DataDirError::io(&path, "open", error))?;
        options.lived_in = self.initialized;
        let mut volume = Volume::open(&self.path);
        if let Some(free) = volume.check() {
            options.segment_bytes = quorate_store::limits::segment_bytes(free);
        }
        let mut repaired = Vec::new();
        let mut find = |gap: &LogGap<'_>| {
            let checkpoint = runtime.block_on(gaps::find_checkpoint(&self.path, gap))?;
            repaired.push((gap.group, checkpoint.cursor));
            Some(checkpoint)
        };
        let opened = recover_with_checkpoints(options, |request| files.execute(request), &mut find);
        let opened = opened.map_err(|source| unusable(path, source, &mut files))?;
        if opened.report.fresh {
            self.identity.write(&self.path, 1)?;
        } else if !self.initialized {
            repair_identity(&self.path, &self.identity, 1);
        }
        Ok(RecoveredLog {
            opened,
            files,
            volume,
            lock: self.lock,
            repaired,
        })
    }
}

/// Converts a recovery failure to an error. If a file operation failed, the error names the file
/// and carries the OS error.
fn unusable(path: PathBuf, source: RecoveryError, files: &mut RealFiles) -> DataDirError {
    let failure = match source {
        RecoveryError::File(kind) => files.take_failure(kind),
        _ => None,
    };
    match failure {
        Some((file, error)) => DataDirError::io(&file, "use", error),
        None => DataDirError::Log { path, source },
    }
}

/// Returns true if a process has locked the data directory, and false if none has or the directory
/// is missing. The answer can be out of date by the time it is returned.
pub fn is_in_use(path: &Path) -> bool {
    platform::is_locked(&path.join(LOCK))
}

/// Returns true if the directory still holds the identity and the log of `peer`. A file that cannot
/// be read is assumed to be intact.
pub(crate) fn is_home_of(path: &Path, peer: PeerId) -> bool {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => {}
        Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return true;
        }
        _ => return false,
    }
    let is_owner = match Identity::read(path) {
        Ok(found) => found.is_some_and(|(identity, _)| identity.peer() == peer),
        Err(_) => true,
    };
    is_owner && !matches!(has_no_log(path), Ok(true))
}

/// Returns true if a data directory has neither log segments nor a superblock.
fn has_no_log(path: &Path) -> Result<bool, DataDirError> {
    let log = path.join(LOG);
    let failed = |error| DataDirError::io(&log, "read", error);
    let entries = match fs::read_dir(&log) {
        Ok(entries) => entries,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(true);
        }
        Err(error) => return Err(failed(error)),
    };
    for entry in entries {
        let name = entry.map_err(failed)?.file_name();
        // Other entries do not count: the root of a file system is never empty.
        let name = name.to_str().unwrap_or_default();
        if name.starts_with("log-") || name.starts_with("superblock-") {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Rewrites a damaged copy of the identity. A failure is only logged, because the other copy is
/// intact and the next start tries again.
fn repair_identity(path: &Path, identity: &Identity, copy: usize) {
    let file = path.join(identity::NAMES[copy]);
    let written = identity.write(path, copy).err();
    tracing::warn!(
        target: "quorate::disk",
        file = %file.display(),
        error = written.as_ref().map(tracing::field::display),
        "rewriting a damaged copy of the identity file"
    );
}

/// Refuses a directory that holds unrelated files, before anything is written to it.
fn refuse_foreign(path: &Path) -> Result<(), DataDirError> {
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(DataDirError::io(path, "read", error)),
    };
    let (mut known, mut foreign) = (false, false);
    for entry in entries {
        let entry = entry.map_err(|error| DataDirError::io(path, "read", error))?;
        let name = entry.file_name();
        if stray::is_stray(&name) {
            continue;
        }
        let name = name.to_str().unwrap_or_default();
        let drafted = name.strip_suffix(io::DRAFT).unwrap_or(name);
        known |= identity::NAMES.contains(&drafted) || name.starts_with(RESCUED);
        foreign |= !own_files::is_own(path, name);
    }
    // Users may add their own files to a directory that has an identity, a log or a saved state.
    let begun = || path.join(LOG).join(superblock::NAMES[0]).exists();
    if foreign && !known && !begun() {
        let path = path.to_owned();
        return Err(DataDirError::Foreign { path });
    }
    Ok(())
}

/// Writes a new peer's identity, unless the directory shows that it once had one.
fn begin(path: &Path, identity: Identity) -> Result<Identity, DataDirError> {
    let log = path.join(LOG);
    io::make_directory(&log).map_err(|error| DataDirError::io(&log, "create", error))?;
    refuse_nameless(path)?;
    identity.write(path, 0)?;
    Ok(identity)
}

/// Refuses a directory that has a log or checkpoints. Called when the identity is missing.
fn refuse_nameless(path: &Path) -> Result<(), DataDirError> {
    let what = if !has_no_log(path)? {
        "the identity file is missing, but the directory has a log"
    } else if has_checkpoints(path) {
        "the identity file is missing, but the directory has checkpoints"
    } else {
        return Ok(());
    };
    let path = path.join(identity::NAMES[0]);
    Err(DataDirError::Damaged { path, what })
}

/// Returns true if initialization has finished, given that copy `bad` of the identity is damaged or
/// missing. An interrupted initialization leaves only the first copy, and no checkpoints.
fn is_initialized(path: &Path, bad: Option<usize>) -> bool {
    bad != Some(1) || has_checkpoints(path)
}

/// Returns true if a data directory has a checkpoint vault.
fn has_checkpoints(path: &Path) -> bool {
    vaults(path).is_ok_and(|kept| !kept.is_empty())
}

/// Repeats `open` briefly while another process holds the lock.
async fn wait_for_lock<F>(open: impl Fn() -> F) -> Result<DataDir, DataDirError>
where
    F: Future<Output = Result<DataDir, DataDirError>>,
{
    let until = Instant::now() + IDENTITY_TIME;
    loop {
        match open().await {
            Err(DataDirError::Locked { .. }) if Instant::now() < until => {
                tokio::time::sleep(LOCK_LOOK).await;
            }
            locked => return locked,
        }
    }
}

/// Also locks the log's directory, where the OS supports that. Users delete `lock` files that look
/// stale, and two peers would corrupt a shared log. Windows refuses to delete a locked file.
fn lock_log(path: &Path) -> Result<Option<FileLock>, DataDirError> {
    let Ok(log) = File::open(path.join(LOG)) else {
        return Ok(None);
    };
    match log.try_lock() {
        Ok(()) => Ok(Some(log.into())),
        Err(TryLockError::WouldBlock) => Err(DataDirError::Locked {
            path: path.to_owned(),
            holder: None,
        }),
        Err(TryLockError::Error(_)) => Ok(None),
    }
}

/// Locks a directory, and writes this process's id to the lock file, followed by `how`.
fn try_lock(path: &Path, how: &str) -> Result<DirLock, DataDirError> {
    let name = path.join(LOCK);
    match platform::lock(&name, how) {
        Ok(file) => Ok(DirLock {
            _log: None,
            _file: file.into(),
        }),
        Err(LockError::Held(holder)) => Err(DataDirError::Locked {
            path: path.to_owned(),
            holder,
        }),
        Err(LockError::Io(doing, error)) => Err(DataDirError::io(&name, doing, error)),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    /// The two threads race, so only some rounds would show a wrong order.
    #[test]
    fn the_log_is_free_as_soon_as_the_lock_file_is() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::create_dir(path.join(LOG)).unwrap();
        for _ in 0..1000 {
            let mut lock = try_lock(path, "").unwrap();
            lock._log = lock_log(path).unwrap();
            let waiter = FileLock::from(File::open(path.join(LOCK)).unwrap());
            std::thread::scope(|scope| {
                scope.spawn(|| drop(lock));
                waiter.lock_shared().unwrap();
                assert!(lock_log(path).unwrap().is_some());
            });
        }
    }
}
