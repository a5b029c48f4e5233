//! Removing segments that nobody needs any more.
//!
//! Whatever was removed from may be there again after a crash, so a file that could not be removed
//! is nothing new to recovery. It takes space and does no harm: it is tried again with the next
//! ones, and no reason to end the store. Some file systems need space even to remove a file.

use std::collections::BTreeMap;

use super::{Store, StoreEffects};
use crate::{
    file::{FileOp, FileOpId},
    segment,
};

/// Segments that the log has no more, and the directory still has.
#[derive(Debug, Default)]
pub(super) struct Removals {
    under_way: BTreeMap<FileOpId, u64>,
    failed: Vec<u64>,
}

impl Store {
    /// Tries again what there was no space for; nothing if that is under way already.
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
            // What both copies tell of already need not wait for them: it may be the space.
            self.remove_segments(effects);
        }
        self.mirror.retry(&mut self.requests, &mut effects.files);
    }

    /// Removes the segments that are free; both copies of the superblock have to tell what they
    /// said.
    pub(super) fn remove_segments(&mut self, effects: &mut StoreEffects) {
        let free = self.segments.sweep(self.told_segment, self.planted);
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

    /// Takes the result of a request, if it was a removal.
    pub(super) fn is_removal(&mut self, id: FileOpId, failed: bool) -> bool {
        let removal = self.removals.under_way.remove(&id);
        self.removals.failed.extend(removal.filter(|_| failed));
        removal.is_some()
    }
}
