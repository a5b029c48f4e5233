//! Requests to a group, with failover between its peers.
//!
//! A read is repeated on another peer after any failure of the peer. A write is repeated only if it
//! surely was not applied: no connection was made, or the peer answered 429 or 503. After any other
//! failure, a write without an idempotency key has an unknown outcome.
//!
//! A peer without a leader holds an anonymous request until its timeout, but declines one whose
//! token it cannot check. Such a request is therefore repeated until its timeout.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use hyper::{
    Method, Response,
    body::Incoming,
    header::{CONTENT_TYPE, HeaderMap, HeaderValue},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use quorate_api::{failure::Failure, text};
use quorate_env::unstable::{self as env, Locked as _};
use serde::Serialize;
use tokio::time::{Instant, sleep_until, timeout};

use crate::limits::{ANSWER_TIME, HOLD_MOST, LARGE_BODY};

use super::{
    answer::Answer,
    endpoint::{CallError, Endpoint},
    progress::Progress,
    retries::Retries,
    selector::Notify,
    survey::Survey,
    writer::Numbers,
};

/// The peer that a client talks to, and the peers that may replace it.
#[derive(Debug)]
pub struct Peer {
    current: Mutex<Endpoint>,
    failover: Option<Failover>,
    /// The start of the survey that chose the peer, if the peer could not check the token then.
    out_of_contact_since: Option<Instant>,
}

/// The peers to which a request may fail over.
#[derive(Debug)]
pub struct Failover {
    pub endpoints: Vec<Endpoint>,
    /// The history of the first peer. A request never moves to another history.
    pub genesis: String,
    /// The timeout of a request.
    pub timeout: Duration,
    pub notify: Notify,
}

/// A request to the HTTP API.
#[derive(Clone, Debug)]
pub struct ApiRequest {
    pub method: Method,
    /// The path and the parameters, encoded.
    pub path: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// How long the peer may take to begin its response. The time of an upload does not count.
    pub timeout: Duration,
    /// How long a transfer that has made progress may be silent, if that is longer than `timeout`.
    pub silence: Duration,
    /// The longest `Retry-After` that counts in full.
    pub longest_hold: Duration,
    pub progress: Progress,
    /// The numbers to acknowledge if the group holds this write back.
    pub numbers: Option<Arc<Numbers>>,
}

impl ApiRequest {
    /// Makes a request without a body, and tells the peer its `timeout`.
    pub fn new(method: Method, path: &str, timeout: Duration) -> Self {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}timeout_ms={}", timeout.as_millis());
        Self {
            method,
            ..Self::get(path, timeout)
        }
    }

    /// Makes `body` the JSON body of the request.
    pub fn with_json(mut self, body: &impl Serialize) -> Self {
        let kind = HeaderValue::from_static("application/json");
        self.headers.insert(CONTENT_TYPE, kind);
        self.body = text::line(body).into();
        self
    }

    /// Adds a query parameter to a request that already has one.
    pub fn with(&self, name: &str, value: impl AsRef<[u8]>) -> Self {
        let mut request = self.clone();
        request.path += &parameter(name, value);
        request
    }

    /// Waits a little longer than the peer does, so that the peer's explanation arrives.
    pub fn with_allowance(mut self) -> Self {
        self.timeout += self.timeout / 4;
        self
    }

    /// Makes a `GET` request for `path`. Unlike `new`, it does not tell the peer the `timeout`.
    pub fn get(path: impl Into<String>, timeout: Duration) -> Self {
        Self {
            method: Method::GET,
            path: path.into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            timeout,
            silence: Duration::ZERO,
            longest_hold: HOLD_MOST,
            progress: Progress::default(),
            numbers: None,
        }
    }

    /// Returns the bytes to send, apart from the headers.
    pub(super) fn size(&self) -> usize {
        self.path.len() + self.body.len()
    }

    pub(super) fn is_large(&self) -> bool {
        self.size() >= LARGE_BODY
    }

    pub(super) fn longest_silence(&self) -> Duration {
        self.silence.max(self.timeout)
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current.locked().fmt(f)
    }
}

impl Peer {
    pub fn new(endpoint: Endpoint, failover: Option<Failover>) -> Self {
        Self {
            current: Mutex::new(endpoint),
            failover,
            out_of_contact_since: None,
        }
    }

    /// Returns a peer that has answered the survey that began at `asked` with an error.
    pub(super) fn after_refusal(endpoint: Endpoint, answer: &Answer, asked: Instant) -> Self {
        Self {
            out_of_contact_since: answer.is_out_of_contact().then_some(asked),
            ..Self::new(endpoint, None)
        }
    }

    /// Sends a request and reads the whole response. Waits [`ANSWER_TIME`] longer than the peer may
    /// take. An error status is a failure.
    pub async fn ask(&self, call: ApiRequest) -> Result<Answer, Failure> {
        self.ask_unjudged(call).await?.judged()
    }

    /// Like [`Self::ask`], but returns a response with an error status.
    pub async fn ask_unjudged(&self, call: ApiRequest) -> Result<Answer, Failure> {
        match self.exchange_with_failover(call).await {
            Ok(answer) => Ok(answer),
            Err(CallError::Status(answer)) => Ok(*answer),
            Err(error) => Err(error.failure()),
        }
    }

