//! One HTTP request to one address.

mod batch;
mod batcher;
mod connection;
mod escaping;
#[cfg(feature = "iroh")]
mod key;
mod transfer;
mod window;

use std::{
    fmt, io,
    net::{SocketAddr, ToSocketAddrs as _},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::FutureExt as _;
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    client::conn::http1::{self, SendRequest},
    header::{AUTHORIZATION, HOST, HeaderName},
};
use hyper_util::rt::TokioIo;
use quorate_api::{
    failure::{Code, Failure},
    limits::KEY,
};
use quorate_env::unstable as env;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::oneshot,
    time::{Instant, timeout, timeout_at},
};

use crate::limits::{CONNECT_TIME, TCP_KEEPALIVE};

use super::{answer::Answer, call::ApiRequest, tls::Trust};

pub use connection::Connection;
use connection::Pool;
use transfer::Uploads;

type Sender = SendRequest<Full<bytes::Bytes>>;

/// Returns the token of the local peer that is listening on an address right now.
pub type TokenLookup = fn(SocketAddr) -> Option<String>;

/// The address of a peer's HTTP API, with the credentials for it.
#[derive(Clone)]
pub struct Endpoint {
    /// A name, or an IP address as it appears in a URL.
    host: String,
    port: u16,
    /// What precedes each route, as behind a reverse proxy: empty, or a path such as `/db`.
    prefix: String,
    pub token: Option<String>,
    /// Used if there is no `token`. It is asked for each connection, because another program may
    /// have taken over the port of a peer that has stopped.
    pub local_token: Option<TokenLookup>,
    /// The accepted certificates, if the address starts with `https://`.
    pub trust: Option<Arc<Trust>>,
    connect_time: Duration,
    /// Whether this endpoint or a clone has ever connected.
    was_reached: Arc<AtomicBool>,
    /// Whether the last request with an escaped path has succeeded.
    has_escaped_paths: Arc<AtomicBool>,
    /// The idle connections. Without a pool, each request has a connection of its own.
    pool: Option<Arc<Pool>>,
    uploads: Arc<Uploads>,
    /// The member to dial by its key, in place of the host.
    #[cfg(feature = "iroh")]
    member: Option<key::Member>,
}

/// Why a request failed, classified by whether the peer may have seen it.
#[derive(Debug)]
pub enum CallError {
    /// No byte of the request was sent.
    NotSent(Failure),
    /// The request may have reached the peer.
    NoAnswer(Failure),
    /// The response has an error status.
    Status(Box<Answer>),
}

impl CallError {
    pub fn failure(self) -> Failure {
        match self {
            Self::NotSent(failure) | Self::NoAnswer(failure) => failure,
            Self::Status(answer) => answer.judged().expect_err("the status is an error"),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        #[cfg(feature = "iroh")]
        if let Some(member) = &self.member {
            return member.fmt(f);
        }
        let scheme = self.trust.as_ref().map_or("http", |_| "https");
        write!(f, "{scheme}://{}:{}{}", self.host, self.port, self.prefix)
    }
}

// The token must not reach a log.
impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({self})")
    }
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        #[cfg(feature = "iroh")]
        if self.member != other.member {
            return false;
        }
        (&self.host, self.port, &self.prefix, self.trust.is_some())
            == (
                &other.host,
                other.port,
                &other.prefix,
                other.trust.is_some(),
            )
    }
}

impl Endpoint {
    /// Parses `HOST:PORT`, `http://HOST[:PORT][/PATH]`, the same with `https`, or a port of this
    /// machine as `8080` or `:8080`. An `https` endpoint trusts the system's roots.
    pub fn parse(address: &str) -> Result<Self, Failure> {
        // The message must not repeat a password.
        if address.contains('@') {
            return Err(Failure::usage(
                "an HTTP address cannot contain a user or a password",
                "give only the host and the port, and pass a token separately",
            ));
        }
        let (origin, prefix) = split_prefix(address.trim());
        let lower = origin.to_ascii_lowercase();
        let (bare, default_port, has_tls) = match lower.split_once("://") {
            Some(("http", rest)) => (rest, Some("80"), false),
            Some(("https", rest)) => (rest, Some("443"), true),
            _ => (lower.as_str(), None, false),
        };
        let bare = bare.trim_end_matches('/');
        let parts = bare.rsplit_once(':').filter(|_| !bare.ends_with(']'));
        let (host, port) = match (parts, default_port) {
            (Some(("", port)), _) => ("127.0.0.1", port),
            (Some(parts), _) => parts,
            (None, Some(port)) => (bare, port),
            (None, None) => ("127.0.0.1", bare),
        };
        match port.parse() {
            Ok(port @ 1..) if !host.is_empty() && !host.contains('/') => Ok(Self {
                host: host.to_owned(),
                port,
                prefix: prefix.to_owned(),
                token: None,
                local_token: None,
                trust: has_tls.then(Trust::system),
                connect_time: CONNECT_TIME,
                was_reached: Arc::default(),
                has_escaped_paths: Arc::default(),
                pool: None,
                uploads: Arc::default(),
                #[cfg(feature = "iroh")]
                member: None,
            }),
            _ => Err(Failure::usage(
                format!("{address:?} is not a valid HTTP address"),
                "use the address that the server printed, such as --http 127.0.0.1:8080",
            )),
        }
    }

