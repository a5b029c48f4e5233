//! A data directory in the hands of people, and where its checkpoints lie.
//!
//! Who changes checkpoints must keep peers away for as long as that takes. The lock of a vault is
//! not enough: a peer that starts meanwhile and finds its vault locked would begin without its
//! state, and the log does not go back to the beginning any more.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use quorate_core::GenesisId;

use super::{CHECKPOINTS, DataDirError, DirLock, LOCK, identity::Identity, is_in_use, try_lock};
use crate::base::position::parse_genesis;

/// What the lock of a held directory says behind the number of the process.
const BY_HAND: &str = " by hand";

/// A data directory that no peer uses as long as this lives.
#[derive(Debug)]
pub struct Held {
    _lock: DirLock,
}

/// Holds a data directory, so that no peer uses it meanwhile. A peer that does is not waited for.
///
/// A peer of this process that was dropped, not [closed](crate::Network::close), may be writing a
/// checkpoint still: its vault is locked until that is abandoned, within moments.
///
/// # Errors
/// [`DataDirError`]: `Locked` if a peer uses it.
pub fn hold(path: &Path) -> Result<Held, DataDirError> {
    check(path)?;
    let lock = try_lock(path, BY_HAND)?;
    Ok(Held { _lock: lock })
}

/// Tells whether a data directory is [held](hold): its peer is meant to come back to it.
pub fn is_held(path: &Path) -> bool {
    let text = fs::read_to_string(path.join(LOCK)).unwrap_or_default();
    is_in_use(path) && text.ends_with(&format!("{BY_HAND}\n"))
}

/// Returns the histories of which a data directory has checkpoints, each with the directory of its
/// vault. Locks nothing and writes nothing.
///
/// # Errors
/// [`DataDirError`], all but `Locked`.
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
        // What is not called as a history is somebody else's.
        if let Some(genesis) = entry.file_name().to_str().and_then(parse_genesis) {
            found.push((genesis, entry.path()));
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Refuses what is no data directory.
fn check(path: &Path) -> Result<(), DataDirError> {
    fs::read_dir(path).map_err(|error| DataDirError::io(path, "read", error))?;
    match Identity::read(path)? {
        Some(_) => Ok(()),
        None => Err(DataDirError::Foreign {
            path: path.to_owned(),
        }),
    }
}
