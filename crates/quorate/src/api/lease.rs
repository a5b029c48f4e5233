//! Leases: [`Leases`] works with ids, and a [`Lease`] keeps itself alive.

mod keeper;

use std::{collections::BTreeSet, fmt, future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_env::unstable as env;
use quorate_state::{
    View,
    collections::{
        Op, OpOutcome,
        lease::{self, LeaseId, LeaseInfo, LeaseOp, LeaseOutcome},
    },
};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep},
};

use self::keeper::Status;
pub(crate) use self::keeper::Validity;
use super::{
    collection::handle::Handle,
    group::Group,
    read::{Read, Reading},
    write::{Committed, Undecoded, Write, WriteError, single},
};
use crate::{
    limits::{LEASE_RETRY, MIN_HANDLE_TTL},
    model::snapshot::Snapshot,
};

impl Group {
    /// Grants a lease that stays alive until its handle is dropped, or until this peer has not
    /// renewed it for `ttl`. A `ttl` below [`MIN_HANDLE_TTL`] is raised to that limit.
    ///
    /// Costs one write, and one more every third of `ttl`. Cancel-safe.
    ///
    /// ```no_run
    /// # async fn register(group: quorate::Group) -> Result<(), Box<dyn std::error::Error>> {
    /// let lease = group.lease(std::time::Duration::from_secs(10)).await?;
    /// let servers = group.map::<String, u16>("servers");
    /// servers.insert_with_lease("web-1".to_owned(), 8080, &lease).await?;
    /// lease.lost().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`WriteError`]. A zero `ttl` is refused with [`crate::LeaseRefusal::Ttl`].
    pub fn lease(
        &self,
        ttl: Duration,
    ) -> impl Future<Output = Result<Lease, WriteError<()>>> + Send + use<> {
        let leases = self.leases();
        async move {
            let lease = Lease::new(leases, ttl);
            let (leases, id, ttl) = (&lease.0.leases, lease.id(), lease.ttl());
            let (sent, _) = leases.repeat(|| leases.grant_as(id, ttl)).await?;
            lease.granted(sent);
            Ok(lease)
        }
    }

    /// Returns the operations on leases by id, for callers that renew leases themselves.
    pub fn leases(&self) -> Leases {
        Leases(Handle::new(self, ""))
    }
}

impl Snapshot {
    /// Returns lease `id` if it is alive; O(log n).
    pub fn lease(&self, id: LeaseId) -> Option<LeaseInfo> {
        lease::get(View::new(self.tree()), id)
    }

    /// Lists the live leases by id; O(log n) for each.
    pub fn leases(&self) -> Vec<LeaseInfo> {
        lease::list(View::new(self.tree())).collect()
    }
}

/// The leases of a group, by id. Any peer can renew or revoke any lease.
///
/// Each write fails as [`WriteError`] describes.
#[derive(Clone)]
pub struct Leases(pub(crate) Handle);

impl Leases {
    /// Grants a lease that expires `ttl` after this write or its last [`Self::keep_alive`].
    ///
    /// A `ttl` of zero or above [`crate::limits::MAX_TTL`] is refused with
    /// [`crate::LeaseRefusal::Ttl`].
    pub fn grant(&self, ttl: Duration) -> Write<(), LeaseId> {
        self.grant_as(random_id(), ttl)
    }

    pub(crate) fn grant_as(&self, lease: LeaseId, ttl: Duration) -> Write<(), LeaseId> {
        self.submit(LeaseOp::Grant { lease, ttl }, |it| Ok(alive(it)?.0))
    }

    /// Restarts the TTL of a lease, which is the outcome. A lease that has ended is refused with
    /// [`crate::LeaseRefusal::Expired`].
    pub fn keep_alive(&self, lease: LeaseId) -> Write<(), Duration> {
        self.submit(LeaseOp::KeepAlive { lease }, |it| Ok(alive(it)?.1))
    }

