//! Accepts HTTP connections, refuses those over the limit, and shuts down gracefully.

use std::{
    collections::VecDeque,
    convert::Infallible,
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    body::Body,
    http::{HeaderValue, Method, StatusCode, header},
};
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::graceful::GracefulShutdown,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::watch,
    task::{JoinHandle, JoinSet, spawn_blocking},
    time::{Instant, sleep, timeout},
};
use tokio_io_timeout::TimeoutStream;

use crate::{
    base::{
        connection::{Origin, Socket},
        error::ApiError,
        limits::{DRAIN_TIME, HEAD_BYTES, HEAD_TIME, LISTEN_BACKLOG, REFUSALS, TAKE_TIME},
        platform::reuse_address,
    },
    routes::cluster::health::is_probe,
    serve::{
        notice::{Notice, Notify},
        service::Service,
        tls::{self, Accepted, Stream, Tls},
    },
};

/// Listens on `address`, with a longer queue of new connections than [`TcpListener::bind`] has.
///
/// # Errors
/// The address cannot be bound.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    reuse_address(&socket)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

/// Serves `service` until `stopping` is true, then waits up to `grace` for responses in flight.
pub async fn serve(
    listener: TcpListener,
    tls: Option<Tls>,
    service: Arc<Service>,
    stopping: watch::Receiver<bool>,
    grace: Duration,
    notify: Notify,
) {
    let accept = move |context: &mut Context<'_>| listener.poll_accept(context);
    serve_accepted(Box::new(accept), tls, service, stopping, grace, notify).await;
}

