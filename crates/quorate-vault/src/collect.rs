//! Collecting: checkpoints that are not needed leave the list, then their objects the store.
//!
//! A part may belong to several checkpoints, and a state may return to what it was, so nothing is
//! counted up or down: the manifests of *all* checkpoints that stay are read, and what none of them
//! names goes. If one of them cannot be read, nothing goes.
//!
//! The two newest stay: the newest, and one more for the day on which the newest is damaged. So a
//! checkpoint that is damaged is not counted as one of them, and it leaves once a sound one is
//! newer. Of one that only cannot be read nobody knows whether it is damaged: it stays.
//!
//! Manifests are deleted before parts, so that a manifest on the store speaks of parts that are
//! there. A delete that fails, or that a power loss takes back, leaves an object that the next
//! opening or collection finds again.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    catalog::Catalog,
    checkpoint::{CheckpointId, ListedCheckpoint},
    checkpointer::{Checkpointer, Opened},
    error::{ChangeError, Unusable, VaultError},
    limits,
    manifest::Manifest,
    objects::{Name, Objects},
};

/// The result of a garbage collection.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Collected {
    /// The removed checkpoints, oldest first.
    pub removed: Vec<CheckpointId>,
    /// Bytes deleted.
    pub bytes_freed: u64,
    /// Bytes that remain.
    pub bytes_in_use: u64,
    /// The number of objects that could not be deleted. The next open or garbage collection tries
    /// again.
    pub failed_deletes: u64,
}

/// What a sweep found and did.
#[derive(Debug, Default)]
struct Swept {
    deleted: u64,
    failed: u64,
    bytes_freed: u64,
    bytes_in_use: u64,
}

/// What became of some deletes.
#[derive(Debug, Default)]
pub(crate) struct Deletes {
    pub(crate) deleted: Vec<Name>,
    pub(crate) failed: u64,
}

/// What lies on the store, and what of it is needed.
struct Marks {
    /// Manifests and chunks, with their lengths.
    stored: BTreeMap<Name, u64>,
    needed: BTreeSet<Name>,
}

impl Marks {
    async fn begin(objects: &Objects) -> Result<Self, VaultError> {
        Ok(Self {
            stored: objects.list_content().await?,
            needed: BTreeSet::new(),
        })
    }

    /// Looks at what a checkpoint needs.
    async fn look(&self, objects: &Objects, of: &ListedCheckpoint) -> Result<Looked, Unusable> {
        let parts = Manifest::parts_of(objects, of).await?;
        let is_suspect = objects.is_suspect(of.manifest);
        let mut looked = Looked {
            needs: vec![Name::Manifest(of.manifest)],
            is_whole: !is_suspect,
            is_damaged: false,
        };
        for part in parts {
            let name = Name::Chunk(part.object);
            let is_there = self.stored.get(&name) == Some(&part.length);
            looked.is_damaged |= !is_there;
            let is_suspect = is_suspect || objects.is_suspect(part.object);
            if is_suspect && !looked.is_damaged {
                // Where a loader stopped, more may be bad; or it was only out of reach then.
                let read = objects.read_chunk(part.object).await;
                looked.is_damaged = read.is_err_and(|why| why.is_damage());
            }
            looked.is_whole &= is_there && !objects.is_suspect(part.object);
            looked.needs.push(name);
        }
        Ok(looked)
    }
}

/// What is known of one checkpoint.
struct Looked {
    needs: Vec<Name>,
    /// Whether all of it is there and sound, as far as is known.
    is_whole: bool,
    /// Whether something of it is gone, or is not what was written.
    is_damaged: bool,
}

