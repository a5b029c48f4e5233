//! `GET /v1/watch`: changes as they are applied, as server-sent events.
//!
//! ```text
//! id: GENESIS/2/16
//! event: position
//! data: {"cursor":"GENESIS/2/16"}
//!
//! id: GENESIS/2/17
//! event: put
//! data: {"key":"hello","value":"d29ybGQ="}
//!
//! event: end
//! data: {"error":"no_quorum","message":"...","hint":"..."}
//! ```
//!
//! An id is a cursor up to which every change has been sent. A client that reconnects to any peer
//! with that id, in `from` or `Last-Event-ID`, misses nothing. The changes of one log entry share a
//! cursor, so only the last of them has an id. A `position` event carries an id when there is no
//! change to carry it. It has data because some clients drop events without any.
//!
//! If this peer installs a snapshot, a `reset` event gives its cursor, and the difference follows
//! as ordinary events without ids, and a `position` event ends it. A client that is cut off there
//! resumes from before the reset.
//!
//! The deletion of a large range is one `delete_range` event. Clients ignore unknown events and
//! would miss it, so the stream ends there unless the client has announced that it knows the event.
//!
//! An `end` event says why the peer closes the stream. A peer without a quorum still accepts a
//! watch, sends what it has and then ends it, because an `EventSource` reconnects after a closed
//! stream but gives up for good after an error status.

pub(crate) mod encoder;
mod event;

use std::{collections::VecDeque, convert::Infallible, mem, sync::Arc};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::Response,
};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use quorate::{
    ChangesError, CollectionKind, Cursor, GroupBatch, Position, Since, Watch,
    limits::{SUBSCRIBER_BYTES, SUBSCRIBER_CHANGES},
    unstable::changed_keys,
};
use quorate_api::{
    limits::{TIMEOUT, WATCH_ALIVE},
    wire::PositionEvent,
};
use quorate_state::collections::{self, encode_lookup};
use tokio::{
    sync::watch,
    task::yield_now,
    time::{Instant, timeout},
};

use crate::{
    auth::caller::Caller,
    base::{
        blob::KV,
        connection::Origin,
        error::ApiError,
        limits::{CHUNK_BYTES, SHARED_CHUNK_BYTES, SHARED_EVENT_BYTES, WATCH_CHECK, WATCH_STALL},
        parameter,
        params::{self, Params},
        response::{EVENT_STREAM, KEEP_ALIVE, mark},
    },
    peer::{
        cursors::of_this_history,
        data_state::App,
        event_cache::{Encoded, EventCache, Id},
        idle_watches::Timer,
        slots::Slot,
    },
};

use encoder::{Encoder, Events};
use event::Keys;
pub(crate) use event::Window;

/// Streams changes as server-sent events.
///
/// The data of `put` and `delete` is a `ChangeEvent`, of `delete_range` a `RangeEvent`, of
/// `position` and `reset` a `PositionEvent`, and of `end` an `ErrorBody`. Only the last change of a
/// transaction has an id.
#[utoipa::path(
    get, path = "/v1/watch", operation_id = "watch", tag = "keys",
    params(
        parameter::Prefix, parameter::After, parameter::Timeout,
        parameter::LastEventId, parameter::Events,
    ),
    responses((
        status = 200, description = "The stream.",
        body = String, content_type = "text/event-stream",
    )),
)]
pub(crate) async fn watch(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["prefix", "from", "timeout_ms"])?;
    let keys = params.bytes("prefix").unwrap_or_default();
    let mut prefix = collections::prefix(CollectionKind::Map, KV).unwrap_or_default();
    prefix.extend(encode_lookup::<Vec<u8>>(keys));
    let subject = Subject {
        prefix: prefix.into(),
        window: Window::of(&Caller::of(&request), KV, keys),
        encoder: Keys(app.kv.clone()),
    };
    serve(app, &params, request, subject).await
}

