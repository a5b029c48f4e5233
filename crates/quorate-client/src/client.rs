//! The [`Client`], its options, and the retries that all calls share.

use std::{
    fmt,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use hyper::Method;
use quorate_api::{failure::Failure, limits::LONGEST_TIMEOUT};
use serde::de::DeserializeOwned;
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep, timeout_at},
};

#[cfg(feature = "iroh")]
use crate::unstable::by_key::ByKey;
use crate::{
    error::{Error, ErrorKind},
    limits::{CALL_TIME, CALL_TIME_LEAST, ENDPOINTS},
    procedure::DECIDED,
    unstable::{
        answer::Answer,
        call::ApiRequest,
        clock::BootInstant,
        endpoint::Endpoint,
        progress::Progress,
        selector::Selector,
        session::Session,
        tls::Trust,
        writer::{Deadline, OUTCOME_UNKNOWN, Writer},
    },
};

/// The pause between two attempts to find a first peer.
const PAUSE: Duration = Duration::from_millis(100);

/// A client of one group. Clones are cheap, and share connections and the current peer.
///
/// Call [`Self::close`] before the program ends.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) selector: Selector,
    writer: OnceLock<Writer>,
    pub(crate) timeout: Duration,
    session: OnceCell<Arc<Session>>,
    #[cfg(feature = "iroh")]
    by_key: Option<Arc<ByKey>>,
}

/// The options of a client. Created by [`Client::builder`].
#[derive(Clone)]
#[must_use]
pub struct Builder {
    addresses: Vec<String>,
    token: Option<String>,
    ca_file: Option<PathBuf>,
    #[cfg(feature = "iroh")]
    connection_string: Option<String>,
    timeout: Duration,
}

impl Builder {
    /// Adds the HTTP addresses of peers, at most 64 in all: `HOST:PORT`, `http://HOST[:PORT]` or
    /// `https://HOST[:PORT]`. A URL may end in the path prefix of a reverse proxy. The client fails
    /// over only among these addresses.
    pub fn addresses(mut self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.addresses.extend(addresses.into_iter().map(Into::into));
        self
    }

    /// Dials the members by their keys, in place of [addresses](Self::addresses). `text` is what
    /// `quorate token create --connection-string` printed, or what [`Client::connection_string`]
    /// returned. It holds a token, which [`Self::token`] replaces. No error repeats it.
    ///
    /// The client contacts only the members and their relays.
    #[cfg(feature = "iroh")]
    pub fn connection_string(mut self, text: &str) -> Self {
        self.connection_string = Some(text.to_owned());
        self
    }

