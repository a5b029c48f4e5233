//! [`Queue`], the handle to a work queue whose jobs are claimed under leases.

pub(crate) mod claim;
pub(crate) mod turn;

use std::{future::Future, marker::PhantomData, time::Duration};

use quorate_state::{
    collections::{self, Command, Event, Op, OpOutcome, QueueOp, Raw, lease::LeaseId},
    tree::ValueRef,
};
use serde::{Serialize, de::DeserializeOwned};

use self::claim::Claim;
use super::{
    collection::{
        ReadWrite,
        codec::{self, Mistyped},
        collection,
        handle::Handle,
        many_items, view,
    },
    group::Group,
    read::{Read, Reading},
    write::{Undecoded, Write, WriteError, single},
};
use crate::model::query::ReadError;

/// A handle to a replicated work queue. Clones refer to the same queue.
///
/// A worker claims the oldest available job under a lease, and acknowledges it when it is done. If
/// the lease ends first, the job becomes available again. Delivery is therefore at least once. To
/// apply a job's writes exactly once, put them into one transaction with [`Claim::ack_write`].
///
/// An operation costs O(log n) in addition to the cost of its [`Write`] or [`Read`]. Writes fail
/// with a [`WriteError`], and reads with a [`ReadError`].
///
/// ```no_run
/// # async fn work(group: quorate::Group) -> Result<(), Box<dyn std::error::Error>> {
/// let mails = group.queue::<String>("mails");
/// mails.push("Welcome!".to_owned()).await?;
///
/// let claim = mails.claim(std::time::Duration::from_secs(10)).await?;
/// println!("sending {}", claim.value());
/// claim.ack().await?;
/// # Ok(())
/// # }
/// ```
pub struct Queue<T, A = ReadWrite> {
    pub(super) handle: Handle,
    types: PhantomData<fn(A) -> T>,
}

collection!(Queue<T: [DeserializeOwned]>, QueueView<T>, QueueEvent<T>);
many_items!(Queue<T>);

view! {
    /// A [`Queue`] at one cursor. A value of another type is a [`ReadError::Decoding`].
    QueueView<T>
}

/// A job of a [`Queue`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Job<T> {
    /// The id, which grows with each push to the queue.
    pub id: u64,
    /// The pushed value.
    pub value: T,
    /// How often the job has been claimed, including a current claim.
    pub deliveries: u32,
    /// The lease that has claimed the job, if any.
    pub lease: Option<LeaseId>,
}

/// One change of a [`Queue`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum QueueEvent<T> {
    /// A job was added.
    Pushed {
        /// The job's id.
        id: u64,
        /// The job's value.
        value: T,
    },
    /// The job with this id was claimed.
    Claimed(u64),
    /// The job with this id is available, after a nack or the end of its lease or its delay.
    Released(u64),
    /// The job with this id was acknowledged or removed.
    Removed(u64),
    /// All jobs were removed.
    Cleared,
    /// The queue was dropped with all its jobs.
    Dropped,
    /// The job with this id was pushed or given back with a delay. [`Self::Released`] follows.
    Delayed(u64),
}

impl Group {
    /// Returns a handle to the work queue called `name`. Does no I/O; the first write creates the
    /// queue.
    pub fn queue<T: Serialize + DeserializeOwned>(&self, name: &str) -> Queue<T> {
        Queue {
            handle: Handle::new(self, name),
            types: PhantomData,
        }
    }
}

impl<T: Serialize + DeserializeOwned> Queue<T> {
    /// Appends a job. The outcome is its id. Ids start at 1, also after the queue was dropped.
    pub fn push(&self, value: T) -> Write<T, u64> {
        let command = codec::encode(&value)
            .map(|value| Command::One(self.op(QueueOp::Push(Raw(&value)))).encode());
        self.handle.write(command, value, codec::count)
    }

