//! Runs the operations of a batch with the code of single requests.
//!
//! Rights, audit lines, fingerprints, limits and timeouts are therefore those of single requests.
//! Each response is sent when it is ready, so a slow operation delays no other.
//!
//! The operations run in a task of their own. The connection does not poll a body while its client
//! does not read, and an operation may hold a lock for which other clients wait.

use std::{
    convert::Infallible,
    future::{pending, poll_fn},
    mem,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    http::{HeaderValue, header},
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::join,
    stream::{self, FuturesUnordered},
};
use quorate_api::{
    batch::{self, MEDIA_TYPE},
    limits::{BATCH_OPERATIONS, TIMEOUT},
};
use quorate_env::unstable::Locked as _;
use tokio::{
    sync::mpsc,
    task::coop::unconstrained,
    time::{Instant, sleep},
};

use super::Service;
use crate::{
    auth::{audit::record::Record, caller::Caller, proxy::Source},
    base::{
        blob::encode_key,
        error::ApiError,
        limits::{BATCH_SLICE, LARGE_RESPONSE, OPERATION_MEMORY, SMALL_RESULT},
    },
    peer::shared_read,
    routes::{
        batch::{Batch, Batched, Line},
        kv::{
            operation::Payload,
            reply::{KeyReply, Reply},
        },
    },
};

/// The chunks of a response's body. An operation adds at most three, so the queue is never full.
const CHUNKS: usize = 3 * BATCH_OPERATIONS;

/// The first capacity of a slice's output, which the reservation of one operation covers.
const OUTPUT: usize = OPERATION_MEMORY / 2;

/// A batch, and the service that runs it.
pub(super) struct Runner {
    service: Arc<Service>,
    source: Source,
    batch: Batch,
    sender: mpsc::Sender<Bytes>,
    slice: Mutex<Slice>,
    /// The writes that have no response yet.
    open_writes: AtomicUsize,
}

/// One poll of the batch's task.
struct Slice {
    /// The time after which no further operation is polled.
    end: Instant,
    /// The responses that leave together at the end.
    output: Vec<u8>,
}

/// The linearizable reads of keys that have one timeout. A future for each would cost more than
/// its lookup.
#[derive(Default)]
struct Lookups<'a> {
    timeout: Option<Duration>,
    keys: Vec<Vec<u8>>,
    lines: Vec<(usize, &'a mut Line)>,
}

