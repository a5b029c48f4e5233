//! Requests that are safe to repeat, for clients that outlive their first peer.
//!
//! Lease and lock requests have the same effect however often they are applied. Unlike other
//! writes, they are therefore also resent when their outcome is unknown. After each failure the
//! peer is chosen anew, which also finds local peers that have started in the meantime.
//!
//! A caller may give up before that choice, by its deadline or by dropping its future. A task then
//! checks the peer, so that the next call does not wait for the same hung peer.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures::FutureExt as _;
use hyper::StatusCode;
use quorate_api::{
    failure::{Code, Failure},
    wire::StatusSummary,
};
use quorate_env::unstable::Locked as _;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep_until, timeout},
};

use crate::limits::{ANSWER_TIME, PROBE_TIME};

use super::{
    answer::{Answer, is_error},
    call::{ApiRequest, Peer},
    clock::BootInstant,
    endpoint::CallError,
    retries::Retries,
    selector::Selector,
};

/// A client's connection to whichever peer of its group is available.
#[derive(Debug)]
pub struct Session {
    pub selector: Selector,
    peer: Mutex<Arc<Peer>>,
    /// The cause of the last failed attempt, until one succeeds.
    problem: Mutex<Option<String>>,
    /// Held by the task that checks the peer of an abandoned attempt.
    checking: Arc<tokio::sync::Mutex<()>>,
    /// Held by the call that chooses a successor.
    choosing: tokio::sync::Mutex<()>,
    this: Weak<Self>,
}

/// An attempt. If it is dropped before it is finished, its peer is checked in the background.
struct Attempt<'a> {
    session: &'a Session,
    peer: Arc<Peer>,
    is_finished: bool,
}

impl Session {
    /// Chooses the first peer.
    pub async fn open(selector: Selector) -> Result<Arc<Self>, Failure> {
        let peer = Mutex::new(Arc::new(selector.peer().await?));
        Ok(Arc::new_cyclic(|this| Self {
            selector,
            peer,
            problem: Mutex::default(),
            checking: Arc::default(),
            choosing: tokio::sync::Mutex::default(),
            this: this.clone(),
        }))
    }

    /// Sends a request once, with the failover that every command has.
    pub async fn ask(&self, call: ApiRequest) -> Result<Answer, Failure> {
        self.peer().ask(call).await
    }

    /// Repeats a request until a peer serves or refuses it. No attempt starts after `patience`.
    /// Returns the response, which may have an error status, and when its request was sent.
    ///
    /// Cancel-safe, but the request may still be applied.
    pub async fn persist(
        &self,
        call: &ApiRequest,
        patience: Duration,
    ) -> Result<(Answer, BootInstant), Failure> {
        self.retry(call, patience, is_temporary, &mut false).await
    }

    /// Repeats a request as the public client does, and starts no attempt after `deadline`. An
    /// error status is a failure.
    pub(crate) async fn send_until(
        &self,
        call: &ApiRequest,
        deadline: Instant,
        may_be_applied: &mut bool,
    ) -> Result<(Answer, BootInstant), Failure> {
        let is_temporary = |it: &Answer| {
            matches!(it.status.as_u16(), 429 | 502..=504) || it.is_error("superseded")
        };
        let patience = deadline.saturating_duration_since(Instant::now());
        let sent = self.retry(call, patience, is_temporary, may_be_applied);
        let (answer, sent) = sent.await?;
        Ok((answer.judged()?, sent))
    }

    /// Like [`Self::persist`], but repeats only after the responses that are `is_temporary`.
    /// `may_be_applied` is true during an attempt, and stays true unless nothing was changed.
    pub(super) async fn retry(
        &self,
        call: &ApiRequest,
        patience: Duration,
        is_temporary: fn(&Answer) -> bool,
        may_be_applied: &mut bool,
    ) -> Result<(Answer, BootInstant), Failure> {
        let mut retries = Retries::new(call.clone(), patience);
        let mut other_history = None;
        loop {
            let mut attempt = self.attempt().await;
            let (sent, began) = (BootInstant::now(), Instant::now());
            let progress = call.progress.until();
            let before = std::mem::replace(may_be_applied, true);
            let result = attempt.peer.exchange(retries.call.clone()).await;
            *may_be_applied = before || !result.as_ref().is_err_and(changed_nothing);
            let can_move = result.as_ref().is_err_and(has_stopped) && self.selector.has_choice();
            let failure = match result {
                Ok(answer) => {
                    *self.problem.locked() = None;
                    self.selector.note_history(&answer);
                    attempt.finish();
                    return Ok((answer, sent));
                }
                Err(CallError::Status(answer)) if !is_temporary(&answer) => {
                    attempt.finish();
                    return Ok((*answer, sent));
                }
                Err(error) => {
                    if let CallError::Status(answer) = &error {
                        retries.hold(attempt.peer.to_string(), answer);
                    }
                    error.failure()
                }
            };
            if let Some(numbers) = call.numbers.as_ref().filter(|_| is_error(&failure, "busy")) {
                numbers.acknowledge();
            }
            *self.problem.locked() = Some(failure.message.clone());
            let has_progressed = call.progress.until() != progress;
            let next = if can_move {
                retries.next_elsewhere(began, has_progressed)
            } else {
                retries.next(began, has_progressed)
            };
            let Some(next) = next else {
                return Err(other_history.unwrap_or(failure));
            };
            sleep_until(next).await;
            let needs_other_version =
                is_error(&failure, "no_such_procedure") || is_error(&failure, "outdated_peer");
            if needs_other_version && attempt.peer.origin().is_some() {
                attempt.peer.move_at_random().boxed().await;
            } else {
                other_history = Box::pin(self.replace(&attempt.peer)).await;
            }
            attempt.finish();
            if !Box::pin(retries.wait_for(&self.peer().to_string())).await {
                return Err(failure);
            }
        }
    }

