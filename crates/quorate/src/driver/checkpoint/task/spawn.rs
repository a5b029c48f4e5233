//! Runs each checkpoint write in a task of its own.
//!
//! A write that is not required runs on the `background` thread. A panic fails only that write. If
//! it ended the checkpoint task, a group that waits for a checkpoint would wait forever.

use std::sync::Arc;

use quorate_state::limits::CHECKPOINT_RETRY;
use tokio::time::sleep;

use super::{CheckpointWorker, Counted, free};
use crate::driver::checkpoint::{background, writer_thread::WriterThread};

impl CheckpointWorker {
    /// Writes a checkpoint and frees the state. Returns true if the checkpoint is durable.
    pub(super) async fn spawn_write(mut self, state: Counted, required: bool) -> (Self, bool) {
        let again = required.then(|| state.clone());
        let mut next = Some(state);
        while let Some(state) = next {
            let thread = self.preparation.thread.take_if(|_| required);
            let spare = self.without_vault();
            let pace = Arc::clone(&self.pace);
            pace.set_urgent(required);
            let writing = self.write_and_free(state, required);
            let done = match background::handle().filter(|_| !required) {
                Some(background) => background::run(background, writing, pace).await,
                None => {
                    thread
                        .unwrap_or_else(WriterThread::start)
                        .run(writing)
                        .await
                }
            };
            if let Some(done) = done {
                if let Some(again) = again {
                    free(again.fork.tree).await;
                }
                return done;
            }
            self = spare;
            self.failed("the task that writes checkpoints panicked".to_owned());
            next = again.clone().filter(|_| !self.generation.is_cancelled());
            sleep(CHECKPOINT_RETRY).await;
        }
        (self, false)
    }

    async fn write_and_free(mut self, state: Counted, required: bool) -> (Self, bool) {
        // A write frees the fork as it goes, unless the fork is kept for another attempt.
        let may_retry = required || self.may_lack_space(state.fork.tree.bytes()).await;
        let spare = may_retry.then(|| state.clone());
        let kept = self
            .write_with_retries(state, spare.as_ref(), required)
            .await;
        if let Some(spare) = spare {
            // The fork may be the last owner of many nodes, and the driver must not pay for them.
            free(spare.fork.tree).await;
        }
        (self, kept)
    }

    /// Returns a spare worker that takes over if this one is lost in a panic. The spare reopens the
    /// vault.
    pub(super) fn without_vault(&self) -> Self {
        Self {
            group: self.group,
            directory: self.directory.clone(),
            machine: self.machine.clone(),
            generation: self.generation.clone(),
            options: self.options.clone(),
            pace: Arc::clone(&self.pace),
            headway: Arc::clone(&self.headway),
            vault: None,
            history: self.history,
            duplicated: self.duplicated,
            preparation: self.preparation.clone(),
            scrubbing: self.scrubbing.clone(),
            meter: self.meter.clone(),
            shown: self.shown.clone(),
            told: self.told.clone(),
        }
    }
}
