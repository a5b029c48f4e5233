//! `/v1/locks` and `/v1/elections`: queues of leases, of which the first is the holder.
//!
//! A place in a queue belongs to a lease and not to a connection. A client can therefore repeat a
//! request at any peer, and keeps its place. Requests that wait are long polls.

mod body;
pub(crate) mod handlers;

use std::time::Duration;

use axum::{extract::Request, http::Uri, response::Response};
use quorate::{
    Contender, Cursor, LeaseId, LockKind, LockOutcome, LockQueue, Read, limits::LOCK_VALUE,
};
use quorate_api::wire::{AcquiredBody, ElectionsBody, LocksBody, ReleasedBody};
use tokio::time::sleep;

use crate::{
    auth::caller::Caller,
    base::{
        blob::Blob,
        body::take as take_body,
        connection::Origin,
        consistency::Consistency,
        error::ApiError,
        limits::PAGE_BYTES,
        params::{self, Params},
        parse, precondition,
    },
    peer::{data_state::App, slots::Slot, writer::WriteOptions},
};

use body::{held, holder_body, lock_body, not_held};

/// Bytes of a holder's value, which leaves room for the length that an election stores with it.
const VALUE: usize = LOCK_VALUE - 8;

/// Returns the word for one queue of this kind. Its plural is the route.
fn lock_noun(kind: LockKind) -> &'static str {
    match kind {
        LockKind::Election => "election",
        _ => "lock",
    }
}

/// The queue that a request names.
struct Target<'a> {
    app: &'a App,
    kind: LockKind,
    name: String,
    queue: LockQueue,
    socket: Option<Origin>,
    caller: Caller,
}

impl<'a> Target<'a> {
    fn of(app: &'a App, kind: LockKind, request: &Request) -> Result<Self, ApiError> {
        let name = name(request.uri(), kind)?;
        let queue = match kind {
            LockKind::Election => app.group.election::<Blob>(&name).queue(),
            _ => app.group.lock(&name).queue(),
        };
        let socket = request.extensions().get().cloned();
        Ok(Self {
            app,
            kind,
            name,
            queue,
            socket,
            caller: Caller::of(request),
        })
    }

    async fn read(
        &self,
        read: Consistency,
        timeout: Duration,
    ) -> Result<(Vec<Contender>, Cursor), ApiError> {
        let snapshot = self.app.read(read, timeout).await?;
        Ok((
            snapshot.contenders(self.kind, &self.name),
            snapshot.cursor(),
        ))
    }

