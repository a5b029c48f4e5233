//! The single writer of a vault.
//!
//! The checkpointer caches the newest catalog. Every change writes the next catalog first, and then
//! updates the cache. If the outcome of that write is unknown, the catalog is reloaded before any
//! other operation. With a stale cache, garbage collection could delete objects that are in use.
//!
//! **A catalog is written before every deletion**, even if the list is unchanged. Each generation
//! can be created only once, so this fences any catalog write of an earlier process that is still
//! in flight. Such a write could otherwise list an object that is about to be deleted.
//!
//! **A damaged newest catalog** is repaired as soon as it is found. The new list is the newest
//! intact one, plus the later checkpoints whose manifests exist. Pins and removals since then are
//! lost, so every checkpoint is pinned, with that reason, until an operator unpins it. Stopping all
//! deletions until an operator intervenes would be safe too, but would fill the disk of an
//! unattended peer. The damaged catalog is deleted once the restored list has been stored twice.

use std::{collections::BTreeMap, mem, path::Path, sync::Arc};

use bytes::Bytes;
use object_store::{Error, PutMode};

use crate::{
    catalog::{Catalog, Newest},
    checkpoint::{CheckpointId, ListedCheckpoint, check_identifier},
    create::Prepared,
    error::{ChangeError, Unusable, VaultError, is_out_of_space},
    flight::Flight,
    limits,
    local::{self, DirLock},
    objects::Name,
    platform::unstable::unblock,
    rebuild,
    vault::Vault,
};

/// The single writer of a vault.
///
/// Every operation is cancel-safe. The next operation waits for writes that a dropped one had
/// started, and reloads the catalog if necessary. Until then, [`Checkpointer::list`] may lack the
/// dropped change. Let an operation finish before dropping the checkpointer, if the same process
/// will open the vault again.
#[derive(Debug)]
pub struct Checkpointer {
    pub(crate) vault: Vault,
    pub(crate) catalog: Catalog,
    /// The catalogs on the store, with their lengths.
    pub(crate) catalogs: BTreeMap<Name, u64>,
    /// Whether the newest catalog in the store may differ from `catalog`.
    may_be_stale: bool,
    pub(crate) flight: Flight,
    pub(crate) prepared: Option<Prepared>,
    pub(crate) loadable: Vec<String>,
    lock: Option<Arc<DirLock>>,
}

/// The result of opening a vault for writing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Opened {
    /// The total size of the vault's objects in bytes.
    pub bytes_in_use: u64,
    /// The number of unreferenced objects that were removed.
    pub leftovers: u64,
    /// The number of unreferenced objects that could not be removed. The next open or garbage
    /// collection tries again.
    pub failed_deletes: u64,
    /// Damaged catalogs that had to be rebuilt. If there are any, all checkpoints are now pinned:
    /// review them, and unpin those that are not needed.
    pub damaged_catalogs: Vec<String>,
    /// The reason why unreferenced objects were not removed: a manifest is unreadable, or the vault
    /// is not writable.
    pub unswept: Option<String>,
}

impl Checkpointer {
    /// Opens and locks the vault in a directory, and creates the directory if it is missing.
    ///
    /// # Errors
    /// See [`VaultError`]. [`VaultError::Locked`] means that the vault has another writer.
    pub async fn open_local(dir: &Path) -> Result<(Self, Opened), VaultError> {
        let dir = dir.to_owned();
        let open = move || -> Result<_, VaultError> {
            local::enter(&dir)?;
            local::make_directory(&dir)?;
            let lock = local::lock(&dir)?;
            let staged = local::sweep_staged(&dir)?;
            Ok((Self::new(local::vault(&dir)?, Some(lock)), staged))
        };
        let (checkpointer, staged) = unblock(open).await?;
        let (checkpointer, mut opened) = checkpointer.start().await?;
        opened.leftovers += staged.removed;
        opened.failed_deletes += staged.failed;
        Ok((checkpointer, opened))
    }

    /// Opens a vault without a lock. The caller must ensure that there is no other writer.
    ///
    /// # Errors
    /// See [`VaultError`].
    pub async fn open(vault: Vault) -> Result<(Self, Opened), VaultError> {
        Self::new(vault, None).start().await
    }

    pub(crate) fn new(vault: Vault, lock: Option<DirLock>) -> Self {
        let mut checkpointer = Self {
            vault,
            catalog: Catalog::default(),
            catalogs: BTreeMap::new(),
            may_be_stale: true,
            flight: Flight::default(),
            prepared: None,
            loadable: Vec::new(),
            lock: None,
        };
        if let Some(lock) = lock {
            checkpointer.hold(lock);
        }
        checkpointer
    }

    pub(crate) fn hold(&mut self, lock: DirLock) {
        let lock = self.lock.insert(Arc::new(lock));
        if let Some(directory) = &self.vault.objects.directory {
            directory.set_lock(lock);
        }
    }

