//! Requests that are safe to repeat, for clients that outlive their first peer.
//!
//! Lease and lock requests have the same effect however often they are applied. Unlike other
//! writes, they are therefore also resent when their outcome is unknown. After each failure the
//! peer is chosen anew, which also finds local peers that have started in the meantime.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hyper::StatusCode;
use quorate_api::failure::{Code, Failure};
use tokio::time::{Instant, sleep_until};

use crate::limits::ANSWER_TIME;

use super::{
    answer::Answer,
    call::{ApiRequest, Peer},
    endpoint::CallError,
    selector::Selector,
};

/// The least time between the starts of two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// A client's connection to whichever peer of its group is available.
#[derive(Debug)]
pub struct Session {
    pub selector: Selector,
    peer: Mutex<Arc<Peer>>,
    /// The cause of the last failed attempt, until one succeeds.
    problem: Mutex<Option<String>>,
}

impl Session {
    /// Chooses the first peer.
    pub async fn open(selector: Selector) -> Result<Arc<Self>, Failure> {
        let peer = Mutex::new(Arc::new(selector.peer().await?));
        Ok(Arc::new(Self {
            selector,
            peer,
            problem: Mutex::default(),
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
    ) -> Result<(Answer, Instant), Failure> {
        self.retry(call, patience, is_temporary, &mut false).await
    }

    /// Repeats a request as the public client does, and starts no attempt after `deadline`. An
    /// error status is a failure.
    pub(crate) async fn send_until(
        &self,
        call: &ApiRequest,
        deadline: Instant,
        may_be_applied: &mut bool,
    ) -> Result<(Answer, Instant), Failure> {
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
    async fn retry(
        &self,
        call: &ApiRequest,
        patience: Duration,
        is_temporary: fn(&Answer) -> bool,
        may_be_applied: &mut bool,
    ) -> Result<(Answer, Instant), Failure> {
        let (began, mut other_history) = (Instant::now(), None);
        loop {
            let (peer, sent) = (self.peer(), Instant::now());
            let before = std::mem::replace(may_be_applied, true);
            let result = peer.exchange(call.clone()).await;
            *may_be_applied = before || !result.as_ref().is_err_and(changed_nothing);
            let failure = match result {
                Ok(answer) => {
                    *locked(&self.problem) = None;
                    return Ok((answer, sent));
                }
                Err(CallError::Status(answer)) if !is_temporary(&answer) => {
                    return Ok((*answer, sent));
                }
                Err(error) => error.failure(),
            };
            *locked(&self.problem) = Some(failure.message.clone());
            if began.elapsed() >= patience {
                return Err(other_history.unwrap_or(failure));
            }
            sleep_until(sent + PAUSE).await;
            // A concurrent request may have replaced the peer already.
            let is_current = || Arc::ptr_eq(&peer, &self.peer());
            if !is_current() {
                continue;
            }
            other_history = match self.selector.peer_after(&peer).await {
                Ok(next) if is_current() => {
                    *locked(&self.peer) = Arc::new(next);
                    None
                }
                Err(failure) if self.selector.history.is_some() => {
                    Some(failure).filter(|it| it.code == Code::Damaged)
                }
                _ => None,
            };
        }
    }

    /// Like [`Self::persist`], but without a limit. Reports an outage that lasts.
    pub async fn outlast(&self, call: &ApiRequest) -> Result<(Answer, Instant), Failure> {
        match self.persist(call, ANSWER_TIME).await {
            Err(Failure { message, .. }) => {
                self.selector.say(format_args!(
                    "note: {message}; retrying until a peer serves"
                ));
                self.persist(call, Duration::MAX).await
            }
            served => served,
        }
    }

    /// Says why requests do not get through.
    pub fn problem(&self) -> String {
        let silent = || format!("{} did not respond", self.peer());
        let problem = locked(&self.problem).clone();
        problem.unwrap_or_else(silent)
    }

    /// Chooses the peer anew. Keeps the current peer if there is no choice.
    pub(super) async fn choose_again(&self) {
        if let Ok(peer) = self.selector.peer().await {
            *locked(&self.peer) = Arc::new(peer);
        }
    }

    fn peer(&self) -> Arc<Peer> {
        Arc::clone(&locked(&self.peer))
    }
}

fn is_temporary(answer: &Answer) -> bool {
    (answer.status.is_server_error() && !answer.is_error("quota_exceeded"))
        || (answer.status == StatusCode::TOO_MANY_REQUESTS && !answer.is_error("too_many_attempts"))
        || answer.is_error("superseded")
}

fn changed_nothing(error: &CallError) -> bool {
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

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