    /// Waits until `is_over` holds, `wait` has passed, the peer stops, or the client has gone or is
    /// no longer admitted.
    async fn wait_until(
        &self,
        wait: Duration,
        is_over: impl Fn(&[Contender]) -> bool + Send + Sync + 'static,
    ) {
        let mut stopping = self.app.stopping.clone();
        let client_gone = async {
            match &self.socket {
                Some(socket) => socket.end_of_input().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.queue.wait_until(move |queue| is_over(queue).then_some(())) => {}
            () = sleep(wait) => {}
            _ = stopping.wait_for(|stopping| *stopping) => {}
            () = client_gone => {}
            _ = self.caller.ended() => {}
        }
    }

    /// Takes a slot if the request may wait.
    fn permit(&self, wait: Duration) -> Result<Option<Slot>, ApiError> {
        let take = || self.app.long_polls.take(self.caller.guard().owner());
        (!wait.is_zero()).then(take).transpose()
    }
}

fn name(uri: &Uri, kind: LockKind) -> Result<String, ApiError> {
    let bytes = params::path_part(uri, &format!("/v1/{}s/", lock_noun(kind)), "")?;
    let name = String::from_utf8(bytes).map_err(|_| "expected UTF-8".to_owned());
    name.and_then(|name| parse::lock_name(&name))
        .map_err(|why| {
            ApiError::malformed(format!("the name is invalid: {why}"), "choose another name")
        })
}

fn lease(params: &Params, caller: &Caller) -> Result<LeaseId, ApiError> {
    params.lease(caller)?.ok_or_else(|| {
        let hint = "add ?lease=ID, with an id from POST /v1/leases?ttl=30s";
        ApiError::malformed("the parameter lease is missing", hint)
    })
}

async fn acquire(app: &App, kind: LockKind, request: Request) -> Result<Response, ApiError> {
    let target = Target::of(app, kind, &request)?;
    let params = Params::of(request.uri(), &["lease", "wait", "timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    precondition::refuse_any(request.headers())?;
    let value = take_body(request.into_body(), VALUE).await;
    let value = value.map_err(|error| error.with_size_hint("use a shorter value"))?;
    let options = options.with_bytes(&value);
    let value = body::encode(kind, value);
    let (lease, wait) = (lease(&params, &target.caller)?, params.wait()?);
    let _permit = target.permit(wait.unwrap_or_default())?;
    let write = match wait {
        Some(_) => target.queue.acquire(lease, &value),
        None => target.queue.try_acquire(lease, &value),
    };
    let done = app.write(write, options).await?;
    let place = move |queue: &[Contender]| queue.iter().position(|it| it.lease == lease);
    let mut answer = match done.outcome {
        LockOutcome::Acquired(token) => {
            return Ok(app.respond(done.cursor, |_| held(token)));
        }
        LockOutcome::Queued { ahead, .. } => not_held(Some(ahead)),
        _ => not_held(None),
    };
    if let Some(wait) = wait.filter(|wait| !wait.is_zero()) {
        target
            .wait_until(wait, move |queue| matches!(place(queue), None | Some(0)))
            .await;
    }
    // The write is applied, so a failed read must not turn into an error that says otherwise.
    let snapshot = app.read(Read::AtLeast(done.cursor), options.timeout).await;
    let (Ok(snapshot), Ok(())) = (snapshot, target.caller.check()) else {
        return Ok(app.respond(done.cursor, |_| answer));
    };
    if snapshot.lease(lease).is_none() {
        return Err(ApiError::lease_not_found());
    }
    let (queue, cursor) = (snapshot.contenders(kind, &target.name), snapshot.cursor());
    answer = match place(&queue) {
        Some(0) => held(queue[0].token),
        ahead => AcquiredBody {
            holder: queue.first().map(|it| holder_body(kind, it)),
            ..not_held(ahead.map(|ahead| ahead as u64))
        },
    };
    Ok(app.respond(cursor, |_| answer))
}

async fn release(app: &App, kind: LockKind, request: Request) -> Result<Response, ApiError> {
    let target = Target::of(app, kind, &request)?;
    let params = Params::of(request.uri(), &["lease", "timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    precondition::refuse_any(request.headers())?;
    let done = app
        .write(
            target.queue.release(lease(&params, &target.caller)?),
            options,
        )
        .await?;
    Ok(app.respond(done.cursor, |cursor| ReleasedBody {
        released: done.outcome,
        cursor,
    }))
}

async fn get(app: &App, kind: LockKind, request: Request) -> Result<Response, ApiError> {
    let target = Target::of(app, kind, &request)?;
    let params = Params::of(
        request.uri(),
        &["version", "wait", "consistency", "timeout_ms"],
    )?;
    let (read, timeout, wait) = (params.read(app)?, params.timeout()?, params.wait()?);
    let (mut queue, mut cursor) = target.read(read, timeout).await?;
    let known = body::version(&queue);
    if let Some(wait) = wait
        && params.bytes("version") == Some(known.as_bytes())
    {
        let _permit = target.permit(wait)?;
        target
            .wait_until(wait, move |queue| body::version(queue) != known)
            .await;
        // A peer that was cut off in the meantime fails this read, and its client moves on.
        (queue, cursor) = target.read(read, timeout).await?;
    }
    Ok(app.respond(cursor, |_| lock_body(kind, target.name, &queue)))
}

async fn list(app: &App, kind: LockKind, request: Request) -> Result<Response, ApiError> {
    let params = Params::of(
        request.uri(),
        &["start", "limit", "consistency", "timeout_ms"],
    )?;
    let (start, limit) = (params.bytes("start").unwrap_or_default(), params.limit()?);
    let snapshot = app.read(params.read(app)?, params.timeout()?).await?;
    let mut all = match kind {
        LockKind::Election => snapshot.elections(),
        _ => snapshot.locks(),
    };
    all.retain(|it| it.name.as_bytes() >= start);
    all.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    let (mut locks, mut next, mut bytes) = (Vec::new(), None, 0);
    for lock in all {
        if locks.len() == limit || bytes >= PAGE_BYTES {
            next = Some(lock.name);
            break;
        }
        let lock = lock_body(kind, lock.name, &lock.contenders);
        bytes += serde_json::to_vec(&lock).map_or(0, |json| json.len());
        locks.push(lock);
    }
    let at = snapshot.cursor();
    Ok(match kind {
        LockKind::Election => app.respond(at, |cursor| ElectionsBody {
            elections: locks,
            next,
            cursor,
        }),
        _ => app.respond(at, |cursor| LocksBody {
            locks,
            next,
            cursor,
        }),
    })
}
