//! The calls from outboxes. A device repeats such a call for ever, so each run is a [`Delivery`].

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use quorate_env::unstable::Locked as _;
use quorate_state::unstable::call::Failure;
use tokio::time::timeout;

use super::{
    LOG, Procedures,
    closure::Invocation,
    delivery::{Delivery, End, Plan},
    error::Failed,
    run::unreadable,
    subject::Subject,
    target::Target,
};
use crate::{
    api::{
        read::Read,
        write::{Committed, WriteError},
    },
    limits::CRASHES,
};

impl Procedures {
    /// Runs the queued call with this chain, or fails it if it has ended too many processes.
    pub(crate) async fn run_queued(
        &self,
        mut invocation: Invocation,
        target: Target,
        chain: [u8; 16],
        within: Duration,
    ) -> Result<Committed<Bytes>, WriteError<()>> {
        let name = invocation.closure.name;
        let subject = Subject::QueuedCall {
            name: name.to_owned(),
            id: u128::from_le_bytes(chain) as u64,
        };
        let recorded = timeout(within / 4, self.deliver_queued(subject)).await;
        let (delivery, crashes) = recorded.unwrap_or(Err(WriteError::Unknown))?;

        // The closure shares the delivery, because it can outlast this request and crash later.
        let delivery = Arc::new(Mutex::new(Some(delivery)));
        let (body, shared) = (invocation.body, Arc::clone(&delivery));
        invocation.body = Arc::new(move |attempt, call| {
            let _delivery = &shared;
            if crashes > CRASHES {
                let why = format!("{CRASHES} processes ended while they ran this call");
                tracing::error!(target: LOG, name, "a queued call has failed: {why}");
                return Err(Failed::new(Failure::Failed, why));
            }
            body(attempt, call)
        });
        // The wait must not shorten the run. If the device has given up, its retry gets the result.
        let done = self.run_detached(invocation, target, within).await?;
        if let Some(delivery) = delivery.locked().take() {
            delivery.end(End::default());
        }
        Ok(done)
    }

    /// Returns the delivery, and the crashes including this one.
    async fn deliver_queued(&self, subject: Subject) -> Result<(Delivery, u32), WriteError<()>> {
        let local = self.0.group.snapshot(Read::Local).await;
        let mut plan = Plan::new(&local.map_err(unreadable)?, subject.clone());
        let suspects = Subject::AllSuspectedCalls;
        loop {
            if plan.crashes > 1 {
                // Suspects run one at a time, so that a further crash counts against only one.
                self.vacancy(&subject).await?;
                plan = Plan::new(&self.vacancy(&suspects).await?, subject.clone());
                plan.exclusion = suspects.clone();
            }
            let crashes = plan.crashes;
            if let Some(delivery) = self.deliver(plan).await? {
                return Ok((delivery, crashes));
            }
            plan = Plan::new(&self.vacancy(&subject).await?, subject.clone());
        }
    }
}
