//! Rebuilds the catalog from the manifests.
//!
//! A checkpoint is listed if its manifest is intact and all its parts exist. An older intact
//! catalog, if any, supplies the removals, pins and names up to its generation. Later ones are not
//! recorded anywhere else: an unlisted checkpoint returns if its objects still exist, and pins are
//! unknown. Every checkpoint is therefore pinned, with that reason, because keeping too much can be
//! corrected.

use std::{collections::BTreeMap, path::Path};

use crate::{
    catalog::{Catalog, Newest},
    checkpoint::{CheckpointId, ListedCheckpoint},
    checkpointer::Checkpointer,
    error::{Unusable, VaultError},
    local,
    manifest::Manifest,
    objects::{Name, Objects},
    platform::unstable::unblock,
    vault::Vault,
};

/// The reason for the pins that a rebuild sets.
const REASON: &str = "the catalog was rebuilt and may have lost a pin";

/// The result of rebuilding a catalog.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Rebuilt {
    /// The checkpoints that are now listed, oldest first.
    ///
    /// After a rebuild all are pinned, so unpin those that may be collected. The list includes
    /// checkpoints that were rolled back but not yet collected.
    pub checkpoints: Vec<ListedCheckpoint>,
    /// Damaged or missing objects, each of which made a checkpoint unusable.
    pub left_out: Vec<Unusable>,
    /// Whether the newest catalog was intact, so that the list is unchanged.
    pub was_good: bool,
    /// Unreadable catalogs that were deleted after a newer one was written.
    pub replaced: Vec<Unusable>,
}

/// Rebuilds a missing or damaged catalog from the manifests in a vault directory, under the vault's
/// lock.
///
/// A catalog that fails with an I/O error counts as lost, but one that this user may not read does
/// not. Only damaged catalogs are deleted, and only after a good one has replaced them.
///
/// # Errors
/// See [`VaultError`].
pub async fn rebuild_catalog_local(dir: &Path) -> Result<Rebuilt, VaultError> {
    let dir = dir.to_owned();
    let open = move || Ok::<_, VaultError>((local::vault(&dir)?, local::lock(&dir)?));
    let (vault, lock) = unblock(open).await?;
    rebuild(Checkpointer::new(vault, Some(lock))).await
}

/// Like [`rebuild_catalog_local`], for a vault that the caller knows to have no writer.
///
/// # Errors
/// See [`VaultError`].
pub async fn rebuild_catalog(vault: &Vault) -> Result<Rebuilt, VaultError> {
    rebuild(Checkpointer::new(vault.clone(), None)).await
}

async fn rebuild(mut writer: Checkpointer) -> Result<Rebuilt, VaultError> {
    let newest = Newest::find_readable(&writer.vault.objects).await?;
    let was_good = newest.damaged.is_empty() && newest.catalog.is_some();
    writer.catalog = newest.catalog.unwrap_or_default();
    writer.catalogs = newest.stored;
    let mut left_out = Vec::new();
    if !was_good {
        let objects = writer.vault.objects.clone();
        let mut restored = restore(&objects, &writer.catalog).await?;
        writer.commit(std::mem::take(&mut restored.catalog)).await?;
        left_out = restored.all_left_out(&objects);
    }
    let replaced = writer.replace_bad_catalogs().await?;
    Ok(Rebuilt {
        checkpoints: writer.list().to_vec(),
        left_out,
        was_good,
        replaced,
    })
}

/// A rebuilt catalog, and the checkpoints that it leaves out.
pub(crate) struct Restored {
    pub(crate) catalog: Catalog,
    /// The errors of missing or damaged manifests.
    pub(crate) bad: Vec<Unusable>,
    /// The checkpoints that lack a part, each with the first such part.
    pub(crate) incomplete: Vec<(ListedCheckpoint, Name)>,
}

impl Restored {
    /// Returns one error for each checkpoint that could not be restored.
    fn all_left_out(self, objects: &Objects) -> Vec<Unusable> {
        let missing = self.incomplete.into_iter().map(|(_, name)| {
            let object = objects.label(name);
            Unusable::Missing { object }
        });
        self.bad.into_iter().chain(missing).collect()
    }
}

/// Rebuilds the catalog from `base` and from the manifests that were written after it.
///
/// Fails if a manifest cannot be read or has a newer format, because it may be intact.
pub(crate) async fn restore(objects: &Objects, base: &Catalog) -> Result<Restored, VaultError> {
    let stored = objects.list_content().await?;
    let mut found: BTreeMap<CheckpointId, ListedCheckpoint> = BTreeMap::new();
    let mut next_id = base.next_id;
    let (mut bad, mut incomplete) = (Vec::new(), Vec::new());
    for name in stored.keys() {
        let Name::Manifest(hash) = *name else {
            continue;
        };
        let manifest = match Manifest::read(objects, hash).await {
            Ok(manifest) => manifest,
            Err(error) if error.is_open() => return Err(error.into()),
            Err(error) => {
                bad.push(error);
                continue;
            }
        };
        next_id = next_id.max(CheckpointId(manifest.id.0 + 1));
        let listed = base.checkpoints.iter().find(|it| it.manifest == hash);
        if listed.is_none() && manifest.id < base.next_id {
            // The checkpoint was removed, or was never listed.
            continue;
        }
        let mut parts = manifest
            .parts
            .iter()
            .map(|part| (Name::Chunk(part.object), part.length));
        if let Some((name, _)) = parts.find(|(name, length)| stored.get(name) != Some(length)) {
            incomplete.push((manifest.listed(hash), name));
            continue;
        }
        let mut checkpoint = manifest.listed(hash);
        if let Some(listed) = listed {
            checkpoint.pinned.clone_from(&listed.pinned);
            let identifier = &listed.about.identifier;
            checkpoint.about.identifier.clone_from(identifier);
        }
        checkpoint.pinned.get_or_insert_with(|| REASON.to_owned());
        // A failed attempt may have left a manifest with the same id. The later one is valid.
        let other = found.get(&checkpoint.id);
        if other.is_none_or(|other| other.about.created <= checkpoint.about.created) {
            found.insert(checkpoint.id, checkpoint);
        }
    }
    let mut catalog = Catalog::default();
    catalog.next_id = next_id;
    catalog.checkpoints = found.into_values().collect();
    Ok(Restored {
        catalog,
        bad,
        incomplete,
    })
}
