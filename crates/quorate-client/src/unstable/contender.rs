//! Waiting for a lock or for leadership, and noticing its loss.
//!
//! A holder gives up a grace period before its lease can expire. A revoked lease gives no such
//! notice, so the holder also watches the lock.

use std::{fmt, time::Duration};

use hyper::Method;
use quorate_api::{
    escape,
    failure::{Code, Failure},
    wire::{AcquiredBody, ContenderBody, LockBody},
};
use tokio::time::{Instant, sleep};

use crate::limits::LOCK_POLL;

use super::{
    call::{ApiRequest, parameter, segment},
    keep_alive::{self, KeepAlive},
};

/// The two kinds of queues. An election is a lock whose holder publishes a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockKind {
    Lock,
    Election,
}

impl LockKind {
    /// Returns the word for one queue of this kind. Its plural is the route.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Lock => "lock",
            Self::Election => "election",
        }
    }
}

/// One lock or election.
#[derive(Clone, Debug)]
pub struct LockName {
    pub kind: LockKind,
    pub name: String,
}

impl LockName {
    fn path(&self) -> String {
        format!("/v1/{}s/{}", self.kind.noun(), segment(&self.name))
    }

    /// Returns the request for the holder, which waits while the holder has the `known` version.
    pub fn poll(&self, known: Option<&str>, timeout: Duration) -> ApiRequest {
        let mut path = format!("{}?wait={}ms", self.path(), LOCK_POLL.as_millis());
        path += &parameter("version", known.unwrap_or_default());
        let mut call = ApiRequest::new(Method::GET, &path, timeout).with_allowance();
        call.timeout += LOCK_POLL;
        call
    }
}

impl fmt::Display for LockName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = escape::quoted(self.name.as_bytes());
        match self.kind {
            LockKind::Election => write!(f, "the leadership of {name}"),
            LockKind::Lock => write!(f, "the lock {name}"),
        }
    }
}

/// A client as a waiter, and then as the holder.
#[derive(Clone, Debug)]
pub struct Contender {
    pub lock: LockName,
    /// The text that others see.
    pub value: String,
    /// Whether the client stays out of the queue if the lock is held.
    pub no_wait: bool,
    pub lease: KeepAlive,
}

impl Contender {
    /// Waits for the lock and returns its token. A waiter whose lease ends starts again.
    pub async fn acquire(&mut self, until: Option<Instant>) -> Result<String, Failure> {
        loop {
            let ended = tokio::select! {
                biased;
                failure = self.lease.run(self.lease.grace()) => failure,
                token = self.wait_in_queue(until) => match token {
                    // The grant of the lock may have been delayed on its way here.
                    Ok(token) => match self.lease.renew_if_due(self.lease.grace()).await {
                        Ok(()) => return Ok(token),
                        Err(failure) => failure,
                    },
                    Err(failure) if failure.code == Code::NotFound => failure,
                    Err(failure) => return Err(failure),
                },
            };
            if until.is_some_and(|until| Instant::now() >= until) {
                return Err(ended);
            }
            self.lease.session.selector.say(format_args!(
                "note: {}; waiting with a new lease",
                ended.message
            ));
            let session = &self.lease.session;
            let grant =
                keep_alive::grant(self.lease.ttl, session.selector.timeout).with_allowance();
            let (answer, sent) = session.outlast(&grant).await?;
            // The old lease may have outlasted the outage, and would then be ahead in the queue.
            self.lease.revoke().await.unwrap_or_default();
            self.lease = KeepAlive::new(session, &answer.judged()?, sent)?;
        }
    }

    async fn wait_in_queue(&self, until: Option<Instant>) -> Result<String, Failure> {
        // The first request only joins the queue, so that the user learns at once who holds it.
        let mut wait = Duration::ZERO;
        loop {
            let mut path = format!("{}?lease={}", self.lock.path(), self.lease.lease);
            if !self.no_wait {
                path += &format!("&wait={}ms", wait.as_millis());
            }
            let timeout = self.lease.attempt_timeout();
            let mut call = ApiRequest::new(Method::POST, &path, timeout).with_allowance();
            call.timeout += wait;
            call.body = self.value.clone().into();
            let (answer, _) = self.lease.session.persist(&call, Duration::MAX).await?;
            let AcquiredBody { token, holder, .. } = answer.judged()?.json()?;
            if let Some(token) = token {
                return Ok(token);
            }
            let (lock, holder) = (&self.lock, describe(holder.as_ref()));
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO) {
                let hint = "try again later, or leave out --wait and --no-wait to wait for it";
                return Err(Failure::new(
                    Code::Locked,
                    format!("{lock} is held by {holder}"),
                    hint,
                ));
            }
            if wait.is_zero() {
                self.lease.session.selector.say(format_args!(
                    "waiting for {lock}, which is held by {holder}"
                ));
            }
            wait = left.map_or(LOCK_POLL, |left| left.min(LOCK_POLL));
        }
    }

    /// Keeps the lock, and returns the cause once it is lost or about to be.
    pub async fn lost(&self, token: &str) -> Failure {
        tokio::select! {
            failure = self.lease.run(self.lease.grace()) => failure,
            () = self.replaced(token) => Failure::new(
                Code::Locked,
                "it was released, or its lease was revoked or has expired",
                "another holder may be running; check the result before you try again",
            ),
        }
    }

    /// Waits until a linearizable read shows that `token` no longer holds the lock.
    async fn replaced(&self, token: &str) {
        let mut version = None;
        loop {
            let call = self
                .lock
                .poll(version.as_deref(), self.lease.attempt_timeout());
            let polled = self.lease.session.persist(&call, Duration::MAX).await;
            let state = polled.and_then(|(answer, _)| answer.judged()?.json::<LockBody>());
            match state {
                Ok(state)
                    if state.holder.as_ref().and_then(|it| it.token.as_deref()) == Some(token) =>
                {
                    version = Some(state.version);
                }
                Ok(_) => return,
                // The renewals find out whether the peer's refusal is final.
                Err(_) => sleep(LOCK_POLL).await,
            }
        }
    }
}

fn describe(holder: Option<&ContenderBody>) -> String {
    match holder {
        Some(holder) if holder.value.is_empty() => {
            format!("lease {}", escape::inert(&holder.lease))
        }
        Some(holder) => escape::quoted(holder.value.as_bytes()),
        None => "another client".to_owned(),
    }
}
