//! [`LockGuard`], and the place in a lock's queue that it owns.
//!
//! A [`Place`] exists before the write that takes it, and its background task gives it up when it
//! is dropped. A cancelled or failed attempt therefore leaves nothing in the queue.

use std::{fmt, future::Future, time::Duration};

use quorate_state::collections::{
    lease::{LeaseId, LeaseRefusal},
    lock::{self, FencingToken, LockOutcome},
};
use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};

use super::queue::LockQueue;
use crate::{
    api::{
        lease::{Lease, Reservation, Validity, is_transient},
        transaction::condition::Condition,
        write::{Committed, WriteError},
    },
    limits::LEASE_RETRY,
};

/// The time after which a place's task starts to watch for a loss. A lock that is held only briefly
/// then costs no read and no wake-up.
const WATCH_AFTER: Duration = Duration::from_millis(50);

/// The lease under which a handle locks.
#[derive(Clone, Debug)]
pub(crate) enum LeaseSource {
    /// Each attempt has a new lease with this TTL.
    Ttl(Duration),
    Shared(Lease),
}

#[derive(Clone, Debug)]
enum Phase {
    Waiting,
    Held(Validity),
    Lost,
    /// The queue is known to have no place for the lease.
    Released,
}

/// One attempt to hold a lock.
pub(crate) struct Place {
    queue: LockQueue,
    lease: Lease,
    /// Whether the lease exists only for this place.
    owns_lease: bool,
    phase: watch::Sender<Phase>,
    /// Dropping this tells the background task to give up the place.
    _alive: oneshot::Sender<()>,
}

impl Place {
    /// Prepares a place. A shared lease comes with its reservation.
    fn new(queue: &LockQueue, lease: Lease, reservation: Option<Reservation>) -> Self {
        let (phase, owns_lease) = (watch::Sender::new(Phase::Waiting), reservation.is_none());
        let (alive, dropped) = oneshot::channel();
        let task = Task {
            queue: queue.clone(),
            lease: lease.clone(),
            reservation,
            phase: phase.clone(),
        };
        tokio::spawn(task.run(dropped));
        Self {
            queue: queue.clone(),
            lease,
            owns_lease,
            phase,
            _alive: alive,
        }
    }

    /// Waits in the queue until this task holds the lock.
    pub(crate) async fn acquire(
        queue: LockQueue,
        source: LeaseSource,
        value: &[u8],
    ) -> Result<LockGuard, WriteError<()>> {
        let prefix = queue.prefix().map_err(WriteError::Refused)?;
        loop {
            let place = match &source {
                LeaseSource::Ttl(ttl) => Self::new(&queue, Lease::new(queue.leases(), *ttl), None),
                LeaseSource::Shared(lease) => {
                    Self::new(&queue, lease.clone(), Some(lease.reserve(&prefix).await))
                }
            };
            let outcome = loop {
                match place.enter(value, true).await {
                    Err(error) if is_transient(&error) => sleep(LEASE_RETRY).await,
                    result => break result?,
                }
            };
            let token = match outcome {
                LockOutcome::Acquired(token) => Some(token),
                LockOutcome::Queued { token, .. } => place.turn(token).await?,
                _ => None,
            };
            if let Some(token) = token
                && let Some(validity) = place.lease.validity().await
            {
                return Ok(place.hold(token, validity));
            }
            // The place was lost during the wait, so the task takes a new one at the end.
            sleep(LEASE_RETRY).await;
        }
    }

    /// Takes the lock if it is free.
    pub(crate) async fn try_acquire(
        queue: LockQueue,
        source: LeaseSource,
    ) -> Result<Option<LockGuard>, WriteError<()>> {
        let timeout = queue.handle.shared.timeout;
        let prefix = queue.prefix().map_err(WriteError::Refused)?;
        let place = match source {
            LeaseSource::Ttl(ttl) => Self::new(&queue, Lease::new(queue.leases(), ttl), None),
            LeaseSource::Shared(lease) => match lease.try_reserve(&prefix) {
                None => return Ok(None),
                reservation => Self::new(&queue, lease, reservation),
            },
        };
        let LockOutcome::Acquired(token) = place.enter(&[], false).await? else {
            place.released().await;
            return Ok(None);
        };
        match tokio::time::timeout(timeout, place.lease.validity()).await {
            Ok(Some(validity)) => Ok(Some(place.hold(token, validity))),
            Ok(None) => Err(WriteError::Refused(LeaseRefusal::Expired.into())),
            Err(_) => Err(WriteError::Unavailable { value: () }),
        }
    }

    /// Asks for the place, and for the lease too if the place owns it.
    async fn enter(&self, value: &[u8], wait: bool) -> Result<LockOutcome, WriteError<()>> {
        let (id, grant) = (self.lease.id(), self.owns_lease.then(|| self.lease.ttl()));
        let leases = self.queue.leases();
        let entering = leases.repeat(|| self.queue.enter(id, value, wait, grant));
        let (sent, Committed { outcome, .. }) = entering.await?;
        match (outcome, self.owns_lease) {
            (LockOutcome::Busy, true) => self.lease.forget(),
            (_, true) => self.lease.granted(sent),
            (_, false) => {}
        }
        Ok(outcome)
    }

