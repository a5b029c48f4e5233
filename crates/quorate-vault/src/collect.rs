//! Garbage collection: unlists unneeded checkpoints, and then deletes their objects.
//!
//! Several checkpoints may share a part, and a state may return to an earlier value. So the
//! collector uses mark and sweep instead of reference counts: it reads the manifests of *all*
//! retained checkpoints, and deletes the objects that none of them names. If one of those manifests
//! cannot be read, nothing is deleted.
//!
//! The two newest checkpoints are kept, the second as a fallback in case the newest is damaged. A
//! damaged checkpoint therefore does not count as one of the two, and is removed once an intact one
//! is newer. A checkpoint that is merely unreadable may be intact, so it is kept.
//!
//! Manifests are deleted before parts, so that a stored manifest refers only to existing parts. If
//! a delete fails or a power loss undoes it, the next open or collection finds the object again.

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

/// The counts of one sweep.
#[derive(Debug, Default)]
struct Swept {
    deleted: u64,
    failed: u64,
    bytes_freed: u64,
    bytes_in_use: u64,
}

/// The results of a set of deletes.
#[derive(Debug, Default)]
pub(crate) struct Deletes {
    pub(crate) deleted: Vec<Name>,
    pub(crate) failed: u64,
}

/// The mark phase: the stored objects, and those that are needed.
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

    /// Lists the objects that a checkpoint needs, and checks that they exist.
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
                // A loader stops at the first bad part, so later ones may be bad too. Its error may
                // also have been transient. Reading the part again decides.
                let read = objects.read_chunk(part.object).await;
                looked.is_damaged = read.is_err_and(|why| why.is_damage());
            }
            looked.is_whole &= is_there && !objects.is_suspect(part.object);
            looked.needs.push(name);
        }
        Ok(looked)
    }
}

/// The objects and the health of one checkpoint.
struct Looked {
    needs: Vec<Name>,
    /// Whether all its objects exist and none is suspected of damage.
    is_whole: bool,
    /// Whether one of its objects is certainly missing or corrupt.
    is_damaged: bool,
}

impl Checkpointer {
    /// Removes all checkpoints except the two newest, the pinned ones and those in `except`.
    ///
    /// A damaged checkpoint is removed once an intact one is newer. Pinned and excepted checkpoints
    /// do not count toward the two newest. Neither does one whose fingerprint differs from the
    /// newest's, because the current program could not fall back to it; see [`Self::set_loadable`].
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
            let fingerprint = &checkpoint.about.fingerprint;
            let loads = kind == Some(fingerprint) || self.loadable.contains(fingerprint);
            let counts = looked.is_whole && !held && loads;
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

    /// Deletes the objects that no listed checkpoint needs, and reports the vault's usage.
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

    /// Reports the vault's usage without a sweep. `why` is the reason for skipping it.
    pub(crate) async fn left_as_it_is(&self, why: String) -> Result<Opened, VaultError> {
        let stored = self.vault.objects.list_content().await?;
        Ok(Opened {
            bytes_in_use: stored.values().chain(self.catalogs.values()).sum(),
            unswept: Some(why),
            ..Opened::default()
        })
    }

    /// Commits `next`, and deletes the unmarked objects.
    async fn sweep(&mut self, marks: Marks, next: Catalog) -> Result<Swept, VaultError> {
        let Marks { mut stored, needed } = marks;
        self.prepared = None;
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

    /// Deletes objects, several at a time, and continues after failures.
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
