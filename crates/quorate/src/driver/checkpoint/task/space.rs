//! Checkpoints that exist to free disk space (see `group/compaction.rs` in `quorate-core`).
//!
//! The log is cut only to what two checkpoints cover. Two cases need a second checkpoint at the
//! cursor of the latest one:
//!
//! * A full compaction in an idle group. The second checkpoint would share every file with the
//!   first, and one bad sector would destroy both. A small state is therefore cut into different
//!   parts, which gives the second checkpoint its own files.
//! * A volume without room for a new checkpoint. The latest one is duplicated, which lets the older
//!   checkpoint and the log before the latest one go.

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_vault::{Checkpointer, Part};

use super::{CheckpointWorker, Outcome, text};
use crate::{data_dir::volume, platform::unstable::unblock};

/// The largest state that is stored twice. Consecutive checkpoints of a larger state share most of
/// their parts anyway.
const SEPARATE_BYTES: u64 = 16 << 20;

/// Returns true if a checkpoint at `cursor` repeats the latest one and should get its own files.
pub(super) async fn needs_own_files(
    work: &CheckpointWorker,
    cursor: Cursor,
    state_bytes: u64,
) -> bool {
    let latest = work.vault.as_ref().and_then(|vault| vault.list().last());
    let fits = |space: volume::Space| space.free >= 4 * state_bytes + (1 << 20);
    let directory = work.directory.clone();
    // A repair writes the same files again, which also repairs the checkpoints that share them.
    work.newest() > work.scrubbing.distrusted
        && latest.is_some_and(|latest| latest.about.cursor == cursor)
        && state_bytes <= SEPARATE_BYTES
        && unblock(move || volume::space(&directory))
            .await
            .is_none_or(fits)
}

/// Cuts an encoded section into two parts. A reader joins all parts, so a part may end anywhere.
pub(super) fn halves(mut section: Bytes) -> [Part<'static>; 2] {
    let first = section.split_to(section.len() / 2);
    [Part::of(first), Part::of(section)]
}

impl CheckpointWorker {
    /// Returns true if the checkpoint of a state with this size may need the ballast's space.
    pub(super) async fn may_lack_space(&self, state_bytes: u64) -> bool {
        let vaults = self.directory.clone();
        let space = unblock(move || vaults.parent().and_then(volume::space)).await;
        space.is_some_and(|space| space.free < 2 * state_bytes + SEPARATE_BYTES)
    }

    /// Deletes the ballast of the data directory. Returns true if there was one.
    pub(super) async fn delete_ballast(&self) -> bool {
        let vaults = self.directory.clone();
        unblock(move || vaults.parent().is_some_and(volume::delete_ballast)).await
    }

    /// Frees what can be freed after the checkpoint at `anchor` has found no space. Returns true if
    /// a duplicate of the latest checkpoint stands in for it.
    pub(super) async fn make_room(&mut self, anchor: Cursor) -> bool {
        let Some(vault) = &mut self.vault else {
            return false;
        };
        vault.release_spare_space().await;
        let latest = vault.list().last().map(|latest| latest.about.cursor);
        if latest == self.duplicated && latest != Some(anchor) {
            return false;
        }
        let cursor = match duplicate(vault).await {
            Ok(Some(cursor)) => cursor,
            Ok(None) => return false,
            Err(error) => {
                let error = text(&error);
                tracing::warn!(target: "quorate::disk", error, "cannot duplicate a checkpoint");
                return false;
            }
        };
        self.duplicated = Some(cursor);
        self.collect().await;
        if cursor != anchor {
            let written = Outcome::Written {
                anchor: cursor,
                kept: true,
            };
            // The send fails only if the driver has stopped.
            self.told.send((self.group, written)).await.unwrap_or(());
        }
        cursor == anchor
    }
}

async fn duplicate(vault: &mut Checkpointer) -> Result<Option<Cursor>, quorate_vault::CreateError> {
    // The failed checkpoint may have left files that hold the room. A failure of this collection
    // is reported by the next one.
    vault.gc(&[]).await.ok();
    let duplicate = vault.duplicate_latest().await?;
    Ok(duplicate.map(|checkpoint| checkpoint.about.cursor))
}
