//! The operations of a [`Queue`], and the claims of its jobs.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use quorate_api::wire::{CollectionItem, OperationResult};
use serde::{Serialize, de::DeserializeOwned};
use tokio::runtime::Handle;

use super::{
    Listing, Op, Queue, Step,
    item::{self, plain, required},
};
use crate::{
    client::{body, through_outages},
    error::{Error, ErrorKind},
    kv::millis,
    lease::{Lease, check_ttl, revoke_in_background},
    limits::{CLAIM_POLL, job_delay},
    transaction::Condition,
    unstable::keep_alive::KeepAlive,
};

/// A job, as [`Queue::items`] lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Job<V> {
    /// The id that the push returned.
    pub id: u64,
    /// The value.
    pub value: V,
    /// How often the job has been claimed, including a current claim.
    pub deliveries: u32,
}

/// A claimed job, whose lease renews itself. Created by [`Queue::claim`].
///
/// Finishing or dropping the claim revokes its lease in the background. A claim that is dropped
/// without an ack or a nack counts as a failure: its job is delivered again after 1 s, and that
/// delay doubles with each delivery, up to 5 minutes.
#[must_use = "dropping a claim gives its job back"]
pub struct Claim<V> {
    queue: Queue<V>,
    id: u64,
    item: CollectionItem,
    hold: Hold,
}

/// The lease of a claim. Dropping it delays an unsettled job before the lease ends.
struct Hold {
    lease: Arc<Lease>,
    /// The nack with the backoff, once the program has received the job.
    backoff: Option<Op<()>>,
    /// Whether the program has acked or nacked the job.
    is_settled: Arc<AtomicBool>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Some(nack) = self.backoff.take()
            && !self.is_settled.load(Relaxed)
            && !self.lease.is_lost()
            && let Ok(runtime) = Handle::try_current()
        {
            let lease = Arc::clone(&self.lease);
            runtime.spawn(async move {
                // After a failure, the end of the lease gives the job back.
                nack.await.unwrap_or_default();
                drop(lease);
            });
        }
    }
}

impl<V: Serialize + DeserializeOwned + 'static> Queue<V> {
    /// Adds a job, and returns its id.
    pub fn push(&self, value: &V) -> Op<u64> {
        self.handle.step("push").with("value", value).write(plain)
    }

    /// Adds a job that cannot be claimed for at least `delay`, and returns its id.
    pub fn push_after(&self, value: &V, delay: Duration) -> Op<u64> {
        let step = self.handle.step("push").with("value", value);
        step.with("delay", &millis(delay)).write(plain)
    }

    /// Returns the number of jobs that can be claimed. Cancel-safe.
    pub async fn available(&self) -> Result<u64, Error> {
        self.handle.step("available").read(plain).await
    }

    /// Waits for a job, and claims the oldest available one.
    ///
    /// `ttl` is at least 1 s. It is how long the job waits after this process dies, and about the
    /// longest outage that the claim survives. Cancel-safe: a job that was claimed meanwhile is
    /// given back, and that counts as a delivery.
    ///
    /// The wait outlasts any outage, and logs a warning for each timeout.
    ///
    /// # Errors
    /// A refusal. It is safe to call again: a job that may be claimed returns after `ttl`.
    pub async fn claim(&self, ttl: Duration) -> Result<Claim<V>, Error> {
        check_ttl(ttl)?;
        let poll = self.handle.step("available");
        let poll = &poll.with("wait", &millis(CLAIM_POLL)).get()?;
        let claim = || async move {
            // A retry of a waiting claim would wait again before it learned which job it holds.
            let answer = self.handle.client.long_poll(poll, CLAIM_POLL).await?;
            match body::<OperationResult<u64>>(&answer)?.result {
                0 => Ok(None),
                _ => self.try_claim(ttl).await,
            }
        };
        loop {
            if let Some(claim) = through_outages(claim).await? {
                return Ok(claim);
            }
        }
    }

    /// Like [`Self::claim`], but returns `None` if no job is available. Every call writes.
    pub async fn try_claim(&self, ttl: Duration) -> Result<Option<Claim<V>>, Error> {
        check_ttl(ttl)?;
        // The task outlives a cancelled call, and then drops the claim.
        let claimed = tokio::spawn(self.clone().claim_once(ttl)).await;
        let stopped = "the task that claimed a job has stopped";
        let mut claimed = claimed.map_err(|_| Error::new(ErrorKind::OutcomeUnknown, stopped))??;
        if let Some(claim) = &mut claimed {
            claim.hold.backoff = Some(claim.nack_op(job_delay(claim.deliveries())));
        }
        Ok(claimed)
    }

    /// Grants the lease before the claim. A lease that came with the job could not be renewed until
    /// the whole job had arrived, which on a thin link takes longer than the TTL.
    async fn claim_once(self, ttl: Duration) -> Result<Option<Claim<V>>, Error> {
        loop {
            let alive = self.handle.client.grant(ttl).await?;
            let claimed = self.claim_under(&alive).await;
            if !matches!(claimed, Ok(Some(_))) {
                revoke_in_background(alive);
            }
            match claimed {
                // The lease has ended during a failover, so the job is available again.
                Err(error) if error.code() == Some("lease_not_found") => {}
                ended => return ended,
            }
        }
    }

    async fn claim_under(&self, alive: &KeepAlive) -> Result<Option<Claim<V>>, Error> {
        let step = self.handle.step("claim").with("lease", &alive.lease);
        let claiming = step.write(plain).into_future();
        let Some(item): Option<CollectionItem> = alive.during(claiming).await? else {
            return Ok(None);
        };
        let id = item.id.ok_or_else(|| Error::foreign("the job has no id"))?;
        let context = format!("lost the job {id} of the {:?}", self.handle);
        let confirmed = self.handle.client.confirm(alive).await;
        let alive = confirmed.map_err(|error| error.reported_as(ErrorKind::Lost, &context))?;
        let hold = Hold {
            lease: Arc::new(Lease::renewing(alive, context)),
            backoff: None,
            is_settled: Arc::default(),
        };
        Ok(Some(Claim {
            queue: self.clone(),
            id,
            item,
            hold,
        }))
    }

    /// Reads all jobs that are not acknowledged, from the oldest.
    pub async fn items(&self) -> Result<Listing<Job<V>>, Error> {
        let job = |item: &CollectionItem| {
            Ok(Job {
                id: required("id", item.id)?,
                value: item::value(item)?,
                deliveries: item.deliveries.unwrap_or_default(),
            })
        };
        self.handle.items(None, job).await
    }

    /// Holds if the job is in the queue, claimed or not.
    pub fn exists(&self, id: u64) -> Condition {
        self.handle.step("exists").with("id", &id).test()
    }
}

