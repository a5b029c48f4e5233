//! Locking a data directory for maintenance, and locating its checkpoints.
//!
//! A tool that changes checkpoints must keep peers out of the whole directory. The vault's lock is
//! not enough: a peer that finds its vault locked would start without its state, and a compacted
//! log cannot rebuild the state.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use quorate_core::GenesisId;

use super::{
    CHECKPOINTS, DataDirError, DirLock, HistoryError, LOCK, identity::Identity, is_in_use,
    offline_log::check_owner, try_lock,
};
use crate::base::position::parse_genesis;

/// The text that follows the process id in the lock file of a held directory.
pub(super) const BY_HAND: &str = " by hand";

/// A maintenance lock on a data directory. No peer can open the directory until it is dropped.
#[derive(Debug)]
pub struct Held {
    _lock: DirLock,
}

/// Locks a data directory for maintenance. Does not wait for a running peer.
///
/// A peer of this process that was dropped instead of [closed](crate::Network::close) may still be
/// writing a checkpoint. Its vault stays locked for the moment that it takes to cancel the write.
///
/// # Errors
/// [`DataDirError::Locked`] if the directory is in use, [`DataDirError::OtherOwner`] for root in
/// another user's directory, or another [`DataDirError`] if it is not a readable data directory.
pub fn hold(path: &Path) -> Result<Held, DataDirError> {
    check(path)?;
    if let Err(HistoryError::OtherOwner { path, owner }) = check_owner(path) {
        return Err(DataDirError::OtherOwner { path, owner });
    }
    let lock = try_lock(path, BY_HAND)?;
    Ok(Held { _lock: lock })
}

/// Returns true if the data directory is locked by [`hold`] rather than by a peer.
pub fn is_held(path: &Path) -> bool {
    let text = fs::read_to_string(path.join(LOCK)).unwrap_or_default();
    is_in_use(path) && text.ends_with(&format!("{BY_HAND}\n"))
}

/// Returns each history that has a vault in the data directory, with the vault's path. Takes no
/// lock and writes nothing.
///
/// # Errors
/// Any [`DataDirError`] except `Locked`.
pub fn vaults(path: &Path) -> Result<Vec<(GenesisId, PathBuf)>, DataDirError> {
    let place = path.join(CHECKPOINTS);
    let failed = |error| DataDirError::io(&place, "read", error);
    let entries = match fs::read_dir(&place) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            check(path)?;
            return Ok(Vec::new());
        }
        Err(error) => return Err(failed(error)),
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed)?;
        // Skip entries whose name is not a genesis id.
        if let Some(genesis) = entry.file_name().to_str().and_then(parse_genesis) {
            found.push((genesis, entry.path()));
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Fails unless `path` is a data directory.
fn check(path: &Path) -> Result<(), DataDirError> {
    fs::read_dir(path).map_err(|error| DataDirError::io(path, "read", error))?;
    match Identity::read(path)? {
        Some(_) => Ok(()),
        None => Err(DataDirError::Foreign {
            path: path.to_owned(),
        }),
    }
}
