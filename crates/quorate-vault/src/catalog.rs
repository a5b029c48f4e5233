//! The catalog: the list of a vault's checkpoints.
//!
//! Each change writes the whole list as a new, create-only object with the next generation number.
//! That write is the commit point: a checkpoint's objects are written before it is listed, and
//! deleted after it is unlisted. A crash can leave extra objects, but never missing ones.
//!
//! ```text
//! {
//!   "format": 2,
//!   "generation": 7,
//!   "next_id": 4,
//!   "checkpoints": [ ... ]
//! }
//! <64 hex digits: the BLAKE3 hash of everything before this line>
//! ```
//!
//! Every future format must keep the last line, which distinguishes a damaged catalog from a newer
//! one.
//!
//! A pointer to the current catalog, replaced in place, would save a listing. But not every store
//! has conditional writes, and the pointer would be a single copy. With generations, the previous
//! catalog stays until the next one is written.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    checkpoint::{CheckpointId, ListedCheckpoint},
    error::{Unusable, VaultError, is_denied},
    hash::Digest,
    limits,
    objects::{CATALOG, Name, Objects},
};

/// The version of the catalog's format.
///
/// Format 1 had `applied`, a log index, instead of `commands`.
const FORMAT: u32 = 2;

/// The list of checkpoints.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Catalog {
    format: u32,
    /// One more than that of the catalog before.
    pub(crate) generation: u64,
    /// The id of the next checkpoint. Ids are never reused.
    pub(crate) next_id: CheckpointId,
    /// Oldest first.
    pub(crate) checkpoints: Vec<ListedCheckpoint>,
}

impl Default for Catalog {
    fn default() -> Self {
        Self {
            format: FORMAT,
            generation: 0,
            next_id: CheckpointId(1),
            checkpoints: Vec::new(),
        }
    }
}

impl Catalog {
    pub(crate) fn encode(&self) -> Bytes {
        // Serialization cannot fail: the catalog holds only numbers, strings and lists.
        Self::with_hash(serde_json::to_vec_pretty(self).unwrap_or_default())
    }

    /// Encodes without indentation, for a full volume: two checkpoints then fit in one 1 KiB block.
    pub(crate) fn encode_compact(&self) -> Bytes {
        Self::with_hash(serde_json::to_vec(self).unwrap_or_default())
    }

    fn with_hash(mut bytes: Vec<u8>) -> Bytes {
        bytes.push(b'\n');
        let hash = Digest::of(&bytes).to_string();
        bytes.extend_from_slice(hash.as_bytes());
        bytes.push(b'\n');
        Bytes::from(bytes)
    }

    fn decode(objects: &Objects, generation: u64, bytes: &[u8]) -> Result<Self, Unusable> {
        let name = Name::Catalog(generation);
        let damaged = |what| objects.damaged(name, what);
        let text = bytes.len().checked_sub(65).and_then(|end| {
            let (text, last) = bytes.split_at(end);
            let hash: Digest = std::str::from_utf8(last.strip_suffix(b"\n")?)
                .ok()?
                .parse()
                .ok()?;
            (Digest::of(text) == hash).then_some(text)
        });
        let text = text.ok_or_else(|| damaged("its checksum does not match"))?;
        let read: Self = objects.parse(name, text, FORMAT)?;
        let catalog = Self {
            // The next write uses the current format.
            format: FORMAT,
            ..read
        };
        if catalog.generation != generation {
            return Err(damaged("its generation does not match its file name"));
        }
        let ids = catalog.checkpoints.iter().map(|checkpoint| checkpoint.id);
        if !ids.chain([catalog.next_id]).is_sorted_by(|a, b| a < b) {
            return Err(damaged("its checkpoints are out of order"));
        }
        if catalog.next_id.0 > limits::NUMBERS {
            return Err(damaged("it contains an invalid number"));
        }
        Ok(catalog)
    }

    pub(crate) async fn read(objects: &Objects, generation: u64) -> Result<Self, Unusable> {
        let read = objects.read(Name::Catalog(generation), limits::CATALOG_BYTES);
        Self::decode(objects, generation, &read.await?)
    }
}

/// The newest catalog that can be read.
#[derive(Debug, Default)]
pub(crate) struct Newest {
    /// `None` if the store is empty, or if no intact catalog is left.
    pub(crate) catalog: Option<Catalog>,
    /// All catalogs in the store, including damaged ones, with their lengths.
    pub(crate) stored: BTreeMap<Name, u64>,
    /// The errors of newer catalogs that are damaged.
    pub(crate) damaged: Vec<Unusable>,
}

impl Newest {
    /// Finds the newest intact catalog. Fails if a newer one cannot be read or has a newer format.
    pub(crate) async fn find(objects: &Objects) -> Result<Self, VaultError> {
        Self::find_unless(objects, Unusable::is_open).await
    }

    /// Like [`Self::find`], for a rebuild: an unreadable catalog counts as lost, unless permission
    /// was denied.
    pub(crate) async fn find_readable(objects: &Objects) -> Result<Self, VaultError> {
        let is_there =
            |error: &Unusable| matches!(error, Unusable::Format { .. }) || is_denied(error);
        Self::find_unless(objects, is_there).await
    }

    async fn find_unless(
        objects: &Objects,
        is_fatal: fn(&Unusable) -> bool,
    ) -> Result<Self, VaultError> {
        for _ in 0..limits::LOOKS {
            let stored = objects.list(CATALOG).await?;
            if let Some(found) = Self::among(objects, stored, is_fatal).await? {
                return Ok(found);
            }
        }
        let place = objects.place();
        Err(VaultError::Restless { place })
    }

    /// Finds the newest intact catalog in a listing. Returns `None` if the listing is out of date.
    async fn among(
        objects: &Objects,
        stored: BTreeMap<Name, u64>,
        is_fatal: fn(&Unusable) -> bool,
    ) -> Result<Option<Self>, VaultError> {
        let mut found = Self::default();
        for name in stored.keys().rev() {
            let Name::Catalog(generation) = *name else {
                continue;
            };
            match Catalog::read(objects, generation).await {
                Ok(catalog) => {
                    found.catalog = Some(catalog);
                    break;
                }
                Err(Unusable::Missing { .. }) => return Ok(None),
                Err(error) if is_fatal(&error) => return Err(error.into()),
                Err(error) => found.damaged.push(error),
            }
        }
        found.stored = stored;
        Ok(Some(found))
    }

    /// Returns the catalog, or an empty one for an empty store. Fails if the catalog is lost.
    pub(crate) async fn or_empty(self, objects: &Objects) -> Result<(Catalog, Self), VaultError> {
        if let Some(catalog) = &self.catalog {
            return Ok((catalog.clone(), self));
        }
        // An empty catalog is written before any other object, so objects without a catalog mean
        // that it was lost.
        if !self.stored.is_empty() || !objects.list_content().await?.is_empty() {
            let place = objects.place();
            return Err(VaultError::CatalogLost { place });
        }
        Ok((Catalog::default(), self))
    }

    /// Returns the generation of the next catalog.
    pub(crate) fn next_generation(stored: &BTreeMap<Name, u64>) -> u64 {
        match stored.last_key_value() {
            Some((Name::Catalog(generation), _)) => generation.saturating_add(1),
            _ => 1,
        }
    }
}