impl<V: DeserializeOwned + 'static> Claim<V> {
    /// Returns the id of the job.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Decodes the value of the job.
    ///
    /// # Errors
    /// [`ErrorKind::TypeMismatch`] if the value does not fit `V`. The job is still claimed.
    pub fn value(&self) -> Result<V, Error> {
        self.queue.handle.decode(&self.item, item::value)
    }

    /// Returns how often the job has been claimed, including this claim.
    pub fn deliveries(&self) -> u32 {
        self.item.deliveries.unwrap_or_default()
    }

    /// Removes the job from the queue. A dropped call may still be applied.
    ///
    /// # Errors
    /// [`ErrorKind::Lost`] if the lease has ended or the job is gone.
    pub async fn ack(self) -> Result<(), Error> {
        self.hold.is_settled.store(true, Relaxed);
        self.ack_op().await
    }

    /// Returns the ack as a step of a transaction, which then fails as [`Self::ack`] does. The
    /// other steps so take effect once per job. Drop the claim after the commit.
    pub fn ack_op(&self) -> Op<()> {
        let step = self.step("ack").reporting_to(&self.hold.is_settled);
        step.write(plain)
    }

    /// Gives the job back, to be claimed again after at least `delay`. Fails as [`Self::ack`] does.
    pub async fn nack(self, delay: Duration) -> Result<(), Error> {
        self.hold.is_settled.store(true, Relaxed);
        self.nack_op(delay).await
    }

    /// Waits until the claim's lease is lost, as [`Lease::lost`] does. Cancel-safe.
    pub async fn lost(&self) -> Error {
        self.hold.lease.lost().await
    }

    /// Returns true if the claim's lease is lost, as [`Lease::is_lost`] does.
    pub fn is_lost(&self) -> bool {
        self.hold.lease.is_lost()
    }

    fn nack_op(&self, delay: Duration) -> Op<()> {
        self.step("nack").with("delay", &millis(delay)).write(plain)
    }

    fn step(&self, operation: &'static str) -> Step {
        let step = self.queue.handle.step(operation).with("id", &self.id);
        step.with("lease", self.hold.lease.id())
    }
}

impl<V> fmt::Debug for Claim<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claim")
            .field("queue", &self.queue)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