    async fn start(mut self) -> Result<(Self, Opened), VaultError> {
        let damaged = self.settle().await?;
        let mut opened = match self.sweep_leftovers().await {
            // A catalog write of an earlier process won the race. The list now includes it.
            Err(VaultError::Contended { .. }) => self.sweep_leftovers().await?,
            // Nothing may be deleted without a catalog write. The checkpoints are still usable.
            Err(error @ VaultError::Unwritten { .. }) => {
                self.left_as_it_is(error.to_string()).await?
            }
            swept => swept?,
        };
        opened.damaged_catalogs = damaged.iter().map(ToString::to_string).collect();
        Ok((self, opened))
    }

    /// Sets the fingerprints that this program can load besides that of the newest checkpoint, so
    /// that [`Self::gc`] counts their checkpoints as fallbacks.
    pub fn set_loadable(&mut self, fingerprints: Vec<String>) {
        self.loadable = fingerprints;
    }

    /// Returns the vault, for reading.
    pub fn vault(&self) -> &Vault {
        &self.vault
    }

    /// Returns the checkpoints, oldest first.
    pub fn list(&self) -> &[ListedCheckpoint] {
        &self.catalog.checkpoints
    }

    /// Pins a checkpoint, which exempts it from garbage collection. A `reason` of `None` unpins it.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn pin(
        &mut self,
        id: CheckpointId,
        reason: Option<String>,
    ) -> Result<(), ChangeError> {
        if reason
            .as_ref()
            .is_some_and(|it| it.len() > limits::TEXT_BYTES)
        {
            return Err(ChangeError::TooLong);
        }
        self.settle().await?;
        let at = self.find(id)?;
        if self.catalog.checkpoints[at].pinned == reason {
            return Ok(());
        }
        let mut next = self.catalog.clone();
        next.checkpoints[at].pinned = reason;
        Ok(self.commit(next).await?)
    }

    /// Gives an unnamed checkpoint a name that appears in listings.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn name(&mut self, id: CheckpointId, identifier: &str) -> Result<(), ChangeError> {
        check_identifier(identifier)?;
        self.settle().await?;
        let at = self.find(id)?;
        let mut next = self.catalog.clone();
        let before = next.checkpoints[at]
            .about
            .identifier
            .replace(identifier.to_owned());
        match before {
            Some(before) if before != identifier => Err(ChangeError::Named {
                id,
                identifier: before,
            }),
            Some(_) => Ok(()),
            None => Ok(self.commit(next).await?),
        }
    }

    /// Removes all checkpoints after `id` from the catalog, and returns their ids. The next garbage
    /// collection deletes their objects.
    ///
    /// # Errors
    /// See [`ChangeError`]. If one of the checkpoints is pinned, none is removed.
    pub async fn roll_back(&mut self, id: CheckpointId) -> Result<Vec<CheckpointId>, ChangeError> {
        self.settle().await?;
        let stay = self.find(id)? + 1;
        let mut next = self.catalog.clone();
        let newer = next.checkpoints.split_off(stay);
        for checkpoint in &newer {
            if let Some(reason) = &checkpoint.pinned {
                return Err(ChangeError::Pinned {
                    id: checkpoint.id,
                    reason: reason.clone(),
                });
            }
        }
        if !newer.is_empty() {
            self.commit(next).await?;
        }
        Ok(newer.iter().map(|checkpoint| checkpoint.id).collect())
    }

    /// Frees the few blocks that no checkpoint needs: the previous catalog and the text of the lock
    /// file. On a full volume they are room for [`Checkpointer::duplicate_latest`]. Cancel-safe.
    pub async fn release_spare_space(&mut self) {
        if let Some(lock) = self.lock.clone() {
            unblock(move || lock.clear()).await;
        }
        // While the newest catalog is unknown, an older one may be the current one.
        if self.settle().await.is_ok() {
            self.forget_catalogs(self.catalog.generation).await;
        }
    }

    fn find(&self, id: CheckpointId) -> Result<usize, ChangeError> {
        let at = self
            .list()
            .binary_search_by_key(&id, |checkpoint| checkpoint.id);
        at.map_err(|_| ChangeError::Unknown { id })
    }

    /// Waits for operations in flight, and reloads the catalog if it may be stale.
    ///
    /// Every operation calls this first. Returns the errors of newer catalogs that are damaged.
    pub(crate) async fn settle(&mut self) -> Result<Vec<Unusable>, VaultError> {
        self.flight.settle().await;
        if !self.may_be_stale {
            return Ok(Vec::new());
        }
        let damaged = self.read_again().await?;
        if !damaged.is_empty() {
            let restored = rebuild::restore(&self.vault.objects, &self.catalog).await?;
            self.commit(restored.catalog).await?;
            tracing::warn!(
                target: "quorate::vault",
                damaged = %damaged[0], "rebuilt the checkpoint catalog and pinned all checkpoints"
            );
        } else if self.catalog.generation == 0 {
            self.commit(Catalog::default()).await?;
        }
        self.replace_bad_catalogs().await?;
        Ok(damaged)
    }

    /// Replaces older catalogs that cannot be read, and returns their errors.
    ///
    /// The current catalog is written again. That gives two intact catalogs, and all earlier ones
    /// are deleted as usual.
    pub(crate) async fn replace_bad_catalogs(&mut self) -> Result<Vec<Unusable>, VaultError> {
        let mut bad = Vec::new();
        for name in self.catalogs.keys() {
            let generation = match *name {
                Name::Catalog(generation) if generation < self.catalog.generation => generation,
                _ => continue,
            };
            match Catalog::read(&self.vault.objects, generation).await {
                Ok(_) | Err(Unusable::Missing { .. }) => {}
                Err(why) => bad.push(why),
            }
        }
        if bad.is_empty() {
            return Ok(bad);
        }
        match self.commit(self.catalog.clone()).await {
            // The damaged catalogs do no harm, and the next change deletes them.
            Err(error) if !self.may_be_stale => {
                tracing::debug!(target: "quorate::vault", %error,
                    "cannot replace a damaged catalog"
                );
                Ok(Vec::new())
            }
            replaced => {
                replaced?;
                let bad_one = &bad[0];
                tracing::warn!(target: "quorate::vault", %bad_one, "replaced a damaged catalog");
                Ok(bad)
            }
        }
    }

    /// Reloads the newest intact catalog, and returns the errors of newer ones.
    async fn read_again(&mut self) -> Result<Vec<Unusable>, VaultError> {
        self.may_be_stale = true;
        let newest = Newest::find(&self.vault.objects).await?;
        let (catalog, newest) = newest.or_empty(&self.vault.objects).await?;
        self.may_be_stale = catalog.generation == 0 || !newest.damaged.is_empty();
        self.catalog = catalog;
        self.catalogs = newest.stored;
        Ok(newest.damaged)
    }

    /// Commits `next`: writes it to the store, and then updates the cache.
    ///
    /// If the write fails, older catalogs are deleted to make room and it is retried. Otherwise
    /// garbage collection could never run on a full store.
    pub(crate) async fn commit(&mut self, next: Catalog) -> Result<(), VaultError> {
        let before = self.catalogs.len();
        match self.try_commit(next.clone(), Catalog::encode).await {
            Err(error @ VaultError::Unwritten { .. }) => {
                self.forget_catalogs(self.catalog.generation).await;
                if is_out_of_space(&error) {
                    return self.try_commit(next, Catalog::encode_compact).await;
                }
                if self.catalogs.len() >= before {
                    return Err(error);
                }
                self.try_commit(next, Catalog::encode).await
            }
            done => done,
        }
    }

    async fn try_commit(
        &mut self,
        mut next: Catalog,
        encode: fn(&Catalog) -> Bytes,
    ) -> Result<(), VaultError> {
        next.generation = Newest::next_generation(&self.catalogs);
        let name = Name::Catalog(next.generation);
        let bytes = encode(&next);
        self.may_be_stale = true;
        let objects = self.vault.objects.clone();
        let put = objects.put(name, bytes.clone(), PutMode::Create);
        let mut written = self.flight.alone(name, put).await;
        if written.is_err() && objects.holds(name, &bytes).await {
            // The object exists despite the error. Write it again, because it may not be synced.
            let put = objects.put(name, bytes.clone(), PutMode::Overwrite);
            written = self.flight.alone(name, put).await;
        }
        if let Err(source) = written {
            return Err(self.not_committed(name, source).await);
        }
        let before = mem::replace(&mut self.catalog, next);
        self.catalogs.insert(name, bytes.len() as u64);
        self.may_be_stale = false;
        self.forget_catalogs(before.generation).await;
        Ok(())
    }

    /// Reloads the catalog after a failed write, and classifies the error.
    async fn not_committed(&mut self, name: Name, source: Error) -> VaultError {
        let object = self.vault.objects.label(name);
        let place = self.vault.objects.place();
        let taken = matches!(source, Error::AlreadyExists { .. });
        let before = self.catalog.generation;
        match self.read_again().await {
            Ok(_) if taken => VaultError::Contended { object, place },
            Ok(_) if self.catalog.generation == before => VaultError::Unwritten { object, source },
            _ => VaultError::Unsure { object, source },
        }
    }

    /// Deletes the catalogs before generation `first`. A failed delete is harmless, and is retried
    /// after the next commit.
    async fn forget_catalogs(&mut self, first: u64) {
        let old = self.catalogs.range(..Name::Catalog(first));
        let old: Vec<Name> = old.map(|(name, _)| *name).collect();
        for name in self.delete(old).await.deleted {
            self.catalogs.remove(&name);
        }
    }
}
