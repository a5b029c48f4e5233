//! Making the list of checkpoints anew, from their manifests.
//!
//! A checkpoint is taken onto the list if its manifest is sound and all its parts are there. If a
//! good catalog is left, though not the newest, it tells what was removed up to then, and what was
//! pinned and named. What happened after it is not written anywhere else: a checkpoint that was
//! taken off the list comes back if its objects are still there, and pins are unknown. So
//! everything is pinned, with that as the reason: to keep too much can be corrected.

use std::{collections::BTreeMap, path::Path};

use crate::{
    catalog::{Catalog, Newest},
    checkpoint::{CheckpointId, ListedCheckpoint},
    checkpointer::Checkpointer,
    error::{Unusable, VaultError},
    local,
    manifest::Manifest,
    objects::{Name, Objects},
    vault::Vault,
};

/// Why a checkpoint is pinned after its list was lost.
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
    let vault = local::vault(dir)?;
    let lock = local::lock(dir)?;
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

/// A list that was made anew.
pub(crate) struct Restored {
    pub(crate) catalog: Catalog,
    /// Manifests that are no good.
    pub(crate) bad: Vec<Unusable>,
    /// Checkpoints that have lost a part, which is the name beside each.
    pub(crate) incomplete: Vec<(ListedCheckpoint, Name)>,
}

impl Restored {
    /// Returns an object for each checkpoint that could not be restored.
    fn all_left_out(self, objects: &Objects) -> Vec<Unusable> {
        let missing = self.incomplete.into_iter().map(|(_, name)| {
            let object = objects.label(name);
            Unusable::Missing { object }
        });
        self.bad.into_iter().chain(missing).collect()
    }
}

/// Makes the list anew, from `base` and from what was made after it.
///
/// An object that cannot be judged just now is an error: it must not be taken for a damaged one.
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
            // It had been removed, or never was on the list.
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
        // A try that failed may have left a manifest with the number of the next one, which counts.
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