    /// Ends a lease: removes its keys, releases its locks and redelivers its jobs. The outcome is
    /// true if the lease was alive. This write cannot be part of a transaction.
    pub fn revoke(&self, lease: LeaseId) -> Write<(), bool> {
        self.submit(LeaseOp::Revoke { lease }, |it| match outcome(it)? {
            LeaseOutcome::Revoked(was_alive) => Ok(was_alive),
            _ => Err(Undecoded::unexpected()),
        })
    }

    /// Returns lease `id` if it is alive, with the consistency of `read`. Cancel-safe.
    pub fn get(&self, id: LeaseId, read: Read) -> Reading<Option<LeaseInfo>> {
        self.0.read(read, move |at| Ok(at.lease(id)))
    }

    /// Lists the live leases by id, with the consistency of `read`. Cancel-safe.
    pub fn list(&self, read: Read) -> Reading<Vec<LeaseInfo>> {
        self.0.read(read, |at| Ok(at.leases()))
    }

    fn submit<O>(
        &self,
        op: LeaseOp<'_>,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Write<(), O> {
        self.0.submit(Op::Lease(op), (), decode)
    }

    /// Repeats an idempotent write until it commits or the network's timeout has passed. Returns
    /// when the successful attempt began, and its result.
    pub(crate) async fn repeat<O>(
        &self,
        write: impl Fn() -> Write<(), O>,
    ) -> Result<(Instant, Committed<O>), WriteError<()>> {
        let (start, timeout) = (Instant::now(), self.0.shared.timeout);
        let mut is_unknown = false;
        loop {
            let sent = Instant::now();
            match write().timeout(timeout.saturating_sub(sent - start)).await {
                Ok(committed) => return Ok((sent, committed)),
                Err(error) if !is_transient(&error) => return Err(error),
                Err(error) => {
                    is_unknown |= !error.is_surely_not_applied();
                    if start.elapsed() + LEASE_RETRY >= timeout {
                        return Err(if is_unknown {
                            WriteError::Unknown
                        } else {
                            error
                        });
                    }
                }
            }
            sleep(LEASE_RETRY).await;
        }
    }
}

impl fmt::Debug for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leases").finish_non_exhaustive()
    }
}

/// Returns true if a later attempt of the same write can succeed.
pub(crate) fn is_transient<I>(error: &WriteError<I>) -> bool {
    matches!(
        error,
        WriteError::Busy { .. }
            | WriteError::Unavailable { .. }
            | WriteError::Superseded { .. }
            | WriteError::Unknown
    )
}

fn random_id() -> LeaseId {
    LeaseId(env::random())
}

pub(crate) fn outcome(bytes: &Bytes) -> Result<LeaseOutcome, Undecoded> {
    match single(bytes)? {
        OpOutcome::Lease(outcome) => Ok(outcome),
        _ => Err(Undecoded::unexpected()),
    }
}

fn alive(bytes: &Bytes) -> Result<(LeaseId, Duration), Undecoded> {
    match outcome(bytes)? {
        LeaseOutcome::Alive { lease, ttl } => Ok((lease, ttl)),
        _ => Err(Undecoded::unexpected()),
    }
}

/// A lease that a background task keeps alive. Clones refer to the same lease.
///
/// Dropping the last clone revokes the lease in the background. If the process ends or the network
/// closes first, the lease expires after its TTL.
#[derive(Clone)]
pub struct Lease(Arc<Inner>);

struct Inner {
    leases: Leases,
    id: LeaseId,
    ttl: Duration,
    status: watch::Sender<Status>,
    /// The key prefixes of the locks in which a task of this process has a place under the lease.
    locks: watch::Sender<BTreeSet<Bytes>>,
    /// Dropping this tells the background task to revoke the lease.
    _alive: oneshot::Sender<()>,
}

impl Lease {
    /// Prepares a lease that a write is about to grant. Dropping it revokes the lease, whatever the
    /// result of that write.
    pub(crate) fn new(leases: Leases, ttl: Duration) -> Self {
        let ttl = if ttl.is_zero() {
            ttl
        } else {
            ttl.max(MIN_HANDLE_TTL)
        };
        let (id, status) = (random_id(), watch::Sender::new(Status::Granting));
        let (alive, dropped) = oneshot::channel();
        tokio::spawn(keeper::run(
            leases.clone(),
            id,
            ttl,
            status.clone(),
            dropped,
        ));
        Self(Arc::new(Inner {
            leases,
            id,
            ttl,
            status,
            locks: watch::Sender::default(),
            _alive: alive,
        }))
    }

