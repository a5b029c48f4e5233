//! Pins, and the garbage collection that follows a prune or a compaction.
//!
//! Maintenance needs no lease, so it runs beside the writer. A collection commits a new generation
//! and then deletes the unreferenced objects of earlier generations. No later commit can refer to
//! such an object, so the deletes are safe however late they arrive.

pub(crate) mod compact;
pub(crate) mod prune;

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt, stream};
use quorate_core::{GenesisId, Index};

use crate::{
    catalog::{Catalog, Change, history::Pin},
    error::{Result, StoreError},
    limits,
    name::{Kind, Name},
    reader::Reader,
    task::prefetch,
};

/// The number and the stored size of some objects.
#[derive(Clone, Copy, Debug, Default)]
struct Deleted {
    objects: u64,
    bytes: u64,
}

impl Deleted {
    fn of(objects: &BTreeMap<Name, u64>) -> Self {
        Self {
            objects: objects.len() as u64,
            bytes: objects.values().sum(),
        }
    }
}

impl Reader {
    /// Keeps `index` restorable until the pin `name` is removed.
    ///
    /// # Errors
    /// The index is not restorable, the name is invalid or pins another index, the history has
    /// [`limits::PINS`] pins, or the store fails.
    pub async fn pin(&self, history: GenesisId, index: Index, name: &str) -> Result<()> {
        let invalid = |reason: String| StoreError::Invalid(format!("cannot add the pin: {reason}"));
        quorate_vault::check_identifier(name).map_err(|error| invalid(error.to_string()))?;
        self.refresh().await?;
        let catalog = self.catalog();
        let pins = &catalog.history(Some(history))?.pins;
        if let Some(other) = pins.iter().find(|it| it.name == name && it.index != index) {
            return Err(invalid(format!(
                "its name already pins index {}",
                other.index.0
            )));
        }
        if pins.len() >= limits::PINS {
            return Err(invalid(format!("the limit is {} pins", limits::PINS)));
        }
        let name = name.to_owned();
        self.commit(Change::Pin(history, Pin { name, index })).await
    }

    /// Removes a pin. The next prune may then remove its point.
    ///
    /// # Errors
    /// The history has no such pin, or the store fails.
    pub async fn unpin(&self, history: GenesisId, name: &str) -> Result<()> {
        self.refresh().await?;
        let catalog = self.catalog();
        if !catalog
            .history(Some(history))?
            .pins
            .iter()
            .any(|it| it.name == name)
        {
            return Err(StoreError::Unknown(format!("pin named {name:?}")));
        }
        self.commit(Change::Unpin(history, name.to_owned())).await
    }

    /// Returns true if a reply has shown that the bucket is versioned, so that deleting an object
    /// frees no space. Makes no request. Only S3 and Azure reveal versioning.
    pub fn is_versioned(&self) -> bool {
        self.objects.client.is_versioned()
    }

    /// Returns true if another process has invalidated the attempt that failed with `error`, which
    /// began in `generation`.
    pub(crate) async fn was_overtaken(&self, error: &StoreError, generation: u64) -> Result<bool> {
        if !matches!(error, StoreError::Conflict | StoreError::Missing { .. }) {
            return Ok(false);
        }
        self.refresh().await?;
        Ok(matches!(error, StoreError::Conflict) || self.catalog().generation != generation)
    }

    /// Lists the objects before `generation` that `catalog` does not need. Fails if a page or a
    /// manifest cannot be read, because its objects would look unreferenced.
    async fn garbage(&self, catalog: &Catalog, generation: u64) -> Result<BTreeMap<Name, u64>> {
        let needed = Box::pin(self.inventory(catalog))
            .await?
            .require_intact()?
            .needed;
        let mut garbage = BTreeMap::new();
        for kind in Kind::CONTENT {
            let upload = catalog
                .upload
                .filter(|_| matches!(kind, Kind::Part | Kind::Manifest));
            let before = upload.map_or(generation, |it| it.generation.min(generation));
            let mut listed = self.objects.client.list(kind, None).await?;
            listed.retain(|name, _| name.number < before && !needed.contains_key(name));
            garbage.append(&mut listed);
        }
        Ok(garbage)
    }

    /// Starts a new generation. Returns the garbage at that very commit, and a summary before it.
    ///
    /// A later catalog could have more garbage. Deleting that would break a rule that readers rely
    /// on: an object disappears only in a later generation than that of a catalog that needs it.
    async fn start_generation(&self) -> Result<(BTreeMap<Name, u64>, u64)> {
        let mut guard = self.lock().await;
        // Two summaries stay, one on each side of the commit, so that one may be damaged.
        let floor = guard.journal.summarize().await?;
        guard.journal.commit(Change::Collect).await?;
        guard.journal.summarize().await?;
        let catalog = Arc::clone(&guard.journal.view.catalog);
        drop(guard);
        match self.garbage(&catalog, catalog.generation).await {
            Ok(garbage) => Ok((garbage, floor)),
            Err(error) if self.was_overtaken(&error, catalog.generation).await? => {
                Err(StoreError::Conflict)
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes unreferenced objects, and truncates the journal.
    async fn collect(&self) -> Result<Deleted> {
        let mut attempts = 1;
        let (mut garbage, floor) = loop {
            match Box::pin(self.start_generation()).await {
                Err(StoreError::Conflict) if attempts < limits::ATTEMPTS => attempts += 1,
                result => break result?,
            }
        };
        Box::pin(self.lock().await.journal.raise_floor(floor)).await?;
        for kind in [Kind::Journal, Kind::Summary] {
            let listed = self.objects.client.list(kind, None).await?;
            garbage.extend(listed.into_iter().filter(|(name, _)| name.number < floor));
        }
        let (mut deleted, client) = (Deleted::of(&garbage), self.objects.client.clone());
        let names = stream::iter(garbage).map(|(name, _)| name.to_string());
        let batches = names.chunks(limits::DELETE_BATCH);
        let mut deletes = prefetch(batches, limits::DELETES, move |names| {
            let client = client.clone();
            async move { client.delete_batch(&names).await }
        });
        while let Some(result) = deletes.next().await {
            result?;
        }
        let (catalog, client) = (self.catalog(), &self.objects.client);
        let leftovers = client
            .delete_leftovers(catalog.head, catalog.generation)
            .await?;
        deleted.objects += leftovers.len() as u64;
        deleted.bytes += leftovers.iter().sum::<u64>();
        Ok(deleted)
    }
}