/// The changes that a watch is about, and their encoding.
pub(crate) struct Subject<E> {
    /// The prefix of the machine's keys.
    pub(crate) prefix: Bytes,
    pub(crate) window: Window,
    pub(crate) encoder: E,
}

/// The next changes, or what the subscription reports in their place.
type Next = Result<GroupBatch, ChangesError>;

/// Streams the changes of `subject` from the request's start.
pub(crate) async fn serve<E: Encoder>(
    app: Arc<App>,
    params: &Params,
    request: Request,
    subject: Subject<E>,
) -> Result<Response, ApiError> {
    let here = app.joined()?;
    app.check_participating()?;
    let from = match last_event_id(request.headers()) {
        Some(id) => Some(of_this_history(&app, id)?),
        None => params.from(&app)?,
    };
    let start = from.unwrap_or(here);
    // A difference can only be computed from a state that has reached the start.
    let applied = app.group.when();
    let applied = timeout(params.timeout()?, applied.applied(start.cursor));
    match applied.await {
        Ok(Ok(_)) => {}
        Ok(Err(_)) => return Err(ApiError::stopping()),
        Err(_) => return Err(ApiError::not_here_yet(start.cursor, here.cursor)),
    }
    let caller = Caller::of(&request);
    let permit = app.watchers.take(caller.guard().owner())?;
    let changes = (app.group).watch_encoded(subject.prefix.clone(), Since::Position(start));
    // The driver answers in order, so after this call it has also answered the subscription.
    app.group.events().await.map_err(|_| ApiError::stopping())?;
    let checked = caller.clone();
    let is_admitted = move || !checked.is_unconfirmed() && checked.check().is_ok();
    let socket = request.extensions().get::<Origin>();
    let socket = socket.expect("the server adds the socket").clone();
    socket.expect_acknowledgements();
    let mut watcher = Watcher {
        changes: changes.in_slices(),
        subject,
        cache: app
            .events
            .join(SHARED_EVENT_BYTES.min(app.capacity.unsent_bytes / 2)),
        takes_ranges: takes_ranges(request.headers()),
        held: None,
        is_behind: false,
        timer: app.idle_watches.add(&app.peer, is_admitted),
        output: Output::default(),
        seen: start,
        told: start,
        reset: None,
        last_sent: Instant::now(),
        stalled_since: None,
        ended: false,
        socket,
        caller,
        probed: false,
        stopping: app.stopping.clone(),
        app: Arc::clone(&app),
        _permit: permit,
    };
    watcher.start()?;
    Ok(respond(watcher, start))
}

fn respond(watcher: Watcher<impl Encoder>, start: Position) -> Response {
    let chunks = stream::unfold(Box::new(watcher), |mut watcher| async {
        let chunk = watcher.next_chunk().await?;
        Some((Ok::<_, Infallible>(chunk), watcher))
    });
    let mut response = Response::new(Body::from_stream(chunks));
    let headers = response.headers_mut();
    let kind = HeaderValue::from_static(EVENT_STREAM);
    headers.insert(header::CONTENT_TYPE, kind);
    // nginx would otherwise hold events back until its buffer is full.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    mark(&mut response, Some(start));
    response
}

fn takes_ranges(headers: &HeaderMap) -> bool {
    let values = headers.get_all("quorate-events").into_iter();
    let mut names = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    names.any(|name| name.trim_ascii() == b"delete_range")
}

/// Returns the position of a client that reconnects.
fn last_event_id(headers: &HeaderMap) -> Option<&str> {
    let id = headers.get("last-event-id")?.to_str().ok()?;
    (!id.is_empty()).then_some(id)
}

/// Returns true if a stream cannot start at the requested position.
fn refuses(error: &ChangesError) -> bool {
    matches!(
        error,
        ChangesError::Forgotten { .. }
            | ChangesError::OtherHistory { .. }
            | ChangesError::TooManyReplays { .. }
    )
}

