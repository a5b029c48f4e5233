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
mod output;

use std::{convert::Infallible, future::poll_fn, mem, sync::Arc, task::Poll};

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
    unstable::{changed_keys, changes_under, watch_prefixes},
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
        limits::{
            CHUNK_BYTES, LARGE_JSON, PART_BYTES, PART_BYTES_PER_SLOT, SHARED_EVENT_BYTES,
            WATCH_CHECK, WATCH_STALL,
        },
        offload, parameter,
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
use output::Output;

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
    serve(app, &params, request, vec![subject], Framing::Single).await
}

/// The way in which a stream marks its subjects and the ends of entries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// There is one subject, and the last change of an entry has the id.
    Single,
    /// A `part` event precedes each subject's changes, and a `position` event ends an entry. The
    /// changes themselves are thus the same bytes in all streams.
    Parts,
}

/// The changes that a watch is about, and their encoding.
pub(crate) struct Subject<E> {
    /// The prefix of the machine's keys.
    pub(crate) prefix: Bytes,
    pub(crate) window: Window,
    pub(crate) encoder: E,
}

/// The next changes, or what the subscription reports in their place.
type Item = Result<GroupBatch, ChangesError>;

/// Streams the changes of `subjects` from the request's start.
pub(crate) async fn serve<E: Encoder>(
    app: Arc<App>,
    params: &Params,
    request: Request,
    subjects: Vec<Subject<E>>,
    framing: Framing,
) -> Result<Response, ApiError> {
    let here = app.joined()?;
    app.check_participating()?;
    let from = match last_event_id(request.headers()) {
        Some(id) => Some(of_this_history(&app, id)?),
        None => params.from(&app)?,
    };
    let start = from.unwrap_or(here);
    let until = params
        .text("until")
        .map(|text| of_this_history(&app, &text))
        .transpose()?;
    let needed = until.map_or(start.cursor, |until| until.cursor.max(start.cursor));
    // A difference can only be computed from a state that has reached the start.
    let applied = app.group.when();
    let applied = timeout(params.timeout()?, applied.applied(needed));
    match applied.await {
        Ok(Ok(_)) => {}
        Ok(Err(_)) => return Err(ApiError::stopping()),
        Err(_) => return Err(ApiError::not_here_yet(needed, here.cursor)),
    }
    let caller = Caller::of(&request);
    let slots =
        (0..slots_for(&subjects, framing)).map(|_| app.watchers.take(caller.guard().owner()));
    let slots = slots.collect::<Result<_, _>>()?;
    let prefixes = Vec::from_iter(subjects.iter().map(|subject| subject.prefix.clone()));
    let changes = watch_prefixes(&app.group, prefixes, Since::Position(start));
    // The driver answers in order, so after this call it has also answered the subscription.
    app.group.events().await.map_err(|_| ApiError::stopping())?;
    let checked = caller.clone();
    let is_admitted = move || !checked.is_unconfirmed() && checked.check().is_ok();
    let socket = request.extensions().get::<Origin>();
    let socket = socket.expect("the server adds the socket").clone();
    socket.expect_acknowledgements();
    let cache_bytes = SHARED_EVENT_BYTES.min(app.capacity.unsent_bytes / 2);
    let mut watcher = Watcher {
        phase: Phase::Entries,
        subjects,
        framing,
        next_part: 0,
        owes_position: needed > start.cursor,
        changes: changes.in_slices(),
        lookahead: Lookahead::Empty,
        cache: app.events.join(cache_bytes),
        client: Client {
            socket,
            caller,
            accepts_ranges: accepts_ranges(request.headers()),
            was_probed: false,
        },
        output: Output::default(),
        position: start,
        last_id: start,
        timer: app.idle_watches.add(&app.peer, is_admitted),
        last_sent: Instant::now(),
        stalled_since: None,
        stopping: app.stopping.clone(),
        app: Arc::clone(&app),
        _slots: slots,
    };
    watcher.start()?;
    Ok(respond(watcher, start))
}

/// Returns the number of watches as which a stream counts, so that their limit bounds its memory.
fn slots_for<E>(subjects: &[Subject<E>], framing: Framing) -> usize {
    // The prefix is also in the window, and twice in the encoder.
    let bytes = subjects
        .iter()
        .map(|subject| PART_BYTES + 4 * subject.prefix.len());
    match framing {
        Framing::Single => 1,
        Framing::Parts => 1 + bytes.sum::<usize>() / PART_BYTES_PER_SLOT,
    }
}