    /// Waits until the place is the first. Returns `None` if it was removed before that.
    async fn turn(&self, token: FencingToken) -> Result<Option<FencingToken>, WriteError<()>> {
        let lease = self.lease.id();
        let waiting = self.queue.wait(move |state, kind, name| {
            let is_first = lock::is_held(state, kind, name, token);
            let is_over = is_first || !lock::contends(state, kind, name, lease);
            is_over.then_some(is_first.then_some(token))
        });
        waiting.await.map_err(|_| WriteError::Closed { value: () })
    }

    /// Records that the queue has no such place, and waits until a shared lease is free for the
    /// next attempt.
    async fn released(self) {
        self.phase.send_replace(Phase::Released);
        let (mut phase, is_shared) = (self.phase.subscribe(), !self.owns_lease);
        drop(self);
        // The task drops its reservation, and then the last sender.
        while is_shared && phase.changed().await.is_ok() {}
    }

    fn hold(self, token: FencingToken, validity: Validity) -> LockGuard {
        self.phase.send_replace(Phase::Held(validity));
        LockGuard { place: self, token }
    }
}

/// The background task of a [`Place`].
struct Task {
    queue: LockQueue,
    lease: Lease,
    /// Present if the lease is shared.
    reservation: Option<Reservation>,
    phase: watch::Sender<Phase>,
}

impl Task {
    async fn run(self, dropped: oneshot::Receiver<()>) {
        tokio::select! {
            biased;
            _ = dropped => {}
            () = self.outlast_loss() => {}
        }
        if matches!(self.phase.send_replace(Phase::Released), Phase::Released) {
            return;
        }
        if self.reservation.is_none() {
            return self.lease.abandon();
        }
        // A shared lease lives on, so only a release frees the lock.
        let release = || self.queue.release(&self.lease);
        while release().await.is_err_and(|error| is_transient(&error)) {
            sleep(LEASE_RETRY).await;
        }
    }

    /// Completes one TTL after the lock was lost, which gives its holder time to stop.
    async fn outlast_loss(&self) {
        sleep(WATCH_AFTER).await;
        let mut phases = self.phase.subscribe();
        let phase = phases.wait_for(|phase| !matches!(phase, Phase::Waiting));
        let Ok(Phase::Held(validity)) = phase.await.map(|phase| phase.clone()) else {
            return;
        };
        let lease = self.lease.id();
        let removed = self.queue.wait(move |state, kind, name| {
            (!lock::contends(state, kind, name, lease)).then_some(())
        });
        tokio::select! {
            () = validity.over() => {}
            // An error means that this peer cannot tell any more.
            _ = removed => {}
        }
        self.phase.send_modify(Phase::lose);
        sleep(self.lease.ttl()).await;
    }
}

impl Phase {
    fn lose(&mut self) {
        if matches!(self, Self::Held(_)) {
            *self = Self::Lost;
        }
    }
}

/// The proof that this task has acquired a lock.
///
/// Dropping the guard unlocks in the background, and [`Self::unlock`] waits for that.
///
/// The lock can be lost while the guard exists. A paused process may notice that too late, so a
/// guard alone protects nothing: fence each write with [`Self::is_held`] or [`Self::token`].
#[must_use = "dropping the guard releases the lock"]
pub struct LockGuard {
    place: Place,
    token: FencingToken,
}

impl LockGuard {
    /// Returns the fencing token, which is greater than those of all earlier holders.
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// Returns the lease that holds the lock, to attach keys to.
    pub fn lease(&self) -> LeaseId {
        self.place.lease.id()
    }

    /// Returns the condition that this guard still holds the lock, for a transaction.
    pub fn is_held(&self) -> Condition {
        self.place.queue.held_by(self.token)
    }

    /// Returns true once this peer cannot prove that it holds the lock. Does no I/O.
    ///
    /// A peer that is cut off reports the loss before the group gives the lock to another. A lease
    /// that somebody else revokes is reported when this peer applies the revocation. The time for
    /// which the machine was suspended counts, and [`Self::lost`] completes within 1 s of waking.
    ///
    /// A loss is final. If the lease has survived, the guard gives up the lock when it is dropped,
    /// or one TTL after the loss.
    pub fn is_lost(&self) -> bool {
        !matches!(&*self.place.phase.borrow(), Phase::Held(validity) if !validity.is_over())
    }

    /// Completes when [`Self::is_lost`] turns true or the guard is gone. Cancel-safe.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut phase = self.place.phase.subscribe();
        async move {
            let Phase::Held(validity) = phase.borrow().clone() else {
                return;
            };
            tokio::select! {
                () = validity.over() => {}
                _ = phase.wait_for(|phase| !matches!(phase, Phase::Held(_))) => {}
            }
        }
    }

    /// Releases the lock. Costs one write. Cancel-safe: the guard is dropped in any case.
    ///
    /// # Errors
    /// See [`WriteError`]. The release is then repeated in the background.
    pub async fn unlock(self) -> Result<Committed<()>, WriteError<()>> {
        let Place { queue, lease, .. } = &self.place;
        self.place.phase.send_modify(Phase::lose);
        let released = if self.place.owns_lease {
            lease.clone().revoke().await?
        } else {
            let leases = queue.leases();
            let (_, Committed { cursor, .. }) = leases.repeat(|| queue.release(lease)).await?;
            let outcome = ();
            Committed { cursor, outcome }
        };
        self.place.released().await;
        Ok(released)
    }

    pub(crate) fn queue(&self) -> &LockQueue {
        &self.place.queue
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("name", &self.place.queue.handle.name)
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}