    /// Like [`Self::push`], for a job that can be claimed only after `delay`. The job then comes
    /// before all newer ones.
    ///
    /// A delay runs on the clock of leases, so it can end late but never early, and it is at most
    /// [`crate::limits::MAX_TTL`]. Any delay but zero needs machine version 3.
    pub fn push_after(&self, value: T, delay: Duration) -> Write<T, u64> {
        if delay.is_zero() {
            return self.push(value);
        }
        let command = codec::encode(&value)
            .map(|value| Command::One(self.op(QueueOp::PushAfter(Raw(&value), delay))).encode());
        self.handle.write_under(3, command, value, codec::count)
    }

    /// Waits for a job, and claims it under a new lease that the [`Claim`] keeps alive. If this
    /// process dies, the job is delivered again after `ttl`; see [`Group::lease`].
    ///
    /// The wait has no timeout and outlasts a lost quorum. An idle worker writes nothing, and a
    /// new job wakes only one of this peer's waiting workers.
    ///
    /// Cancel-safe: a job that the dropped future has claimed becomes available again.
    ///
    /// # Errors
    /// [`WriteError::Closed`], [`WriteError::UpgradeRequired`], [`WriteError::Refused`], or
    /// [`WriteError::Decoding`] if the oldest job is not a `T`. That job stays in the queue.
    pub fn claim(
        &self,
        ttl: Duration,
    ) -> impl Future<Output = Result<Claim<T>, WriteError<()>>> + Send + use<T>
    where
        T: Send + 'static,
    {
        Claim::next(self.clone(), ttl)
    }

    /// Claims the oldest available job under `lease`, without waiting. The outcome is `None` if no
    /// job is available.
    ///
    /// After [`WriteError::Unknown`], the lease may hold a job until it ends. Use a
    /// [`crate::Client`] for this write, or revoke the lease.
    pub fn try_claim(&self, lease: impl Into<LeaseId>) -> Write<(), Option<Job<T>>> {
        let op = self.op(QueueOp::Claim(lease.into()));
        self.handle
            .submit(op, (), |outcome| claimed_job(single(outcome)?))
    }
}

impl<T> Queue<T> {
    /// Removes the job `id`. Refused unless `lease` is alive and has claimed the job.
    pub fn ack(&self, id: u64, lease: impl Into<LeaseId>) -> Write<(), ()> {
        let op = self.op(QueueOp::Ack(id, lease.into()));
        self.handle.submit(op, (), codec::done)
    }

    /// Makes the job `id` available again, before all newer jobs. Refused unless `lease` is alive
    /// and has claimed the job.
    pub fn nack(&self, id: u64, lease: impl Into<LeaseId>) -> Write<(), ()> {
        let op = self.op(QueueOp::Release(id, lease.into()));
        self.handle.submit(op, (), codec::done)
    }

    /// Like [`Self::nack`], with a delay as in [`Self::push_after`].
    pub fn nack_after(&self, id: u64, lease: impl Into<LeaseId>, delay: Duration) -> Write<(), ()> {
        if delay.is_zero() {
            return self.nack(id, lease);
        }
        let op = self.op(QueueOp::ReleaseAfter(id, lease.into(), delay));
        self.handle.submit(op, (), codec::done)
    }

    /// Removes the job `id`, which cancels a delayed job. The outcome is true if the job existed.
    /// A worker that has claimed it can no longer acknowledge it. Needs machine version 6.
    pub fn remove(&self, id: u64) -> Write<(), bool> {
        self.handle
            .submit(self.op(QueueOp::Remove(id)), (), codec::flag)
    }

    /// Like [`Self::push`], for a value that is encoded already.
    pub(crate) fn push_encoded(&self, value: &[u8]) -> Write<(), u64> {
        self.handle
            .submit(self.op(QueueOp::Push(Raw(value))), (), codec::count)
    }