fn respond(watcher: Watcher<impl Encoder>, start: Position) -> Response {
    let chunks = stream::unfold(Box::new(watcher), |mut watcher| {
        offload::scope(async move {
            let chunk = watcher.next_chunk().await?;
            Some((Ok::<_, Infallible>(chunk), watcher))
        })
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

fn accepts_ranges(headers: &HeaderMap) -> bool {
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
fn prevents_start(error: &ChangesError) -> bool {
    matches!(
        error,
        ChangesError::Forgotten { .. }
            | ChangesError::OtherHistory { .. }
            | ChangesError::TooManyReplays { .. }
    )
}

/// The sending side of one watch.
struct Watcher<E> {
    phase: Phase,
    subjects: Vec<Subject<E>>,
    framing: Framing,
    /// The first subject whose changes in the current batch are not in the output yet.
    next_part: usize,
    changes: Watch<GroupBatch>,
    lookahead: Lookahead,
    /// Encoded events, which watches of the same subject share.
    cache: Arc<EventCache>,

    client: Client,
    output: Output,
    /// Every wanted change up to this position has been sent.
    position: Position,
    /// The last id that was sent, from which the client would resume.
    last_id: Position,
    /// Whether the client has asked for a position as soon as the stream is up to date.
    owes_position: bool,

    timer: Arc<Timer>,
    last_sent: Instant,
    /// When this watch first saw the peer without a quorum, or behind the group.
    stalled_since: Option<Instant>,

    stopping: watch::Receiver<bool>,
    app: Arc<App>,
    _slots: Vec<Slot>,
}

/// The state of a watch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The watch sends the changes of log entries, with ids.
    Entries,
    /// A `reset` event has announced the snapshot at this cursor. The watch sends the difference
    /// to that snapshot, without ids, and then returns to `Entries`.
    Difference(Cursor),
    /// The `end` event is queued, and the stream closes after it.
    Ended,
}

/// A watcher's knowledge of the next item of its subscription.
enum Lookahead {
    /// No item was ready.
    Empty,
    /// The last chunk was full, so another item is likely to be ready.
    Likely,
    /// The item was taken from the subscription, and is not in the output yet.
    Taken(Item),
}

/// The receiving side of one watch.
struct Client {
    socket: Origin,
    caller: Caller,
    /// Whether the client knows the event `delete_range`.
    accepts_ranges: bool,
    /// Whether a comment was sent to find out if the client is still reading.
    was_probed: bool,
}

/// The reason why a watcher woke.
enum Wake {
    Item(Item),
    Idle,
    /// The subscription is live and empty, and the client waits for a position.
    UpToDate,
    /// The client has closed its half of the connection, but may still be reading.
    EndOfInput,
    ClientGone,
    Stopping,
}

impl<E: Encoder> Watcher<E> {
    /// Queues the first event. Fails if the stream cannot start at its position.
    fn start(&mut self) -> Result<(), ApiError> {
        if let Some(ready) = self.changes.next().now_or_never() {
            let first = ready.ok_or_else(ApiError::stopping)?;
            // Only the events of `kv` have key ranges, and those need no conversion.
            let has_range = |batch| {
                self.framing == Framing::Single
                    && self.subjects[0].encoder.bytes_to_convert(batch) == 0
                    && self
                        .encode(0, batch, &self.events_id(0, batch))
                        .is_ok_and(|events| events.has_key_range)
            };
            match &first {
                Err(error) if prevents_start(error) => return Err(interrupted(error)),
                Ok(batch) if !self.client.accepts_ranges && has_range(batch) => {
                    return Err(range_not_accepted());
                }
                _ => {}
            }
            self.lookahead = Lookahead::Taken(first);
        }
        self.send_position();
        Ok(())
    }

    /// Waits for the next bytes of the response. Returns `None` at its end.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        loop {
            self.output.seal();
            for chunk in self.output.sealed.drain(..) {
                let chunk = self.app.backlog.track(chunk, self.client.socket.close());
                self.output.ready.push_back(chunk);
            }
            if let Some(chunk) = self.output.ready.pop_front() {
                self.last_sent = Instant::now();
                return Some(chunk);
            }
            if self.phase == Phase::Ended {
                return None;
            }
            let wake = self.wait().await;
            // The timer wakes an idle watch within a second once this check would fail.
            if let Err(cause) = self.client.caller.confirm(WATCH_STALL).await {
                self.end(&cause);
                continue;
            }
            match wake {
                Wake::Item(Ok(changes)) => {
                    if let Err(cause) = self.send_changes(changes).await {
                        self.end(&cause);
                    }
                }
                Wake::Item(Err(ChangesError::Lagged(anchor))) => self.send_reset(anchor).await?,
                Wake::Item(Err(error)) => self.end(&interrupted(&error)),
                Wake::Idle => self.on_idle(),
                Wake::UpToDate => {
                    if let Phase::Difference(anchor) = self.phase {
                        self.end_difference(anchor);
                    }
                    self.send_progress();
                    self.owes_position = matches!(self.lookahead, Lookahead::Taken(_));
                }
                Wake::EndOfInput => {
                    self.client.was_probed = true;
                    self.output.push(KEEP_ALIVE);
                }
                Wake::ClientGone => return None,
                Wake::Stopping => self.end(&ApiError::stopping()),
            }
        }
    }

    async fn wait(&mut self) -> Wake {
        if !matches!(self.lookahead, Lookahead::Empty) {
            // Working off a backlog must not keep Raft from this thread.
            yield_now().await;
        }
        if let Lookahead::Taken(item) = mem::replace(&mut self.lookahead, Lookahead::Empty) {
            return Wake::Item(item);
        }
        let due = if self.phase == Phase::Entries && self.stalled_since.is_none() {
            // The first check after this time is the last before the client expects a keep-alive.
            self.last_sent + (WATCH_ALIVE - WATCH_CHECK)
        } else {
            // A difference or a stall can end without an item, so every check wakes the watch.
            self.last_sent
        };
        let subscription = poll_fn(|cx| match self.changes.poll_next_unpin(cx) {
            Poll::Pending if self.owes_position && self.changes.is_live() => {
                Poll::Ready(Wake::UpToDate)
            }
            polled => polled.map(|item| item.map_or(Wake::Stopping, Wake::Item)),
        });
        tokio::select! {
            wake = subscription => wake,
            _ = self.stopping.wait_for(|stopping| *stopping) => Wake::Stopping,
            () = self.client.socket.end_of_input(), if !self.client.was_probed => Wake::EndOfInput,
            () = self.client.socket.reset() => Wake::ClientGone,
            () = self.timer.wait(due) => Wake::Idle,
        }
    }

    /// Takes the next item into `lookahead` without waiting. Returns false if none is ready.
    fn look_ahead(&mut self) -> bool {
        let Some(item) = self.changes.next().now_or_never().flatten() else {
            return false;
        };
        self.lookahead = Lookahead::Taken(item);
        true
    }

    /// Sends `batch` and the batches that are ready after it, up to about one chunk.
    async fn send_changes(&mut self, mut batch: GroupBatch) -> Result<(), ApiError> {
        // A lagging peer applies entries too, so only a replay or a difference postpones the end.
        if !self.changes.is_live() {
            self.stalled_since = None;
        }
        let mut bytes = 0;
        self.lookahead = loop {
            bytes += self.send_batch(&batch).await?;
            if self.next_part > 0 {
                break Lookahead::Taken(Ok(batch));
            }
            // The next entry stays in its queue, where a limit applies if the client stalls.
            if bytes >= CHUNK_BYTES {
                break Lookahead::Likely;
            }
            match self.changes.next().now_or_never().flatten() {
                Some(Ok(next)) => batch = next,
                Some(item) => break Lookahead::Taken(item),
                None => break Lookahead::Empty,
            }
        };
        Ok(())
    }

    /// Sends one entry, or one slice of a difference. Returns the size of its events in bytes.
    ///
    /// Overlapping parts can multiply an entry's size, so this stops at `next_part` after a chunk.
    async fn send_batch(&mut self, batch: &GroupBatch) -> Result<usize, ApiError> {
        // A difference without wanted changes has no last slice, so the next entry ends it.
        if let Phase::Difference(anchor) = self.phase
            && anchor != batch.cursor
        {
            self.end_difference(anchor);
        }
        let mut bytes = 0;
        for part in mem::take(&mut self.next_part)..self.subjects.len() {
            if bytes >= CHUNK_BYTES {
                self.next_part = part;
                return Ok(bytes);
            }
            if self.framing == Framing::Single {
                bytes += self.send_part(part, batch).await?;
            } else if let Some(own) = changes_under(batch, &self.subjects[part].prefix) {
                bytes += self.send_part(part, &own).await?;
            }
        }
        match self.phase {
            Phase::Entries if self.framing == Framing::Parts => {
                self.position.cursor = batch.cursor;
                self.send_position();
            }
            Phase::Entries if bytes > 0 => {
                self.position.cursor = batch.cursor;
                self.last_id = self.position;
            }
            Phase::Difference(anchor) if !batch.partial => self.end_difference(anchor),
            _ => {}
        }
        Ok(bytes)
    }

    /// Sends the changes of one subject. Returns the size of their events in bytes.
    async fn send_part(&mut self, part: usize, batch: &GroupBatch) -> Result<usize, ApiError> {
        if self.subjects[part].encoder.is_stale() {
            self.subjects[part].encoder.prepare(&self.app).await;
        }
        let encoded = self
            .events(part, batch)
            .await
            .map_err(|error| interrupted(&error))?;
        if encoded.has_key_range && !self.client.accepts_ranges {
            return Err(range_not_accepted());
        }
        if encoded.has_drop {
            self.subjects[part].encoder.note_drop();
        }
        let bytes = encoded.events.len();
        if self.framing == Framing::Parts && bytes > 0 {
            self.output
                .push(format!("event: part\ndata: {{\"part\":{part}}}\n\n").into());
        }
        self.output.push(encoded.events);
        Ok(bytes)
    }

    /// Returns the events of an entry, or of a slice of a difference, which has no id.
    async fn events(&mut self, part: usize, batch: &GroupBatch) -> Result<Encoded, ChangesError> {
        let id = self.events_id(part, batch);
        if let Some(cached) = self.cache.get(&id) {
            return Ok(cached);
        }
        let bytes = self.subjects[part].encoder.bytes_to_convert(batch);
        if bytes <= LARGE_JSON {
            let encode = || self.encode(part, batch, &id);
            return self.cache.get_or_encode(id.clone(), encode);
        }
        offload::before_converting(bytes).await;
        // The runtime would wait for the cache's lock, so this conversion does not hold it.
        let cached = self.cache.get(&id);
        let encoded = cached.map_or_else(|| self.encode(part, batch, &id), Ok);
        self.cache.get_or_encode(id, || encoded)
    }

    fn events_id(&self, part: usize, batch: &GroupBatch) -> Id {
        let subject = &self.subjects[part];
        let entry = Position::new(self.position.genesis, batch.cursor);
        let is_difference = self.phase == Phase::Difference(batch.cursor);
        let has_id = !is_difference && self.framing == Framing::Single;
        Id {
            has_id,
            entry,
            slice: is_difference.then(|| changed_keys(batch)),
            prefix: subject.prefix.clone(),
            sees_all: subject.window.sees_all(),
            encoding: subject.encoder.name(),
        }
    }

    fn encode(&self, part: usize, batch: &GroupBatch, id: &Id) -> Result<Encoded, ChangesError> {
        let (subject, mut events) = (&self.subjects[part], Events::default());
        subject
            .encoder
            .encode(batch, &subject.window, &mut events)?;
        Ok(events.finish(id.has_id.then_some(id.entry)))
    }

    /// Announces that a snapshot replaced log entries. Returns `None` if its history is unknown.
    async fn send_reset(&mut self, anchor: Cursor) -> Option<()> {
        if anchor == Cursor::ZERO {
            // The group has another history now.
            let old = self.position.genesis;
            let when = self.app.group.when();
            let replaced = when.holds(|status| status.genesis.is_some_and(|now| now != old));
            let status = timeout(TIMEOUT, replaced).await.ok()?.ok()?;
            self.position.genesis = status.genesis?;
        }
        self.phase = Phase::Difference(anchor);
        self.send_cursor("reset", Position::new(self.position.genesis, anchor), None);
        Some(())
    }

    fn end_difference(&mut self, anchor: Cursor) {
        self.phase = Phase::Entries;
        self.position.cursor = anchor;
        self.send_position();
    }

    /// Ends the watch if the peer no longer follows the group, and keeps it alive otherwise.
    fn on_idle(&mut self) {
        if let Err(poisoned) = self.app.check_participating() {
            self.end(&poisoned);
            return;
        }
        if let Phase::Difference(anchor) = self.phase {
            // A difference without wanted changes has no last slice. It has ended once the
            // subscription is empty and live again.
            if self.look_ahead() {
                return;
            }
            if self.changes.is_live() {
                self.end_difference(anchor);
            }
        }
        match self.app.why_not_following() {
            None => self.stalled_since = None,
            Some(why) => {
                let since = self.stalled_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= WATCH_STALL {
                    // The client first gets the changes that this peer has.
                    if !self.look_ahead() {
                        self.send_progress();
                        self.end(&stalled(&why));
                    }
                    return;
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
        let is_empty = !self.look_ahead();
        let is_same_history = status.genesis == Some(self.position.genesis);
        if is_same_history && is_empty && self.changes.is_live() && self.phase == Phase::Entries {
            self.position.cursor = self.position.cursor.max(status.applied);
        }
        // During a difference, the client must keep the position from before the reset.
        if self.last_id == self.position || matches!(self.phase, Phase::Difference(_)) {
            self.output.push(KEEP_ALIVE);
        } else {
            self.send_position();
        }
    }

    fn send_position(&mut self) {
        self.last_id = self.position;
        self.send_cursor("position", self.position, Some(self.position));
    }

    fn send_cursor(&mut self, kind: &str, cursor: Position, id: Option<Position>) {
        let cursor = cursor.to_string();
        let mut events = Events::default();
        events.push(kind, &PositionEvent { cursor });
        self.output.push(events.finish(id).events);
    }

    fn end(&mut self, why: &ApiError) {
        let event = format!("event: end\ndata: {}\n\n", why.to_json());
        self.output.push(event.into());
        self.phase = Phase::Ended;
    }
}

fn range_not_accepted() -> ApiError {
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
