//! `proxy`: serves a group's HTTP API on loopback, and forwards each request to a member by key.

use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse as _, Response},
};
use clap::Args;
use quorate_api::limits::TIMEOUT;
use quorate_client::unstable::{
    call::{ApiRequest, Peer},
    endpoint::CallError,
    selector::Selector,
};
use quorate_http::unstable::{self as http, ApiError, Guard, Service, ui};
use tokio::{net::TcpListener, sync::watch};

use crate::base::{
    limits::{PROXY_BODY, PROXY_TIME, STOP_TIME},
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
        let peer = Mutex::default();
        let proxy = Arc::new(Proxy { selector, peer });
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
    let mut parameters = head.uri.query().unwrap_or_default().split('&');
    let is_long_poll = parameters.any(|it| it.starts_with("wait="));
    strip(&mut head.headers);
    let path = head.uri.path_and_query().map_or("/", |it| it.as_str());
    let call = ApiRequest {
        is_transfer: false,
        method: head.method,
        path: path.to_owned(),
        headers: head.headers,
        body: http::read_body(body, PROXY_BODY).await?,
        timeout: PROXY_TIME,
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

struct Proxy {
    selector: Selector,
    /// The member in use. After a failure, the next request chooses again.
    peer: Mutex<Option<Arc<Peer>>>,
}

impl Proxy {
    fn peer(&self) -> MutexGuard<'_, Option<Arc<Peer>>> {
        self.peer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if a member refuses the token. Only warns if none answers, because one may later.
    async fn check_token(&self) -> Result<(), Failure> {
        let checked = self.send(ApiRequest::get("/v1/access/self", TIMEOUT)).await;
        match checked.map_err(CallError::failure) {
            Err(failure) if matches!(failure.response, Some((401, _))) => return Err(failure),
            Err(failure) => output::say(format_args!("warning: {}", failure.message)),
            Ok(_) => {}
        }
        Ok(())
    }

    async fn send(&self, call: ApiRequest) -> Result<Response, CallError> {
        let current = self.peer().clone();
        if let Some(peer) = current {
            match self.send_to(&peer, call.clone()).await {
                // The members may have changed since this one was chosen.
                Err(CallError::NotSent(_)) => {}
                sent => return sent,
            }
        }
        let peer = Arc::new(self.selector.peer().await.map_err(CallError::NotSent)?);
        *self.peer() = Some(Arc::clone(&peer));
        self.send_to(&peer, call).await
    }

    async fn send_to(&self, peer: &Peer, call: ApiRequest) -> Result<Response, CallError> {
        let sent = peer.open_unjudged(call).await;
        match &sent {
            Ok(_) => {}
            Err(CallError::Status(answer)) if !answer.is_declined() => {}
            Err(_) => *self.peer() = None,
        }
        sent.map(|response| response.map(Body::new))
    }
}
