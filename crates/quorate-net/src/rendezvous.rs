//! Peer discovery on one machine, through a directory with one file per peer.
//!
//! ```text
//! $XDG_RUNTIME_DIR/quorate        or <temp>/quorate-<user>, mode 0700
//!   <network id>/
//!     <peer id>                   a peer's record, locked by its process while it runs
//!     founder-<group id>          locked by the peer that may bootstrap the group
//!     reminders-<group id>/       bootstrap guards: the data directories that hold the group
//!     .sweep                      locked while records are added or removed
//!     .start-<number>             locked by a `quorate up` while it starts
//! ```
//!
//! This needs no network, no fixed port and no multicast, which many machines and all containers
//! filter on loopback.
//!
//! A process that dies leaves its record, so the owner also holds a lock on the file,
//! which the operating system releases at exit. **A record that can be locked is stale**, and any
//! reader removes it. A process id would not be enough, because ids are reused and mean nothing
//! across containers that share the directory.
//!
//! A record appears atomically: it is written and locked under a temporary name, then renamed. The
//! lock on `.sweep` serializes renames and removals. Otherwise a reader that has just found a stale
//! record could remove the new record that replaced it.
//!
//! The directory gives addresses, and authentication happens on the link. Anyone who can write to
//! the directory can still make peers dial them, so it must be private to the user.

mod bootstrap_guard;
mod record;
mod registration;
mod watch;

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use quorate_core::{GroupId, NetworkId, PeerId};
use quorate_env::unstable::FileLock;

pub use bootstrap_guard::BootstrapGuard;
pub use record::PeerRecord;
pub use registration::Registration;
pub(crate) use watch::compare;
pub use watch::{DiscoveryEvent, DiscoveryEvents};

use crate::{
    limits::{RENDEZVOUS_CARD, RENDEZVOUS_PEERS},
    platform::{self, same_file},
};

#[allow(deprecated)]
pub use crate::compat::rendezvous::*;

/// The rendezvous directory of one network.
#[derive(Clone, Debug)]
pub struct Rendezvous {
    dir: PathBuf,
}

/// The exclusive right to bootstrap a group on this machine. Dropping it releases the lock.
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct BootstrapLock {
    _file: FileLock,
}

/// A running peer in the rendezvous directory.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Found {
    /// The id that the peer claims.
    pub peer: PeerId,
    /// The peer's record.
    pub card: PeerRecord,
}

