//! [`Claim`], a job that one worker holds under a lease of its own.
//!
//! A claim is not idempotent, and its reply can be lost. Each attempt therefore has its own lease:
//! revoking that lease gives back whatever the attempt has claimed.

use std::{fmt, future::Future, marker::PhantomData, time::Duration};

use bytes::Bytes;
use quorate_state::collections::{
    Command, Kind, Op, OpOutcome, Outcome, QueueOp, Refusal,
    lease::{LeaseId, LeaseOp, LeaseRefusal},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep};

use super::{Job, Queue, claimed_job, turn::Turn};
use crate::{
    api::{
        collection::handle::Handle,
        lease::{Lease, Leases, Validity, is_transient},
        write::{Committed, Undecoded, Write, WriteError},
    },
    limits::{LEASE_RETRY, MAX_TTL},
};

/// A job that this task has claimed. The claim's lease is kept alive in the background.
///
/// Dropping the claim without [`Self::ack`] makes the job available again.
#[must_use = "dropping the claim gives the job back"]
pub struct Claim<T> {
    queue: Queue<T>,
    job: Job<T>,
    lease: Lease,
    validity: Validity,
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Claim<T> {
    pub(super) async fn next(queue: Queue<T>, ttl: Duration) -> Result<Self, WriteError<()>> {
        Self::next_with(queue, ttl, |outcome| claimed_job(claimed(outcome)?)).await
    }
}

impl Claim<Bytes> {
    /// Claims a job without decoding its value.
    pub(crate) async fn next_encoded(
        handle: Handle,
        ttl: Duration,
    ) -> Result<Self, WriteError<()>> {
        let decode = |outcome: &Bytes| match claimed(outcome)? {
            OpOutcome::Job(job) => Ok(job.map(|job| Job {
                id: job.id,
                value: outcome.slice_ref(job.value.0),
                deliveries: job.deliveries,
                lease: job.lease,
            })),
            _ => Err(Undecoded::unexpected()),
        };
        Self::next_with(
            Queue {
                handle,
                types: PhantomData,
            },
            ttl,
            decode,
        )
        .await
    }
}

type Decode<T> = fn(&Bytes) -> Result<Option<Job<T>>, Undecoded>;

impl<T: Send + 'static> Claim<T> {
    async fn next_with(
        queue: Queue<T>,
        ttl: Duration,
        decode: Decode<T>,
    ) -> Result<Self, WriteError<()>> {
        // Bad arguments fail now, and not when the first job arrives.
        if ttl.is_zero() || ttl > MAX_TTL {
            return Err(WriteError::Refused(LeaseRefusal::Ttl.into()));
        }
        if queue.handle.prefix(Kind::Queue, &[]).is_none() {
            return Err(WriteError::Refused(Refusal::Name));
        }
        let closed = |_| WriteError::Closed { value: () };
        let mut turn = Turn::of(&queue.handle).await.map_err(closed)?;
        loop {
            let began = Instant::now();
            match Self::attempt(&queue, ttl, decode).await {
                Ok(Some(claim)) => {
                    turn.keep();
                    return Ok(claim);
                }
                Ok(None) => turn.lose(began.elapsed()),
                Err(error) if is_transient(&error) => {
                    turn.end();
                    sleep(LEASE_RETRY).await;
                }
                Err(error) => return Err(error),
            }
            turn = Turn::of(&queue.handle).await.map_err(closed)?;
        }
    }

    /// Grants a lease and claims a job in one write. Returns `None` if other workers were faster.
    async fn attempt(
        queue: &Queue<T>,
        ttl: Duration,
        decode: Decode<T>,
    ) -> Result<Option<Self>, WriteError<()>> {
        let lease = Lease::new(Leases(queue.handle.clone()), ttl);
        let (id, ttl) = (lease.id(), lease.ttl());
        let grant = Op::Lease(LeaseOp::Grant { lease: id, ttl });
        let command = Command::All(vec![grant, queue.op(QueueOp::Claim(id))]).encode();
        let sent = Instant::now();
        let Some(job) = queue.handle.write(Ok(command), (), decode).await?.outcome else {
            return Ok(None);
        };
        lease.granted(sent);
        Ok(lease.validity().await.map(|validity| Self {
            queue: queue.clone(),
            job,
            lease,
            validity,
        }))
    }
}

/// Decodes the outcome of a grant and a claim.
fn claimed(outcome: &Bytes) -> Result<OpOutcome<'_>, Undecoded> {
    match Outcome::decode(outcome).map_err(Undecoded::foreign)? {
        Outcome::All(mut outcomes) => Ok(outcomes.pop().unwrap_or(OpOutcome::Done)),
        Outcome::Refused(refusal) => Err(Undecoded::Refused(refusal)),
        _ => Err(Undecoded::unexpected()),
    }
}

impl<T> Claim<T> {
    /// Returns the job's id.
    pub fn id(&self) -> u64 {
        self.job.id
    }

    /// Returns the job's value.
    pub fn value(&self) -> &T {
        &self.job.value
    }

    /// Returns how often the job has been claimed, including this time.
    pub fn deliveries(&self) -> u32 {
        self.job.deliveries
    }

    /// Returns the claim's lease.
    pub fn lease(&self) -> LeaseId {
        self.lease.id()
    }

    /// Returns true once this peer cannot prove that the claim's lease is alive, so that another
    /// worker may get the job. An ack still succeeds if the lease has survived. Does no I/O.
    pub fn is_lost(&self) -> bool {
        self.validity.is_over()
    }

    /// Completes when [`Self::is_lost`] turns true or the claim is gone. Cancel-safe.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<T> {
        self.validity.clone().over()
    }

    /// Removes the job from the queue. Costs one write, and one in the background for the lease.
    ///
    /// # Errors
    /// See [`WriteError`]. The write is refused if the claim has ended. After an error or a
    /// cancellation, the job may be delivered again.
    pub async fn ack(self) -> Result<Committed<()>, WriteError<()>> {
        self.ack_write().await
    }

    /// Returns the write that [`Self::ack`] sends, for a transaction or a [`crate::Client`]. Keep
    /// the claim until that write has completed.
    ///
    /// A transaction with this write is refused as a whole if the claim has ended, so its other
    /// writes are applied at most once per job.
    pub fn ack_write(&self) -> Write<(), ()> {
        self.queue.ack(self.job.id, &self.lease)
    }

    /// Makes the job available again at once, before all newer jobs. Cancel-safe.
    ///
    /// # Errors
    /// See [`WriteError`]. The job then becomes available when the lease expires.
    pub async fn nack(self) -> Result<Committed<()>, WriteError<()>> {
        self.lease.revoke().await
    }

    /// Makes the job available again after `delay`; see [`Queue::push_after`].
    ///
    /// # Errors
    /// See [`WriteError`]. After an error or a cancellation, the job may be available at once.
    pub async fn nack_after(self, delay: Duration) -> Result<Committed<()>, WriteError<()>> {
        self.queue.nack_after(self.job.id, &self.lease, delay).await
    }
}

impl<T: fmt::Debug> fmt::Debug for Claim<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claim")
            .field("queue", &self.queue.name())
            .field("job", &self.job)
            .finish_non_exhaustive()
    }
}
