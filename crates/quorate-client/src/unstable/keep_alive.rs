//! Renewal of a lease by a client.
//!
//! The group never expires a lease earlier than its TTL after a renewal was sent. The client
//! therefore counts from the sending of the last renewal that succeeded, on its own clock, which
//! includes the time for which the machine was suspended.

use std::{
    fmt::Display,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use hyper::Method;
use quorate_api::{
    failure::{Code, Failure},
    limits::TIMEOUT,
    wire::LeaseBody,
};
use quorate_env::unstable::Locked as _;
use tokio::time::timeout;

use crate::limits::{ANSWER_TIME, LOCK_GRACE, WATCH_RETRY};

use super::{
    answer::{Answer, foreign},
    call::ApiRequest,
    clock::BootInstant,
    session::Session,
};

/// The least time that a peer gets for one request.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(100);

/// A lease that this client renews. Clones share the time of the last renewal.
#[derive(Clone, Debug)]
pub struct KeepAlive {
    pub session: Arc<Session>,
    pub lease: String,
    pub ttl: Duration,
    /// When the last successful renewal was sent.
    renewed: Arc<Mutex<BootInstant>>,
}

/// Returns the request that grants a lease.
pub fn grant(ttl: Duration, timeout: Duration) -> ApiRequest {
    let path = format!("/v1/leases?ttl={}ms", ttl.as_millis());
    ApiRequest::new(Method::POST, &path, timeout)
}

/// Returns the request that renews a lease.
pub fn renew(lease: impl Display, timeout: Duration) -> ApiRequest {
    let path = format!("/v1/leases/{lease}/keep-alive");
    ApiRequest {
        // One response of a proxy must not cost the lease.
        longest_hold: timeout,
        ..ApiRequest::new(Method::POST, &path, timeout)
    }
}

/// Returns the request that revokes a lease.
pub fn revoke(lease: impl Display, timeout: Duration) -> ApiRequest {
    ApiRequest::new(Method::DELETE, &format!("/v1/leases/{lease}"), timeout)
}

impl KeepAlive {
    /// Takes over the lease in the response to a grant or a renewal that was sent at `sent`.
    pub fn new(
        session: &Arc<Session>,
        answer: &Answer,
        sent: impl Into<BootInstant>,
    ) -> Result<Self, Failure> {
        let LeaseBody { lease, ttl_ms, .. } = answer.json()?;
        Self::adopt(session, lease, Duration::from_millis(ttl_ms), sent.into())
    }

    fn adopt(
        session: &Arc<Session>,
        lease: String,
        ttl: Duration,
        sent: BootInstant,
    ) -> Result<Self, Failure> {
        // The id goes into paths and messages. With a scoped token, a hyphen and a tag follow it.
        let is_valid = |byte: u8| byte.is_ascii_hexdigit() || byte == b'-';
        if !(16..=64).contains(&lease.len()) || !lease.bytes().all(is_valid) {
            return Err(foreign("the lease id is invalid"));
        }
        Ok(Self {
            session: Arc::clone(session),
            lease,
            ttl,
            renewed: Arc::new(Mutex::new(sent)),
        })
    }

    /// Returns the time until the lease can expire.
    pub fn remaining(&self) -> Duration {
        self.ttl.saturating_sub(self.renewed().elapsed())
    }

    /// Returns how long before the lease can expire a holder gives up, to have time to stop.
    pub fn grace(&self) -> Duration {
        (self.ttl / 5).min(LOCK_GRACE)
    }

    /// Returns the timeout of one attempt, which leaves time to try another peer.
    pub fn attempt_timeout(&self) -> Duration {
        (self.ttl / 4).clamp(SHORTEST_ATTEMPT, TIMEOUT)
    }

    /// Renews the lease four times per TTL. Returns the cause once the lease has ended, or could
    /// not be renewed until `margin` before it can expire. Cancel-safe.
    pub async fn run(&self, margin: Duration) -> Failure {
        loop {
            self.renewed().wait(self.ttl / 4).await;
            if let Err(failure) = self.renew_if_due(margin).await {
                return failure;
            }
        }
    }

    /// Renews the lease until it has ended, or no peer was available for `WATCH_RETRY` beyond
    /// the TTL. A group without a quorum expires nothing, so a late renewal may still succeed.
    pub async fn run_through_outages(&self) -> Failure {
        let call = renew(&self.lease, self.attempt_timeout()).with_allowance();
        loop {
            self.renewed().wait(self.ttl / 4).await;
            let renewed = self.session.persist(&call, self.ttl + WATCH_RETRY).await;
            match renewed.and_then(|(answer, sent)| answer.judged().map(|_| sent)) {
                Ok(sent) => *self.renewed.locked() = sent,
                Err(failure) => return failure,
            }
        }
    }

    /// Renews the lease during `work`. The next request reports the loss of the lease.
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let renew = async {
            self.run_through_outages().await;
            pending().await
        };
        tokio::select! {
            done = Box::pin(work) => done,
            never = Box::pin(renew) => never,
        }
    }

    /// Renews the lease unless the last renewal is recent. Fails as [`Self::run`] does.
    pub async fn renew_if_due(&self, margin: Duration) -> Result<(), Failure> {
        let (renewed, limit) = (self.renewed(), self.ttl.saturating_sub(margin));
        if renewed.elapsed() < self.ttl / 4 {
            return Ok(());
        }
        if renewed.elapsed() >= limit {
            return Err(self.not_renewed(
                "this process was paused, the machine has slept, or the TTL is too short",
            ));
        }
        let call = renew(&self.lease, self.attempt_timeout()).with_allowance();
        let (answer, sent) = tokio::select! {
            biased;
            renewed = self.session.persist(&call, self.ttl) => renewed?,
            () = renewed.wait(limit) => return Err(self.not_renewed(&self.session.problem())),
        };
        answer.judged()?;
        *self.renewed.locked() = sent;
        Ok(())
    }

    /// Revokes the lease, and so releases its locks. Tries for about the selector's timeout.
    pub async fn revoke(&self) -> Result<(), Failure> {
        let patience = self.session.selector.timeout;
        // A peer that hangs must leave time for another.
        let attempt = self
            .attempt_timeout()
            .min(patience / 2)
            .max(SHORTEST_ATTEMPT);
        let call = revoke(&self.lease, attempt).with_allowance();
        let revoked = self.session.persist(&call, patience);
        let revoked = timeout(patience + ANSWER_TIME, revoked).await;
        let hint = "run `quorate status`";
        let silent = |_| Failure::new(Code::Timeout, self.session.problem(), hint);
        let (answer, _) = revoked.map_err(silent)??;
        match answer.is_error("lease_not_found") {
            true => Ok(()),
            false => answer.judged().map(drop),
        }
    }

    fn renewed(&self) -> BootInstant {
        *self.renewed.locked()
    }

    fn not_renewed(&self, why: &str) -> Failure {
        let (lease, ttl) = (&self.lease, humantime::format_duration(self.ttl));
        Failure::new(
            Code::Timeout,
            format!("the lease {lease} could not be renewed within its TTL of {ttl}: {why}"),
            "run `quorate status`; list several peers in --http, or use a longer TTL",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Client, lease::Lease, unstable::clock::tests::SUSPENDED};

    #[tokio::test]
    async fn a_lease_is_lost_after_a_suspend_that_outlasts_its_ttl() {
        // The lease is lost before its first renewal is due, so nothing connects.
        let client = Client::builder()
            .addresses(["127.0.0.1:1"])
            .build()
            .unwrap();
        let session = Session::open(client.shared.selector.clone()).await.unwrap();
        let (id, ttl) = ("ab".repeat(8), Duration::from_secs(3_600));
        let alive = KeepAlive::adopt(&session, id, ttl, BootInstant::now()).unwrap();
        let lease = Lease::renewing(alive.clone(), "lost".to_owned());
        tokio::task::yield_now().await;
        assert!(!lease.is_lost());
        SUSPENDED.set(ttl);
        assert!(lease.is_lost() && alive.remaining().is_zero());
        let cause = timeout(Duration::from_secs(60), lease.lost())
            .await
            .unwrap();
        assert!(cause.to_string().contains("has slept"), "{cause}");
    }
}
