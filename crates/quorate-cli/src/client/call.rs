//! One HTTP request to one peer.

use std::{
    fmt,
    net::{SocketAddr, ToSocketAddrs as _},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    client::conn::http1,
    header::{AUTHORIZATION, HOST, HeaderMap, HeaderName},
};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode, utf8_percent_encode};
use tokio::{net::TcpStream, time::timeout};

use crate::{
    limits::{ANSWER, ANSWER_TIME, CONNECT_TIME, KEY},
    outcome::{Code, Failure},
};

use super::answer::{self, Answer};

/// A peer to ask.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    /// Host and port.
    authority: String,
    token: Option<String>,
}

/// What to ask it.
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
        write!(f, "http://{}", self.authority)
    }
}

impl Peer {
    /// Takes the address that a user gave: `HOST:PORT`, `http://HOST[:PORT]`, or a port of this
    /// machine as `8080` or `:8080`.
    pub(super) fn named(address: &str, token: Option<String>) -> Result<Self, Failure> {
        let lower = address.trim().to_ascii_lowercase();
        if lower.starts_with("https://") {
            return Err(Failure::usage(
                format!("{address:?} needs TLS, which this command does not support"),
                "use the peer's own address, or a tunnel to it, such as --http 127.0.0.1:8080",
            ));
        }
        let url = lower.strip_prefix("http://");
        let bare = url.unwrap_or(&lower).trim_end_matches('/');
        let (host, port) = match bare.rsplit_once(':').filter(|_| !bare.ends_with(']')) {
            Some(("", port)) => ("127.0.0.1", port),
            Some(parts) => parts,
            None if url.is_some() => (bare, "80"),
            None => ("127.0.0.1", bare),
        };
        if host.is_empty() || host.contains('/') || !matches!(port.parse::<u16>(), Ok(1..)) {
            return Err(Failure::usage(
                format!("{address:?} is not a valid HTTP address"),
                "use the address that `quorate up` printed, such as --http 127.0.0.1:8080",
            ));
        }
        Ok(Self {
            authority: format!("{host}:{port}"),
            token,
        })
    }

    /// Asks, and takes the whole answer; gives the peer a little longer than it has been given.
    pub(super) async fn ask(&self, call: ApiRequest) -> Result<Answer, Failure> {
        self.ask_unjudged(call).await?.judged()
    }

    /// As [`Self::ask`], but an error status is an answer too.
    pub(super) async fn ask_unjudged(&self, mut call: ApiRequest) -> Result<Answer, Failure> {
        call.timeout = call.timeout.saturating_add(ANSWER_TIME);
        self.exchange(call).await
    }

    /// Asks for a stream, and returns the head of a successful answer.
    pub(super) async fn open(&self, call: ApiRequest) -> Result<Response<Incoming>, Failure> {
        let time_limit = call.timeout;
        let opened = timeout(time_limit, async {
            let response = self.send(call).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            let refused = answer::take(response, ANSWER).await?.judged();
            refused.map(|_| unreachable!("an answer of success was taken above"))
        });
        let opened = opened.await;
        opened.unwrap_or_else(|_| Err(self.silent(time_limit, false)))
    }

    /// Asks, and takes the whole answer in time.
    pub(super) async fn ask_once(&self, call: ApiRequest) -> Result<Answer, Failure> {
        self.exchange(call).await?.judged()
    }

    async fn exchange(&self, call: ApiRequest) -> Result<Answer, Failure> {
        let time_limit = call.timeout;
        let changes = call.method != Method::GET;
        let asked = timeout(time_limit, async {
            let response = self.send(call).await?;
            answer::take(response, ANSWER).await
        });
        let asked = asked.await;
        asked.unwrap_or_else(|_| Err(self.silent(time_limit, changes)))
    }

    fn silent(&self, time_limit: Duration, changes: bool) -> Failure {
        Failure::new(
            Code::Timeout,
            format!(
                "{self} did not respond within {} ms",
                time_limit.as_millis()
            ),
            if changes {
                "the request may still take effect: before retrying, check the result on another \
                 peer with --http ADDRESS"
            } else {
                "run `quorate status`, or ask another peer with --http"
            },
        )
    }

    /// Asks, and returns the beginning of the answer.
    ///
    /// A proxy may route by the name in `Host`, but only a peer with a token accepts a name, and
    /// peers of release 0.1 never do. A 403 changes nothing, so the address is tried next.
    async fn send(&self, call: ApiRequest) -> Result<Response<Incoming>, Failure> {
        if self.token.is_some() && self.authority.parse::<SocketAddr>().is_err() {
            let response = self.send_to(call.clone(), Some(&self.authority)).await?;
            if response.status() != StatusCode::FORBIDDEN {
                return Ok(response);
            }
        }
        self.send_to(call, None).await
    }

    /// Sends one request. `Host` is `name`, or else the address that was connected to.
    async fn send_to(
        &self,
        call: ApiRequest,
        name: Option<&str>,
    ) -> Result<Response<Incoming>, Failure> {
        let stream = self.connect().await?;
        let address = stream.peer_addr().map(|address| address.to_string());
        let address = address.map_err(|error| self.unreachable(&error.to_string()))?;
        // Answers are awaited one at a time.
        stream.set_nodelay(true).unwrap_or_default();
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| self.broken(&error))?;
        // Ends with the connection; what is wrong with it shows in the answer.
        tokio::spawn(async move { connection.await.unwrap_or_default() });
        let mut request = Request::new(Full::new(call.body));
        *request.method_mut() = call.method;
        *request.uri_mut() = call.path.parse().map_err(|_| {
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
        header(HOST, name.unwrap_or(&address))?;
        if let Some(token) = &self.token {
            header(AUTHORIZATION, &format!("Bearer {token}"))?;
        }
        let answer = sender.send_request(request).await;
        answer.map_err(|error| self.broken(&error))
    }

    /// Opens a connection.
    pub(super) async fn connect(&self) -> Result<TcpStream, Failure> {
        let mut last = None;
        let addresses = self.authority.to_socket_addrs();
        let addresses = addresses.map_err(|error| self.unreachable(&error.to_string()))?;
        for address in addresses {
            match timeout(CONNECT_TIME, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => last = Some(error.to_string()),
                Err(_) => last = Some("timed out".to_owned()),
            }
        }
        Err(self.unreachable(&last.unwrap_or_else(|| "the host name has no address".to_owned())))
    }

    fn unreachable(&self, why: &str) -> Failure {
        Failure::new(
            Code::Failed,
            format!("cannot connect to {self}: {why}"),
            "start a peer with `quorate up`, or choose another with --http ADDRESS",
        )
    }

    fn broken(&self, error: &hyper::Error) -> Failure {
        Failure::new(
            Code::Failed,
            format!("the connection to {self} was lost: {error}"),
            "retry, or choose another peer with --http ADDRESS; a write may or may not have been \
             applied",
        )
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_as_people_write_them() {
        let named = |address| Peer::named(address, None).map(|peer| peer.authority);
        for (address, authority) in [
            ("127.0.0.1:8080\r\n", "127.0.0.1:8080"),
            ("HTTP://Store-1:8080/", "store-1:8080"),
            ("http://store", "store:80"),
            ("http://[::1]", "[::1]:80"),
            ("[::1]:8080", "[::1]:8080"),
            (":8080", "127.0.0.1:8080"),
            ("8080", "127.0.0.1:8080"),
        ] {
            assert_eq!(named(address).as_deref(), Ok(authority));
        }
        for address in ["", "store", "http://", "a:0", "a:1/v1", "https://a:1"] {
            assert!(named(address).is_err(), "{address}");
        }
    }
}