/// The sending side of one watch.
struct Watcher<E> {
    changes: Watch<GroupBatch>,
    subject: Subject<E>,
    /// Whether the client knows the event `delete_range`.
    takes_ranges: bool,
    cache: Arc<EventCache>,
    /// An item that was taken from `changes` and is not in `output` yet.
    held: Option<Next>,
    /// Whether the last chunk was full, so that more changes are likely to be ready.
    is_behind: bool,
    timer: Arc<Timer>,
    output: Output,
    /// Every wanted change up to this position has been sent.
    seen: Position,
    /// The last id that was sent.
    told: Position,
    /// The cursor of the snapshot whose difference is being sent.
    reset: Option<Cursor>,
    last_sent: Instant,
    /// When this watch first saw the peer without a quorum.
    stalled_since: Option<Instant>,
    /// Whether the stream closes after `output`.
    ended: bool,
    socket: Origin,
    caller: Caller,
    /// Whether a comment was sent to find out if the client is still reading.
    probed: bool,
    stopping: watch::Receiver<bool>,
    app: Arc<App>,
    _permit: Slot,
}

/// What woke a watcher.
enum Wake {
    Item(Next),
    Idle,
    EndOfInput,
    ClientGone,
    Stopping,
}

impl<E: Encoder> Watcher<E> {
    /// Queues the first event. Fails if the stream cannot start at its position.
    fn start(&mut self) -> Result<(), ApiError> {
        let first = self.changes.next().now_or_never();
        match &first {
            Some(Some(Err(error))) if refuses(error) => return Err(interrupted(error)),
            Some(Some(Ok(first)))
                if !self.takes_ranges && self.encode(first).is_ok_and(|it| it.has_key_range) =>
            {
                return Err(range_not_taken());
            }
            Some(None) => return Err(ApiError::stopping()),
            _ => {}
        }
        self.held = first.flatten();
        self.send_position();
        Ok(())
    }

