//! [`Election`], the handle to a leader election among an application's processes.

use std::{fmt, future::Future, marker::PhantomData, sync::Arc, time::Duration};

use futures::{Stream, stream};
use quorate_state::{
    View,
    collections::{
        lease::LeaseId,
        lock::{self, Contender, FencingToken, LockKind},
    },
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    collection::{codec, handle::Handle},
    group::Group,
    lease::Lease,
    lock::{
        guard::{LeaseSource, LockGuard, Place},
        queue::LockQueue,
    },
    read::{Read, Reading},
    transaction::condition::Condition,
    write::{Committed, WriteError},
};
use crate::{limits::DEFAULT_TTL, model::query::ReadError};

impl Group {
    /// Returns a handle to the election called `name`, whose candidates announce a `V`. Does no
    /// I/O. Elections have a namespace of their own.
    pub fn election<V: Serialize + DeserializeOwned>(&self, name: &str) -> Election<V> {
        Election {
            queue: LockQueue::new(Handle::new(self, name), LockKind::Election),
            lease: LeaseSource::Ttl(DEFAULT_TTL),
            value: PhantomData,
        }
    }
}

/// A handle to an election: a [`crate::Lock`] whose holder announces a value, such as its address.
///
/// Candidates lead in the order in which they began to campaign. An election is unrelated to the
/// group's own Raft leader.
pub struct Election<V> {
    queue: LockQueue,
    lease: LeaseSource,
    value: PhantomData<fn() -> V>,
}

/// The leader of an [`Election`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Leader<V> {
    /// The value that the leader has announced.
    pub value: V,
    /// The fencing token, which is greater than those of all earlier leaders.
    pub token: FencingToken,
    /// The lease under which it leads.
    pub lease: LeaseId,
}

impl<V: DeserializeOwned> Leader<V> {
    fn decode(leader: Contender) -> Result<Self, ReadError> {
        Ok(Self {
            value: codec::value(&leader.value)?,
            token: leader.token,
            lease: leader.lease,
        })
    }
}

impl<V: Serialize + DeserializeOwned> Election<V> {
    /// Returns the election's name.
    pub fn name(&self) -> &str {
        &self.queue.handle.name
    }

    /// Sets the TTL of each campaign's lease; see [`crate::Lock::with_ttl`].
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.lease = LeaseSource::Ttl(ttl);
        self
    }

    /// Campaigns under `lease`; see [`crate::Lock::with_lease`].
    #[must_use]
    pub fn with_lease(mut self, lease: &Lease) -> Self {
        self.lease = LeaseSource::Shared(lease.clone());
        self
    }

    /// Waits until this task is the leader, with `value` as its announcement. The encoded value
    /// has at most [`crate::limits::LOCK_VALUE`] bytes.
    ///
    /// Costs one write, and has no timeout. Cancel-safe: dropping the future ends the candidacy.
    ///
    /// # Errors
    /// Those of [`crate::Lock::lock`], and [`WriteError::Encoding`].
    pub fn campaign(
        &self,
        value: V,
    ) -> impl Future<Output = Result<Leadership<V>, WriteError<()>>> + Send + use<V> {
        let (queue, lease, encoded) = (
            self.queue.clone(),
            self.lease.clone(),
            codec::encode(&value),
        );
        async move {
            Ok(Leadership {
                guard: Place::acquire(queue, lease, &encoded?).await?,
                value: PhantomData,
            })
        }
    }

    /// Runs `task` while this peer leads with `value`, and campaigns again after each loss; see
    /// [`crate::Lock::while_held`].
    ///
    /// # Errors
    /// Those of [`Self::campaign`].
    pub async fn while_leader<F: Future>(
        &self,
        value: V,
        mut task: impl FnMut(Arc<Leadership<V>>) -> F,
    ) -> Result<F::Output, WriteError<()>>
    where
        V: Clone,
    {
        loop {
            let leadership = Arc::new(self.campaign(value.clone()).await?);
            tokio::select! {
                biased;
                () = leadership.lost() => {}
                result = task(Arc::clone(&leadership)) => return Ok(result),
            }
        }
    }

    /// Returns the leader, if there is one, with the consistency of `read`. Cancel-safe.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn leader(&self, read: Read) -> Reading<Option<Leader<V>>> {
        let name = self.queue.handle.name.clone();
        self.queue.handle.read(read, move |at| {
            let leader = lock::queue(View::new(at.tree()), LockKind::Election, &name).next();
            leader.map(Leader::decode).transpose()
        })
    }

    /// Streams the leader: the current one, then each change of the leader or of its value. `None`
    /// means that there is no candidate.
    ///
    /// A slow reader skips intermediate leaders. The stream ends after [`ReadError::Closed`].
    /// Cancel-safe.
    pub fn observe(
        &self,
    ) -> impl Stream<Item = Result<Option<Leader<V>>, ReadError>> + Send + Unpin + use<V> {
        let start = Some((self.queue.clone(), None));
        Box::pin(stream::unfold(start, |state| async move {
            let (queue, last) = state?;
            let changed = queue.wait(move |state, kind, name| {
                Some(lock::queue(state, kind, name).next()).filter(|now| last.as_ref() != Some(now))
            });
            Some(match changed.await {
                Ok(now) => {
                    let leader = now.clone().map(Leader::decode).transpose();
                    (leader, Some((queue, Some(now))))
                }
                Err(error) => (Err(error), None),
            })
        }))
    }

    /// Returns the condition that the leader has `token`, for a transaction on its behalf.
    pub fn led_by(&self, token: FencingToken) -> Condition {
        self.queue.held_by(token)
    }

    /// Returns the election's queue, to list its candidates or to campaign with lease ids.
    pub fn queue(&self) -> LockQueue {
        self.queue.clone()
    }
}

