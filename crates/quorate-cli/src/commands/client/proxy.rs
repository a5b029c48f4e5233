//! `proxy`: serves a group's HTTP API on loopback, and forwards each request to a member by key.

use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, Method, StatusCode, Uri},
    response::{IntoResponse as _, Response},
};
use clap::Args;
use percent_encoding::percent_decode_str;
use quorate_api::{
    limits::{LONGEST_TIMEOUT, TIMEOUT},
    parse,
};
use quorate_client::unstable::{
    call::{ApiRequest, Peer},
    endpoint::CallError,
    selector::Selector,
};
use quorate_http::unstable::{self as http, ApiError, Guard, Service, ui};
use serde_json::Value;
use tokio::{
    net::TcpListener,
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::base::{
    limits::{EXPORT_SILENCE, PROXY_ALLOWANCE, PROXY_BODY, PROXY_TIME, STOP_TIME},
    outcome::{Code, Failure, Outcome},
    output,
    process::signals::Signals,
    runtime::run,
    secret_file,
    stdout::print,
};

use super::connect::{self, Source};

/// The headers that belong to one connection, or to the browser's trust in the proxy.
const LOCAL_HEADERS: [&str; 10] = [
    "authorization",
    "connection",
    "cookie",
    "expect",
    "host",
    "keep-alive",
    "origin",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// Options of `quorate proxy`.
#[derive(Debug, Args)]
#[command(after_help = "\
Without --http-token-file, every user and program on this machine can use the proxy, with all
rights of the connection string's token.

Examples:
  quorate proxy --connect @phone.txt --http 127.0.0.1:8080
  curl 127.0.0.1:8080/v1/kv/list/milk
")]
pub(crate) struct ProxyArgs {
    /// The connection string from `quorate token create --connection-string`, or @FILE.
    #[arg(
        long,
        value_name = "STRING",
        env = "QUORATE_CONNECT",
        hide_env_values = true
    )]
    connect: Source,
    /// The loopback address to serve on. Port 0 picks a free port.
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0")]
    http: SocketAddr,
    /// A file with a token of your choice, which every request to the proxy then needs.
    #[arg(long, value_name = "FILE")]
    http_token_file: Option<PathBuf>,
    /// Let the web pages of this origin use the proxy, such as `http://localhost:5173`. Can be
    /// repeated.
    #[arg(long, value_name = "ORIGIN", value_parser = http::parse::origin)]
    http_allow_origin: Vec<String>,
}

/// Runs the proxy until it is told to stop.
pub(crate) fn proxy(args: ProxyArgs) -> Outcome {
    run(async {
        let token = args.http_token_file.as_deref();
        let token = token.map(secret_file::token).transpose()?;
        let selector = Selector {
            source: connect::open(&args.connect, None)?.clone(),
            timeout: TIMEOUT,
            notify: |line| output::say(line),
            history: None,
        };
        let (listener, address) = bind(args.http).await?;
        let choice = Mutex::default();
        let proxy = Arc::new(Proxy { selector, choice });
        proxy.check_token().await?;
        let mut signals = Signals::install()?;
        print(&format!("http://{address}\n"))?;
        output::say(format_args!("the dashboard is at http://{address}/ui"));
        if token.is_none() {
            output::say(
                "note: every user of this machine can use the proxy with the token's rights; \
                 --http-token-file FILE prevents that",
            );
        }
        let mode = token.as_ref().map_or(ui::Mode::Open, |_| ui::Mode::Token);
        let guard = Guard {
            token,
            origins: args.http_allow_origin,
            ..Guard::default()
        };
        let service = Service::new(ui::routes(mode).fallback(forward).with_state(proxy), guard);
        let (stop, stopping) = watch::channel(false);
        let notify: http::Notify = |notice| output::say(format_args!("warning: {notice}"));
        let server = http::serve(listener, None, service, stopping, STOP_TIME / 2, notify);
        tokio::join!(server, async {
            signals.next_stop().await;
            stop.send_replace(true);
        });
        Ok(())
    })
}

async fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr), Failure> {
    if !address.ip().is_loopback() {
        return Err(Failure::usage(
            format!("the proxy serves only this machine, but {address} is no loopback address"),
            "use --http 127.0.0.1:PORT, and give each other machine its own connection string",
        ));
    }
    let bound = TcpListener::bind(address).await;
    let bound = bound.and_then(|listener| listener.local_addr().map(|at| (listener, at)));
    bound.map_err(|error| {
        let message = format!("cannot serve HTTP on {address}: {error}");
        Failure::new(
            Code::Failed,
            message,
            "use --http 127.0.0.1:0 for a free port",
        )
    })
}

async fn forward(State(proxy): State<Arc<Proxy>>, request: Request) -> Result<Response, ApiError> {
    let client_gone = http::end_of_input(&request);
    let end_with_client = http::end_with_client(&request);
    let (mut head, body) = request.into_parts();
    let is_long_poll = parameter(&head.uri, "wait").is_some();
    strip(&mut head.headers);
    let path = head.uri.path_and_query().map_or("/", |it| it.as_str());
    let body = http::read_body(body, PROXY_BODY).await?;
    let limit = time_limit(&head.uri, &body).unwrap_or(PROXY_TIME);
    let call = ApiRequest {
        method: head.method,
        headers: head.headers,
        body,
        ..ApiRequest::get(path, limit)
    };
    let sent = tokio::select! {
        sent = Box::pin(proxy.send(call)) => sent,
        // The member must not hand a job to a client that has gone.
        () = client_gone, if is_long_poll => Err(CallError::NoAnswer(Failure::new(
            Code::Failed,
            "the client closed its side of the connection during a long poll",
            "keep the connection open until the response arrives",
        ))),
    };
    let error = |status, name, it: Failure| Err(ApiError::new(status, name, it.message, it.hint));
    let mut response = match sent {
        Ok(response) => response,
        Err(CallError::Status(it)) => (it.status, it.headers, Body::from(it.body)).into_response(),
        Err(CallError::NotSent(it)) => error(StatusCode::SERVICE_UNAVAILABLE, "no_member", it)?,
        Err(CallError::NoAnswer(it)) => error(StatusCode::GATEWAY_TIMEOUT, "no_answer", it)?,
    };
    strip(response.headers_mut());
    Ok(end_with_client(response))
}

fn strip(headers: &mut HeaderMap) {
    for name in LOCAL_HEADERS {
        headers.remove(name);
    }
}

fn parameter(uri: &Uri, name: &str) -> Option<String> {
    let mut pairs = uri.query()?.split('&');
    let value = pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
}

/// Returns how long the caller wants to wait for the head of the response. Returns `None` if the
/// request does not say, or has a value that the member will refuse.
fn time_limit(uri: &Uri, body: &[u8]) -> Option<Duration> {
    let time = |text: String, unit| {
        let time = parse::duration_in(&text, unit).ok()?;
        (time <= LONGEST_TIMEOUT).then_some(time)
    };
    let mut limit = time(parameter(uri, "timeout_ms")?, "ms")? + PROXY_ALLOWANCE;
    if let Some(wait) = parameter(uri, "wait") {
        limit += time(wait, "s")?;
    }
    if uri.path().ends_with("/claim") {
        let arguments: Value = serde_json::from_slice(body).ok()?;
        match &arguments["wait"] {
            Value::Null => {}
            Value::String(wait) => limit += time(wait.clone(), "s")?,
            seconds => limit += time(seconds.to_string(), "s")?,
        }
    }
    // A member measures an export before it responds.
    if uri.path().ends_with("/export") {
        limit += EXPORT_SILENCE;
    }
    Some(limit)
}

struct Proxy {
    selector: Selector,
    choice: Mutex<Choice>,
}

/// The member that gets the next request.
#[derive(Clone, Default)]
enum Choice {
    #[default]
    Undecided,
    Current(Arc<Peer>),
    /// The next request chooses again, and does not wait for this member if another is available.
    Failed(Arc<Peer>),
}

