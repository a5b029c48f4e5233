//! Copying forward: appends the logs of cold groups again, so that old segments can be removed.
//!
//! The `segment` module picks the groups. A copy is a single batch, so a crash leaves either the
//! old log or the new one. The old segments are removed as usual, once the seal in both superblock
//! copies has passed them.

use quorate_core::{Cursor, Entry, GroupId, LogBase};

use super::{Needs, Store, StoreEffects};
use crate::{record::Base, segment::end_of};

impl Store {
    /// Asks for the logs of cold groups, whenever the segment count has grown by an eighth.
    ///
    /// A check visits every segment. Checking at each new segment would take quadratic time if none
    /// can be removed.
    pub(super) fn look_for_cold_groups(&mut self, effects: &mut StoreEffects) {
        let segments = self.segments.len();
        let next = segments + segments / 8 + 1;
        if segments >= self.look_at && !self.freed {
            let sealed = self.superblock.seal.segment;
            effects.cold = self.segments.cold(sealed, self.segment_bytes);
            self.look_at = next;
        }
        self.look_at = self.look_at.min(next);
    }

    /// Queues a copy of a group's whole log. Returns `None` if it does not match the stored log.
    pub(super) fn take_copy(
        &mut self,
        group: GroupId,
        from: &LogBase,
        mut entries: &[Entry],
    ) -> Option<Needs> {
        let log = self.groups.get(&group)?;
        let same = (log.genesis, log.base) == (Some(from.genesis), from.cursor);
        if !same || log.end != end_of(from.cursor, entries) {
            return None;
        }
        let base = Base {
            base: from.cursor,
            end: from.cursor,
            genesis: from.genesis,
            keep: false,
            configuration: from.configuration.clone(),
        };
        let (batch, links) = self.open_batch();
        let sequence = batch.put_base(links, group, &base);
        let mut previous: Cursor = from.cursor;
        while !entries.is_empty() {
            let (_, taken) = batch.put_append(links, group, previous, entries);
            let (record, rest) = entries.split_at(taken);
            previous = end_of(previous, record);
            entries = rest;
        }
        Some(Needs::Batch(sequence))
    }
}
