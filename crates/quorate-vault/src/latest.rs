//! Loads the newest intact checkpoint.
//!
//! A damaged checkpoint costs only time, because an older one and a longer log replay give the same
//! state. So a damaged or unreadable checkpoint is skipped and reported. A checkpoint with a
//! *different fingerprint* is not damaged: another program wrote it, and silently falling back to
//! an older one would lose later changes. That is an error, unless the caller accepts an older
//! checkpoint.

use std::fmt;

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use quorate_core::Index;

use crate::{
    checkpoint::{CheckpointId, ListedCheckpoint},
    error::{LatestError, Unusable},
    limits,
    manifest::{Entry, Manifest},
    objects::{Name, Objects},
    vault::Vault,
};

/// The criteria for choosing a checkpoint to load.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Wanted<'a> {
    /// The kind of state that the caller can load.
    pub fingerprint: &'a str,
    /// Whether to fall back to an older checkpoint if newer ones have another fingerprint or a
    /// newer format.
    pub accept_older: bool,
    /// The lowest usable index, such as the start of the caller's log. Older checkpoints are
    /// skipped.
    pub not_before: Index,
}

/// The result of loading the latest usable checkpoint.
#[derive(Debug)]
#[non_exhaustive]
pub struct Latest<T> {
    /// The checkpoint and the loaded value, or `None` if no checkpoint is usable.
    pub loaded: Option<(ListedCheckpoint, T)>,
    /// Newer checkpoints that were skipped, newest first.
    pub skipped: Vec<Skipped>,
    /// Damaged catalogs, which may have listed newer checkpoints.
    pub damaged_catalogs: Vec<String>,
}

/// A checkpoint that was skipped.
#[derive(Debug, thiserror::Error)]
#[error("checkpoint {id}: {why}")]
#[non_exhaustive]
pub struct Skipped {
    /// The checkpoint's id.
    pub id: CheckpointId,
    /// The reason.
    #[source]
    pub why: Unusable,
}

/// The parts of one checkpoint, in their order.
pub struct Parts {
    parts: BoxStream<'static, Result<Bytes, Unusable>>,
    is_broken: bool,
}

impl Parts {
    fn new(objects: Objects, entries: Vec<Entry>) -> Self {
        let reads = futures::stream::iter(entries).map(move |entry| {
            let objects = objects.clone();
            async move {
                let bytes = objects.read_chunk(entry.object).await?;
                if bytes.len() as u64 == entry.length {
                    return Ok(bytes);
                }
                let name = Name::Chunk(entry.object);
                Err(objects.damaged(name, "its length does not match the manifest"))
            }
        });
        Self {
            parts: reads.buffered(limits::READ_AHEAD).boxed(),
            is_broken: false,
        }
    }

    /// Returns the next part, verified against its hash, or `None` after the last part.
    ///
    /// # Errors
    /// The part is missing, damaged or unreadable. All later calls fail too, so a caller cannot
    /// mistake the remaining parts for the whole state.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Unusable> {
        if self.is_broken {
            return Err(Unusable::content("an earlier part could not be read"));
        }
        let part = self.parts.next().await.transpose();
        self.is_broken = part.is_err();
        part
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Parts")
    }
}

impl Vault {
    /// Calls `load` on the newest intact checkpoint that matches `wanted`.
    ///
    /// If `load` fails or a part is damaged, the next older checkpoint is tried. Cancel-safe.
    ///
    /// # Errors
    /// See [`LatestError`].
    pub async fn latest<T, F>(
        &self,
        wanted: Wanted<'_>,
        load: impl FnMut(&ListedCheckpoint, Parts) -> F,
    ) -> Result<Latest<T>, LatestError>
    where
        F: Future<Output = Result<T, Unusable>>,
    {
        self.latest_accepting(wanted, &[], load).await
    }

    /// As [`Self::latest`], for a caller that can also load states with the fingerprints `others`.
    ///
    /// # Errors
    /// See [`LatestError`].
    pub async fn latest_accepting<T, F>(
        &self,
        wanted: Wanted<'_>,
        others: &[String],
        mut load: impl FnMut(&ListedCheckpoint, Parts) -> F,
    ) -> Result<Latest<T>, LatestError>
    where
        F: Future<Output = Result<T, Unusable>>,
    {
        let listing = self.list().await?;
        let mut latest = Latest {
            loaded: None,
            skipped: Vec::new(),
            damaged_catalogs: listing.damaged_catalogs,
        };
        for checkpoint in listing.checkpoints.into_iter().rev() {
            let other = others
                .iter()
                .find(|it| **it == checkpoint.about.fingerprint);
            let fingerprint = other.map_or(wanted.fingerprint, String::as_str);
            let wanted = Wanted {
                fingerprint,
                ..wanted
            };
            let why = match self.parts_wanted(&checkpoint, wanted).await? {
                Ok(parts) => match load(&checkpoint, parts).await {
                    Ok(loaded) => {
                        self.objects.trust(checkpoint.manifest);
                        latest.loaded = Some((checkpoint, loaded));
                        break;
                    }
                    Err(why) => {
                        self.objects.suspect(checkpoint.manifest);
                        why
                    }
                },
                Err(why) => why,
            };
            let id = checkpoint.id;
            tracing::warn!(target: "quorate::vault", %id, %why, "skipping a checkpoint");
            latest.skipped.push(Skipped { id, why });
        }
        Ok(latest)
    }

    /// Starts to read the parts of one checkpoint from the list.
    ///
    /// # Errors
    /// The checkpoint's manifest is missing, damaged, unreadable or of a newer format.
    pub async fn parts(&self, checkpoint: &ListedCheckpoint) -> Result<Parts, Unusable> {
        let entries = Manifest::parts_of(&self.objects, checkpoint).await?;
        Ok(Parts::new(self.objects.clone(), entries))
    }

    /// Starts to read a checkpoint. The inner error skips it, and the outer error ends the search.
    async fn parts_wanted(
        &self,
        checkpoint: &ListedCheckpoint,
        wanted: Wanted<'_>,
    ) -> Result<Result<Parts, Unusable>, LatestError> {
        let about = &checkpoint.about;
        if about.cursor.index < wanted.not_before {
            return Ok(Err(Unusable::TooOld {
                cursor: about.cursor,
                not_before: wanted.not_before,
            }));
        }
        if about.fingerprint != wanted.fingerprint {
            let found = about.fingerprint.clone();
            if wanted.accept_older {
                return Ok(Err(Unusable::OtherFingerprint { found }));
            }
            return Err(LatestError::OtherFingerprint {
                id: checkpoint.id,
                place: self.objects.place(),
                found,
                wanted: wanted.fingerprint.to_owned(),
            });
        }
        match Manifest::parts_of(&self.objects, checkpoint).await {
            Err(newer @ Unusable::Format { .. }) if !wanted.accept_older => {
                Err(LatestError::Vault(newer.into()))
            }
            Err(why) => Ok(Err(why)),
            Ok(entries) => Ok(Ok(Parts::new(self.objects.clone(), entries))),
        }
    }
}