impl Proxy {
    fn choice(&self) -> MutexGuard<'_, Choice> {
        self.choice.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if a member refuses the token. Only warns if none answers, because one may later.
    async fn check_token(&self) -> Result<(), Failure> {
        let checked = self
            .send(ApiRequest::get("/v1/access/self", PROXY_TIME))
            .await;
        match checked.map_err(CallError::failure) {
            Err(failure) if matches!(failure.response, Some((401, _))) => return Err(failure),
            Err(failure) => output::say(format_args!("warning: {}", failure.message)),
            Ok(_) => {}
        }
        Ok(())
    }

    /// Forwards a request. Its timeout covers the choice of a member and any failover.
    async fn send(&self, call: ApiRequest) -> Result<Response, CallError> {
        let deadline = Instant::now() + call.timeout;
        if let Some(peer) = self.current() {
            match self.send_to(&peer, &call, deadline).await {
                // The members may have changed since this one was chosen.
                Err(CallError::NotSent(_)) => {}
                sent => return sent,
            }
        }
        let chosen = timeout_at(deadline, Box::pin(self.choose())).await;
        let chosen = chosen.unwrap_or_else(|_| Err(late(&call, "nothing was changed; retry")));
        let peer = chosen.map_err(CallError::NotSent)?;
        self.send_to(&peer, &call, deadline).await
    }

    /// Returns the member in use, unless it has failed or has closed its connection.
    fn current(&self) -> Option<Arc<Peer>> {
        let mut choice = self.choice();
        let Choice::Current(peer) = choice.clone() else {
            return None;
        };
        if peer.has_closed() {
            *choice = Choice::Failed(peer);
            return None;
        }
        Some(peer)
    }

    async fn choose(&self) -> Result<Arc<Peer>, Failure> {
        let previous = self.choice().clone();
        let peer = Arc::new(match previous {
            Choice::Failed(failed) => self.selector.peer_after(&failed).await?,
            Choice::Undecided | Choice::Current(_) => self.selector.peer().await?,
        });
        *self.choice() = Choice::Current(Arc::clone(&peer));
        Ok(peer)
    }

    async fn send_to(
        &self,
        peer: &Arc<Peer>,
        call: &ApiRequest,
        deadline: Instant,
    ) -> Result<Response, CallError> {
        let left = deadline.saturating_duration_since(Instant::now());
        let sending = Box::pin(peer.open_unjudged(call.clone()));
        let sent = call.progress.timeout(left, sending).await;
        let sent = sent.unwrap_or_else(|| {
            let hint = if call.method == Method::GET {
                "retry, which asks another member"
            } else {
                "the write may have been applied: check the result before you retry"
            };
            Err(CallError::NoAnswer(late(call, hint)))
        });
        match &sent {
            Ok(_) => {}
            Err(CallError::Status(answer)) if !answer.is_declined() => {}
            Err(_) => *self.choice() = Choice::Failed(Arc::clone(peer)),
        }
        sent.map(|response| response.map(Body::new))
    }
}

fn late(call: &ApiRequest, hint: &str) -> Failure {
    let message = format!("no member responded within {} ms", call.timeout.as_millis());
    Failure::new(Code::Timeout, message, hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_limit_includes_the_wait_of_a_long_poll() {
        let claim = "/v1/collections/queue/q/claim?timeout_ms=250";
        for (target, body, seconds) in [
            ("/v1/kv/k", "", None),
            ("/v1/kv/k?timeout_ms=soon", "", None),
            ("/v1/kv/k?timeout_ms=250", "", Some(1)),
            ("/v1/locks/l?wait=1m%205s&timeout_ms=250ms", "", Some(66)),
            (claim, r#"{"ttl":"5s"}"#, Some(1)),
            (claim, r#"{"wait":"1m"}"#, Some(61)),
            (claim, r#"{"wait":30}"#, Some(31)),
        ] {
            let limit = time_limit(&target.parse().unwrap(), body.as_bytes());
            assert_eq!(limit, seconds.map(Duration::from_secs), "{target} {body}");
        }
    }
}
