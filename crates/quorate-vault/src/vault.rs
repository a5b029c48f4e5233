//! Read-only access to a vault.
//!
//! Readers take no lock and change no object, so a command can inspect the vault of a running peer.
//! A checkpoint was complete when it was listed. If it is removed during a read, its parts appear
//! as missing.

use std::{path::Path, sync::Arc};

use object_store::ObjectStore;

use crate::{
    catalog::Newest, checkpoint::ListedCheckpoint, error::VaultError, local, objects::Objects,
};

/// A read-only handle to a store of checkpoints, in a directory or an object store.
///
/// Reading takes no lock and is cancel-safe. Clones, and a [`crate::Checkpointer`] opened on one of
/// them, share the knowledge of which parts are damaged.
#[derive(Clone, Debug)]
pub struct Vault {
    pub(crate) objects: Objects,
}

/// The contents of a vault's catalog.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Listing {
    /// The checkpoints, oldest first.
    pub checkpoints: Vec<ListedCheckpoint>,
    /// Damaged catalogs that are newer than the one that was read. They may have listed newer
    /// checkpoints or other pins. The next open for writing recovers what it can.
    pub damaged_catalogs: Vec<String>,
}

impl Vault {
    /// Opens the vault in an existing directory for reading.
    ///
    /// # Errors
    /// The directory is missing or cannot be read.
    pub fn local(dir: &Path) -> Result<Self, VaultError> {
        local::vault(dir)
    }

    /// Creates a handle to the vault in an object store. Error messages call it `name`.
    pub fn over(store: Arc<dyn ObjectStore>, name: impl Into<String>) -> Self {
        let objects = Objects::new(store, &name.into());
        Self { objects }
    }

    /// Lists the checkpoints.
    ///
    /// # Errors
    /// See [`VaultError`].
    pub async fn list(&self) -> Result<Listing, VaultError> {
        let newest = Newest::find(&self.objects).await?;
        let (catalog, newest) = newest.or_empty(&self.objects).await?;
        Ok(Listing {
            checkpoints: catalog.checkpoints,
            damaged_catalogs: newest.damaged.iter().map(ToString::to_string).collect(),
        })
    }
}