impl Runner {
    /// Starts the operations, and makes their responses the body of `response`.
    pub(super) fn start(
        service: &Arc<Service>,
        source: Source,
        mut batch: Batch,
        response: &mut Response,
    ) {
        let (sender, mut receiver) = mpsc::channel(CHUNKS);
        let mut stopping = batch.app.stopping.clone();
        let mut lines = mem::take(&mut batch.operations);
        let runner = Self {
            service: Arc::clone(service),
            source,
            batch,
            sender,
            open_writes: lines.iter().filter(|line| !line.is_read()).count().into(),
            slice: Mutex::new(Slice {
                end: Instant::now(),
                output: Vec::new(),
            }),
        };
        tokio::spawn(service.run_queue.limit(async move {
            // A write is never cancelled because its client has gone.
            let stopped = async {
                runner.sender.closed().await;
                drop(stopping.wait_for(|stopping| *stopping).await);
            };
            // Once tokio's budget is used up, each turn would poll the other operations in vain.
            let running = unconstrained(shared_read::scope(runner.run(&mut lines)));
            tokio::select! {
                biased;
                () = running => {}
                () = stopped => {}
                () = runner.abandoned() => {}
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

    /// Waits until only reads are left, for which the client probably no longer waits. They would
    /// otherwise hold the batch's memory for as long as their timeouts allow.
    async fn abandoned(&self) {
        let hung_up = async {
            match &self.batch.origin {
                Some(origin) => origin.end_of_input().await,
                None => pending().await,
            }
            // The client may have closed only its sending side, and still read.
            sleep(TIMEOUT).await;
        };
        tokio::select! {
            biased;
            () = self.sender.closed() => {}
            () = hung_up => {}
        }
        // The writes run in this task, so the end of each is followed by a poll.
        poll_fn(|_| match self.open_writes.load(Relaxed) {
            0 => Poll::Ready(()),
            _ => Poll::Pending,
        })
        .await;
    }

    async fn run(&self, lines: &mut [Line]) {
        let Batch { app, caller, .. } = &self.batch;
        let may_look_up = app.joined().is_ok() && !caller.is_unconfirmed();
        let (mut lookups, running) = (Lookups::default(), FuturesUnordered::new());
        for (index, line) in lines.iter_mut().enumerate() {
            if let Line::Key(operation, _) = line
                && let Some((key, timeout)) = operation.lookup(caller).filter(|_| may_look_up)
                && timeout == *lookups.timeout.get_or_insert(timeout)
            {
                lookups.keys.push(encode_key(key));
                lookups.lines.push((index, line));
            } else {
                running.push(self.operate_in_slices(index, line));
            }
        }
        let mut all = pin!(join(self.look_up(lookups), running.count()));
        poll_fn(|cx| {
            self.slice.locked().end = Instant::now() + BATCH_SLICE;
            let polled = all.as_mut().poll(cx);
            self.send(mem::take(&mut self.slice.locked().output).into());
            polled
        })
        .await;
    }

    async fn look_up(&self, lookups: Lookups<'_>) {
        let (Batch { app, caller, .. }, Some(timeout)) = (&self.batch, lookups.timeout) else {
            return;
        };
        let found = app
            .key_reads
            .read_small(lookups.keys, timeout, || caller.check())
            .await;
        // A caller that is no longer admitted gets its errors from the single operations.
        let found = found
            .ok()
            .filter(|_| !caller.is_unconfirmed() && caller.check().is_ok());
        let (mut found, others) = (
            found.unwrap_or_default().into_iter(),
            FuturesUnordered::new(),
        );
        for (index, line) in lookups.lines {
            let (Line::Key(operation, _), Some(Some(found))) = (&line, found.next()) else {
                others.push(self.operate_in_slices(index, line));
                continue;
            };
            let (record, audited) = self.record();
            match operation.run_with(found, app, audited.as_ref().unwrap_or(caller)) {
                Ok(Reply::Key(reply)) if reply.body.len() <= SMALL_RESULT => {
                    self.add_small(index, &reply, record)
                }
                other => {
                    let response = app.with_cursor(other.into_response());
                    Box::pin(self.add(index, response, true, record)).await;
                }
            }
        }
        others.count().await;
    }

    /// With an audit log, returns the record of one operation, and the caller that adds to it.
    fn record(&self) -> (Option<Record<'_>>, Option<Caller>) {
        let caller = &self.batch.caller;
        let record = Record::new(
            &self.service.guard,
            caller.identity().principal(),
            self.source,
        );
        let audited = record
            .as_ref()
            .map(|record| caller.with_trail(record.trail.clone()));
        (record, audited)
    }

    /// One operation can compute for milliseconds, and all together for longer than an election
    /// timeout. The driver may share this thread.
    async fn operate_in_slices(&self, index: usize, line: &mut Line) {
        let is_read = line.is_read();
        let mut operating = pin!(self.operate(index, line));
        poll_fn(|cx| {
            // An overloaded peer would otherwise spend its time on clients that have given up.
            if is_read && self.sender.is_closed() {
                return Poll::Ready(());
            }
            if Instant::now() > self.slice.locked().end {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            operating.as_mut().poll(cx)
        })
        .await;
        if !is_read {
            self.open_writes.fetch_sub(1, Relaxed);
        }
    }

    async fn operate(&self, index: usize, line: &mut Line) {
        let Batch { app, caller, .. } = &self.batch;
        let (record, audited) = self.record();
        let caller = audited.as_ref().unwrap_or(caller);
        let is_read = line.is_read();
        let response = match line {
            Line::Key(operation, body) => {
                let payload = Payload::Complete(mem::take(body));
                match operation.run(payload, app, caller).await {
                    Ok(Reply::Key(reply)) if reply.body.len() <= SMALL_RESULT => {
                        return self.add_small(index, &reply, record);
                    }
                    other => app.with_cursor(other.into_response()),
                }
            }
            Line::Routed(request) => Box::pin(self.route(mem::take(request), caller)).await,
        };
        Box::pin(self.add(index, response, is_read, record)).await;
    }

    async fn route(&self, request: Request<Bytes>, caller: &Caller) -> Response {
        if !batch::accepts(request.uri().path()) {
            let why = "a batch cannot have a request for this route";
            return ApiError::send_alone(why).into_response();
        }
        let mut request = request.map(Body::from);
        request.extensions_mut().insert(caller.clone());
        request.extensions_mut().insert(Batched);
        if let Some(origin) = &self.batch.origin {
            request.extensions_mut().insert(origin.clone());
        }
        self.service.route(&self.batch.app, request).await
    }

    /// Adds a response that the batch's own reservation covers.
    fn add_small(&self, index: usize, reply: &KeyReply, record: Option<Record<'_>>) {
        if let Some(record) = record {
            record.finish_with(reply.status, reply.cursor.as_deref());
        }
        let (mut digits, output) = (itoa::Buffer::new(), &mut self.slice.locked().output);
        if output.is_empty() {
            output.reserve(OUTPUT);
        }
        batch::write_start(
            output,
            [digits.format(index), reply.status.as_str()],
            reply.body.len(),
        );
        if let Some(content_type) = &reply.content_type {
            batch::write_header(output, &header::CONTENT_TYPE, content_type.as_bytes());
        }
        reply.headers(|name, value| batch::write_header(output, &name, value));
        output.push(b'\n');
        output.extend_from_slice(&reply.body);
        output.push(b'\n');
    }

    /// Adds any response. Its body is counted until it has been sent.
    async fn add(
        &self,
        index: usize,
        mut response: Response,
        is_read: bool,
        record: Option<Record<'_>>,
    ) {
        let body = if let Some(body) = self.count(take_body(&mut response).await, is_read) {
            body
        } else {
            response = ApiError::too_large_for_batch().into_response();
            take_body(&mut response).await
        };
        if let Some(record) = record {
            record.finish(&response);
        }
        let (status, output) = (response.status(), &mut self.slice.locked().output);
        batch::write_head(
            output,
            [&index.to_string(), status.as_str()],
            response.headers(),
            body.len(),
        );
        if body.len() <= SMALL_RESULT {
            output.extend_from_slice(&body);
        } else {
            // A copy would not be counted.
            self.send(mem::take(output).into());
            self.send(body);
        }
        output.push(b'\n');
    }

    fn send(&self, chunk: Bytes) {
        if !chunk.is_empty() {
            // Sending fails only if the client has gone.
            drop(
                self.sender
                    .try_send(self.batch.reservation.clone().attach(chunk)),
            );
        }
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