    /// Waits for the next bytes of the response. Returns `None` at its end.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        loop {
            self.output.seal();
            for chunk in self.output.sealed.drain(..) {
                let chunk = self.app.backlog.track(chunk, self.socket.close());
                self.output.ready.push_back(chunk);
            }
            if let Some(chunk) = self.output.ready.pop_front() {
                self.last_sent = Instant::now();
                return Some(chunk);
            }
            if self.ended {
                return None;
            }
            let wake = self.wait().await;
            // The timer wakes an idle watch within a second once this check would fail.
            if let Err(cause) = self.caller.confirm(WATCH_STALL).await {
                self.end(&cause);
                continue;
            }
            match wake {
                Wake::Item(Ok(changes)) => {
                    self.subject.encoder.prepare(&self.app).await;
                    self.send_changes(changes);
                }
                Wake::Item(Err(ChangesError::Lagged(anchor))) => self.send_reset(anchor).await?,
                Wake::Item(Err(error)) => self.end(&interrupted(&error)),
                Wake::Idle => self.idle(),
                Wake::EndOfInput => {
                    self.probed = true;
                    self.output.push(KEEP_ALIVE);
                }
                Wake::ClientGone => return None,
                Wake::Stopping => self.end(&ApiError::stopping()),
            }
        }
    }

    async fn wait(&mut self) -> Wake {
        if mem::take(&mut self.is_behind) || self.held.is_some() {
            // Working off a backlog must not keep Raft from this thread.
            yield_now().await;
        }
        if let Some(item) = self.held.take() {
            return Wake::Item(item);
        }
        // A pending difference and a stall are looked at in every check.
        let is_waiting = self.reset.is_some() || self.stalled_since.is_some();
        // The check that follows this time is the last before the client expects a sign of life.
        let alive = self.last_sent + (WATCH_ALIVE - WATCH_CHECK);
        let due = if is_waiting { self.last_sent } else { alive };
        tokio::select! {
            change = self.changes.next() => match change {
                Some(change) => Wake::Item(change),
                None => Wake::Stopping,
            },
            _ = self.stopping.wait_for(|stopping| *stopping) => Wake::Stopping,
            () = self.socket.end_of_input(), if !self.probed => Wake::EndOfInput,
            () = self.socket.reset() => Wake::ClientGone,
            () = self.timer.wait(due) => Wake::Idle,
        }
    }

    fn next_without_waiting(&mut self) -> Option<Next> {
        self.changes.next().now_or_never().flatten()
    }

    /// Sends the changes of one entry and of those that are ready after it, up to about one chunk.
    fn send_changes(&mut self, mut batch: GroupBatch) {
        self.stalled_since = None;
        let mut bytes = 0;
        loop {
            // A difference without wanted changes has no last slice, so the next entry ends it.
            if let Some(anchor) = self.reset.filter(|anchor| *anchor != batch.cursor) {
                self.end_difference(anchor);
            }
            let encoded = match self.encode(&batch) {
                Ok(it) if it.has_key_range && !self.takes_ranges => {
                    return self.end(&range_not_taken());
                }
                Ok(encoded) => encoded,
                Err(error) => return self.end(&interrupted(&error)),
            };
            if encoded.has_drop {
                self.subject.encoder.note_drop();
            }
            let is_difference = self.reset == Some(batch.cursor);
            if !is_difference && !encoded.events.is_empty() {
                self.seen.cursor = batch.cursor;
                self.told = self.seen;
            }
            bytes += encoded.events.len();
            self.output.push(encoded.events);
            if is_difference && !batch.partial {
                self.end_difference(batch.cursor);
            }
            // The next entry stays in its queue, where a limit applies if the client stalls.
            if bytes >= CHUNK_BYTES {
                return self.is_behind = true;
            }
            match self.next_without_waiting() {
                Some(Ok(next)) if !self.subject.encoder.is_stale() => batch = next,
                next => return self.held = next,
            }
        }
    }

    /// Returns the events of an entry, or of a slice of a difference, which has no id.
    fn encode(&self, batch: &GroupBatch) -> Result<Encoded, ChangesError> {
        let (subject, entry) = (
            &self.subject,
            Position::new(self.seen.genesis, batch.cursor),
        );
        let is_difference = self.reset == Some(batch.cursor);
        let id = Id {
            entry,
            slice: is_difference.then(|| changed_keys(batch)),
            prefix: subject.prefix.clone(),
            sees_all: subject.window.sees_all(),
            encoding: subject.encoder.name(),
        };
        self.cache.get_or_encode(id, || {
            let mut events = Events::default();
            let encoded = subject.encoder.encode(batch, &subject.window, &mut events);
            encoded.map(|()| events.finish((!is_difference).then_some(entry)))
        })
    }

    /// Announces that a snapshot replaced log entries. Returns `None` if its history is unknown.
    async fn send_reset(&mut self, anchor: Cursor) -> Option<()> {
        if anchor == Cursor::ZERO {
            // The group has another history now.
            let (when, old) = (self.app.group.when(), self.seen.genesis);
            let other = when.holds(|status| status.genesis.is_some_and(|now| now != old));
            self.seen.genesis = timeout(TIMEOUT, other).await.ok()?.ok()?.genesis?;
        }
        self.reset = Some(anchor);
        self.send_cursor("reset", Position::new(self.seen.genesis, anchor), None);
        Some(())
    }

    fn end_difference(&mut self, anchor: Cursor) {
        (self.reset, self.seen.cursor) = (None, anchor);
        self.send_position();
    }

    /// Ends the watch if the peer no longer follows the group, and keeps it alive otherwise.
    fn idle(&mut self) {
        if let Err(poisoned) = self.app.check_participating() {
            return self.end(&poisoned);
        }
        if let Some(anchor) = self.reset {
            // A difference without wanted changes has no last slice. It has ended once the
            // subscription is empty and live again.
            self.held = self.next_without_waiting();
            if self.held.is_some() {
                return;
            }
            if self.changes.is_live() {
                self.end_difference(anchor);
            }
        }
        match self.app.why() {
            None => self.stalled_since = None,
            Some(why) => {
                let since = self.stalled_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= WATCH_STALL {
                    self.send_progress();
                    return self.end(&stalled(&why));
                }
            }
        }
        if self.last_sent.elapsed() >= WATCH_ALIVE - WATCH_CHECK {
            self.send_progress();
        }
    }

    /// Moves the client's position past entries that it does not want, or sends a comment.
    fn send_progress(&mut self) {
        let status = self.app.group.status();
        // If a live stream is empty after the status was read, all applied changes have been sent.
        self.held = self.next_without_waiting();
        let same = status.genesis == Some(self.seen.genesis);
        if same && self.held.is_none() && self.changes.is_live() && self.reset.is_none() {
            self.seen.cursor = self.seen.cursor.max(status.applied);
        }
        // During a difference, the client must keep the position from before the reset.
        if self.told == self.seen || self.reset.is_some() {
            self.output.push(KEEP_ALIVE);
        } else {
            self.send_position();
        }
    }

    fn send_position(&mut self) {
        self.told = self.seen;
        self.send_cursor("position", self.seen, Some(self.seen));
    }

    fn send_cursor(&mut self, kind: &str, cursor: Position, id: Option<Position>) {
        let (mut events, cursor) = (Events::default(), cursor.to_string());
        events.push(kind, &PositionEvent { cursor });
        self.output.push(events.finish(id).events);
    }

    fn end(&mut self, why: &ApiError) {
        let event = format!("event: end\ndata: {}\n\n", why.to_json());
        self.output.push(event.into());
        self.ended = true;
    }
}

