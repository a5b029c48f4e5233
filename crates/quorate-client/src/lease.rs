//! Leases that a background task renews.

use std::time::Duration;

use quorate_api::{failure::Failure, limits::MAX_TTL};
use tokio::{runtime::Handle, sync::watch, task::AbortHandle, time::Instant};

use crate::{
    client::Client,
    error::{Error, ErrorKind},
    kv::Expiry,
    limits::LOCK_TTL_LEAST,
    unstable::{
        call::ApiRequest,
        keep_alive::{self, KeepAlive},
    },
};

/// A lease that renews itself four times per TTL. Created by [`Client::lease`].
///
/// When a lease ends, the group deletes its keys. Dropping the handle revokes the lease in the
/// background. If that fails, or if the process dies, the lease expires after its TTL.
#[derive(Debug)]
#[must_use = "dropping a lease revokes it"]
pub struct Lease {
    alive: KeepAlive,
    loss: watch::Receiver<Option<Error>>,
    renewals: AbortHandle,
    is_revoked: bool,
}

impl Client {
    /// Creates a lease with a TTL from 1 s to 3,650 days. Cancel-safe: a lease that nobody renews
    /// expires.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let alive = self.grant(ttl).await?;
        Ok(Lease::renewing(alive, "lost the lease".to_owned()))
    }

    pub(crate) async fn grant(&self, ttl: Duration) -> Result<KeepAlive, Error> {
        check_ttl(ttl)?;
        // With an idempotency key, a retry would return a lease of unknown age.
        let request = keep_alive::grant(ttl, self.shared.selector.timeout).with_allowance();
        self.keep_alive(&request).await
    }

    /// Renews a lease unless its last renewal is recent. After an outage, only a renewal tells
    /// whether the lease still exists.
    pub(crate) async fn confirm(&self, alive: &KeepAlive) -> Result<KeepAlive, Error> {
        if alive.remaining() > alive.ttl - alive.ttl / 4 {
            return Ok(alive.clone());
        }
        let renewal = keep_alive::renew(&alive.lease, alive.attempt_timeout()).with_allowance();
        self.keep_alive(&renewal).await
    }

    /// Sends a grant or a renewal.
    async fn keep_alive(&self, request: &ApiRequest) -> Result<KeepAlive, Error> {
        let (answer, sent) = self.repeat(request).await?;
        let session = self.session(Instant::now()).await?;
        KeepAlive::new(session, &answer, sent).map_err(not_a_lease)
    }
}

fn not_a_lease(failure: Failure) -> Error {
    Error::new(ErrorKind::Other, failure.message)
}

/// Refuses a TTL with which a lease cannot renew itself.
pub(crate) fn check_ttl(ttl: Duration) -> Result<(), Error> {
    if (LOCK_TTL_LEAST..=MAX_TTL).contains(&ttl) {
        return Ok(());
    }
    let ttl = humantime::format_duration(ttl);
    Err(Error::invalid(format!(
        "the TTL is {ttl}, but must be from 1 s to 3,650 days"
    )))
}

impl Lease {
    /// Renews a lease in the background. `context` begins the message of its loss.
    pub(crate) fn renewing(alive: KeepAlive, context: String) -> Self {
        let renewed = alive.clone();
        let renewals = async move { renewed.run(renewed.grace()).await };
        Self::start(alive, context, renewals)
    }

    /// Runs `renewals` on a task until it returns the cause of the loss.
    pub(crate) fn start(
        alive: KeepAlive,
        context: String,
        renewals: impl Future<Output = Failure> + Send + 'static,
    ) -> Self {
        let (report, loss) = watch::channel(None);
        let task = tokio::spawn(async move {
            let cause = Error::of(renewals.await);
            report.send_replace(Some(cause.reported_as(ErrorKind::Lost, &context)));
        });
        Self {
            alive,
            loss,
            renewals: task.abort_handle(),
            is_revoked: false,
        }
    }

    /// Returns the id that `quorate lease list` shows.
    pub fn id(&self) -> &str {
        &self.alive.lease
    }

    /// Returns the expiry of a key that ends with this lease.
    pub fn expiry(&self) -> Expiry {
        Expiry {
            ttl: None,
            lease: Some(self.alive.lease.clone()),
        }
    }

    /// Waits until the lease is lost, and returns the cause as an [`ErrorKind::Lost`]. Cancel-safe.
    ///
    /// If renewals fail, this returns before the group can expire the lease: earlier by a fifth of
    /// the TTL, and by at most 5 s. A revocation by another client is noticed at the next renewal.
    pub async fn lost(&self) -> Error {
        let mut loss = self.loss.clone();
        let cause = loss
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|it| it.clone());
        cause.unwrap_or_else(|| {
            Error::new(
                ErrorKind::Lost,
                "the runtime that renewed the lease has stopped",
            )
        })
    }

    /// Returns true if the lease is lost. Also reads the clock, so the result is right directly
    /// after this process was paused or the machine has slept. Sends no request.
    pub fn is_lost(&self) -> bool {
        self.loss.borrow().is_some() || self.alive.remaining() <= self.alive.grace()
    }

    /// Ends the lease now. Succeeds if the lease has already ended. Cancel-safe: the revocation
    /// continues in the background.
    ///
    /// # Errors
    /// No peer has confirmed the revocation. The lease then ends after its TTL at the latest.
    pub async fn revoke(mut self) -> Result<(), Error> {
        self.renewals.abort();
        let revoked = Box::pin(self.alive.revoke()).await;
        self.is_revoked = true;
        revoked.map_err(|failure| match Error::of(failure) {
            error if error.kind() == ErrorKind::Unavailable => error.reported_as(
                ErrorKind::OutcomeUnknown,
                "the lease may last until its TTL has passed",
            ),
            refusal => refusal,
        })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewals.abort();
        if !self.is_revoked {
            revoke_in_background(self.alive.clone());
        }
    }
}

/// Without a runtime, or if the revocation fails, the lease expires after its TTL.
pub(crate) fn revoke_in_background(alive: KeepAlive) {
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn(async move { alive.revoke().await.unwrap_or_default() });
    }
}
