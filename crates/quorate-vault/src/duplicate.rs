//! Duplicating the latest checkpoint, for a volume that has no room for a new one.
//!
//! A log may be cut only to what two checkpoints cover. On a full volume no second checkpoint of
//! the state can be written, although cutting the log would free the room. A duplicate shares all
//! its parts with the original and needs only a manifest and a catalog.

use object_store::PutMode;

use crate::{
    checkpoint::{About, CheckpointId, ListedCheckpoint},
    checkpointer::Checkpointer,
    error::{CreateError, VaultError},
    limits,
    manifest::Manifest,
    objects::Name,
};

impl Checkpointer {
    /// Adds a checkpoint with the same cursor and parts as the latest one. Returns `None` if the
    /// list is empty.
    ///
    /// The duplicate protects against a damaged manifest, but not against a damaged part. All parts
    /// are therefore read and verified first, which costs O(state size). Cancel-safe.
    ///
    /// # Errors
    /// The latest checkpoint is damaged, or the manifest or the catalog cannot be written.
    pub async fn duplicate_latest(&mut self) -> Result<Option<ListedCheckpoint>, CreateError> {
        self.settle().await?;
        let Some(latest) = self.list().last().cloned() else {
            return Ok(None);
        };
        if self.list().len() >= limits::CHECKPOINTS {
            return Err(CreateError::TooMany);
        }
        let objects = self.vault.objects.clone();
        let parts = Manifest::parts_of(&objects, &latest).await;
        let parts = parts.map_err(VaultError::from)?;
        for part in &parts {
            let read = objects.read_chunk(part.object).await;
            read.map_err(VaultError::from)?;
        }
        let about = About {
            identifier: None,
            ..latest.about
        };
        let (bytes, duplicate) = Manifest::new(self.catalog.next_id, about, parts).encode();
        let name = Name::Manifest(duplicate.manifest);
        let put = objects.put(name, bytes, PutMode::Overwrite);
        if let Err(source) = self.flight.alone(name, put).await {
            let object = objects.label(name);
            return Err(CreateError::Unwritten { object, source });
        }
        let mut next = self.catalog.clone();
        next.next_id = CheckpointId(duplicate.id.0 + 1);
        next.checkpoints.push(duplicate.clone());
        self.commit(next).await?;
        Ok(Some(duplicate))
    }
}
