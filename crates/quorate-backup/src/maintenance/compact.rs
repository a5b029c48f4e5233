//! Compaction: merging small segments, so that a restore needs fewer requests.
//!
//! A merged segment has the same entries, marks and chain links as the segments that it replaces.
//! No merge crosses a snapshot at a segment's end, so a later prune can still cut there.

use futures::{TryStreamExt, stream};
use quorate_core::{GenesisId, Index};
use serde::Serialize;

use crate::{
    catalog::{
        Catalog, Change, Rewrite, Splice,
        history::{History, Snapshot, Span},
    },
    error::{Result, StoreError},
    limits,
    reader::Reader,
    segment::Segment,
    task::prefetch,
};

/// The result of a compaction, or of its dry run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Compacted {
    /// The number of segments that were merged.
    pub merged_segments: u64,
    /// The number of segments that replace them.
    pub new_segments: u64,
    /// The number of deleted objects; 0 in a dry run.
    pub deleted_objects: u64,
    /// Their stored size.
    pub deleted_bytes: u64,
}

impl Reader {
    /// Merges small segments, and deletes all unreferenced objects. Every restorable index and time
    /// stays restorable.
    ///
    /// A dry run writes nothing. A compaction may run beside the writer, and may be interrupted.
    ///
    /// # Errors
    /// A segment is missing or damaged, or the store fails.
    pub async fn compact(&self, dry_run: bool) -> Result<Compacted> {
        let reader = self.uncached();
        reader.refresh().await?;
        let (start, mut total) = (reader.catalog(), Compacted::default());
        for history in &start.histories {
            let (mut next, mut attempts) = (Index(0), 0);
            while Some(next) <= history.log_end() {
                let catalog = reader.catalog();
                let batch = reader.compact_batch(&catalog, history.info.id, next, dry_run);
                match Box::pin(batch).await {
                    Ok((last, done)) => {
                        total.merged_segments += done.merged_segments;
                        total.new_segments += done.new_segments;
                        (next, attempts) = (last.next(), 0);
                    }
                    Err(error) => {
                        attempts += 1;
                        let is_overtaken = reader.was_overtaken(&error, catalog.generation).await?;
                        if !is_overtaken || attempts == limits::ATTEMPTS {
                            return Err(error);
                        }
                    }
                }
            }
        }
        if !dry_run && start.head > 0 {
            let deleted = Box::pin(reader.collect()).await?;
            (total.deleted_objects, total.deleted_bytes) = (deleted.objects, deleted.bytes);
        }
        Ok(total)
    }

    /// Compacts up to [`limits::COMPACT_SEGMENTS`] segments from `first` on, in one commit. Returns
    /// the last index of the batch.
    async fn compact_batch(
        &self,
        catalog: &Catalog,
        id: GenesisId,
        first: Index,
        dry_run: bool,
    ) -> Result<(Index, Compacted)> {
        let (history, mut done) = (catalog.history(Some(id))?, Compacted::default());
        let (mut old, mut count) = (Vec::new(), 0);
        for span in history.spans(first, Index(u64::MAX)) {
            // The writer may page its newest segments at any time. They get a batch of their own,
            // so that the conflict repeats little work.
            let is_tail = !span.is_page() && old.last().is_some_and(Span::is_page);
            if count >= limits::COMPACT_SEGMENTS || is_tail {
                break;
            }
            count += span.segments;
            old.push(span.clone());
        }
        let last = old.last().map_or(Index(u64::MAX), |span| span.last.index);
        let segments: Vec<Span> = self.expand_all(old.clone()).try_collect().await?;
        let mut merged = Vec::new();
        for group in groups(history, &segments) {
            if group.len() > 1 {
                done.merged_segments += group.len() as u64;
                done.new_segments += 1;
            }
            match group.len() > 1 && !dry_run {
                true => merged.push(self.merge(group, catalog.generation).await?),
                false => merged.extend_from_slice(group),
            }
        }
        if done.new_segments > 0 && !dry_run {
            let mut rewrite = Rewrite::new(catalog, history);
            let new = self.write_pages(&merged, catalog.generation).await?;
            rewrite.splices.push(Splice { old, new });
            self.commit(Change::Rewrite(rewrite)).await?;
        }
        Ok((last, done))
    }

    async fn merge(&self, group: &[Span], generation: u64) -> Result<Span> {
        let (reader, downloads) = (self.clone(), self.objects.downloads);
        let mut segments = prefetch(stream::iter(group.to_vec()), downloads, move |span| {
            let reader = reader.clone();
            async move { reader.read_segment(&span).await }
        });
        let mut merged: Segment = segments.try_next().await?.ok_or(StoreError::Conflict)?;
        while let Some(mut segment) = segments.try_next().await? {
            merged.entries.append(&mut segment.entries);
            merged.marks.append(&mut segment.marks);
        }
        let span = merged
            .write(&self.objects, generation, group[0].chain_in)
            .await?;
        match group.last().filter(|last| last.chain_out != span.chain_out) {
            Some(last) => Err(self.broken_chain(last)),
            None => Ok(span),
        }
    }
}

/// Splits segments into the groups that become one segment each.
fn groups<'a>(history: &History, segments: &'a [Span]) -> Vec<&'a [Span]> {
    let (mut groups, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (at, span) in segments.iter().enumerate() {
        bytes += span.raw_bytes;
        let snapshot = history
            .snapshots
            .binary_search_by_key(&span.last.index, Snapshot::index);
        let extends = segments.get(at + 1).is_some_and(|next| {
            span.precedes(next)
                && snapshot.is_err()
                && bytes + next.raw_bytes <= limits::SEGMENT_CUT_BYTES as u64
                && next.last.index.0 - segments[start].first.index.0
                    < limits::SEGMENT_ENTRIES as u64
        });
        if !extends {
            groups.push(&segments[start..=at]);
            (start, bytes) = (at + 1, 0);
        }
    }
    groups
}