    /// As [`Self::push_after`], with an encoded value.
    pub(crate) fn push_encoded_after(&self, value: &[u8], delay: Duration) -> Write<(), u64> {
        if delay.is_zero() {
            return self.push_encoded(value);
        }
        let command = Command::One(self.op(QueueOp::PushAfter(Raw(value), delay))).encode();
        self.handle.write_under(3, Ok(command), (), codec::count)
    }

    fn op<'a>(&'a self, op: QueueOp<'a>) -> Op<'a> {
        let name = self.name();
        Op::Queue { name, op }
    }
}

impl<T: DeserializeOwned + 'static, A: 'static> Queue<T, A> {
    /// Returns the number of jobs, claimed or not.
    pub fn len(&self, read: Read) -> Reading<u64> {
        self.look(read, |queue| Ok(queue.len()))
    }

    /// Returns the number of jobs that can be claimed.
    pub fn available(&self, read: Read) -> Reading<u64> {
        self.look(read, |queue| Ok(queue.available()))
    }
}

impl<T: DeserializeOwned> QueueView<T> {
    /// Returns the number of jobs, claimed or not.
    pub fn len(&self) -> u64 {
        self.raw().map_or(0, |queue| queue.len())
    }

    /// Returns true if the queue has no jobs.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of jobs that can be claimed.
    pub fn available(&self) -> u64 {
        self.raw().map_or(0, |queue| queue.available())
    }

    /// Returns the number of claimed jobs.
    pub fn claimed(&self) -> u64 {
        self.raw().map_or(0, |queue| queue.claimed())
    }

    /// Returns the job `id`, unless it was acknowledged.
    ///
    /// # Errors
    /// [`ReadError::Decoding`].
    pub fn get(&self, id: u64) -> Result<Option<Job<T>>, ReadError> {
        let job = self.raw().and_then(|queue| queue.get(id));
        job.map(stored).transpose()
    }

    /// Iterates over all jobs, from the oldest to the newest.
    pub fn iter(&self) -> impl Iterator<Item = Result<Job<T>, ReadError>> + use<'_, T> {
        let jobs = self.raw().into_iter().flat_map(|queue| queue.iter());
        jobs.map(stored)
    }

    fn raw(&self) -> Option<collections::QueueView<'_>> {
        collections::QueueView::new(self.source.state(), &self.source.name)
    }
}

impl<T: DeserializeOwned> QueueEvent<T> {
    fn decode(event: Event<'_>) -> Result<Option<Self>, Mistyped> {
        Ok(Some(match event {
            Event::JobPushed { id, value } => Self::Pushed {
                id,
                value: codec::value(value)?,
            },
            Event::JobClaimed { id } => Self::Claimed(id),
            Event::JobReleased { id } => Self::Released(id),
            Event::JobDelayed { id } => Self::Delayed(id),
            Event::JobRemoved { id } => Self::Removed(id),
            Event::Cleared => Self::Cleared,
            Event::Dropped => Self::Dropped,
            _ => return Ok(None),
        }))
    }
}

fn typed<T: DeserializeOwned, B>(
    job: &collections::Job<B>,
    value: &[u8],
) -> Result<Job<T>, Mistyped> {
    let value = codec::value(value);
    Ok(Job {
        id: job.id,
        value: value.map_err(|Mistyped(reason)| Mistyped(format!("job {}: {reason}", job.id)))?,
        deliveries: job.deliveries,
        lease: job.lease,
    })
}

fn stored<T: DeserializeOwned>(job: collections::Job<ValueRef<'_>>) -> Result<Job<T>, ReadError> {
    Ok(typed(&job, &job.value.to_bytes())?)
}

fn claimed_job<T: DeserializeOwned>(outcome: OpOutcome<'_>) -> Result<Option<Job<T>>, Undecoded> {
    match outcome {
        OpOutcome::Job(job) => Ok(job.map(|job| typed(&job, job.value.0)).transpose()?),
        _ => Err(Undecoded::unexpected()),
    }
}