    /// Sets the bearer token.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// Trusts the certificates in this PEM file for HTTPS, in place of the system's roots.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_file = Some(path.into());
        self
    }

    /// Sets how long a call is retried: from 300 ms to 10 minutes, and 10 s by default.
    ///
    /// One attempt gets a third of this time. The client waits for its last attempt, to learn the
    /// outcome, so a call can take up to twice the timeout.
    ///
    /// A transfer that makes progress does not time out, and fails after this much silence. To
    /// limit the whole duration of a call, wrap it in `tokio::time::timeout`.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Checks the options and reads the CA file. The first call connects.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`] if there is no address, or if an option is invalid.
    pub fn build(self) -> Result<Client, Error> {
        if !(CALL_TIME_LEAST..=LONGEST_TIMEOUT).contains(&self.timeout) {
            let [given, least, most] =
                [self.timeout, CALL_TIME_LEAST, LONGEST_TIMEOUT].map(humantime::format_duration);
            return Err(Error::invalid(format!(
                "the timeout is {given}, but must be from {least} to {most}"
            )));
        }
        let is_valid =
            |token: &str| !token.is_empty() && token.bytes().all(|it| it.is_ascii_graphic());
        if !self.token.as_deref().is_none_or(is_valid) {
            return Err(Error::invalid(
                "the token must be one or more visible ASCII characters, without white space",
            ));
        }
        #[cfg(feature = "iroh")]
        let by_key = self.by_key()?;
        let selector = Selector {
            #[cfg(feature = "iroh")]
            source: match &by_key {
                Some(by_key) => by_key.clone(),
                None => Arc::new(self.endpoints()?),
            },
            #[cfg(not(feature = "iroh"))]
            source: Arc::new(self.endpoints()?),
            timeout: self.timeout / 3,
            notify: |line| tracing::info!(target: "quorate::client", "{line}"),
            history: Some(Arc::default()),
        };
        let shared = Arc::new(Shared {
            selector,
            writer: OnceLock::new(),
            timeout: self.timeout,
            session: OnceCell::new(),
            #[cfg(feature = "iroh")]
            by_key,
        });
        Ok(Client { shared })
    }

    #[cfg(feature = "iroh")]
    fn by_key(&self) -> Result<Option<Arc<ByKey>>, Error> {
        let Some(text) = &self.connection_string else {
            return Ok(None);
        };
        if !self.addresses.is_empty() {
            return Err(Error::invalid(
                "the client has both addresses and a connection string, but takes only one of them",
            ));
        }
        let string = quorate_api::connection_string::ConnectionString::parse(text);
        let mut string = string.map_err(Error::invalid)?;
        string.token = self.token.clone().unwrap_or(string.token);
        Ok(Some(ByKey::new(string, true, Box::new(|_| {}))))
    }

    fn endpoints(&self) -> Result<Vec<Endpoint>, Error> {
        let count = self.addresses.len();
        if !(1..=ENDPOINTS).contains(&count) {
            return Err(Error::invalid(format!(
                "the client has {count} addresses, but needs 1 to {ENDPOINTS}"
            )));
        }
        let invalid = |failure: Failure| Error::invalid(failure.message);
        let trust = self
            .ca_file
            .as_deref()
            .map(|path| Trust::file("the CA file", path));
        let trust = trust.transpose().map_err(invalid)?;
        let mut endpoints = Vec::new();
        for address in &self.addresses {
            let mut endpoint = Endpoint::parse(address).map_err(invalid)?.pooled();
            endpoint.token.clone_from(&self.token);
            endpoint.trust = endpoint.trust.map(|system| trust.clone().unwrap_or(system));
            if !endpoints.contains(&endpoint) {
                endpoints.push(endpoint);
            }
        }
        Ok(endpoints)
    }
}