    /// Starts the keep-alives, after a grant that was sent at `sent`.
    pub(crate) fn granted(&self, sent: Instant) {
        let status = &self.0.status;
        status.send_modify(|status| status.renew(sent, self.ttl()));
    }

    /// Records that the lease does not exist, so it needs no revocation.
    pub(crate) fn forget(&self) {
        self.0.status.send_replace(Status::Ended);
    }

    /// Stops the keep-alives for good, so that no guard counts on the lease. The background task
    /// revokes it.
    pub(crate) fn abandon(&self) {
        self.0.status.send_if_modified(Status::begin_revoking);
    }

    /// Returns the lease's id.
    pub fn id(&self) -> LeaseId {
        self.0.id
    }

    /// Returns the lease's TTL.
    pub fn ttl(&self) -> Duration {
        self.0.ttl
    }

    /// Returns true if a recent keep-alive proves that the lease has not expired.
    ///
    /// A peer without a quorum has no such proof. Its lease may still be alive, and is valid again
    /// after the next successful keep-alive.
    pub fn is_valid(&self) -> bool {
        self.0.status.borrow().period().is_some()
    }

    /// Completes once [`Self::is_valid`] is false, or has been since this call. Cancel-safe.
    ///
    /// A peer that is cut off learns of the loss before the group ends the lease. The next
    /// keep-alive reports a revocation by somebody else. Both take less than the TTL.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let validity = Validity::current(self.0.status.subscribe());
        async move {
            if let Some(validity) = validity {
                validity.over().await;
            }
        }
    }

    /// Completes when a keep-alive finds that the lease has expired or was revoked, or that the
    /// network is closed. That needs a quorum, so use [`Self::lost`] to stop work. Cancel-safe.
    pub fn expired(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut status = self.0.status.subscribe();
        async move { drop(status.wait_for(|status| *status == Status::Ended).await) }
    }

    /// Ends the lease now, for all clones: removes its keys, releases its locks and redelivers its
    /// jobs. Cancel-safe: once polled, the revocation continues in the background.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn revoke(self) -> Result<Committed<()>, WriteError<()>> {
        let leases = &self.0.leases;
        self.abandon();
        let (_, Committed { cursor, .. }) = leases.repeat(|| leases.revoke(self.id())).await?;
        self.forget();
        let outcome = ();
        Ok(Committed { cursor, outcome })
    }

    /// Waits until the lease is valid, and returns that period. Returns `None` if it has ended.
    pub(crate) async fn validity(&self) -> Option<Validity> {
        Validity::next(self.0.status.subscribe()).await
    }

    /// Reserves the lease for the lock with the key prefix `lock`, unless another task has. The
    /// group knows only the lease, so it would give the lock to both tasks.
    pub(crate) fn try_reserve(&self, lock: &Bytes) -> Option<Reservation> {
        let is_new = self
            .0
            .locks
            .send_if_modified(|locks| locks.insert(lock.clone()));
        is_new.then(|| Reservation {
            lease: self.clone(),
            lock: lock.clone(),
        })
    }

    /// Waits until [`Self::try_reserve`] succeeds.
    pub(crate) async fn reserve(&self, lock: &Bytes) -> Reservation {
        let mut changes = self.0.locks.subscribe();
        loop {
            if let Some(reservation) = self.try_reserve(lock) {
                return reservation;
            }
            drop(changes.changed().await);
        }
    }
}

/// The exclusive use of a lease for one lock within this process.
pub(crate) struct Reservation {
    lease: Lease,
    lock: Bytes,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let locks = &self.lease.0.locks;
        locks.send_if_modified(|locks| locks.remove(&self.lock));
    }
}

impl From<&Lease> for LeaseId {
    fn from(lease: &Lease) -> Self {
        lease.id()
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("id", &self.0.id)
            .field("ttl", &self.0.ttl)
            .finish_non_exhaustive()
    }
}
