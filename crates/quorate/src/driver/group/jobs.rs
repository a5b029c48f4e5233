//! Errands of opaque states: what a machine takes to write or read its state, beside the driver.
//!
//! It may be seconds, and a leader whose driver stands still for that long leads no more. So it is
//! done on threads for work that blocks, and comes back as what keepers have done does.

use std::{io, time::Duration};

use quorate_core::GroupId;
use quorate_state::{BlockingJob, tree::Tree};
use tokio::{sync::mpsc, task::spawn_blocking};

use crate::{
    driver::checkpoint::task::{Kept, Outcome},
    limits::SLOW_FORK,
};

/// Runs the errands of one group.
#[derive(Debug)]
pub(in crate::driver) struct BlockingJobs {
    pub(in crate::driver) group: GroupId,
    /// The way back.
    pub(in crate::driver) told: mpsc::Sender<Kept>,
}

impl BlockingJobs {
    /// Starts an errand; the driver is told when it is run.
    pub(in crate::driver) fn start(&self, mut job: BlockingJob) {
        let (group, told) = (self.group, self.told.clone());
        spawn_blocking(move || {
            job.run();
            if let Some(why) = job.failure() {
                tracing::error!(
                    target: "quorate::sync", %group, why,
                    "the machine cannot write or read its state: nobody can restore it"
                );
            }
            // A driver that is gone does not want to know.
            told.blocking_send((group, Outcome::Ran(job)))
                .unwrap_or_default();
        });
    }
}

/// Says so if writes had to wait for a state to be forked.
pub(in crate::driver) fn warn_of_slow_fork(group: &str, took: Duration) {
    if took >= SLOW_FORK {
        let took_ms = took.as_millis() as u64;
        tracing::warn!(
            target: "quorate::group", group, took_ms,
            "the machine's state takes long to clone, and writes wait for it"
        );
    }
}

/// Returns a tree with its opaque state written.
///
/// # Errors
/// The machine cannot write it.
pub(crate) async fn written(tree: &Tree) -> io::Result<Tree> {
    if !tree.is_awake() {
        return Ok(tree.clone());
    }
    let tree = tree.clone();
    let written = spawn_blocking(move || tree.written()).await;
    written.map_err(io::Error::other)?
}
