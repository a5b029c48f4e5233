//! Writes the sections of a snapshot while it is being restored, so that its checkpoint has only
//! the last few left to write.
//!
//! This is only an optimization. A prefix that finds the queue full is dropped, because the next
//! one includes it. A failure ends the preparation, and the checkpoint itself then reports the
//! cause. The sections of a snapshot that was given up are deleted before those of the next are
//! written, so at most one unfinished snapshot takes space in the vault.

use std::{path::Path, sync::atomic::Ordering};

use quorate_state::{
    replica::salt,
    tree::{Section, Tree},
};
use quorate_vault::{Part, unstable::prepared_object};

use super::{CheckpointTask, CheckpointTaskError, CheckpointWorker, free, text};
use crate::{
    base::stored_tree,
    driver::{
        checkpoint::writer_thread::WriterThread,
        group::staging::{PreparedParts, StagingQueue},
    },
};

/// The most sections that one prefix writes, so that a required write or a stop waits only briefly.
const SECTIONS: usize = 32;

/// The leading items of the restore with this number. Without items, only the number has changed.
#[derive(Debug)]
pub(super) struct Prefix {
    restore: u64,
    items: Option<Tree>,
    staging: Option<StagingQueue>,
}

/// The progress of the latest restore.
#[derive(Clone, Debug, Default)]
pub(super) struct Preparation {
    restore: u64,
    /// The next part to write, or `None` if no more are wanted.
    next: Option<Position>,
    /// Whether the vault may hold sections that no checkpoint lists.
    pub(super) has_parts: bool,
    pub(super) thread: Option<WriterThread>,
}

/// A position among the parts of a snapshot.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    /// The number of all parts before it.
    number: u64,
    /// The first rank of the last section that was begun, and its parts before the position.
    rank: u64,
    within: usize,
}

impl Position {
    fn pass(&mut self, part: &Section<'_>) {
        if part.ranks().start != self.rank {
            self.rank = part.ranks().start;
            self.within = 0;
        }
        self.within += 1;
        self.number += 1;
    }
}

impl Preparation {
    /// Ignores the prefixes that are still queued.
    pub(super) fn end(&mut self) {
        self.next = None;
        self.thread = None;
    }
}

impl CheckpointTask {
    /// Offers the leading items of the snapshot that is being restored. `staging` gets their parts.
    pub(in crate::driver) fn prepare(&self, prefix: Tree, staging: Option<StagingQueue>) {
        let restore = self.restores.load(Ordering::Relaxed);
        // The restore shares the nodes of a dropped prefix, so the driver frees none.
        drop(self.prefixes.try_send(Prefix {
            restore,
            items: Some(prefix),
            staging,
        }));
    }

    /// Records that a restore has begun or ended, so the sections of an earlier one can go.
    pub(in crate::driver) fn discard_prepared(&self) {
        let restore = self.restores.fetch_add(1, Ordering::Relaxed) + 1;
        // If the queue is full, the next prefix or the next checkpoint deletes the sections.
        drop(self.prefixes.try_send(Prefix {
            restore,
            items: None,
            staging: None,
        }));
    }
}

impl CheckpointWorker {
    /// Writes the sections that `prefix` has completed.
    pub(super) async fn prepare(mut self, prefix: Prefix) -> Self {
        if prefix.restore != self.preparation.restore {
            self.preparation.end();
            self.preparation.restore = prefix.restore;
            self.preparation.next = Some(Position::default());
            if self.preparation.has_parts {
                self.collect().await;
            }
        }
        let Some(items) = prefix.items else {
            return self;
        };
        let history = self
            .history
            .filter(|genesis| salt(*genesis) == items.salt());
        let Some((genesis, from)) = history.zip(self.preparation.next.take()) else {
            free(items).await;
            return self;
        };
        self.preparation.has_parts = true;
        let path = self.path(genesis);
        if self.open(&path).await.is_err() {
            return self;
        }
        let spare = self.without_vault();
        let thread = self
            .preparation
            .thread
            .get_or_insert_with(WriterThread::start)
            .clone();
        let work = async move {
            match (
                self.write_sections(&items, from, &path).await,
                prefix.staging,
            ) {
                (Ok(parts), Some(staging)) => staging.link(parts),
                (Ok(_), None) => {}
                (Err(error), _) => {
                    let error = text(&*error);
                    tracing::debug!(target: "quorate::disk", error, "cannot prepare a checkpoint");
                }
            }
            self
        };
        thread.run(work).await.unwrap_or(spare)
    }

    /// Writes the next complete sections to the vault at `path`, and records the new position.
    async fn write_sections(
        &mut self,
        prefix: &Tree,
        from: Position,
        path: &Path,
    ) -> Result<PreparedParts, CheckpointTaskError> {
        let unwritten = prefix.sections().after(from.rank).skip(from.within);
        let complete = unwritten.take_while(|section| section.ranks().end < prefix.len());
        let (mut next, mut parts) = (from, Vec::new());
        for section in complete.take(SECTIONS) {
            next.pass(&section);
            parts.push(Part::new(section.key(), move || section.encode()));
        }
        let keys = Vec::from_iter(parts.iter().map(Part::key));
        let vault = self.vault.as_mut().ok_or("the vault is not open")?;
        let fingerprint = stored_tree::fingerprint(&self.machine, prefix);
        vault.prepare(&fingerprint, parts.into_iter()).await?;
        self.preparation.next = Some(next);
        let objects = keys
            .into_iter()
            .map_while(|key| prepared_object(vault, key));
        Ok(PreparedParts {
            first: from.number,
            files: objects.map(|object| path.join(object)).collect(),
        })
    }
}