/// Polls for a connection.
pub(super) type Accept =
    Box<dyn Fn(&mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> + Send + Sync>;

/// As [`serve`], for a port that the caller may own.
pub(super) async fn serve_accepted(
    accept: Accept,
    tls: Option<Tls>,
    service: Arc<Service>,
    mut stopping: watch::Receiver<bool>,
    grace: Duration,
    notify: Notify,
) {
    // Dropping the set stops the task.
    let renewals = tls.clone().map(|tls| tls.follow_renewals(notify));
    let _renewals: JoinSet<()> = renewals.into_iter().collect();
    let graceful = GracefulShutdown::new();
    let mut refusals = Refusals::new(Arc::clone(&service), notify);
    let http = http1();
    loop {
        let accepted = tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => break,
            accepted = poll_fn(&accept) => accepted,
        };
        let Ok((stream, _)) = accepted else {
            // The usual cause is a lack of file descriptors, so wait for connections to close.
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let socket = Socket::new(stream, tls.is_some());
        let service = service.current();
        let permit = match service.admit_connection() {
            Ok(permit) => permit,
            Err(error) => {
                refusals.refuse(tls.clone(), socket, error).await;
                continue;
            }
        };
        let handshake = tls::accept(tls.clone(), socket.clone());
        let routes = Arc::clone(&service);
        let close = Arc::clone(&socket.close);
        let routes = service_fn(move |request: Request<Incoming>| {
            let (routes, origin) = (Arc::clone(&routes), Some(Origin::Tcp(socket.clone())));
            let request = request.map(Body::new);
            async move { Ok::<_, Infallible>(routes.respond_on(origin, request).await) }
        });
        let (http, watcher) = (http.clone(), graceful.watcher());
        tokio::spawn(async move {
            match handshake.await {
                Accepted::Ready(stream) => {
                    let serving = service.run_queue.limit(async move {
                        // A broken connection affects only its client.
                        tokio::select! {
                            biased;
                            _ = watcher.watch(http.serve_connection(patient(stream), routes)) => {}
                            () = close.notified() => {}
                        }
                    });
                    serving.await;
                }
                Accepted::NeedsTls(stream) => answer_once(stream, service, needs_tls(), None).await,
                Accepted::Failed => {}
            }
            drop(permit);
        });
    }
    drop(accept);
    timeout(grace, graceful.shutdown())
        .await
        .unwrap_or_default();
}

/// Returns the options of every HTTP connection.
pub(crate) fn http1() -> http1::Builder {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .half_close(true)
        .header_read_timeout(HEAD_TIME)
        // Otherwise hyper copies a shared event for each QUIC stream, past the limit on backlogs.
        .writev(true)
        .max_buf_size(HEAD_BYTES);
    http
}

/// Returns true for the requests with which an operator finds and ends an overload.
fn always_has_room(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    is_probe(path)
        || matches!(path, "/metrics" | "/v1/status")
        || request.method() == Method::DELETE
}

/// Answers the first request with `error` and closes the connection, within [`DRAIN_TIME`]. With
/// its `socket`, a request that always has room is served instead.
async fn answer_once(
    stream: Box<dyn Stream>,
    service: Arc<Service>,
    error: ApiError,
    socket: Option<Socket>,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let (service, request, error) = (service.current(), request.map(Body::new), error.clone());
        let socket = socket.clone().filter(|_| always_has_room(&request));
        async move {
            let mut response = match socket.map(Origin::Tcp) {
                None => service.refuse(request, error).await,
                origin => Box::pin(service.respond_on(origin, request)).await,
            };
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .half_close(true)
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    drop(timeout(DRAIN_TIME, connection).await);
}

fn needs_tls() -> ApiError {
    ApiError::new(
        StatusCode::BAD_REQUEST,
        "tls_required",
        "this port serves HTTPS, but the request was plain HTTP",
        "put https:// before the address",
    )
}

/// Connections over the limit. Each gets one response, usually a 429, and is closed.
struct Refusals {
    service: Arc<Service>,
    notify: Notify,
    /// The oldest first.
    tasks: VecDeque<JoinHandle<()>>,
    /// The last warning and when it was started.
    warning: Option<(JoinHandle<()>, Instant)>,
}

impl Refusals {
    fn new(service: Arc<Service>, notify: Notify) -> Self {
        Self {
            service,
            notify,
            tasks: VecDeque::new(),
            warning: None,
        }
    }

    async fn refuse(&mut self, tls: Option<Tls>, socket: Socket, error: ApiError) {
        if self.service.connections.available_permits() == 0 {
            self.warn();
        }
        self.tasks.retain(|task| !task.is_finished());
        // Connections that send nothing must not delay the answer to one that does.
        if self.tasks.len() >= REFUSALS
            && let Some(oldest) = self.tasks.pop_front()
        {
            oldest.abort();
            oldest.await.unwrap_or_default();
        }
        let service = Arc::clone(&self.service);
        self.tasks.push_back(tokio::spawn(async move {
            match tls::accept(tls, socket.clone()).await {
                Accepted::Ready(stream) => answer_once(stream, service, error, Some(socket)).await,
                Accepted::NeedsTls(stream) => answer_once(stream, service, needs_tls(), None).await,
                Accepted::Failed => {}
            }
        }));
    }

    /// Warns the operator. Uses a blocking thread, because stderr may be blocked.
    fn warn(&mut self) {
        let recent = |(task, at): &(JoinHandle<()>, Instant)| {
            !task.is_finished() || at.elapsed() < WARNING_PAUSE
        };
        if !self.warning.as_ref().is_some_and(recent) {
            let (limit, notify) = (self.service.capacity().connections, self.notify);
            self.warning = Some((
                spawn_blocking(move || notify(&Notice::Refusing { limit })),
                Instant::now(),
            ));
        }
    }
}

/// Adds a write timeout, so that a client that stops reading cannot hold its slot for ever.
pub(crate) fn patient<S: AsyncRead + AsyncWrite>(stream: S) -> TokioIo<Pin<Box<TimeoutStream<S>>>> {
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(TAKE_TIME));
    TokioIo::new(Box::pin(stream))
}

/// The pause after `accept` has failed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The minimum interval between two warnings about refused connections.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll};

    use axum::{Router, response::Response, routing::get};
    use bytes::Bytes;
    use hyper_util::service::TowerToHyperService;
    use tokio::{
        io::{AsyncWriteExt as _, duplex},
        time::Instant,
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stream_without_vectored_writes_gets_no_copy_of_a_body() {
        let (mut client, server) = duplex(1 << 10);
        let request = b"GET / HTTP/1.1\r\nhost: here\r\n\r\n";
        client.write_all(request).await.unwrap();
        let body = Bytes::from(vec![0; 1 << 20]);
        let service =
            service_fn(|_| async { Ok::<_, Infallible>(Response::new(Body::from(body.clone()))) });
        let (reader, writer) = tokio::io::split(server);
        let stream = tokio::io::join(reader, Plain(writer));
        let mut connection = Box::pin(http1().serve_connection(patient(stream), service));
        assert!(timeout(TAKE_TIME / 2, &mut connection).await.is_err());
        assert!(!body.is_unique());
    }

    /// A writer without vectored writes, as a QUIC stream is.
    struct Plain<W>(W);

    impl<W: AsyncWrite + Unpin> AsyncWrite for Plain<W> {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.0).poll_write(cx, bytes)
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_never_reads_its_response_is_disconnected() {
        let (mut client, server) = duplex(1 << 10);
        let request = b"GET / HTTP/1.1\r\nhost: here\r\n\r\n";
        client.write_all(request).await.unwrap();
        let router: Router = Router::new().route("/", get(|| async { vec![0_u8; 1 << 20] }));
        let service = TowerToHyperService::new(router);
        let began = Instant::now();
        let ended = http1::Builder::new().serve_connection(patient(server), service);
        assert!(ended.await.is_err());
        assert_eq!(began.elapsed().as_secs(), TAKE_TIME.as_secs());
    }
}