impl Checkpointer {
    /// Removes all checkpoints except the two newest, the pinned ones and those in `except`.
    ///
    /// A damaged checkpoint is removed once an intact one is newer. Pinned and excepted checkpoints
    /// do not count toward the two newest. Neither does one whose fingerprint differs from the
    /// newest's, because the current program could not fall back to it.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn gc(&mut self, except: &[CheckpointId]) -> Result<Collected, ChangeError> {
        self.settle().await?;
        let objects = self.vault.objects.clone();
        let mut marks = Marks::begin(&objects).await?;
        let mut next = self.catalog.clone();
        next.checkpoints.clear();
        let mut removed = Vec::new();
        let newest = self.catalog.checkpoints.last();
        let kind = newest.map(|newest| newest.about.fingerprint.as_str());
        let mut whole = 0;
        for checkpoint in self.catalog.checkpoints.iter().rev() {
            let held = checkpoint.pinned.is_some() || except.contains(&checkpoint.id);
            if whole == limits::KEPT && !held {
                removed.push(checkpoint.id);
                continue;
            }
            let looked = marks.look(&objects, checkpoint).await;
            let is_damaged = match &looked {
                Ok(looked) => looked.is_damaged,
                Err(why) => why.is_damage(),
            };
            if is_damaged && whole > 0 && !held {
                removed.push(checkpoint.id);
                continue;
            }
            let looked = looked.map_err(|source| ChangeError::Unreadable {
                id: checkpoint.id,
                source,
            })?;
            marks.needed.extend(looked.needs);
            let counts = looked.is_whole && !held && kind == Some(&*checkpoint.about.fingerprint);
            whole += usize::from(counts);
            next.checkpoints.push(checkpoint.clone());
        }
        next.checkpoints.reverse();
        removed.reverse();
        let swept = self.sweep(marks, next).await?;
        Ok(Collected {
            removed,
            bytes_freed: swept.bytes_freed,
            bytes_in_use: swept.bytes_in_use,
            failed_deletes: swept.failed,
        })
    }

    /// Deletes what belongs to no checkpoint on the list, and tells what is there.
    pub(crate) async fn sweep_leftovers(&mut self) -> Result<Opened, VaultError> {
        let objects = self.vault.objects.clone();
        let mut marks = Marks::begin(&objects).await?;
        for checkpoint in &self.catalog.checkpoints {
            match marks.look(&objects, checkpoint).await {
                Ok(looked) => marks.needed.extend(looked.needs),
                Err(error) => return self.left_as_it_is(error.to_string()).await,
            }
        }
        let swept = self.sweep(marks, self.catalog.clone()).await?;
        Ok(Opened {
            bytes_in_use: swept.bytes_in_use,
            leftovers: swept.deleted,
            failed_deletes: swept.failed,
            ..Opened::default()
        })
    }

    /// Tells what is there and why none of it was swept.
    pub(crate) async fn left_as_it_is(&self, why: String) -> Result<Opened, VaultError> {
        let stored = self.vault.objects.list_content().await?;
        Ok(Opened {
            bytes_in_use: stored.values().chain(self.catalogs.values()).sum(),
            unswept: Some(why),
            ..Opened::default()
        })
    }

    /// Makes `next` the list, and deletes what is not marked.
    async fn sweep(&mut self, marks: Marks, next: Catalog) -> Result<Swept, VaultError> {
        let Marks { mut stored, needed } = marks;
        let garbage = stored.keys().filter(|name| !needed.contains(name));
        let is_manifest = |name: &Name| matches!(name, Name::Manifest(_));
        let (manifests, chunks): (Vec<Name>, Vec<Name>) = garbage.copied().partition(is_manifest);
        let mut swept = Swept::default();
        if next != self.catalog || !manifests.is_empty() || !chunks.is_empty() {
            self.commit(next).await?;
        }
        for names in [manifests, chunks] {
            let deletes = self.delete(names).await;
            swept.failed += deletes.failed;
            for name in deletes.deleted {
                swept.deleted += 1;
                swept.bytes_freed += stored.remove(&name).unwrap_or(0);
            }
        }
        swept.bytes_in_use = stored.values().chain(self.catalogs.values()).sum();
        Ok(swept)
    }

    /// Deletes objects, a few at once, whatever becomes of each.
    pub(crate) async fn delete(&mut self, names: Vec<Name>) -> Deletes {
        let mut deletes = Deletes::default();
        let mut names = names.into_iter();
        loop {
            while self.flight.len() < limits::DELETES_AT_ONCE
                && let Some(name) = names.next()
            {
                self.flight.start(name, self.vault.objects.delete(name));
            }
            let Some(landed) = self.flight.land().await else {
                return deletes;
            };
            match landed.result {
                Ok(()) => deletes.deleted.push(landed.name),
                Err(error) => {
                    deletes.failed += 1;
                    let object = self.vault.objects.label(landed.name);
                    tracing::warn!(target: "quorate::vault", object, %error, "cannot delete");
                }
            }
        }
    }
}
