//! The changes of one collection or of several, as the events of [`watch`].

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Request, State},
    response::Response,
};
use bytes::Bytes;
use quorate::{ChangesError, CollectionKind as Kind, GroupBatch, Read, Snapshot, View};
use quorate_api::limits::TIMEOUT;
use quorate_state::collections::{self, Cause, Event};
use serde::Deserialize;
use utoipa::ToSchema;

use super::{
    arguments::{Fields, Input},
    items::{self, Item, copy},
    plan::Step,
    route::read_json,
    table,
    transaction::{each, input, invalid},
};
use crate::{
    auth::caller::Caller,
    base::{
        codec::Format,
        error::ApiError,
        limits::WATCH_PARTS,
        parameter,
        params::Params,
        representation::{self, Representation},
    },
    peer::{data_state::App, writer::WriteOptions},
    routes::watch::{
        self, Framing, Subject, Window,
        encoder::{Encoder, Events},
    },
};

/// Converts the changes of one collection, which may be created or replaced during the watch.
#[derive(Debug)]
struct Collection {
    input: Input,
    /// Whether the codec was found for the collection that now has the name.
    is_current: bool,
}

/// The collections that one stream watches.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct WatchBody {
    /// 1 to 64 parts, each with `kind` and `name`. A map or a set may also have `prefix`.
    #[schema(value_type = Vec<Object>)]
    parts: Vec<Fields>,
}

/// Streams the changes of several collections as server-sent events.
///
/// A `part` event gives the index of the part to which the following `change` events belong. A
/// `position` event ends the changes of each log entry, and only that event has an id.
#[utoipa::path(
    post, path = "/v1/collections/watch", operation_id = "watch_collections", tag = "collections",
    params(parameter::After, parameter::Until, parameter::Timeout, parameter::LastEventId),
    request_body = WatchBody,
    responses((
        status = 200, description = "The stream.",
        body = String, content_type = "text/event-stream",
    )),
)]
pub(crate) async fn watch_parts(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["from", "until", "timeout_ms"])?;
    let mut options = WriteOptions::of(&params, &request)?;
    let caller = Caller::of(&request);
    let (head, body) = request.into_parts();
    let WatchBody { parts } =
        read_json(Request::from_parts(head.clone(), body), &mut options).await?;
    if !(1..=WATCH_PARTS).contains(&parts.len()) {
        return Err(ApiError::malformed(
            format!(
                "the watch has {} parts, but needs 1 to {WATCH_PARTS}",
                parts.len()
            ),
            "name each collection in `parts`; one shorter prefix can replace several parts",
        ));
    }
    let inputs = each("parts", parts, |mut fields| {
        let input = input(&app, &mut fields)?;
        let operation = table::operation(input.kind, "watch", false).map_err(invalid)?;
        Ok(Step::new(operation, input, fields, &caller)?.input)
    })?;
    let request = Request::from_parts(head, Body::empty());
    open(app, inputs, Framing::Parts, &params, request).await
}

pub(super) async fn open(
    app: Arc<App>,
    inputs: Vec<Input>,
    framing: Framing,
    params: &Params,
    request: Request,
) -> Result<Response, ApiError> {
    let caller = Caller::of(&request);
    let mut subjects = Vec::from_iter(inputs.into_iter().map(|input| subject(input, &caller)));
    if subjects.iter().any(|subject| subject.encoder.is_stale())
        && let Ok(snapshot) = app.read(Read::Local, TIMEOUT).await
    {
        for subject in &mut subjects {
            subject.encoder.refresh(&app, snapshot.clone())?;
        }
    }
    let codecs = subjects.iter().map(|subject| &subject.encoder.input.codec);
    let tags = Representation::header(codecs.map(|codec| codec.representation));
    let mut response = watch::serve(app, params, request, subjects, framing).await?;
    response.headers_mut().insert(representation::HEADER, tags);
    Ok(response)
}

fn subject(input: Input, caller: &Caller) -> Subject<Collection> {
    let mut prefix = collections::prefix(input.kind, &input.name).unwrap_or_default();
    prefix.extend_from_slice(&input.key);
    let is_current = input.codec.format != Format::Json;
    Subject {
        prefix: prefix.into(),
        window: Window::of(caller, &input.name, &input.key),
        encoder: Collection { input, is_current },
    }
}