impl<V> Clone for Election<V> {
    fn clone(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            lease: self.lease.clone(),
            value: PhantomData,
        }
    }
}

impl<V> fmt::Debug for Election<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Election")
            .field("name", &self.queue.handle.name)
            .finish_non_exhaustive()
    }
}

/// The proof that this task has won an [`Election`]. Dropping it resigns in the background.
///
/// Leadership can be lost, exactly as a [`LockGuard`] can lose its lock.
#[must_use = "dropping the leadership resigns"]
pub struct Leadership<V> {
    guard: LockGuard,
    value: PhantomData<fn() -> V>,
}

impl<V: Serialize + DeserializeOwned> Leadership<V> {
    /// Returns the fencing token, which is greater than those of all earlier leaders.
    pub fn token(&self) -> FencingToken {
        self.guard.token()
    }

    /// Returns the leader's lease, to attach keys to.
    pub fn lease(&self) -> LeaseId {
        self.guard.lease()
    }

    /// Returns the condition that this task is still the leader, for a transaction.
    pub fn is_held(&self) -> Condition {
        self.guard.is_held()
    }

    /// Returns true once this peer cannot prove that it leads; see [`LockGuard::is_lost`].
    pub fn is_lost(&self) -> bool {
        self.guard.is_lost()
    }

    /// Completes when [`Self::is_lost`] turns true or the leadership is gone. Cancel-safe.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<V> {
        self.guard.lost()
    }

    /// Announces a new value without a new election. The outcome is false if this task is not the
    /// leader any more. Costs one write. Dropping the future does not cancel the write.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub fn proclaim(
        &self,
        value: V,
    ) -> impl Future<Output = Result<Committed<bool>, WriteError<()>>> + Send + use<V> {
        let encoded = codec::encode(&value);
        let write = encoded.map(|value| self.guard.queue().proclaim(self.lease(), &value));
        async move { write?.await }
    }

    /// Gives the leadership to the next candidate; see [`LockGuard::unlock`].
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn resign(self) -> Result<Committed<()>, WriteError<()>> {
        self.guard.unlock().await
    }
}

impl<V> fmt::Debug for Leadership<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Leadership").field(&self.guard).finish()
    }
}