    /// Makes this endpoint and its clones reuse their connections and send batches. A peer may
    /// close a connection just as it is reused, so every request must be safe to repeat.
    pub(crate) fn pooled(self) -> Self {
        let pool = Some(Arc::default());
        Self { pool, ..self }
    }

    /// Returns true if this endpoint is a member whose connection has closed. The member has
    /// probably stopped, and a dial would then fail only after seconds.
    pub fn has_closed(&self) -> bool {
        #[cfg(feature = "iroh")]
        if let Some(member) = &self.member {
            return member.has_closed();
        }
        false
    }

    /// Sends a request, and reads the whole of a successful response. Times out only on silence.
    pub async fn exchange(&self, call: ApiRequest) -> Result<Answer, CallError> {
        let escaped = self.escaped(&call).map(Box::new);
        if let Some(escaped) = &escaped {
            let attempt = self.exchange_verbatim(escaped, true).boxed();
            if let Some(result) = self.try_escaped(escaped, attempt).boxed().await {
                return result;
            }
        }
        self.exchange_verbatim(&call, escaped.is_none()).await
    }

    async fn exchange_verbatim(
        &self,
        call: &ApiRequest,
        may_batch: bool,
    ) -> Result<Answer, CallError> {
        // The boxes keep the future of a batched attempt small. They also erase the types, whose
        // depth counts toward the recursion limit of each crate that spawns a call.
        let answer = match &self.pool {
            Some(pool) if may_batch => batcher::send(pool, self, call).await?,
            Some(pool) => pool.send(self, call, None).boxed().await?,
            None => {
                let response = self.send(call).boxed().await?;
                self.read(response, call).boxed().await?
            }
        };
        match answer.status.is_success() {
            true => Ok(answer),
            false => Err(CallError::Status(Box::new(answer))),
        }
    }

    /// Sends a request, and returns the head of a successful response.
    pub async fn open(&self, call: ApiRequest) -> Result<Response<Incoming>, CallError> {
        if let Some(escaped) = self.escaped(&call) {
            let attempt = self.open_verbatim(&escaped).boxed();
            if let Some(result) = self.try_escaped(&escaped, attempt).boxed().await {
                return result;
            }
        }
        self.open_verbatim(&call).boxed().await
    }

    async fn open_verbatim(&self, call: &ApiRequest) -> Result<Response<Incoming>, CallError> {
        let response = self.send(call).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        let answer = self.read(response, call).await?;
        Err(CallError::Status(Box::new(answer)))
    }

    /// Sends a request, and returns the head of the response.
    ///
    /// A proxy may route by the name in `Host`, but only a peer with a token accepts a name, and
    /// peers of release 0.1 never do. A 403 changes nothing, so the address is tried next.
    async fn send(&self, call: &ApiRequest) -> Result<Response<Incoming>, CallError> {
        if self.prefers_name() {
            let authority = self.authority();
            let response = self.send_to(call, Some(&authority)).await?;
            if response.status() != StatusCode::FORBIDDEN {
                return Ok(response);
            }
        }
        self.send_to(call, None).await
    }