impl Encoder for Collection {
    fn name(&self) -> &'static str {
        self.input.codec.format.name()
    }

    fn encode(
        &self,
        batch: &GroupBatch,
        window: &Window,
        events: &mut Events,
    ) -> Result<(), ChangesError> {
        for mut change in changes(batch) {
            match (change.plain.change.as_deref(), change.plain.size) {
                (Some("remove_range"), Some(count)) => {
                    let bounds = (change.key.map(Vec::from), change.end.map(Vec::from));
                    let (start, end, count) = window.clamp(bounds, count);
                    (change.key, change.end) = (start.map(Bytes::from), end.map(Bytes::from));
                    change.plain.size = Some(count);
                }
                (Some("drop"), _) => events.has_drop = true,
                _ => {}
            }
            events.push("change", &change.show(&self.input.codec));
        }
        Ok(())
    }

    fn bytes_to_convert(&self, batch: &GroupBatch) -> usize {
        let bytes = batch.raw_events().map(|(.., event)| match event {
            Event::Put { value, .. }
            | Event::ListInserted { value, .. }
            | Event::ListSet { value, .. }
            | Event::JobPushed { value, .. } => value.len(),
            Event::Prioritized(item) => item.value.len(),
            _ => 0,
        });
        bytes.sum()
    }

    fn note_drop(&mut self) {
        self.is_current = false;
    }

    fn is_stale(&self) -> bool {
        !self.is_current
    }

    async fn prepare(&mut self, app: &App) {
        // A peer that cannot read yet tries again at the next change.
        if let Ok(snapshot) = app.read(Read::Local, TIMEOUT).await {
            // If the name now has another kind, the remaining changes keep their codec.
            self.refresh(app, snapshot).unwrap_or_default();
        }
    }
}

impl Collection {
    /// Looks the codec up, unless it is current. Fails if the name belongs to another kind.
    fn refresh(&mut self, app: &App, snapshot: Snapshot) -> Result<(), ApiError> {
        if !self.is_current {
            let Input {
                kind, name, codec, ..
            } = &mut self.input;
            let found = app.codec_in(View::new(&items::tree(snapshot)), *kind, name)?;
            (*codec, self.is_current) = (found.unwrap_or(*codec), found.is_some());
        }
        Ok(())
    }
}

fn changes(batch: &GroupBatch) -> Vec<Item> {
    let mut events = Vec::from_iter(batch.raw_events());
    // Every differing page of a list produces the same event.
    events.dedup_by(|a, b| a.2 == Event::ListChanged && b.2 == Event::ListChanged);
    events
        .into_iter()
        .filter_map(|(kind, _, event)| change(kind, event))
        .collect()
}

fn change(kind: Kind, event: Event<'_>) -> Option<Item> {
    let has_keys = matches!(kind, Kind::Map | Kind::Set | Kind::PriorityQueue);
    let mut item = Item::default();
    let (key, plain) = (&mut item.key, &mut item.plain);
    let name = match event {
        Event::Put {
            key: written,
            value,
        } => {
            *key = copy(written).filter(|_| has_keys);
            item.value = copy(value).filter(|_| kind != Kind::Set);
            "put"
        }
        Event::Removed {
            key: removed,
            cause,
        } => {
            *key = copy(removed).filter(|_| has_keys);
            plain.expired = (cause == Cause::Expired).then_some(true);
            "remove"
        }
        Event::RangeRemoved { range, count } => {
            *key = copy(range.start.0).filter(|start| !start.is_empty());
            (item.end, plain.size) = (range.end.and_then(|end| copy(end.0)), Some(count));
            "remove_range"
        }
        Event::Counter(number) => return Some(named("put", Item::of_counter(number))),
        Event::Prioritized(it) => return Some(named("put", Item::of_prioritized(&it, |it| it))),
        Event::ListInserted { index, value } | Event::ListSet { index, value } => {
            (plain.index, item.value) = (Some(index), copy(value));
            if matches!(event, Event::ListSet { .. }) {
                "put"
            } else {
                "insert"
            }
        }
        Event::ListRemoved { index } => {
            plain.index = Some(index);
            "remove"
        }
        Event::ListTruncated { len } => {
            plain.size = Some(len);
            "truncate"
        }
        Event::JobPushed { id, value } => return Some(job("push", id, Item::of_value(value))),
        Event::JobClaimed { id } => return Some(job("claim", id, item)),
        Event::JobDelayed { id } => return Some(job("delay", id, item)),
        Event::JobReleased { id } => return Some(job("release", id, item)),
        Event::JobRemoved { id } => return Some(job("remove", id, item)),
        Event::ListChanged => "reload",
        Event::Cleared => "clear",
        Event::Dropped => "drop",
        _ => return None,
    };
    Some(named(name, item))
}

fn job(name: &str, id: u64, mut item: Item) -> Item {
    item.plain.id = Some(id);
    named(name, item)
}

fn named(name: &str, mut item: Item) -> Item {
    item.plain.change = Some(name.to_owned());
    item
}
