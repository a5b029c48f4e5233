//! Locks, each of which has a lease of its own.

use std::time::Duration;

use quorate_api::{entry::Scalar, failure::Code, wire::ConditionBody};
use tokio::time::Instant;

use crate::{
    client::{Client, through_outages},
    error::{Error, ErrorKind},
    kv::checked,
    lease::{Lease, revoke_in_background},
    transaction::Condition,
    unstable::contender::{Contender, LockKind, LockName},
};

/// A held lock, which renews itself. Created by [`Client::lock`] and [`Client::try_lock`].
///
/// A paused holder can lose its lock unawares. Guard writes to the group with [`Self::held`], and
/// writes to other systems with [`Self::token`]. Dropping the handle releases the lock in the
/// background.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    name: String,
    token: u128,
    lease: Lease,
}

/// Leaves the queue if a wait fails or is cancelled.
struct Waiter {
    contender: Contender,
    has_lock: bool,
}

impl Client {
    /// Waits for the lock `name`, of 1 to 128 bytes. Waiters are served in the order of arrival.
    ///
    /// `ttl` is at least 1 s. It is how long others wait after this process dies, and about the
    /// longest outage that the lock survives. The wait outlasts any outage, and logs a
    /// warning for each timeout. Cancel-safe: the client leaves the queue in the background.
    pub async fn lock(&self, name: &str, ttl: Duration) -> Result<Lock, Error> {
        let mut waiter = through_outages(|| self.waiter(name, ttl, false)).await?;
        let token = Box::pin(waiter.contender.acquire(None)).await;
        waiter.into_lock(&token.map_err(Error::of)?)
    }

    /// Like [`Self::lock`], but returns `None` if another client holds the lock.
    pub async fn try_lock(&self, name: &str, ttl: Duration) -> Result<Option<Lock>, Error> {
        let mut waiter = self.waiter(name, ttl, true).await?;
        let contender = &mut waiter.contender;
        let attempt = move |_| async move { Ok(contender.acquire(Some(Instant::now())).await) };
        match self.call(attempt).await? {
            Ok(token) => waiter.into_lock(&token).map(Some),
            Err(failure) if failure.code == Code::Locked => Ok(None),
            Err(failure) => Err(Error::of(failure)),
        }
    }

    async fn waiter(&self, name: &str, ttl: Duration, no_wait: bool) -> Result<Waiter, Error> {
        if checked(name.as_bytes())?.is_empty() {
            return Err(Error::invalid("the name of the lock is empty"));
        }
        let contender = Contender {
            lock: LockName {
                kind: LockKind::Lock,
                name: name.to_owned(),
            },
            value: String::new(),
            no_wait,
            lease: self.grant(ttl).await?,
        };
        Ok(Waiter {
            contender,
            has_lock: false,
        })
    }
}

impl Waiter {
    fn into_lock(mut self, text: &str) -> Result<Lock, Error> {
        let invalid = |_| Error::new(ErrorKind::Other, "the peer sent an invalid fencing token");
        let token = text.parse().map_err(invalid)?;
        self.has_lock = true;
        let (holder, text) = (self.contender.clone(), text.to_owned());
        let Contender { lock, lease, .. } = &self.contender;
        let renewals = async move { holder.lost(&text).await };
        Ok(Lock {
            name: lock.name.clone(),
            token,
            lease: Lease::start(lease.clone(), format!("lost {lock}"), renewals),
        })
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if !self.has_lock {
            revoke_in_background(self.contender.lease.clone());
        }
    }
}

impl Lock {
    /// Returns the fencing token. Every later holder of the lock has a greater token, unless the
    /// group has started again empty.
    pub fn token(&self) -> u128 {
        self.token
    }

    /// Returns the condition that this holder still has the lock when a transaction is applied.
    pub fn held(&self) -> Condition {
        // A group that has started again empty can issue this token again. No holder has token 0.
        let token = if self.is_lost() { 0 } else { self.token };
        Condition::on_kv(ConditionBody {
            lock: Some(self.name.clone()),
            token: Some(Scalar::Text(token.to_string())),
            ..ConditionBody::default()
        })
    }

    /// Waits until the lock is lost, as [`Lease::lost`] does. The holder also watches the lock, so
    /// it notices a revocation at once. Cancel-safe.
    pub async fn lost(&self) -> Error {
        self.lease.lost().await
    }

    /// Returns true if the lock is lost, as [`Lease::is_lost`] does.
    pub fn is_lost(&self) -> bool {
        self.lease.is_lost()
    }

    /// Releases the lock by revoking its lease: see [`Lease::revoke`].
    pub async fn release(self) -> Result<(), Error> {
        self.lease.revoke().await
    }
}