    fn authority(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    fn prefers_name(&self) -> bool {
        let is_name = self.authority().parse::<SocketAddr>().is_err();
        is_name && (self.token.is_some() || self.trust.is_some())
    }

    /// Returns the token for a connection to `address`.
    fn token_for(&self, address: SocketAddr) -> Option<String> {
        let local = || self.local_token?(address);
        self.token.clone().or_else(local)
    }

    /// Sends one request. `Host` is `name`, or else the address that was connected to.
    async fn send_to(
        &self,
        call: &ApiRequest,
        name: Option<&str>,
    ) -> Result<Response<Incoming>, CallError> {
        let mut is_first = true;
        loop {
            let deadline = Instant::now() + call.timeout;
            let connected = timeout_at(deadline, Box::pin(self.connect())).await;
            let connected = connected.unwrap_or_else(|_| Err(self.silent(call.timeout, false)));
            let (mut sender, address) = connected.map_err(CallError::NotSent)?;
            let (host, token) = (address.to_string(), self.token_for(address));
            let request = self.request(call.clone(), name.unwrap_or(&host), token.as_deref());
            // Another peer would not help with a request that cannot be built.
            let request = request.map_err(CallError::NoAnswer)?;
            let sending = sender.send_request(request);
            let response = self.response(sending, call, deadline).await?;
            // A starting peer accepts connections before it has published its token.
            let is_refused = response.status() == StatusCode::UNAUTHORIZED;
            if !(is_refused && std::mem::take(&mut is_first) && self.token_for(address) != token) {
                return Ok(response);
            }
        }
    }

    fn request(
        &self,
        call: ApiRequest,
        host: &str,
        token: Option<&str>,
    ) -> Result<Request<Full<bytes::Bytes>>, Failure> {
        let mut request = Request::new(Full::new(call.body));
        *request.method_mut() = call.method;
        *request.uri_mut() = (self.prefix.clone() + &call.path).parse().map_err(|_| {
            Failure::usage(
                format!("the key is too long: the limit is {KEY} bytes"),
                "use a shorter key",
            )
        })?;
        *request.headers_mut() = call.headers;
        let mut header = |name: HeaderName, value: &str| {
            // The value may be the token, so the error does not repeat it.
            let value = value.parse().map_err(|_| {
                Failure::usage(
                    format!("the {name} header would contain a control character"),
                    "check --http and --http-token-file",
                )
            })?;
            request.headers_mut().insert(name, value);
            Ok::<_, Failure>(())
        };
        header(HOST, host)?;
        if let Some(token) = token {
            header(AUTHORIZATION, &format!("Bearer {token}"))?;
        }
        Ok(request)
    }

    /// Connects to the first address of the host that accepts, and completes the TLS handshake.
    async fn connect(&self) -> Result<(Sender, SocketAddr), Failure> {
        #[cfg(feature = "iroh")]
        if let Some(member) = &self.member {
            // The box hides iroh's futures, which are nested beyond the compiler's recursion limit.
            return futures::FutureExt::boxed(member.connect()).await;
        }
        let host = self.host.trim_matches(['[', ']']);
        if let Some(local) = env::host() {
            return self.connect_simulated(local.dial(host, self.port)).await;
        }
        let addresses = resolve(host, self.port).await;
        let mut why = "the host name has no address".to_owned();
        let addresses = addresses.map_err(|error| self.unreachable(&error.to_string()))?;
        for &address in &addresses {
            let limit = self.connect_limit(addresses.last() == Some(&address));
            match timeout(limit, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => {
                    self.was_reached.store(true, Relaxed);
                    // Responses are awaited one at a time.
                    stream.set_nodelay(true).unwrap_or_default();
                    let probes = socket2::TcpKeepalive::new().with_time(TCP_KEEPALIVE);
                    drop(socket2::SockRef::from(&stream).set_tcp_keepalive(&probes));
                    let sender = match &self.trust {
                        Some(trust) => start(trust.connect(self, host, stream).await?).await,
                        None => start(stream).await,
                    };
                    return Ok((sender.map_err(|error| self.broken(&error))?, address));
                }
                Ok(Err(error)) => why = error.to_string(),
                Err(_) => "timed out".clone_into(&mut why),
            }
        }
        Err(self.unreachable(&why))
    }

    async fn connect_simulated(
        &self,
        dialing: impl Future<Output = io::Result<(Box<dyn env::Stream>, SocketAddr)>>,
    ) -> Result<(Sender, SocketAddr), Failure> {
        if self.trust.is_some() {
            return Err(self.unreachable("a simulation has no TLS; use http://"));
        }
        let dialed = timeout(self.connect_limit(true), dialing).await;
        let dialed = dialed.map_err(|_| self.unreachable("timed out"))?;
        let (stream, address) = dialed.map_err(|error| self.unreachable(&error.to_string()))?;
        self.was_reached.store(true, Relaxed);
        let sender = start(stream).await.map_err(|error| self.broken(&error))?;
        Ok((sender, address))
    }

    /// A wrong address must fail soon. A handshake with a known peer may be queued after a
    /// transfer, so only the request's timeout limits it, unless another address is left to try.
    fn connect_limit(&self, is_last_address: bool) -> Duration {
        if is_last_address && self.was_reached.load(Relaxed) {
            Duration::MAX
        } else {
            self.connect_time
        }
    }

    fn unanswered(&self, call: &ApiRequest, silence: Duration) -> CallError {
        CallError::NoAnswer(self.silent(silence, call.method != Method::GET))
    }

    fn silence_note(&self) -> &'static str {
        #[cfg(feature = "iroh")]
        if self.member.is_some() {
            return key::RESTORED;
        }
        ""
    }

