//! Requests that are safe to repeat, for commands that outlive their first peer.
//!
//! Lease and lock requests have the same effect however often they are applied. Unlike other
//! writes, they are therefore also resent when their outcome is unknown. After each failure the
//! peer is chosen anew, which also finds local peers that have started in the meantime.

use std::{cell::RefCell, rc::Rc, time::Duration};

use hyper::StatusCode;
use tokio::time::{Instant, sleep_until};

use crate::{limits::ANSWER_TIME, outcome::Failure, output};

use super::{
    Target,
    answer::Answer,
    call::{ApiRequest, Peer},
    endpoint::CallError,
};

/// The least time between the starts of two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// A command's connection to whichever peer of its group is available.
#[derive(Debug)]
pub(super) struct Session<'a> {
    pub(super) target: &'a Target,
    peer: RefCell<Rc<Peer>>,
    /// The cause of the last failed attempt, until one succeeds.
    problem: RefCell<Option<String>>,
}

impl<'a> Session<'a> {
    /// Chooses the first peer.
    pub(super) async fn open(target: &'a Target) -> Result<Self, Failure> {
        Ok(Self {
            target,
            peer: RefCell::new(Rc::new(target.peer().await?)),
            problem: RefCell::default(),
        })
    }

    /// Sends a request once, with the failover that every command has.
    pub(super) async fn ask(&self, call: ApiRequest) -> Result<Answer, Failure> {
        let peer = Rc::clone(&self.peer.borrow());
        peer.ask(call).await
    }

    /// Repeats a request until a peer serves or refuses it. No attempt starts after `patience`.
    /// Returns the response, which may have an error status, and when its request was sent.
    ///
    /// Cancel-safe, but the request may still be applied.
    pub(super) async fn persist(
        &self,
        call: &ApiRequest,
        patience: Duration,
    ) -> Result<(Answer, Instant), Failure> {
        let began = Instant::now();
        loop {
            let (peer, sent) = (Rc::clone(&self.peer.borrow()), Instant::now());
            let failure = match peer.exchange(call.clone()).await {
                Ok(answer) => {
                    self.problem.take();
                    return Ok((answer, sent));
                }
                Err(CallError::Status(answer)) if !is_temporary(&answer) => {
                    return Ok((*answer, sent));
                }
                Err(error) => error.failure(),
            };
            self.problem.replace(Some(failure.message.clone()));
            if began.elapsed() >= patience {
                return Err(failure);
            }
            sleep_until(sent + PAUSE).await;
            // A concurrent request may have replaced the peer already.
            let is_current = || Rc::ptr_eq(&peer, &self.peer.borrow());
            if is_current()
                && let Ok(next) = self.target.peer_after(&peer).await
                && is_current()
            {
                self.peer.replace(Rc::new(next));
            }
        }
    }

    /// Like [`Self::persist`], but without a limit. Reports an outage that lasts.
    pub(super) async fn outlast(&self, call: &ApiRequest) -> Result<(Answer, Instant), Failure> {
        match self.persist(call, ANSWER_TIME).await {
            Err(Failure { message, .. }) => {
                output::say(format_args!(
                    "note: {message}; retrying until a peer serves"
                ));
                self.persist(call, Duration::MAX).await
            }
            served => served,
        }
    }

    /// Says why requests do not get through.
    pub(super) fn problem(&self) -> String {
        let silent = || format!("{} did not respond", self.peer.borrow());
        self.problem.borrow().clone().unwrap_or_else(silent)
    }
}

fn is_temporary(answer: &Answer) -> bool {
    answer.status.is_server_error()
        || answer.status == StatusCode::TOO_MANY_REQUESTS
        || answer.is_error("superseded")
}
