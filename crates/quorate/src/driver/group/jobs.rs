//! Runs blocking jobs off the driver task: they serialize opaque state, and hash, encode,
//! compare and verify snapshots.
//!
//! Serializing is O(state size) and may take seconds, and a leader whose driver stalls that long
//! loses its leadership. Jobs run on tokio's blocking threads and return through the queue of the
//! checkpoint tasks.
//!
//! A provider's hashing yields its core between slices, so that a write does not wait for the end
//! of a time slice. Rejected alternative: threads with a low priority. Linux lets those finish
//! their time slices too, and a busy machine would starve the whole catch-up.

use std::{io, thread, time::Duration};

use quorate_core::GroupId;
use quorate_state::{BlockingJob, tree::Tree, unstable::run_job};
use tokio::{
    sync::mpsc::{self, error::TrySendError},
    task::spawn_blocking,
};

use crate::{
    driver::checkpoint::task::{GroupOutcome, Outcome},
    limits::SLOW_FORK,
};

/// Runs the blocking jobs of one group.
#[derive(Debug)]
pub(in crate::driver) struct BlockingJobs {
    pub(in crate::driver) group: GroupId,
    /// The driver's queue of results.
    pub(in crate::driver) told: mpsc::Sender<GroupOutcome>,
}

impl BlockingJobs {
    /// Starts a job. The driver receives it back when it has finished.
    pub(in crate::driver) fn start(&self, mut job: BlockingJob) {
        let (group, told) = (self.group, self.told.clone());
        spawn_blocking(move || {
            run_job(&mut job, thread::yield_now);
            if let Some(why) = job.failure() {
                tracing::error!(
                    target: "quorate::sync", %group, why,
                    "cannot serialize or deserialize the state; snapshots of it are unusable"
                );
            }
            // A job must not wait for the driver, which on a simulated host waits for the job.
            if let Err(TrySendError::Full(outcome)) = told.try_send((group, Outcome::Ran(job))) {
                // The send fails only if the driver has stopped.
                tokio::spawn(async move { told.send(outcome).await.unwrap_or_default() });
            }
        });
    }

    /// Runs `work` in a task, and passes its outcome to the driver.
    pub(super) fn report(&self, work: impl Future<Output = Outcome> + Send + 'static) {
        let (group, told) = (self.group, self.told.clone());
        tokio::spawn(async move {
            tokio::select! {
                outcome = work => told.send((group, outcome)).await.unwrap_or_default(),
                () = told.closed() => {}
            }
        });
    }
}

/// Logs a warning if forking the state has delayed writes.
pub(in crate::driver) fn warn_of_slow_fork(group: &str, took: Duration) {
    if took >= SLOW_FORK {
        let took_ms = took.as_millis() as u64;
        tracing::warn!(
            target: "quorate::group", group, took_ms,
            "cloning the machine's state is slow and delays writes"
        );
    }
}

/// Returns a copy of `tree` with its opaque state serialized.
///
/// # Errors
/// Fails if the machine cannot serialize its state.
pub(crate) async fn written(tree: &Tree) -> io::Result<Tree> {
    if !tree.is_awake() {
        return Ok(tree.clone());
    }
    let tree = tree.clone();
    let written = spawn_blocking(move || tree.written()).await;
    written.map_err(io::Error::other)?
}
