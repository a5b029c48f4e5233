//! Writes the sections of a snapshot while it is being restored, so that its checkpoint has only
//! the last few left to write.
//!
//! This is only an optimization. A prefix that finds the queue full is dropped, because the next
//! one includes it. A failure ends the preparation, and the checkpoint itself then reports the
//! cause. The sections of a snapshot that was given up are deleted before those of the next are
//! written, so at most one unfinished snapshot takes space.

use std::{sync::atomic::Ordering, thread};

use quorate_env::unstable as env;
use quorate_state::{replica::salt, tree::Tree};
use quorate_vault::Part;
use tokio::{runtime::Handle, sync::oneshot};

use super::{CheckpointTask, CheckpointTaskError, CheckpointWorker, free, text};
use crate::base::stored_tree;

/// The most sections that one prefix writes, so that a required write or a stop waits only briefly.
const SECTIONS: usize = 32;

/// The leading items of the restore with this number. Without items, only the number has changed.
#[derive(Debug)]
pub(super) struct Prefix(u64, Option<Tree>);

/// The progress of the latest restore.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Preparation {
    restore: u64,
    /// The rank up to which sections are written, or `None` if no more are wanted.
    next: Option<u64>,
    /// Whether the vault may hold sections that no checkpoint lists.
    pub(super) has_parts: bool,
}

impl Preparation {
    /// Ignores the prefixes that are still queued.
    pub(super) fn end(&mut self) {
        self.next = None;
    }
}

impl CheckpointTask {
    /// Offers the leading items of the snapshot that is being restored.
    pub(in crate::driver) fn prepare(&self, prefix: Tree) {
        let restore = self.restores.load(Ordering::Relaxed);
        // The restore shares the nodes of a dropped prefix, so the driver frees none.
        drop(self.prefixes.try_send(Prefix(restore, Some(prefix))));
    }

    /// Records that a restore has begun or ended, so the sections of an earlier one can go.
    pub(in crate::driver) fn discard_prepared(&self) {
        let restore = self.restores.fetch_add(1, Ordering::Relaxed) + 1;
        // If the queue is full, the next prefix or the next checkpoint deletes the sections.
        drop(self.prefixes.try_send(Prefix(restore, None)));
    }
}

impl CheckpointWorker {
    /// Writes the sections that `prefix` has completed, on a thread of its own. A blocking task
    /// would wait for the vault's file operations, which need threads of the same pool.
    pub(super) async fn prepare(mut self, Prefix(restore, prefix): Prefix) -> Self {
        if restore != self.preparation.restore {
            (self.preparation.restore, self.preparation.next) = (restore, Some(0));
            if self.preparation.has_parts {
                self.collect().await;
            }
        }
        let Some(prefix) = prefix else { return self };
        let history = self.history.filter(|it| salt(*it) == prefix.salt());
        let Some((genesis, from)) = history.zip(self.preparation.next.take()) else {
            free(prefix).await;
            return self;
        };
        self.preparation.has_parts = true;
        if self.open(&self.path(genesis)).await.is_err() {
            return self;
        }
        let (spare, runtime) = (self.without_vault(), Handle::current());
        let (done, worker) = oneshot::channel();
        let work = async move {
            match self.write_sections(&prefix, from).await {
                Ok(next) => self.preparation.next = Some(next),
                Err(error) => {
                    let error = text(&*error);
                    tracing::debug!(target: "quorate::disk", error, "cannot prepare a checkpoint");
                }
            }
            drop((prefix, done.send(self)));
        };
        // If the thread does not start or panics, the spare worker takes over.
        match env::is_simulated() {
            true => drop(runtime.spawn(work)),
            false => drop(thread::Builder::new().spawn(move || runtime.block_on(work))),
        }
        worker.await.unwrap_or(spare)
    }

    /// Writes complete sections after the rank `from`, and returns the rank after the last.
    async fn write_sections(
        &mut self,
        prefix: &Tree,
        from: u64,
    ) -> Result<u64, CheckpointTaskError> {
        let complete = prefix.sections().after(from);
        let complete = complete.take_while(|it| it.ranks().end < prefix.len());
        let sections = Vec::from_iter(complete.take(SECTIONS));
        let next = sections.last().map_or(from, |last| last.ranks().end);
        let parts = (sections.into_iter()).map(|it| Part::new(it.key(), move || it.encode()));
        let vault = self.vault.as_mut().ok_or("the vault is not open")?;
        let fingerprint = stored_tree::fingerprint(&self.machine, prefix);
        vault.prepare(&fingerprint, parts).await?;
        Ok(next)
    }
}
