//! Synchronous writes to the log of a stopped peer.

use std::{io, path::Path};

use quorate_core::Incarnation;
use quorate_env::unstable as env;
use quorate_store::{Store, StoreEffects, StoreOptions};

use super::{DataDirError, HistoryError, LOG, RecoveredLog};
use crate::platform::other_owner;

/// Returns 32 random bytes.
pub(super) fn entropy() -> [u8; 32] {
    env::secret()
}

pub(super) fn random() -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = entropy();
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

pub(super) fn store_options() -> StoreOptions {
    StoreOptions::new(Incarnation(random()), random(), random())
}

/// Refuses to let root create files that the directory's own user could not open.
pub(super) fn check_owner(path: &Path) -> Result<(), HistoryError> {
    let mut copies = super::identity::NAMES.iter();
    let identity = copies.find_map(|name| path.join(name).metadata().ok());
    match identity.as_ref().and_then(other_owner) {
        Some(owner) => Err(HistoryError::OtherOwner {
            path: path.to_owned(),
            owner,
        }),
        None => Ok(()),
    }
}

impl RecoveredLog {
    /// Calls `submit` on the store, and returns once its writes are durable.
    pub(super) fn write_now(
        &mut self,
        path: &Path,
        submit: impl FnOnce(&mut Store, &mut StoreEffects),
    ) -> Result<(), HistoryError> {
        let (store, mut effects) = (&mut self.opened.store, StoreEffects::default());
        submit(store, &mut effects);
        while !effects.files.is_empty() {
            for request in std::mem::take(&mut effects.files) {
                let (id, result) = self.files.execute(request);
                store.completed(id, &result, &mut effects);
            }
            // The store would retry until there is space.
            if store.is_short_of_space() {
                let path = path.to_owned();
                return Err(HistoryError::NoSpace { path });
            }
        }
        match store.failure() {
            Some(error) => {
                Err(DataDirError::io(&path.join(LOG), "write", io::Error::other(error)).into())
            }
            None => Ok(()),
        }
    }
}