    fn silent(&self, time_limit: Duration, changes: bool) -> Failure {
        Failure::new(
            Code::Timeout,
            format!(
                "{self} did not respond within {} ms{}",
                time_limit.as_millis(),
                self.silence_note()
            ),
            if changes {
                "the request may still take effect: before retrying, check the result on another \
                 peer with --http ADDRESS"
            } else {
                "run `quorate status`, or ask another peer with --http"
            },
        )
    }

    fn unreachable(&self, why: &str) -> Failure {
        Failure::new(
            Code::Failed,
            format!("cannot connect to {self}: {why}"),
            "start that peer, or choose another with --http ADDRESS",
        )
    }

    fn broken(&self, error: &hyper::Error) -> Failure {
        #[cfg(feature = "iroh")]
        if let Some(member) = &self.member {
            return member.broken(error);
        }
        Failure::new(
            Code::Failed,
            format!("the connection to {self} was lost: {error}"),
            "retry, or choose another peer with --http ADDRESS; a write may or may not have been \
             applied",
        )
    }
}

/// Splits the path off a URL. Any other address stays whole, and so does a URL with an invalid path
/// or with `/v1`, which is the beginning of every route.
fn split_prefix(address: &str) -> (&str, &str) {
    let host = address.find("://").map(|at| at + 3);
    let path = host.and_then(|host| Some(host + address[host..].find('/')?));
    let (origin, prefix) = address.split_at(path.unwrap_or(address.len()));
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%+:=".contains(&byte);
    match prefix.trim_end_matches('/') {
        prefix if prefix != "/v1" && prefix.bytes().all(is_valid) => (origin, prefix),
        _ => (address, ""),
    }
}

async fn start<S>(stream: S) -> hyper::Result<Sender>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // An error of the connection also fails the request.
    tokio::spawn(async move { connection.await.unwrap_or_default() });
    Ok(sender)
}

/// Resolves a name on a detached thread. The runtime would wait for its own blocking threads at
/// exit, so one slow lookup would delay a command that another peer has served.
async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let (host, (sender, receiver)) = (host.to_owned(), oneshot::channel());
    std::thread::Builder::new().spawn(move || {
        drop(sender.send((host, port).to_socket_addrs().map(Iterator::collect)));
    })?;
    receiver.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_as_people_write_them() {
        for (address, url) in [
            ("127.0.0.1:8080\r\n", "http://127.0.0.1:8080"),
            ("HTTP://Store-1:8080/", "http://store-1:8080"),
            ("http://store", "http://store:80"),
            ("HTTPS://store/", "https://store:443"),
            ("https://[::1]:8443", "https://[::1]:8443"),
            ("http://[::1]", "http://[::1]:80"),
            ("[::1]:8080", "http://[::1]:8080"),
            (":8080", "http://127.0.0.1:8080"),
            ("HTTPS://Store/Db/a:1/", "https://store:443/Db/a:1"),
            ("8080", "http://127.0.0.1:8080"),
        ] {
            assert_eq!(Endpoint::parse(address).unwrap().to_string(), url);
        }
        for address in ["", "store", "http://", "a:0", "a:1/v1", "ftp://a:1"] {
            assert!(Endpoint::parse(address).is_err(), "{address}");
        }
        for address in [
            "http://a:1/v1",
            "http://a/b?c",
            "http://a/b:1?",
            "http:///b",
        ] {
            assert!(Endpoint::parse(address).is_err(), "{address}");
        }
    }
}