/// The rendezvous directory cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RendezvousError {
    /// The directory is accessible to other users.
    #[error(
        "{} is accessible to other users (mode {mode:03o}): run `chmod 700 {}` or use another \
         directory",
        path.display(), path.display()
    )]
    Open {
        /// The directory.
        path: PathBuf,
        /// The directory's permission bits.
        mode: u32,
    },
    /// The path is not a directory owned by this user.
    #[error(
        "{} is not a directory owned by this user: remove it or use another directory",
        path.display()
    )]
    Foreign {
        /// The path.
        path: PathBuf,
    },
    /// A running process on this machine has the same peer id.
    #[error(
        "peer {} already runs on this machine, as process {pid}: stop it, or use a different \
         secret key",
        peer.short()
    )]
    Taken {
        /// The id that is in use.
        peer: PeerId,
        /// The process id in the other peer's record.
        pid: u32,
    },
    /// A peer record exceeds the size limit.
    #[error(
        "the peer record has {len} bytes (limit: {RENDEZVOUS_CARD}): use fewer or shorter notes"
    )]
    CardTooLarge {
        /// The record's size in bytes.
        len: usize,
    },
    /// A file operation failed.
    #[error("cannot {act} {}", path.display())]
    Io {
        /// The operation, as a verb.
        act: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl Rendezvous {
    /// Opens the directory of `network` under `root`, or under the user's default root, and creates
    /// it if it is missing.
    ///
    /// # Errors
    /// The directory belongs to another user, is accessible to other users, or cannot be created.
    pub fn open(root: Option<&Path>, network: NetworkId) -> Result<Self, RendezvousError> {
        let root = root.map_or_else(default_root, Path::to_path_buf);
        let dir = root.join(network.to_string());
        let rendezvous = Self { dir };
        rendezvous.make()?;
        Ok(rendezvous)
    }

    /// Like [`Self::open`], but returns `None` if the directory is missing.
    ///
    /// # Errors
    /// The directory belongs to another user, or is accessible to other users.
    pub fn find(root: Option<&Path>, network: NetworkId) -> Result<Option<Self>, RendezvousError> {
        let root = root.map_or_else(default_root, Path::to_path_buf);
        let dir = root.join(network.to_string());
        for path in [&root, &dir] {
            match fs::symlink_metadata(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                _ => check(path)?,
            }
        }
        Ok(Some(Self { dir }))
    }

    /// Returns the network's directory.
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Publishes a peer's record, replacing any record that a dead process left.
    ///
    /// # Errors
    /// [`RendezvousError::Taken`] if a running process has registered the same peer. Also fails if
    /// the record is too large or cannot be written.
    pub fn register(
        &self,
        peer: PeerId,
        record: &PeerRecord,
    ) -> Result<Registration, RendezvousError> {
        let file = self.put(peer, record, None)?;
        Ok(Registration::new(self.clone(), peer, record.clone(), file))
    }

    /// Returns the running peers, sorted by id, and removes the records of dead ones.
    ///
    /// Skips records that cannot be read, such as those of a newer version.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn scan(&self) -> Result<Vec<Found>, RendezvousError> {
        let listed = fs::read_dir(&self.dir).map_err(failed("list", &self.dir))?;
        let mut found = Vec::new();
        for entry in listed {
            let entry = entry.map_err(failed("list", &self.dir))?;
            let Some(peer) = entry.file_name().to_str().and_then(peer_id) else {
                continue;
            };
            if let Some(record) = self.read(peer) {
                found.push(Found { peer, card: record });
            }
            if found.len() == RENDEZVOUS_PEERS {
                break;
            }
        }
        found.sort_unstable_by_key(|found| found.peer);
        Ok(found)
    }

    /// Takes the bootstrap lock of `group`. Returns `None` if another peer holds it.
    ///
    /// # Errors
    /// The lock file cannot be opened.
    pub fn try_founder_lock(
        &self,
        group: GroupId,
    ) -> Result<Option<BootstrapLock>, RendezvousError> {
        // The file stays after the lock is released. Removing it would let two processes lock two
        // different files of the same name.
        let path = self.dir.join(format!("founder-{group}"));
        let file = open_lock(&path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(BootstrapLock { _file: file })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(source)) => Err(failed("lock", &path)(source)),
        }
    }

    /// Creates the directory if it is missing, and checks that it is private to the user.
    fn make(&self) -> Result<(), RendezvousError> {
        // The root's parents are not checked: they belong to the system or to the caller.
        self.dir.parent().map_or(Ok(()), ensure_private)?;
        ensure_private(&self.dir)
    }

    fn record_path(&self, peer: PeerId) -> PathBuf {
        self.dir.join(peer.to_string())
    }

    /// Returns the temporary name under which a record is written. A process id alone is not
    /// unique: two containers that share the directory can have the same one, and one process would
    /// then wait for the other's lock.
    fn temporary(&self, peer: PeerId, nth: u64) -> PathBuf {
        let pid = std::process::id();
        self.dir.join(format!(".card-{peer}-{pid}-{nth}"))
    }

    /// Writes and locks a record under its peer's name. Fails if a running peer has a record there,
    /// unless that record is `replaced`.
    fn put(
        &self,
        peer: PeerId,
        record: &PeerRecord,
        replaced: Option<&File>,
    ) -> Result<File, RendezvousError> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let text = record.to_string();
        if text.len() > RENDEZVOUS_CARD {
            return Err(RendezvousError::CardTooLarge { len: text.len() });
        }
        let nth = NEXT.fetch_add(1, Ordering::Relaxed);
        let temporary = self.temporary(peer, nth);
        let written = self.write(&temporary, &text, peer, replaced);
        if written.is_err() {
            // The file may not exist, and the first error is the one to report.
            fs::remove_file(&temporary).unwrap_or_default();
        }
        written
    }

    fn write(
        &self,
        temporary: &Path,
        text: &str,
        peer: PeerId,
        replaced: Option<&File>,
    ) -> Result<File, RendezvousError> {
        let path = &self.record_path(peer);
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .open(temporary)
            .map_err(failed("create", temporary))?;
        platform::lock_record(&file).map_err(failed("lock", temporary))?;
        file.write_all(text.as_bytes())
            .map_err(failed("write", temporary))?;
        let _sweep = self.sweep_lock()?;
        if !replaced.is_some_and(|own| same_file(path, own))
            && let Some(record) = living(path)
        {
            let pid = record.pid;
            return Err(RendezvousError::Taken { peer, pid });
        }
        platform::replace_record(temporary, path).map_err(failed("create", path))?;
        Ok(file)
    }

    /// Reads the record of a running peer. Removes the record if it is stale.
    fn read(&self, peer: PeerId) -> Option<PeerRecord> {
        let path = self.record_path(peer);
        // A record may be replaced between the open and the lock. The loop then tries the new one.
        for _ in 0..REPLACED {
            let mut file = File::open(&path).ok()?;
            match platform::probe_record(&path, &file) {
                Err(TryLockError::WouldBlock) => return read_record(&mut file),
                Err(TryLockError::Error(_)) => return None,
                Ok(()) if same_file(&path, &file) => {
                    self.sweep(&path, &file);
                    return None;
                }
                Ok(()) => {}
            }
        }
        None
    }

    /// Removes a stale record, unless a fresh one has taken its name meanwhile. A record that
    /// cannot be removed is left for the next scan.
    fn sweep(&self, path: &Path, stale: &File) {
        let lock = open_lock(&self.dir.join(".sweep"));
        if let Ok(lock) = lock
            && lock.try_lock().is_ok()
            && same_file(path, stale)
        {
            fs::remove_file(path).unwrap_or_default();
        }
    }

    fn sweep_lock(&self) -> Result<FileLock, RendezvousError> {
        let path = self.dir.join(".sweep");
        let file = open_lock(&path)?;
        file.lock().map_err(failed("lock", &path))?;
        Ok(file)
    }
}

