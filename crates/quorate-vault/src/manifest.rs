//! Manifests: the list of one checkpoint's parts.
//!
//! A manifest lists the parts in order. It also repeats the checkpoint's catalog entry, except for
//! what can change: the pin, and a name that was given later. The catalog can therefore be rebuilt
//! from the manifests alone.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    checkpoint::{About, CheckpointId, ListedCheckpoint},
    error::Unusable,
    hash::Digest,
    limits,
    objects::{Name, Objects},
};

/// The version of the manifests' format.
const FORMAT: u32 = 1;

/// One part of a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The key that identifies the part's content without encoding it.
    pub(crate) key: Digest,
    /// The hash of its bytes.
    pub(crate) object: Digest,
    /// Its length in bytes.
    pub(crate) length: u64,
}

/// The metadata and the parts of one checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    format: u32,
    pub(crate) id: CheckpointId,
    pub(crate) about: About,
    pub(crate) parts: Vec<Entry>,
}

impl Manifest {
    pub(crate) fn new(id: CheckpointId, about: About, parts: Vec<Entry>) -> Self {
        Self {
            format: FORMAT,
            id,
            about,
            parts,
        }
    }

    /// Returns the manifest's bytes, and the checkpoint's catalog entry.
    pub(crate) fn encode(self) -> (Bytes, ListedCheckpoint) {
        // Serialization cannot fail: a manifest holds only numbers, strings and lists.
        let bytes = Bytes::from(serde_json::to_vec(&self).unwrap_or_default());
        let checkpoint = self.listed(Digest::of(&bytes));
        (bytes, checkpoint)
    }

    /// Returns the checkpoint's catalog entry, unpinned.
    pub(crate) fn listed(self, manifest: Digest) -> ListedCheckpoint {
        ListedCheckpoint {
            id: self.id,
            bytes: self.parts.iter().map(|part| part.length).sum(),
            parts: self.parts.len() as u64,
            about: self.about,
            pinned: None,
            manifest,
        }
    }

    pub(crate) async fn read(objects: &Objects, hash: Digest) -> Result<Self, Unusable> {
        let name = Name::Manifest(hash);
        let bytes = objects.read_hashed(name, limits::MANIFEST_BYTES).await?;
        let manifest: Self = objects.parse(name, &bytes, FORMAT)?;
        if manifest.id.0 >= limits::NUMBERS {
            return Err(objects.damaged(name, "its number is invalid"));
        }
        let longest = manifest.parts.iter().map(|part| part.length).max();
        if longest.is_some_and(|length| length > limits::PART_BYTES as u64) {
            return Err(objects.damaged(name, "it lists a part that is too long"));
        }
        Ok(manifest)
    }

    /// Reads the manifest of a listed checkpoint, and returns its parts.
    pub(crate) async fn parts_of(
        objects: &Objects,
        checkpoint: &ListedCheckpoint,
    ) -> Result<Vec<Entry>, Unusable> {
        let manifest = Self::read(objects, checkpoint.manifest).await?;
        let about = About {
            identifier: manifest.about.identifier.clone(),
            ..checkpoint.about.clone()
        };
        if manifest.id != checkpoint.id || manifest.about != about {
            let name = Name::Manifest(checkpoint.manifest);
            return Err(objects.damaged(name, "it belongs to another checkpoint"));
        }
        Ok(manifest.parts)
    }
}
