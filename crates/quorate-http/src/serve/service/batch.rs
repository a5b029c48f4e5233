//! Runs the operations of a batch through the routes of single requests.
//!
//! Rights, audit lines, fingerprints, limits and timeouts are therefore those of single requests.
//! Each response is sent when it is ready, so a slow operation delays no other.
//!
//! The operations run in a task of their own. The connection does not poll a body while its client
//! does not read, and an operation may hold a lock for which other clients wait.

use std::{convert::Infallible, mem, sync::Arc};

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    http::{self, HeaderValue, Method, header},
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, FuturesUnordered},
};
use quorate_api::{
    batch::{self, MEDIA_TYPE, SEND_ALONE},
    limits::BATCH_OPERATIONS,
};
use tokio::{
    sync::mpsc,
    task::{coop::unconstrained, yield_now},
};

use super::Service;
use crate::{
    auth::{audit::record::Record, proxy::Source},
    base::{
        error::ApiError,
        limits::{LARGE_RESPONSE, SMALL_RESULT},
    },
    peer::{local_peer::LocalPeer, shared_read},
    routes::batch::Batch,
};

/// The chunks of a response's body. An operation adds at most three, so the queue is never full.
const CHUNKS: usize = 3 * BATCH_OPERATIONS;

/// A batch, and the service that runs it.
pub(super) struct Runner {
    pub(super) service: Arc<Service>,
    pub(super) peer: Arc<LocalPeer>,
    pub(super) source: Source,
    pub(super) batch: Batch,
}

impl Runner {
    /// Starts the operations, and makes their responses the body of `response`.
    pub(super) fn start(self, response: &mut Response) {
        let (sender, mut receiver) = mpsc::channel(CHUNKS);
        let service = Arc::clone(&self.service);
        let mut stopping = self.peer.stopping.clone();
        tokio::spawn(service.run_queue.limit(async move {
            // A write is never cancelled because its client has gone.
            let stopped = async {
                sender.closed().await;
                drop(stopping.wait_for(|stopping| *stopping).await);
            };
            // Once tokio's budget is used up, each turn would poll the other operations in vain.
            let running = unconstrained(shared_read::scope(self.run(&sender)));
            tokio::select! {
                biased;
                () = running => {}
                () = stopped => {}
            }
        }));
        let chunks = stream::poll_fn(move |cx| receiver.poll_recv(cx));
        *response.body_mut() = Body::from_stream(chunks.map(Ok::<_, Infallible>));
        let headers = response.headers_mut();
        // The router has added the length of the handler's empty body.
        headers.remove(header::CONTENT_LENGTH);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        // nginx would hold the early responses back until the last one.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    }

    async fn run(mut self, sender: &mpsc::Sender<Bytes>) {
        let operations = mem::take(&mut self.batch.operations);
        let mut running = FuturesUnordered::new();
        for (index, request) in operations.into_iter().enumerate() {
            running.push(self.operate(index, request.map(Body::from)));
        }
        // Sending fails only if the client has gone.
        let send =
            |chunk: Bytes| drop(sender.try_send(self.batch.reservation.clone().attach(chunk)));
        while let Some(first) = running.next().await {
            let (mut chunk, mut ready) = (Vec::new(), Some(first));
            while let Some((index, response)) = ready {
                let (head, body) = response.into_parts();
                let status = head.status.as_u16();
                batch::write_head(&mut chunk, [&index, &status], &head.headers, body.len());
                let is_large = body.len() > LARGE_RESPONSE;
                if body.len() <= SMALL_RESULT {
                    chunk.extend_from_slice(&body);
                } else {
                    // A copy would not be counted.
                    send(mem::take(&mut chunk).into());
                    send(body);
                }
                chunk.push(b'\n');
                if is_large {
                    // The client must not wait in silence until all large results are encoded.
                    send(mem::take(&mut chunk).into());
                    yield_now().await;
                }
                ready = running.next().now_or_never().flatten();
            }
            if !chunk.is_empty() {
                send(chunk.into());
            }
        }
    }

    /// Runs one operation. The body of its response is counted until it has been sent.
    async fn operate(&self, index: usize, mut request: Request) -> (usize, http::Response<Bytes>) {
        let Batch { caller, origin, .. } = &self.batch;
        let record = Record::new(
            &self.service.guard,
            caller.identity().principal(),
            self.source,
        );
        request.extensions_mut().insert(match &record {
            Some(record) => caller.with_trail(record.trail.clone()),
            None => caller.clone(),
        });
        if let Some(origin) = origin {
            request.extensions_mut().insert(origin.clone());
        }
        let is_read = request.method() == Method::GET;
        let mut response = if batch::accepts(request.uri().path()) {
            self.service.route(&self.peer, request).await
        } else {
            send_alone("a batch cannot have a request for this route")
        };
        let body = if let Some(body) = self.count(take_body(&mut response).await, is_read) {
            body
        } else {
            response = send_alone("the response is too large for this batch");
            take_body(&mut response).await
        };
        if let Some(record) = record {
            record.finish(&response);
        }
        (index, response.map(|_| body))
    }

    /// Counts the body of a response. Returns `None` for a read that has no room, or that would
    /// delay the responses after it. The response of a write must be sent in any case.
    fn count(&self, body: Bytes, is_read: bool) -> Option<Bytes> {
        if body.len() <= SMALL_RESULT {
            return Some(body);
        }
        if body.len() > LARGE_RESPONSE {
            // The route has counted this body.
            return (!is_read).then_some(body);
        }
        let Batch { caller, origin, .. } = &self.batch;
        let reservation = self.service.bodies.reservation(caller.guard().owner());
        if reservation.try_resize(body.len()) {
            return Some(reservation.attach(body));
        }
        let close = origin.as_ref().map(|origin| Arc::clone(origin.close()));
        (!is_read).then(|| self.service.backlog.track(body, &close.unwrap_or_default()))
    }
}

/// No route of a batch streams, so the body is complete.
async fn take_body(response: &mut Response) -> Bytes {
    let body = mem::take(response.body_mut());
    to_bytes(body, usize::MAX).await.unwrap_or_default()
}

fn send_alone(why: &str) -> Response {
    let hint = "send the operation as a request of its own; nothing was changed";
    ApiError::new(SEND_ALONE, "send_alone", why, hint).into_response()
}
