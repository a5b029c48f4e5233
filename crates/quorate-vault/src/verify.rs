//! Verification: finds damage before a checkpoint is needed.
//!
//! Damage is reported per object, with the checkpoints that it affects, because one bad part may be
//! in all of them. The check continues after a problem.

use std::{collections::BTreeMap, fmt};

use crate::{
    catalog::{Catalog, Newest},
    checkpoint::{CheckpointId, ListedCheckpoint},
    error::{Unusable, VaultError},
    hash::Digest,
    manifest::Manifest,
    objects::{CHUNK, Name, read_all},
    rebuild::restore,
    unstable::report_damage,
    vault::Vault,
};

/// The depth of a verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Depth {
    /// Reads catalogs and manifests, and checks that each part exists with the right length.
    Shallow,
    /// Also reads and hashes every part.
    Deep,
}

/// A missing, damaged or unreadable object that a verification found.
#[derive(Debug)]
#[non_exhaustive]
pub struct Problem {
    /// The object's name.
    pub object: String,
    /// The problem.
    pub why: Unusable,
    /// The checkpoints that cannot be restored because of it. Empty for an old catalog.
    pub hurts: Vec<CheckpointId>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.why, f)?;
        for (at, id) in self.hurts.iter().enumerate() {
            let before = if at == 0 {
                "; it affects checkpoint "
            } else {
                ", "
            };
            write!(f, "{before}{id}")?;
        }
        Ok(())
    }
}

/// A part's length, and the checkpoints that use it.
struct Use {
    length: u64,
    by: Vec<CheckpointId>,
}

impl Vault {
    /// Checks every object that the catalog refers to, and returns all problems.
    ///
    /// Problems that affect only checkpoints removed during the check are not reported.
    ///
    /// If a damaged directory has a writer, the check leaves the empty file `damage-found` there. A
    /// running peer then repairs the damage from its state.
    ///
    /// # Errors
    /// The catalog cannot be read; see [`VaultError`].
    pub async fn verify(&self, depth: Depth) -> Result<Vec<Problem>, VaultError> {
        let newest = Newest::find(&self.objects).await?;
        let (mut catalog, newest) = newest.or_empty(&self.objects).await?;
        let mut problems = Vec::new();
        for name in newest.stored.keys() {
            if let Name::Catalog(generation) = *name {
                match Catalog::read(&self.objects, generation).await {
                    // A catalog that was replaced meanwhile is not a problem.
                    Ok(_) | Err(Unusable::Missing { .. }) => {}
                    Err(why) => problems.push(self.problem(*name, why, &[])),
                }
            }
        }
        // The catalog before a damaged one lists checkpoints that have been collected since, and
        // lacks newer ones. So verify the list that the next open would rebuild.
        let is_lost = !newest.damaged.is_empty();
        if is_lost && let Ok(restored) = restore(&self.objects, &catalog).await {
            let incomplete = restored
                .incomplete
                .into_iter()
                .map(|(checkpoint, _)| checkpoint);
            catalog = restored.catalog;
            catalog.checkpoints.extend(incomplete);
            catalog.checkpoints.sort_by_key(|checkpoint| checkpoint.id);
            problems.extend(restored.bad.into_iter().map(|why| Problem {
                object: why.object().to_owned(),
                why,
                hurts: Vec::new(),
            }));
        }
        problems.extend(self.verify_listed(&catalog.checkpoints, depth).await?);
        if !is_lost && problems.iter().any(|problem| !problem.hurts.is_empty()) {
            let listed = self.list().await?.checkpoints;
            problems.retain_mut(|problem| {
                let hurt_some = !problem.hurts.is_empty();
                let is_listed = |id: &CheckpointId| listed.iter().any(|it| it.id == *id);
                problem.hurts.retain(is_listed);
                !hurt_some || !problem.hurts.is_empty()
            });
        }
        if !problems.is_empty() {
            report_damage(self).await;
        }
        Ok(problems)
    }

    /// Checks the manifests and the parts of `checkpoints`.
    pub(crate) async fn verify_listed(
        &self,
        checkpoints: &[ListedCheckpoint],
        depth: Depth,
    ) -> Result<Vec<Problem>, VaultError> {
        let mut problems = Vec::new();
        let uses = self.verify_manifests(checkpoints, &mut problems).await;
        self.verify_parts(&uses, depth, &mut problems).await?;
        Ok(problems)
    }

    fn problem(&self, name: Name, why: Unusable, hurts: &[CheckpointId]) -> Problem {
        Problem {
            object: self.objects.label(name),
            why,
            hurts: hurts.to_vec(),
        }
    }

    /// Reads the manifests, and returns the parts that they name.
    async fn verify_manifests(
        &self,
        checkpoints: &[ListedCheckpoint],
        problems: &mut Vec<Problem>,
    ) -> BTreeMap<Digest, Use> {
        let mut uses: BTreeMap<Digest, Use> = BTreeMap::new();
        for checkpoint in checkpoints {
            let parts = match Manifest::parts_of(&self.objects, checkpoint).await {
                Ok(parts) => parts,
                Err(why) => {
                    let name = Name::Manifest(checkpoint.manifest);
                    problems.push(self.problem(name, why, &[checkpoint.id]));
                    continue;
                }
            };
            for part in parts {
                let used = uses.entry(part.object).or_insert(Use {
                    length: part.length,
                    by: Vec::new(),
                });
                if used.by.last() != Some(&checkpoint.id) {
                    used.by.push(checkpoint.id);
                }
            }
        }
        uses
    }

    async fn verify_parts(
        &self,
        uses: &BTreeMap<Digest, Use>,
        depth: Depth,
        problems: &mut Vec<Problem>,
    ) -> Result<(), VaultError> {
        let stored = self.objects.list(CHUNK).await?;
        let mut to_read = Vec::new();
        for (hash, used) in uses {
            let name = Name::Chunk(*hash);
            let why = match stored.get(&name) {
                None => Unusable::Missing {
                    object: self.objects.label(name),
                },
                Some(length) if *length != used.length => self
                    .objects
                    .damaged(name, "its length does not match the manifest"),
                Some(_) => {
                    to_read.push(*hash);
                    continue;
                }
            };
            problems.push(self.problem(name, why, &used.by));
        }
        if depth == Depth::Deep {
            let read = async |hash| (hash, self.objects.read_chunk(hash).await.err());
            for (hash, why) in read_all(to_read.into_iter().map(read)).await {
                if let Some(why) = why {
                    problems.push(self.problem(Name::Chunk(hash), why, &uses[&hash].by));
                }
            }
        }
        Ok(())
    }
}