    /// Like [`Self::ask`], but the error says whether a peer may have seen the request.
    pub(super) async fn exchange_with_failover(
        &self,
        mut call: ApiRequest,
    ) -> Result<Answer, CallError> {
        let patience = call.timeout;
        call.timeout = call.timeout.saturating_add(ANSWER_TIME);
        let call = &call;
        let attempt = |endpoint: Endpoint| async move { endpoint.exchange(call.clone()).await };
        self.await_contact(call, patience, attempt).await
    }

    /// Like [`Self::with_failover`], but starts again for up to `patience` while the peer is out of
    /// contact.
    async fn await_contact<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        call: &ApiRequest,
        patience: Duration,
        attempt: impl Fn(Endpoint) -> F,
    ) -> Result<T, CallError> {
        let waited = self.out_of_contact_since.map(|since| since.elapsed());
        let left = patience.saturating_sub(waited.unwrap_or_default());
        let mut retries = Retries::new(call.clone(), left);
        // Such a peer also closes connections by key, because they have shown no valid token.
        let mut is_out_of_contact = waited.is_some();
        loop {
            let sent = Instant::now();
            let error = match self.with_failover(&call.method, &attempt).await {
                Err(error) if may_repeat(&call.method, &error) => error,
                ended => return ended,
            };
            if let CallError::Status(answer) = &error {
                is_out_of_contact = answer.is_out_of_contact();
            }
            match retries.next(sent, false) {
                Some(next) if is_out_of_contact => sleep_until(next).await,
                _ => return Err(error),
            }
        }
    }

    /// Requests a stream, and returns the head of a successful response. Waits up to `patience` for
    /// a peer that is out of contact.
    pub async fn open(
        &self,
        call: ApiRequest,
        patience: Duration,
    ) -> Result<Response<Incoming>, Failure> {
        let call = &call;
        let attempt = |endpoint: Endpoint| async move { endpoint.open(call.clone()).await };
        let opened = self.await_contact(call, patience, attempt).await;
        opened.map_err(CallError::failure)
    }

    /// Like [`Self::open`], but waits for no peer that is out of contact. The error has the
    /// response, or says whether the request was sent.
    pub async fn open_unjudged(&self, call: ApiRequest) -> Result<Response<Incoming>, CallError> {
        let call = &call;
        let attempt = |endpoint: Endpoint| async move { endpoint.open(call.clone()).await };
        self.with_failover(&call.method, attempt).await
    }

    /// Asks only the current peer, and waits no longer than the request's timeout.
    pub async fn ask_once(&self, call: ApiRequest) -> Result<Answer, Failure> {
        self.exchange(call).await.map_err(CallError::failure)
    }

    /// Like [`Self::ask_once`], but the error says whether the peer may have seen the request.
    pub async fn exchange(&self, call: ApiRequest) -> Result<Answer, CallError> {
        let endpoint = self.current.locked().clone();
        endpoint.exchange(call).await
    }

    /// Returns true if the current endpoint [has closed](Endpoint::has_closed) its connection.
    pub fn has_closed(&self) -> bool {
        self.current.locked().has_closed()
    }

    /// Returns the current endpoint and its history, if the peer was chosen among several.
    pub fn origin(&self) -> Option<(Endpoint, &str)> {
        Some((
            self.current.locked().clone(),
            &self.failover.as_ref()?.genesis,
        ))
    }

    /// Moves to a random other peer, if that one is available. The usual choice prefers fast peers,
    /// and might never reach the only one that offers a procedure.
    pub(super) async fn move_at_random(&self) {
        let Some(failover) = &self.failover else {
            return;
        };
        let mut others = failover.endpoints.clone();
        others.retain(|other| *other != *self.current.locked());
        let Some(at) = (env::random() as usize).checked_rem(others.len()) else {
            return;
        };
        let survey = timeout(
            ANSWER_TIME,
            Survey::take(&others[at..=at], failover.timeout),
        )
        .await;
        if let Some(next) = survey
            .ok()
            .and_then(|survey| survey.replacement(&failover.genesis, true))
        {
            self.current.locked().clone_from(next);
        }
    }

    /// Runs `attempt` on one peer after another, and on each at most once.
    async fn with_failover<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        method: &Method,
        attempt: impl Fn(Endpoint) -> F,
    ) -> Result<T, CallError> {
        let mut endpoint = self.current.locked().clone();
        let Some(failover) = &self.failover else {
            return attempt(endpoint).await;
        };
        let mut untried = failover.endpoints.clone();
        loop {
            let began = Instant::now();
            let error = match attempt(endpoint.clone()).await {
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
            (failover.notify)(&format!("note: {why}; trying {next}"));
            self.current.locked().clone_from(next);
            endpoint = next.clone();
        }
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

/// The characters to percent-encode: all except the unreserved characters of a URL.
pub const PLAIN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Encodes a query parameter, with its leading `&`.
pub fn parameter(name: &str, value: impl AsRef<[u8]>) -> String {
    format!("&{name}={}", percent_encode(value.as_ref(), PLAIN))
}

/// Encodes a key as one segment of a path.
pub fn segment(key: impl AsRef<[u8]>) -> String {
    let segment = percent_encode(key.as_ref(), PLAIN).to_string();
    // Unencoded, the segments `.` and `..` would be resolved as relative paths.
    match segment.as_str() {
        "." => "%2E".to_owned(),
        ".." => "%2E%2E".to_owned(),
        _ => segment,
    }
}
