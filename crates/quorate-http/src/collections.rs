//! `/v1/collections`: every kind of collection, with JSON keys and values.
//!
//! [`table`] lists the operations. The routes, transactions, imports and the OpenAPI description
//! are all derived from it. A request becomes a command of the built-in state machine: a write goes
//! through the log, and a read runs on a copy of a snapshot.

mod arguments;
pub(crate) mod codec;
pub(crate) mod describe;
pub(crate) mod export;
pub(crate) mod expose;
pub(crate) mod items;
mod outcome;
mod page;
mod plan;
pub(crate) mod route;
mod table;
pub(crate) mod transaction;
pub(crate) mod watch;

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use quorate::CollectionKind as Kind;
use quorate_api::wire::{CollectionBody, CollectionsBody};

use crate::{app::App, error::ApiError, openapi::parameter, params::Params};

/// The kinds, with their names in paths and in JSON.
const KINDS: [(Kind, &str); 8] = [
    (Kind::Map, "map"),
    (Kind::Set, "set"),
    (Kind::List, "list"),
    (Kind::Cell, "cell"),
    (Kind::Once, "once"),
    (Kind::Counter, "counter"),
    (Kind::PriorityQueue, "priority_queue"),
    (Kind::Queue, "queue"),
];

fn kind_name(kind: Kind) -> &'static str {
    let found = KINDS.iter().find(|(known, _)| *known == kind);
    found.map_or("unknown", |(_, name)| name)
}

fn parse_kind(text: &str) -> Result<Kind, String> {
    let found = KINDS.iter().find(|(_, name)| *name == text);
    found.map(|(kind, _)| *kind).ok_or_else(|| {
        let known = KINDS.map(|(_, name)| name).join(", ");
        format!("the kind {text:?} is none of {known}")
    })
}

/// Lists one page of collections, with their kinds and sizes.
#[utoipa::path(
    get, path = "/v1/collections", operation_id = "list_collections", tag = "collections",
    params(parameter::Start, parameter::Limit, parameter::Consistency, parameter::Timeout),
    responses((status = 200, description = "The page.", body = CollectionsBody)),
)]
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let known = ["start", "limit", "consistency", "timeout_ms"];
    let params = Params::of(request.uri(), &known)?;
    let (start, limit) = (params.bytes("start").unwrap_or_default(), params.limit()?);
    let snapshot = app.read(params.read(&app)?, params.timeout()?).await?;
    let cursor = snapshot.cursor();
    let all = tokio::task::spawn_blocking(move || snapshot.collections()).await;
    let all = all.map_err(|_| ApiError::stopping())?.into_iter();
    let mut rest = all.skip_while(|it| it.name.as_bytes() < start);
    let page = rest.by_ref().take(limit).map(|it| CollectionBody {
        format: app.codec_of(&it).format.name().to_owned(),
        kind: kind_name(it.kind).to_owned(),
        size: it.len,
        name: it.name,
    });
    let (collections, next) = (page.collect(), rest.next().map(|it| it.name));
    Ok(app.respond(cursor, |cursor| CollectionsBody {
        collections,
        next,
        cursor,
    }))
}
