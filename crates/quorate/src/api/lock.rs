//! [`Lock`], the handle to a fair lock with fencing tokens.
//!
//! The caller picks the lease's id at random, which makes every lock command idempotent without the
//! client table. One command grants the lease and joins the queue, so locking costs one write.

pub(crate) mod guard;
pub(crate) mod queue;

use std::{future::Future, sync::Arc, time::Duration};

use quorate_state::collections::lock::{FencingToken, LockKind};

use self::{
    guard::{LeaseSource, LockGuard, Place},
    queue::LockQueue,
};
use super::{
    collection::handle::Handle, group::Group, lease::Lease, transaction::condition::Condition,
    write::WriteError,
};
use crate::limits::DEFAULT_TTL;

impl Group {
    /// Returns a handle to the lock called `name`. Does no I/O.
    ///
    /// Locks have a namespace of their own, and exist only while they are held.
    pub fn lock(&self, name: &str) -> Lock {
        Lock {
            queue: LockQueue::new(Handle::new(self, name), LockKind::Lock),
            lease: LeaseSource::Ttl(DEFAULT_TTL),
        }
    }
}

/// A handle to a lock that all peers of a group share. Clones refer to the same lock.
///
/// Waiters get the lock in the order in which their requests reached the log. The holder's lease
/// is kept alive in the background, and its expiry releases the lock. The lock is not reentrant.
///
/// ```no_run
/// # async fn migrate(group: quorate::Group) -> Result<(), Box<dyn std::error::Error>> {
/// let schema = group.cell::<u32>("schema");
/// let guard = group.lock("migration").lock().await?;
/// // The group applies this write only if the guard still holds the lock.
/// group.transaction().when(guard.is_held()).then(schema.set(2)).commit().await?;
/// guard.unlock().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Lock {
    queue: LockQueue,
    lease: LeaseSource,
}

impl Lock {
    /// Returns the lock's name.
    pub fn name(&self) -> &str {
        &self.queue.handle.name
    }

    /// Sets the TTL of the lease that each acquisition gets, as in [`Group::lease`]. A crashed
    /// holder blocks the lock for this long. The default is [`DEFAULT_TTL`].
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.lease = LeaseSource::Ttl(ttl);
        self
    }

    /// Locks under `lease` instead of a new lease, so that many locks and keys share one series of
    /// keep-alives. The handle and its guards keep the lease alive. Tasks that share a lease still
    /// exclude each other.
    #[must_use]
    pub fn with_lease(mut self, lease: &Lease) -> Self {
        self.lease = LeaseSource::Shared(lease.clone());
        self
    }

    /// Waits until this task holds the lock. Costs one write.
    ///
    /// The wait has no timeout and outlasts a lost quorum. A waiter whose own lease expires takes a
    /// new place at the end of the queue. Cancel-safe: dropping the future leaves the queue.
    ///
    /// # Errors
    /// [`WriteError::Closed`], [`WriteError::UpgradeRequired`], or [`WriteError::Refused`] for a
    /// bad name or TTL, a full queue, or a shared lease that has ended.
    pub fn lock(&self) -> impl Future<Output = Result<LockGuard, WriteError<()>>> + Send + use<> {
        Place::acquire(self.queue.clone(), self.lease.clone(), &[])
    }

    /// Runs `task` while this peer holds the lock. At a loss, drops the task, waits for the lock
    /// again and starts the task anew. Returns the task's result, and unlocks in the background.
    ///
    /// A paused process notices a loss too late, so the task must still fence its writes with the
    /// guard. A clone of the guard that outlives the task keeps the lock. Cancel-safe if the task
    /// is.
    ///
    /// # Errors
    /// Those of [`Self::lock`].
    pub async fn while_held<F: Future>(
        &self,
        mut task: impl FnMut(Arc<LockGuard>) -> F,
    ) -> Result<F::Output, WriteError<()>> {
        loop {
            let guard = Arc::new(self.lock().await?);
            tokio::select! {
                biased;
                () = guard.lost() => {}
                result = task(Arc::clone(&guard)) => return Ok(result),
            }
        }
    }

    /// Takes the lock if it is free, and returns `None` otherwise. Costs one write. Cancel-safe.
    ///
    /// # Errors
    /// See [`WriteError`]. If a failed attempt did take the lock, it is released in the background.
    pub fn try_lock(
        &self,
    ) -> impl Future<Output = Result<Option<LockGuard>, WriteError<()>>> + Send + use<> {
        Place::try_acquire(self.queue.clone(), self.lease.clone())
    }

    /// Returns the condition that the lock's holder has `token`, for a transaction on its behalf.
    pub fn held_by(&self, token: FencingToken) -> Condition {
        self.queue.held_by(token)
    }

    /// Returns the lock's queue, to list its contenders or to lock with lease ids.
    pub fn queue(&self) -> LockQueue {
        self.queue.clone()
    }
}
