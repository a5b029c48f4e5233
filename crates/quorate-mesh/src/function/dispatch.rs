//! Answers the calls that arrive on one stream, one after the other.
//!
//! A handler runs on the stream's own task, so a call needs no task switch. A malformed or
//! oversized frame ends the stream, and leaves the connection and its other calls alone.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use quorate_env::unstable::Locked as _;
use tokio::{
    sync::SemaphorePermit,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    CallContext, Functions,
    handler::{Registration, Results},
    message::{self, Answer, Call, FRAME, Fault, Refusal, ToCaller, ToHandler},
};
use crate::{
    Mesh,
    limits::{CALL_BACKOFF, CALL_QUEUE_TIME, CALL_WINDOW, LONGEST_CALL},
    mesh::Incoming,
};

/// The last message of a call.
type Ending = (Answer, Bytes);

/// The stream cannot carry any more messages.
struct Broken;

pub(super) async fn serve_stream(functions: &Functions, mesh: &Mesh, incoming: Incoming) {
    let mut stream = Dispatcher {
        functions,
        mesh,
        incoming,
    };
    while stream.serve_next().await.is_ok() {}
}

struct Dispatcher<'a> {
    functions: &'a Functions,
    mesh: &'a Mesh,
    incoming: Incoming,
}

impl Dispatcher<'_> {
    async fn serve_next(&mut self) -> Result<(), Broken> {
        let frame = self.read(FRAME).await?;
        let (call, request) = match message::parse(&frame).ok_or(Broken)? {
            (ToHandler::Call(call), request) => (call, request),
            // An ack can cross the end of the previous call.
            (ToHandler::Ack, _) => return Ok(()),
        };
        let deadline = Instant::now() + Duration::from_micros(call.timeout_us).min(LONGEST_CALL);
        let queue = Duration::from_micros(call.queue_us).min(CALL_QUEUE_TIME);
        let _load = Load::add(&self.functions.load);
        let handler = self.functions.handlers.locked().get(call.function).cloned();
        let Some(handler) = handler else {
            return self.end(refused(Refusal::NotOffered, ""), false).await;
        };
        if let Err(refusal) = self.check(&handler, &call) {
            return self.end(refusal, false).await;
        }
        let _slot = match self.admit(&handler, queue).await? {
            Ok(slot) => slot,
            Err(refusal) => {
                drop((frame, request));
                // Without a pause, callers of a handler with a full queue would retry in a loop.
                if handler.queue.available_permits() == 0 {
                    sleep(queue.min(CALL_BACKOFF)).await;
                }
                return self.end(refused(refusal, ""), false).await;
            }
        };
        let ending = self.run(&handler, &request, deadline).await?;
        // A caller that does not read must not keep the slot.
        let limit = deadline + CALL_QUEUE_TIME;
        let end = self.end(ending, handler.draining.is_cancelled());
        timeout_at(limit, end).await.map_err(|_| Broken)?
    }

    fn check(&self, handler: &Registration, call: &Call<'_>) -> Result<(), Ending> {
        if let Some(filter) = &handler.callers {
            // A caller whose record has not arrived yet is denied, and tries again.
            let caller = self.mesh.catalog().get(self.incoming.peer);
            if !caller.is_some_and(|caller| filter.matches(&caller)) {
                return Err(refused(Refusal::Denied, ""));
            }
        }
        if handler.streams && !call.accepts_stream {
            let reason =
                "the handler streams its replies; call it with `call_stream`, or without `--all`";
            return Err(refused(Refusal::Incompatible, reason));
        }
        Ok(())
    }

    /// Takes a slot, waiting for at most `queue`.
    async fn admit<'h>(
        &mut self,
        handler: &'h Registration,
        queue: Duration,
    ) -> Result<Result<SemaphorePermit<'h>, Refusal>, Broken> {
        if handler.draining.is_cancelled() {
            return Ok(Err(Refusal::NotOffered));
        }
        if let Ok(slot) = handler.slots.try_acquire() {
            return Ok(Ok(slot));
        }
        let place = handler.queue.try_acquire().ok();
        let Some(_place) = place.filter(|_| !queue.is_zero()) else {
            return Ok(Err(Refusal::Busy));
        };
        tokio::select! {
            biased;
            _ = self.read(0) => Err(Broken),
            () = handler.draining.cancelled() => Ok(Err(Refusal::NotOffered)),
            slot = timeout(queue, handler.slots.acquire()) => {
                Ok(slot.ok().and_then(Result::ok).ok_or(Refusal::Busy))
            }
        }
    }

    /// Runs the closure, and signals cancellation unless the closure finishes.
    async fn run(
        &mut self,
        handler: &Registration,
        request: &[u8],
        deadline: Instant,
    ) -> Result<Ending, Broken> {
        let cancellation = CancellationToken::new();
        let context = CallContext {
            caller: self.incoming.peer,
            deadline,
            cancellation: cancellation.clone(),
            catalog: self.mesh.catalog().clone(),
        };
        let cancel = cancellation.drop_guard();
        let ending = match catch_unwind(AssertUnwindSafe(|| (handler.start)(context, request))) {
            Ok(Ok(results)) => self.forward(handler, results, deadline).await?,
            Ok(Err(error)) => {
                let reason = format!("cannot decode the request: {error}");
                refused(Refusal::Incompatible, &reason)
            }
            Err(panic) => panicked(&*panic),
        };
        if !matches!(ending.0, Answer::Failed(_)) {
            cancel.disarm();
        }
        Ok(ending)
    }

    /// Polls the closure's results and sends all but the last message.
    async fn forward(
        &mut self,
        handler: &Registration,
        mut results: Results,
        deadline: Instant,
    ) -> Result<Ending, Broken> {
        let mut unacked = 0;
        loop {
            let next = AssertUnwindSafe(results.next()).catch_unwind();
            let result = tokio::select! {
                // A handler that is ready at once then costs no timer and no read.
                biased;
                result = next, if unacked < CALL_WINDOW => result,
                () = handler.stopped.cancelled() => return Ok(failed(Fault::Stopped, "")),
                () = sleep_until(deadline) => return Ok(failed(Fault::Expired, "")),
                frame = self.read(1) => {
                    let Some((ToHandler::Ack, _)) = message::parse(&frame?) else {
                        return Err(Broken);
                    };
                    unacked = unacked.saturating_sub(CALL_WINDOW / 2);
                    continue;
                }
            };
            let item = match result {
                Ok(Some(Ok(Ok(reply)))) if handler.streams => reply,
                Ok(Some(Ok(Ok(reply)))) => return Ok((Answer::Reply, reply)),
                Ok(Some(Ok(Err(error)))) => return Ok((Answer::Error, error)),
                Ok(Some(Err(error))) => return Ok(failed(Fault::Unencodable, &error.to_string())),
                Ok(None) => return Ok((Answer::End, Bytes::new())),
                Err(panic) => return Ok(panicked(&*panic)),
            };
            unacked += 1;
            tokio::select! {
                biased;
                sent = self.send(Answer::Item, &item, false) => sent?,
                () = handler.stopped.cancelled() => return Err(Broken),
                () = sleep_until(deadline) => return Err(Broken),
            }
        }
    }

    /// Sends the last message. With `confirm`, waits until the caller has read it.
    async fn end(&mut self, (kind, payload): Ending, confirm: bool) -> Result<(), Broken> {
        self.send(kind, &payload, confirm).await?;
        if confirm {
            loop {
                self.read(1).await?;
            }
        }
        Ok(())
    }

    async fn send(&mut self, kind: Answer, payload: &[u8], confirm: bool) -> Result<(), Broken> {
        let header = ToCaller {
            kind,
            load: (self.functions.load.load(Ordering::Relaxed)).saturating_sub(1),
            confirm,
        };
        let frame = message::frame(header, payload);
        let sent = self.incoming.send.write_frame(frame).await;
        sent.map_err(|_| Broken)
    }

    /// Reads a frame of at most `limit` bytes. Cancel safe.
    async fn read(&mut self, limit: usize) -> Result<Bytes, Broken> {
        let frame = self.incoming.recv.read_frame(limit).await;
        frame.ok().flatten().ok_or(Broken)
    }
}

fn refused(refusal: Refusal, reason: &str) -> Ending {
    let reason = message::detail(reason.as_bytes());
    (Answer::Refused(refusal), reason.into())
}

fn failed(fault: Fault, reason: &str) -> Ending {
    let reason = message::detail(reason.as_bytes());
    (Answer::Failed(fault), reason.into())
}

fn panicked(panic: &(dyn Any + Send)) -> Ending {
    let message = panic.downcast_ref::<&str>().copied();
    let message = message.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    failed(Fault::Panicked, message.unwrap_or("(no message)"))
}

/// Counts one call until it is dropped.
struct Load<'a>(&'a AtomicU32);

impl<'a> Load<'a> {
    fn add(load: &'a AtomicU32) -> Self {
        load.fetch_add(1, Ordering::Relaxed);
        Self(load)
    }
}

impl Drop for Load<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