// The token must not reach a log.
impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Returns the default options, to which you must add [addresses](Builder::addresses).
    pub fn builder() -> Builder {
        Builder {
            addresses: Vec::new(),
            token: None,
            ca_file: None,
            #[cfg(feature = "iroh")]
            connection_string: None,
            timeout: CALL_TIME,
        }
    }

    /// Returns the connection string with the members that the client has learned last, or `None`
    /// if the client was built with addresses. Sends no request.
    ///
    /// The client learns the members whenever it chooses one, and every 10 s while it is in use.
    /// Store the string for the next start, as privately as a password: it holds the token.
    #[cfg(feature = "iroh")]
    pub fn connection_string(&self) -> Option<String> {
        Some(self.shared.by_key.as_ref()?.string().encode())
    }

    /// Frees this client's place in the group's client table, which it took at its first write.
    /// Takes at most about a second, and ignores failures: the group also expires idle clients.
    ///
    /// Dropping the last clone does the same in the background, if the runtime lives long enough.
    /// Writes in progress are not disturbed, and a later write takes a new place.
    pub async fn close(&self) {
        if let Some(writer) = self.shared.writer.get() {
            writer.close().await;
        }
    }

    /// Makes a request with the timeout of one attempt.
    pub(crate) fn request(&self, method: Method, path: &str) -> ApiRequest {
        ApiRequest {
            silence: self.shared.timeout,
            ..ApiRequest::new(method, path, self.shared.selector.timeout).with_allowance()
        }
    }

    /// Runs one public call. `call` receives the deadline after which it must start no attempt.
    pub(crate) async fn call<T, F>(&self, call: impl FnOnce(Instant) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.call_with_progress(&Progress::default(), self.shared.timeout, call)
            .await
    }

    /// Like [`Self::call`], for a call whose transfers may be silent for `silence`.
    async fn call_with_progress<T, F>(
        &self,
        progress: &Progress,
        silence: Duration,
        call: impl FnOnce(Instant) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let limit = self.shared.timeout.max(silence);
        let call = Box::pin(call(Instant::now() + self.shared.timeout));
        progress.timeout(limit * 2, call).await.unwrap_or_else(|| {
            let problem = self.shared.session.get().map(|session| session.problem());
            let problem = problem.unwrap_or_else(|| "no peer responded".to_owned());
            let message = format!(
                "timed out after {}: {problem}",
                humantime::format_duration(limit * 2)
            );
            Err(Error::new(ErrorKind::Unavailable, message))
        })
    }

    /// Returns the session, for which the first call chooses a peer.
    pub(crate) async fn session(&self, deadline: Instant) -> Result<&Arc<Session>, Error> {
        if let Some(session) = self.shared.session.get() {
            return Ok(session);
        }
        // A hung peer delays the choice, which must also end for a caller with a short timeout.
        let shared = Arc::clone(&self.shared);
        let opening = tokio::spawn(timeout_at(deadline + self.shared.timeout, async move {
            let open = || Session::open(shared.selector.clone());
            let opened = until_available(deadline, || shared.session.get_or_try_init(open));
            Box::pin(opened).await.map(drop)
        }));
        if let Ok(Ok(opened)) = opening.await {
            opened?;
        }
        let silent = || Error::new(ErrorKind::Unavailable, "timed out: no peer responded");
        self.shared.session.get().ok_or_else(silent)
    }

    /// Repeats a request until a peer serves or refuses it. Returns the successful response, and
    /// when its request was sent.
    async fn send(
        &self,
        request: &ApiRequest,
        deadline: Instant,
    ) -> Result<(Answer, BootInstant), Error> {
        let session = self.session(deadline).await?;
        let sent = session.send_until(request, deadline, &mut false).await;
        sent.map_err(Error::of)
    }

    /// Sends a write until a peer answers, and converts the response with `parse`.
    pub(crate) async fn write<T>(
        &self,
        request: ApiRequest,
        parse: impl FnOnce(&Answer) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut may_be_applied = false;
        let flag = &mut may_be_applied;
        let (progress, silence) = (request.progress.clone(), request.silence);
        let send = move |deadline| async move {
            let session = self.session(deadline).await?;
            let new = || Writer::new(Arc::clone(session));
            let writer = self.shared.writer.get_or_init(new);
            let sent = writer.send_keyed(request, Deadline::At(deadline), flag);
            sent.await.map_err(Error::of)
        };
        let answer = self.call_with_progress(&progress, silence, send).await;
        answer.and_then(|answer| parse(&answer)).map_err(|error| {
            let code = error.code().unwrap_or_default();
            if (may_be_applied && !DECIDED.contains(&code)) || code == "answer_dropped" {
                let context = format!("{OUTCOME_UNKNOWN}: only its last attempt ended as follows");
                return error.reported_as(ErrorKind::OutcomeUnknown, &context);
            }
            error
        })
    }

    /// Runs a call of one request that is safe to repeat without an idempotency key.
    pub(crate) async fn repeat(
        &self,
        request: &ApiRequest,
    ) -> Result<(Answer, BootInstant), Error> {
        let send = |deadline| self.send(request, deadline);
        self.call_with_progress(&request.progress, request.silence, send)
            .await
    }

    /// Like [`Self::repeat`], for a read that the peer holds for up to `wait`.
    pub(crate) async fn long_poll(
        &self,
        request: &ApiRequest,
        wait: Duration,
    ) -> Result<Answer, Error> {
        let mut request = request.clone();
        request.timeout += wait;
        // A peer that hangs takes the whole wait, which must leave time for another peer.
        let deadline = Instant::now() + wait + self.shared.timeout;
        let (answer, _) = Box::pin(self.send(&request, deadline)).await?;
        Ok(answer)
    }
}

/// Repeats `attempt` while no peer is available, and starts none after `deadline`.
pub(crate) async fn until_available<T, F>(
    deadline: Instant,
    attempt: impl Fn() -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Failure>>,
{
    loop {
        match attempt().await.map_err(Error::of) {
            Err(error) if error.kind() == ErrorKind::Unavailable && Instant::now() < deadline => {}
            ended => return ended,
        }
        sleep(PAUSE).await;
    }
}

/// Repeats `step` of a wait without a limit until it ends with anything but an outage.
pub(crate) async fn through_outages<T, F>(step: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    use ErrorKind::{Lost, OutcomeUnknown, Unavailable};
    loop {
        match step().await {
            Err(error) if matches!(error.kind(), Unavailable | OutcomeUnknown | Lost) => {
                tracing::warn!(target: "quorate::client", "{error}; retrying until a peer serves");
            }
            ended => return ended,
        }
        sleep(PAUSE).await;
    }
}

/// Parses the body of a successful response.
pub(crate) fn body<T: DeserializeOwned>(answer: &Answer) -> Result<T, Error> {
    serde_json::from_slice(&answer.body).map_err(|error| Error::foreign(error.to_string()))
}