/// Reads the record at `path` if its owner is running. A record that cannot be parsed is returned
/// as empty.
#[doc(hidden)]
pub fn living(path: &Path) -> Option<PeerRecord> {
    let mut file = File::open(path).ok()?;
    match platform::probe_record(path, &file) {
        Err(TryLockError::WouldBlock) => Some(read_record(&mut file).unwrap_or_default()),
        _ => None,
    }
}

/// The most attempts to read a record that keeps being replaced.
const REPLACED: usize = 4;

fn read_record(file: &mut File) -> Option<PeerRecord> {
    let mut text = String::new();
    let most = u64::try_from(RENDEZVOUS_CARD).unwrap_or(u64::MAX);
    file.take(most).read_to_string(&mut text).ok()?;
    text.parse().ok()
}

/// Returns the user's default rendezvous root.
#[doc(hidden)]
pub fn default_root() -> PathBuf {
    if let Some(dir) = std::env::var_os("XDG_RUNTIME_DIR").filter(|dir| !dir.is_empty()) {
        return Path::new(&dir).join("quorate");
    }
    let user = ["USER", "LOGNAME", "USERNAME"]
        .iter()
        .find_map(|name| std::env::var(name).ok());
    let user: String = user
        .unwrap_or_default()
        .chars()
        .filter(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
        .collect();
    std::env::temp_dir().join(format!(
        "quorate-{}",
        if user.is_empty() { "user" } else { &user }
    ))
}

/// Creates a directory that is private to the user, or checks that the existing one is.
fn ensure_private(path: &Path) -> Result<(), RendezvousError> {
    match platform::make_private(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(failed("create", path)(error));
        }
        Ok(()) | Err(_) => {}
    }
    check(path)
}

/// Checks that a directory is private to the user.
fn check(path: &Path) -> Result<(), RendezvousError> {
    // Symbolic links are not followed, because another user may have planted one.
    let found = fs::symlink_metadata(path).map_err(failed("inspect", path))?;
    if !found.is_dir() {
        return Err(RendezvousError::Foreign {
            path: path.to_owned(),
        });
    }
    if let Some(mode) = platform::shared_mode(path, &found) {
        return Err(RendezvousError::Open {
            path: path.to_owned(),
            mode,
        });
    }
    // The standard library has no `getuid`, so the owner of a file created here gives the user id.
    // Only the superuser can create a file in another user's private directory.
    let own = open_lock(&path.join(".sweep"))?;
    let own = own.metadata().map_err(failed("inspect", path))?;
    if !platform::same_owner(&own, &found) {
        return Err(RendezvousError::Foreign {
            path: path.to_owned(),
        });
    }
    Ok(())
}

fn open_lock(path: &Path) -> Result<FileLock, RendezvousError> {
    let options = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path);
    options.map(FileLock::from).map_err(failed("open", path))
}

fn failed(act: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RendezvousError {
    move |source| RendezvousError::Io {
        act,
        path: path.to_owned(),
        source,
    }
}

/// Parses a record's file name.
fn peer_id(name: &str) -> Option<PeerId> {
    let mut id = [0; 32];
    if name.len() != 64 || !name.is_ascii() {
        return None;
    }
    for (i, byte) in id.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&name[2 * i..2 * i + 2], 16).ok()?;
    }
    Some(PeerId(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_with_one_process_id_write_their_cards_under_names_of_their_own() {
        let dir = PathBuf::from("shared by containers");
        let rendezvous = Rendezvous { dir };
        let first = |peer| rendezvous.temporary(PeerId([peer; 32]), 0);
        assert_ne!(first(1), first(2));
    }
}