    /// Starts an attempt on the current peer, after a short wait for a check in progress.
    async fn attempt(&self) -> Attempt<'_> {
        if self.checking.try_lock().is_err() {
            drop(timeout(PROBE_TIME * 2, self.checking.lock()).await);
        }
        let peer = self.peer();
        if peer.has_closed() {
            Box::pin(self.replace(&peer)).await;
        }
        Attempt {
            session: self,
            peer: self.peer(),
            is_finished: false,
        }
    }

    /// Chooses a successor of `failed`. Returns the failure if only another history is available.
    pub(super) async fn replace(&self, failed: &Arc<Peer>) -> Option<Failure> {
        // A concurrent request may have replaced the peer already.
        let is_current = || Arc::ptr_eq(failed, &self.peer());
        if !is_current() {
            return None;
        }
        // Calls that fail together share one survey. Its caller may have stopped polling it.
        let _choosing = timeout(PROBE_TIME * 2, self.choosing.lock()).await;
        if !is_current() {
            return None;
        }
        match self.selector.peer_after(failed).await {
            Ok(next) if is_current() => {
                *self.peer.locked() = Arc::new(next);
                None
            }
            Err(failure) if self.selector.history.is_some() => {
                Some(failure).filter(|it| it.code == Code::Damaged)
            }
            _ => None,
        }
    }

    /// Replaces `peer` unless it reports at once that it is current.
    async fn check(&self, peer: &Arc<Peer>) {
        let answer = peer.ask_once(ApiRequest::get("/v1/status", PROBE_TIME));
        let status = answer.await.and_then(|it| it.json::<StatusSummary>());
        if !status.is_ok_and(|status| status.is_current()) {
            self.replace(peer).await;
        }
    }

    /// Like [`Self::outlast`], for a command's first request. Fails at once if no peer has ever
    /// accepted a connection, because the address is then probably wrong.
    pub async fn outlast_if_reachable(
        &self,
        call: &ApiRequest,
    ) -> Result<(Answer, BootInstant), Failure> {
        let (peer, sent) = (self.peer(), BootInstant::now());
        match peer.exchange(call.clone()).await {
            Ok(answer) => Ok((answer, sent)),
            Err(CallError::Status(answer)) if !is_temporary(&answer) => Ok((*answer, sent)),
            Err(CallError::NotSent(failure)) if peer.origin().is_none() => Err(failure),
            Err(_) => {
                self.replace(&peer).await;
                self.outlast(call).await
            }
        }
    }

    /// Like [`Self::persist`], but without a limit. Reports an outage that lasts.
    pub async fn outlast(&self, call: &ApiRequest) -> Result<(Answer, BootInstant), Failure> {
        self.outlast_write(call, &mut false).await
    }

    /// Like [`Self::outlast`], and notes whether an attempt may have been applied.
    pub(super) async fn outlast_write(
        &self,
        call: &ApiRequest,
        may_be_applied: &mut bool,
    ) -> Result<(Answer, BootInstant), Failure> {
        match (self.retry(call, ANSWER_TIME, is_temporary, may_be_applied)).await {
            Err(Failure { message, .. }) => {
                self.selector.say(format_args!(
                    "note: {message}; retrying until a peer serves"
                ));
                (self.retry(call, Duration::MAX, is_temporary, may_be_applied)).await
            }
            served => served,
        }
    }

    /// Says why requests do not get through.
    pub fn problem(&self) -> String {
        let silent = || format!("{} did not respond", self.peer());
        let problem = self.problem.locked().clone();
        problem.unwrap_or_else(silent)
    }

    pub(super) fn peer(&self) -> Arc<Peer> {
        Arc::clone(&self.peer.locked())
    }
}

impl Attempt<'_> {
    fn finish(&mut self) {
        self.is_finished = true;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if !self.is_finished
            && let Some(session) = self.session.this.upgrade()
            && session.selector.has_choice()
            && let Ok(runtime) = Handle::try_current()
            && let Ok(checking) = Arc::clone(&session.checking).try_lock_owned()
        {
            let peer = Arc::clone(&self.peer);
            runtime.spawn(async move {
                Box::pin(session.check(&peer)).await;
                drop(checking);
            });
        }
    }
}

pub(super) fn is_temporary(answer: &Answer) -> bool {
    (answer.status.is_server_error() && !answer.is_error("quota_exceeded"))
        || (answer.status == StatusCode::TOO_MANY_REQUESTS && !answer.is_error("too_many_attempts"))
        || answer.is_error("superseded")
}

/// Returns true if the peer has refused or closed the connection, is silent, or says that it stops.
fn has_stopped(error: &CallError) -> bool {
    match error {
        CallError::NotSent(_) | CallError::NoAnswer(_) => true,
        CallError::Status(answer) => answer.is_error("stopping"),
    }
}

pub(super) fn changed_nothing(error: &CallError) -> bool {
    match error {
        CallError::NotSent(_) => true,
        CallError::NoAnswer(_) => false,
        // A proxy may answer with a server error after it has forwarded the request.
        CallError::Status(answer) => {
            answer.status.is_client_error()
                || answer.status == StatusCode::INSUFFICIENT_STORAGE
                || answer.is_declined()
        }
    }
}