fn range_not_taken() -> ApiError {
    params::gone(
        "a write deleted too many keys to send them one by one",
        "read the state again and watch from its Quorate-Cursor; or send the header \
         `Quorate-Events: delete_range`, and handle that event",
    )
}

fn stalled(why: &str) -> ApiError {
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "no_quorum",
        format!("this peer is not receiving changes: {why}"),
        "watch another peer from the last id; `quorate status` shows which peers are missing",
    )
}

/// Explains why the subscription cannot deliver the next change.
fn interrupted(error: &ChangesError) -> ApiError {
    match error {
        ChangesError::Missed(_) => ApiError::new(
            StatusCode::TOO_MANY_REQUESTS,
            "too_slow",
            format!(
                "the watcher fell too far behind: the limit is {SUBSCRIBER_CHANGES} changes or \
                 {} MiB, and less while many watchers are slow",
                SUBSCRIBER_BYTES >> 20
            ),
            "watch again from the last id, and read faster or use a longer prefix",
        ),
        ChangesError::TooManyReplays { .. } => ApiError::busy(error),
        ChangesError::Decoding { reason, .. } => ApiError::foreign(reason),
        ChangesError::Forgotten { .. } => params::gone(
            error.to_string(),
            "try another peer, which may retain more; or read the state again, then watch from \
             the Quorate-Cursor of that response",
        ),
        other => params::gone(
            other.to_string(),
            "read the state again, then watch from the Quorate-Cursor of that response",
        ),
    }
}

/// Bytes that wait to be sent. Small parts are joined into one chunk, and large ones stay shared.
#[derive(Default)]
struct Output {
    /// Chunks that count for the backlog.
    ready: VecDeque<Bytes>,
    /// The chunks after those.
    sealed: Vec<Bytes>,
    joined: Vec<u8>,
}

impl Output {
    fn push(&mut self, part: Bytes) {
        if part.len() < SHARED_CHUNK_BYTES {
            return self.joined.extend_from_slice(&part);
        }
        self.seal();
        self.sealed.push(part);
    }

    fn seal(&mut self) {
        if !self.joined.is_empty() {
            let joined = mem::take(&mut self.joined).into_boxed_slice();
            self.sealed.push(joined.into());
        }
    }
}
