//! Finds damage in the stored checkpoints while the state in memory can still replace them.
//!
//! | Occasion | Depth |
//! |---|---|
//! | a client requests a checkpoint, or a reader has reported damage | every byte |
//! | files of the vault have come or gone | names and lengths |
//!
//! The core hears of damage before it hears of the next checkpoint. It then keeps the log, and
//! starts a checkpoint that reuses no damaged part.

use std::{convert::identity, sync::Arc};

use quorate_core::unstable::Scrub;
use quorate_vault::{
    CheckpointId, Depth,
    unstable::{Verification, scrub, take_damage_report},
};
use tokio::sync::Notify;

use super::{CheckpointWorker, Outcome, text};
use crate::{
    base::clock,
    driver::checkpoint::background::{self, Pace},
    model::checkpoints::Activity,
};

/// The scrubbing state of one vault.
#[derive(Clone, Default)]
pub(super) struct Scrubbing {
    /// Signals that files have come or gone.
    pub(super) changed: Arc<Notify>,
    /// The newest checkpoint on which the core no longer relies. A pinned checkpoint may stay
    /// damaged for ever, and must not cause one repair after another.
    pub(super) distrusted: Option<CheckpointId>,
}

impl CheckpointWorker {
    pub(super) async fn scrub_on_request(&mut self) {
        // A delay stays visible until a checkpoint has been written.
        let was_idle = self.shown.borrow().activity == Activity::Idle;
        if was_idle {
            self.show(Activity::InProgress {
                since: clock::today(),
                done: 0,
                of: 0,
            });
        }
        if !self.scrub_if_reported().await {
            let pace = Arc::clone(&self.pace);
            self.scrub(Depth::Deep, |work| in_background(work, pace))
                .await;
        }
        if was_idle {
            self.show(Activity::Idle);
        }
        self.tell_scrub(Scrub::Finished).await;
    }

    pub(super) async fn scrub_after_change(&mut self) {
        if !self.scrub_if_reported().await {
            self.scrub(Depth::Shallow, identity).await;
        }
    }

    /// Returns true if a reader had reported damage.
    pub(super) async fn scrub_if_reported(&mut self) -> bool {
        let Some(writer) = &self.vault else {
            return false;
        };
        let is_reported = take_damage_report(writer.vault()).await;
        if is_reported {
            self.scrub(Depth::Deep, identity).await;
        }
        is_reported
    }

    pub(super) fn newest(&self) -> Option<CheckpointId> {
        Some(self.vault.as_ref()?.list().last()?.id)
    }

    async fn scrub(&mut self, depth: Depth, schedule: impl FnOnce(Verification) -> Verification) {
        let (newest, distrusted) = (self.newest(), self.scrubbing.distrusted);
        let Some(writer) = self
            .vault
            .as_mut()
            .filter(|_| !self.options.watch.is_lost())
        else {
            return;
        };
        let damage = match scrub(writer, depth, schedule).await {
            Ok(problems) => problems
                .iter()
                .find(|problem| problem.hurts.last().copied() > distrusted)
                .map(|problem| text(&problem.why)),
            Err(error) => (newest > distrusted).then(|| text(&error)),
        };
        if let Some(damage) = damage {
            self.scrubbing.distrusted = newest;
            self.failed(format!(
                "{damage}; keep this peer running until it has written its next checkpoint"
            ));
            self.tell_scrub(Scrub::FoundDamage).await;
        }
    }

    async fn tell_scrub(&self, scrub: Scrub) {
        let outcome = (self.group, Outcome::Scrub(scrub));
        // The send fails only if the driver has stopped.
        self.told.send(outcome).await.unwrap_or(());
    }
}

/// Throttles `work` like a checkpoint. Hashing every byte beside the driver would delay writes.
fn in_background(work: Verification, pace: Arc<Pace>) -> Verification {
    let Some(thread) = background::handle() else {
        return work;
    };
    pace.set_urgent(false);
    Box::pin(async move {
        let problems = background::run(thread, work, pace).await;
        problems.expect("a verification does not panic")
    })
}
