//! Serves clients that dial the peer by its key: one HTTP/1.1 connection per QUIC stream.
//!
//! `quorate-net` bounds the connections. This module decides which of them are authenticated, and
//! closes those that have no valid token or are idle.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex, OnceLock},
};

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
};
use futures::FutureExt as _;
use hyper::{Request, body::Incoming, service::service_fn};
use quorate_env::unstable::Locked as _;
use quorate_net::clients::{Accepted, Stream};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, interval_at, timeout},
};

use crate::{
    auth::caller::Caller,
    base::{
        connection::Origin,
        error::ApiError,
        limits::{HEAD_TIME, KEY_STREAMS, SHUTDOWN_TIME, TOKEN_TIME},
    },
    peer::local_peer::LocalPeer,
    serve::{service::Service, tcp},
};

const NO_TOKENS: &str = "the group has no stored token";

/// Returns the task that serves `service` by key until `peer` stops. Returns `None` if the peer has
/// no endpoint, or is already served.
pub(super) fn serve(
    peer: Arc<LocalPeer>,
    service: Arc<Service>,
) -> Option<impl Future<Output = ()> + Send> {
    let mut incoming = peer.net.transport()?.accept_clients()?;
    peer.serves_by_key
        .store(true, std::sync::atomic::Ordering::Relaxed);
    Some(async move {
        let (mut stopping, mut clients) = (peer.stopping.clone(), JoinSet::new());
        let streams = Arc::new(Semaphore::new(KEY_STREAMS));
        loop {
            let connection = tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => break,
                Some(_) = clients.join_next() => continue,
                Some(connection) = incoming.recv() => connection,
            };
            let client = Client {
                connection,
                peer: Arc::clone(&peer),
                service: Arc::clone(&service),
                streams: Arc::clone(&streams),
                caller: Mutex::default(),
            };
            clients.spawn(Arc::new(client).run());
        }
        drop(incoming);
        let ended = async { while clients.join_next().await.is_some() {} };
        timeout(SHUTDOWN_TIME, ended).await.unwrap_or_default();
    })
}

/// One QUIC connection.
struct Client {
    connection: Accepted,
    peer: Arc<LocalPeer>,
    service: Arc<Service>,
    /// Limits the authenticated streams of all clients.
    streams: Arc<Semaphore>,
    /// The sender of the last request that had a valid token.
    caller: Mutex<Option<Caller>>,
}

/// One stream of a client, which each of its requests has as an extension.
pub(crate) struct KeyStream {
    client: Arc<Client>,
    /// Taken by the first request that has a valid token.
    permit: OnceLock<OwnedSemaphorePermit>,
}

impl KeyStream {
    /// Counts the stream and its connection as authenticated, if the limits allow that.
    pub(crate) fn authenticate(&self, caller: &Caller) -> Result<(), ApiError> {
        if self.permit.get().is_none() {
            let full = |limit| ApiError::at_limit(limit, "clients that dial by key");
            self.client.connection.authenticate().map_err(full)?;
            let full = |_| ApiError::at_limit(KEY_STREAMS, "streams of clients that dial by key");
            let permit = Arc::clone(&self.client.streams).try_acquire_owned();
            drop(self.permit.set(permit.map_err(full)?));
        }
        *self.client.caller.locked() = Some(caller.clone());
        Ok(())
    }
}

impl Client {
    async fn run(self: Arc<Self>) {
        // The first token may be in an entry that this peer has not applied. A peer that cannot
        // find out serves the connection, and answers as it does for any token that it cannot
        // check.
        let access = &self.peer.access;
        if !access.requires_tokens()
            && self.service.sync_tokens(access).await
            && !access.requires_tokens()
        {
            return self.connection.close(NO_TOKENS);
        }
        let (mut stopping, mut streams) = (self.peer.stopping.clone(), JoinSet::new());
        let mut used = Instant::now();
        let mut checks = interval_at(used + TOKEN_TIME, TOKEN_TIME);
        loop {
            tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => break,
                Some(_) = streams.join_next() => used = Instant::now(),
                stream = self.connection.stream() => match stream {
                    Some(stream) => {
                        let serving = Arc::clone(&self).serve(stream);
                        streams.spawn(self.service.run_queue.limit(serving));
                    }
                    None => break,
                },
                _ = checks.tick() => {
                    if self.caller.locked().as_ref().is_none_or(|it| it.check().is_err()) {
                        self.connection.close("the peer has no valid token of this client");
                    } else if streams.is_empty() && used.elapsed() >= HEAD_TIME {
                        self.connection.close("the connection was idle");
                    }
                }
            }
        }
        // A write is never cancelled, even if its client has gone.
        while streams.join_next().await.is_some() {}
    }

    async fn serve(self: Arc<Self>, stream: Stream) {
        let (mut stopping, ended) = (self.peer.stopping.clone(), stream.ended().boxed().shared());
        let close = Arc::new(Notify::new());
        let origin = Origin::Key {
            source: self.connection.source(),
            ended: ended.clone(),
            close: Arc::clone(&close),
        };
        let shared = Arc::new(KeyStream {
            client: self,
            permit: OnceLock::new(),
        });
        let service = service_fn(move |mut request: Request<Incoming>| {
            let stream = Arc::clone(&shared);
            request.extensions_mut().insert(origin.clone());
            request.extensions_mut().insert(Arc::clone(&stream));
            async move {
                let service = &stream.client.service;
                let mut response = service.respond(request.map(Body::new)).await;
                // An unauthenticated connection has one stream, for which other requests may wait.
                if stream.permit.get().is_none() || response.status() == StatusCode::UNAUTHORIZED {
                    let close = HeaderValue::from_static("close");
                    response.headers_mut().insert(header::CONNECTION, close);
                }
                Ok::<_, Infallible>(response)
            }
        });
        let connection = tcp::http1().serve_connection(tcp::patient(stream), service);
        let mut connection = Box::pin(connection);
        let has_ended = tokio::select! {
            _ = &mut connection => true,
            () = close.notified() => true,
            _ = stopping.wait_for(|stopping| *stopping) => false,
        };
        if !has_ended {
            connection.as_mut().graceful_shutdown();
            // A broken stream affects only its client.
            connection.as_mut().await.unwrap_or_default();
        }
        drop(connection);
        // Closing a QUIC connection discards the bytes that the client has not received yet.
        ended.await;
    }
}
