//! Removal of unneeded segments, and retries after a full disk.
//!
//! A crash can undo any removal, so recovery already copes with a segment that could not be
//! removed. Such a segment only wastes space. A failed removal is therefore not fatal, and is
//! retried with the next removals. Some file systems need free space even to remove a file.

use std::collections::BTreeMap;

use super::{Store, StoreEffects};
use crate::{
    file::{FileOp, FileOpId},
    segment,
};

/// Segments that have left the log but whose files still exist.
#[derive(Debug, Default)]
pub(super) struct Removals {
    under_way: BTreeMap<FileOpId, u64>,
    failed: Vec<u64>,
}

impl Store {
    /// Retries the writes that failed for lack of space, unless a retry is already in flight.
    ///
    /// A driver calls it every [`SPACE_RETRY`](crate::limits::SPACE_RETRY) while
    /// [`Store::is_short_of_space`].
    pub fn retry(&mut self, effects: &mut StoreEffects) {
        if self.failed.is_some() {
            return;
        }
        if let Some(pending_batch) = &mut self.pending_batch {
            pending_batch.retry(&mut self.requests, &mut effects.files);
        }
        if self.freed && self.mirror.is_short_of_space() {
            // Segments before the durable seal need not wait for the stalled superblock write.
            // Removing them may free the space that it needs.
            self.remove_segments(effects);
        }
        self.mirror.retry(&mut self.requests, &mut effects.files);
    }

    /// Removes the unneeded segments before the seal that is durable in both superblock copies.
    pub(super) fn remove_segments(&mut self, effects: &mut StoreEffects) {
        let free = self.segments.sweep(self.durable_seal_segment, self.planted);
        for number in std::mem::take(&mut self.removals.failed)
            .into_iter()
            .chain(free)
        {
            let name = segment::name(number);
            let id = self
                .requests
                .push(&mut effects.files, FileOp::Remove { name });
            self.removals.under_way.insert(id, number);
        }
    }

    /// Handles the result of a removal. Returns false if `id` is not a removal.
    pub(super) fn is_removal(&mut self, id: FileOpId, failed: bool) -> bool {
        let removal = self.removals.under_way.remove(&id);
        self.removals.failed.extend(removal.filter(|_| failed));
        removal.is_some()
    }
}
