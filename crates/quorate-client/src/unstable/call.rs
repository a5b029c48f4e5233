//! Requests to a group, with failover between its peers.
//!
//! A read is repeated on another peer after any failure of the peer. A write is repeated only if it
//! surely was not applied: no connection was made, or the peer answered 429 or 503. The command's
//! writes carry no idempotency key, so any other failure leaves their outcome unknown.

use std::{
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use hyper::{Method, Response, body::Incoming, header::HeaderMap};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode, utf8_percent_encode};
use tokio::time::Instant;

use crate::{limits::ANSWER_TIME, outcome::Failure, output};

use super::{
    answer::Answer,
    endpoint::{CallError, Endpoint},
    survey::Survey,
};

/// The peer that a command talks to, and the peers that may replace it.
#[derive(Debug)]
pub(super) struct Peer {
    current: Mutex<Endpoint>,
    failover: Option<Failover>,
}

/// The peers to which a request may fail over.
#[derive(Debug)]
pub(super) struct Failover {
    pub(super) endpoints: Vec<Endpoint>,
    /// The history of the first peer. A request never moves to another history.
    pub(super) genesis: String,
    /// The command's timeout.
    pub(super) timeout: Duration,
}

/// A request to the HTTP API.
#[derive(Clone, Debug)]
pub(super) struct ApiRequest {
    pub(super) method: Method,
    /// The path and the parameters, encoded.
    pub(super) path: String,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// How long the peer may take.
    pub(super) timeout: Duration,
}

impl ApiRequest {
    /// Makes a request without a body, and tells the peer its `timeout`.
    pub(super) fn new(method: Method, path: &str, timeout: Duration) -> Self {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}timeout_ms={}", timeout.as_millis());
        Self {
            method,
            ..Self::get(path, timeout)
        }
    }

    /// Waits a little longer than the peer does, so that the peer's explanation arrives.
    pub(super) fn with_allowance(mut self) -> Self {
        self.timeout += self.timeout / 4;
        self
    }

    /// Asks for what is at `path`.
    pub(super) fn get(path: impl Into<String>, timeout: Duration) -> Self {
        Self {
            method: Method::GET,
            path: path.into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            timeout,
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current().fmt(f)
    }
}

impl Peer {
    pub(super) fn new(endpoint: Endpoint, failover: Option<Failover>) -> Self {
        let current = Mutex::new(endpoint);
        Self { current, failover }
    }

    /// Sends a request and reads the whole response. Waits [`ANSWER_TIME`] longer than the peer may
    /// take. An error status is a failure.
    pub(super) async fn ask(&self, call: ApiRequest) -> Result<Answer, Failure> {
        self.ask_unjudged(call).await?.judged()
    }

    /// Like [`Self::ask`], but returns a response with an error status.
    pub(super) async fn ask_unjudged(&self, mut call: ApiRequest) -> Result<Answer, Failure> {
        call.timeout = call.timeout.saturating_add(ANSWER_TIME);
        let attempt = async |endpoint: &Endpoint| endpoint.exchange(call.clone()).await;
        match self.with_failover(&call.method, attempt).await {
            Ok(answer) => Ok(answer),
            Err(CallError::Status(answer)) => Ok(*answer),
            Err(error) => Err(error.failure()),
        }
    }

    /// Requests a stream, and returns the head of a successful response.
    pub(super) async fn open(&self, call: ApiRequest) -> Result<Response<Incoming>, Failure> {
        let attempt = async |endpoint: &Endpoint| endpoint.open(call.clone()).await;
        let opened = self.with_failover(&call.method, attempt).await;
        opened.map_err(CallError::failure)
    }

    /// Asks only the current peer, and waits no longer than the request's timeout.
    pub(super) async fn ask_once(&self, call: ApiRequest) -> Result<Answer, Failure> {
        self.exchange(call).await.map_err(CallError::failure)
    }

    /// Like [`Self::ask_once`], but tells how far a failed request came.
    pub(super) async fn exchange(&self, call: ApiRequest) -> Result<Answer, CallError> {
        let endpoint = self.current().clone();
        endpoint.exchange(call).await
    }

    /// Returns the current endpoint and its history, if the peer was chosen among several.
    pub(super) fn origin(&self) -> Option<(Endpoint, &str)> {
        Some((self.current().clone(), &self.failover.as_ref()?.genesis))
    }

    /// Runs `attempt` on one peer after another, and on each at most once.
    async fn with_failover<T>(
        &self,
        method: &Method,
        attempt: impl AsyncFn(&Endpoint) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        let mut endpoint = self.current().clone();
        let Some(failover) = &self.failover else {
            return attempt(&endpoint).await;
        };
        let mut untried = failover.endpoints.clone();
        loop {
            let began = Instant::now();
            let error = match attempt(&endpoint).await {
                Err(error) if may_repeat(method, &error) => error,
                ended => return ended,
            };
            untried.retain(|other| *other != endpoint);
            // Without this condition, a group without a quorum would cost one timeout per peer.
            let needs_quorum = began.elapsed() >= failover.timeout;
            let survey = Survey::take(&untried, failover.timeout).await;
            let Some(next) = survey.replacement(&failover.genesis, needs_quorum) else {
                return Err(error);
            };
            let why = error.failure().message;
            output::say(format_args!("note: {why}; trying {next}"));
            self.current().clone_from(next);
            endpoint = next.clone();
        }
    }

    fn current(&self) -> MutexGuard<'_, Endpoint> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn may_repeat(method: &Method, error: &CallError) -> bool {
    match error {
        CallError::NotSent(_) => true,
        CallError::NoAnswer(_) => method == Method::GET,
        CallError::Status(answer) => {
            let is_gateway_error = matches!(answer.status.as_u16(), 502..=504);
            answer.is_declined() || (method == Method::GET && is_gateway_error)
        }
    }
}

/// What need not be encoded in an address.
pub(super) const PLAIN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Encodes a query parameter, with its leading `&`.
pub(super) fn parameter(name: &str, value: impl AsRef<[u8]>) -> String {
    format!("&{name}={}", percent_encode(value.as_ref(), PLAIN))
}

/// Encodes a key as one segment of a path.
pub(super) fn segment(key: &str) -> String {
    let segment = utf8_percent_encode(key, PLAIN).to_string();
    // Alone, dots mean another place.
    match segment.as_str() {
        "." => "%2E".to_owned(),
        ".." => "%2E%2E".to_owned(),
        _ => segment,
    }
}
