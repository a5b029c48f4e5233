//! Timers: a closure handles the jobs of a queue, and commits with each job's acknowledgement.
//!
//! Jobs are claimed as bytes, so that one which does not decode cannot block the later ones.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_state::collections::{Op, QueueOp, Raw, decode_value};
use quorate_state::unstable::call::{self, Failure};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{task::JoinSet, time::sleep};

use super::{
    Call, LOG, Procedures,
    error::{CallError, Failed},
    run::Invocation,
    threads,
};
use crate::{
    api::{
        collection::{Named, codec, handle::Handle},
        queue::{Queue, claim::Claim},
        transaction::{optimistic::Attempt, retry::TransactError},
        upgrade,
        write::WriteError,
    },
    limits::{
        BACKGROUND_TIMEOUT, FAILURE_BACKOFF, JOB_TTL, LAST_DELIVERY, NAME_BYTES, PROCEDURE_THREADS,
    },
};

/// The end of the name of the queue that gets the jobs which keep failing.
const FAILED: &str = ".failed";

impl Procedures {
    /// Handles the jobs of `queue` on this peer. The writes of `body` commit with the job's
    /// acknowledgement, so they happen exactly once. With [`Queue::push_after`], this is a timer.
    ///
    /// Up to 16 jobs run at once, in no fixed order, and each costs three writes. After an error or
    /// a panic, a job is delivered again with a delay that doubles from 1 s. A job that fails in
    /// its 12th delivery moves to the queue `NAME.failed`. Each failure is logged, and a job fails
    /// if it takes over a minute.
    ///
    /// # Panics
    /// Outside a tokio runtime, or if `NAME.failed` is too long for a collection's name.
    #[track_caller]
    pub fn on_job<T: Serialize + DeserializeOwned + 'static>(
        &self,
        queue: Named<Queue<T>>,
        body: impl Fn(&mut Attempt, &Call, T) -> Result<(), TransactError> + Send + Sync + 'static,
    ) -> &Self {
        let name = queue.name();
        assert!(
            name.len() + FAILED.len() <= NAME_BYTES,
            "the name {name}{FAILED} is too long"
        );
        let body = move |attempt: &mut Attempt, call: &Call, job: &[u8]| {
            let job = decode_value(job).map_err(|why| Failed::new(Failure::Arguments, why))?;
            Ok(body(attempt, call, job)?)
        };
        self.spawn(self.clone().work(name, Arc::new(body)));
        self
    }

    async fn work(self, name: &'static str, body: Arc<JobBody>) {
        let threads = threads();
        let mut running = JoinSet::new();
        loop {
            while running.try_join_next().is_some() {}
            if running.len() >= PROCEDURE_THREADS {
                running.join_next().await;
            }
            let claim = self.claim(name).await;
            let (id, lease, job) = (claim.id(), claim.lease(), claim.value().clone());
            let queue = self.0.group.queue::<()>(name);
            let body = Arc::clone(&body);
            let invocation = Invocation {
                kind: "job",
                name,
                body: Arc::new(move |attempt, call| {
                    body(attempt, call, &job)?;
                    attempt.defer(queue.ack(id, lease));
                    Ok(String::new())
                }),
                threads: Arc::clone(&threads),
                caller: None,
            };
            let procedures = self.clone();
            running.spawn(async move {
                if let Err(error) = procedures.run_own(invocation, BACKGROUND_TIMEOUT).await {
                    procedures.give_back(name, claim, error).await;
                }
            });
        }
    }

    async fn claim(&self, queue: &'static str) -> Claim<Bytes> {
        let mut failures = 0;
        loop {
            self.upgraded(queue).await;
            match Claim::next_encoded(Handle::new(&self.0.group, queue), JOB_TTL).await {
                Ok(claim) => return claim,
                Err(WriteError::Closed { .. }) => {}
                Err(error) => tracing::warn!(target: LOG, queue, %error, "cannot claim jobs"),
            }
            failures += 1;
            sleep(backoff(failures).min(JOB_TTL)).await;
        }
    }

    /// Waits until the group can commit calls, and logs once if a member prevents that.
    pub(super) async fn upgraded(&self, name: &str) {
        let group = &self.0.group;
        let handle = Handle::new(group, "");
        while let Err(error) = upgrade::require(&handle, call::VERSION, group.shared.timeout).await
        {
            if let WriteError::UpgradeRequired { .. } = error {
                tracing::warn!(target: LOG, name, %error, "a timer or a schedule cannot run yet");
                drop(
                    group
                        .when()
                        .holds(|status| status.version >= call::VERSION)
                        .await,
                );
            }
            sleep(FAILURE_BACKOFF.start).await;
        }
    }

    /// Delays or moves a job that has failed. If that fails too, the end of the claim returns it.
    async fn give_back(&self, queue: &str, claim: Claim<Bytes>, error: CallError) {
        let (job, delivery) = (claim.id(), claim.deliveries());
        // An outage or a full quota is not the job's fault.
        let is_outage = matches!(error, CallError::Write(_));
        let error = error.to_string();
        if !is_outage && delivery >= LAST_DELIVERY {
            let name = &format!("{queue}{FAILED}");
            let push = Op::Queue {
                name,
                op: QueueOp::Push(Raw(claim.value())),
            };
            let push = Handle::new(&self.0.group, name).submit(push, (), codec::count);
            if self
                .0
                .group
                .atomically((claim.ack_write(), push))
                .await
                .is_ok()
            {
                tracing::error!(target: LOG, queue, job, error, "moved a failing job to {name}");
                return;
            }
        }
        let delay = backoff(delivery).min(if is_outage { JOB_TTL } else { Duration::MAX });
        tracing::warn!(target: LOG, queue, job, delivery, ?delay, error, "a job failed");
        drop(claim.nack_after(delay).await);
    }
}

type JobBody = dyn Fn(&mut Attempt, &Call, &[u8]) -> Result<(), Failed> + Send + Sync;

/// Returns the delay after this many failures.
pub(super) fn backoff(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    FAILURE_BACKOFF.end.min(FAILURE_BACKOFF.start * factor)
}
