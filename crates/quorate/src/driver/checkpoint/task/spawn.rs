//! Writing a checkpoint in a task of its own.
//!
//! Mostly that is the background's (see `background`). And a panic there costs the checkpoint that
//! it was about, and not the keeper: a group that waits for one would wait for ever.

use std::sync::{Arc, atomic::AtomicU64};

use quorate_state::limits::CHECKPOINT_RETRY;
use tokio::time::sleep;

use super::{Counted, Work, free};
use crate::driver::checkpoint::background;

impl Work {
    /// Keeps a state, and lets go of it; tells whether it is kept.
    pub(super) async fn keep_apart(
        mut self,
        state: Counted,
        must: bool,
        writes: &Arc<AtomicU64>,
    ) -> (Self, bool) {
        let again = must.then(|| state.clone());
        let mut next = Some(state);
        while let Some(state) = next {
            let spare = self.without_vault();
            let keeping = self.keep_and_free(state, must);
            let task = match background::handle().filter(|_| !must) {
                Some(background) => {
                    let writes = Arc::clone(writes);
                    background.spawn(async move { background::with_rests(keeping, &writes).await })
                }
                None => tokio::spawn(keeping),
            };
            if let Ok(done) = task.await {
                if let Some(again) = again {
                    free(again.fork.tree).await;
                }
                return done;
            }
            self = spare;
            self.failed("the task that writes them has panicked".to_owned());
            next = again.clone().filter(|_| !self.era.is_over());
            sleep(CHECKPOINT_RETRY).await;
        }
        (self, false)
    }

    async fn keep_and_free(mut self, state: Counted, must: bool) -> (Self, bool) {
        let kept = self.keep(&state, must).await;
        // The driver must not be the one that frees what only the fork held.
        free(state.fork.tree).await;
        (self, kept)
    }

    /// Returns what goes on should this one be lost; the vault is opened again.
    fn without_vault(&self) -> Self {
        Self {
            group: self.group,
            directory: self.directory.clone(),
            fingerprint: self.fingerprint.clone(),
            era: self.era.clone(),
            options: self.options,
            vault: None,
            history: self.history,
            duplicated: self.duplicated,
            meter: self.meter.clone(),
            shown: self.shown.clone(),
            told: self.told.clone(),
        }
    }
}
