//! `/v1/collections`: every kind of collection, with JSON keys and values.
//!
//! [`table`] lists the operations. The routes, transactions, imports and the OpenAPI description
//! are all derived from it. A request becomes a command of the built-in state machine: a write goes
//! through the log, and a read runs on a copy of a snapshot.

pub(crate) mod arguments;
pub(crate) mod describe;
pub(crate) mod devices;
pub(crate) mod export;
pub(crate) mod expose;
pub(crate) mod format;
mod items;
pub(crate) mod outbox;
mod outcome;
mod page;
mod plan;
pub(crate) mod route;
mod table;
pub(crate) mod transaction;
mod versions;
pub(crate) mod watch;

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use quorate::{CollectionInfo, CollectionKind as Kind, Snapshot, View, access::Grant};
use quorate_api::wire::{CollectionBody, CollectionsBody};
use quorate_state::collections::{self as state, encode_key};

use crate::{
    auth::{
        caller::Caller,
        rights::{Right, Usage},
    },
    base::{error::ApiError, parameter, params::Params},
    peer::data_state::App,
};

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
///
/// The page has the collections that the caller may read, and `size` counts only such keys.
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
    let caller = Caller::of(&request);
    let all = tokio::task::spawn_blocking(move || readable(snapshot, &caller)).await;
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

/// Returns the collections that `caller` may read, with the number of keys that it may read.
fn readable(snapshot: Snapshot, caller: &Caller) -> Vec<CollectionInfo> {
    let (mut all, tree) = (snapshot.collections(), items::tree(snapshot));
    all.retain_mut(|info| {
        if caller.has(Right::Keys(Usage::Read, &info.name, b"")) {
            return true;
        }
        let prefixes = caller.grants().iter().filter_map(|grant| match grant {
            Grant::Read { collection, prefix } if *collection == info.name => Some(prefix),
            _ => None,
        });
        let mut prefixes = Vec::from_iter(prefixes);
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        let head = state::prefix(info.kind, &info.name).unwrap_or_default();
        let count =
            |prefix: &Vec<u8>| View::new(&tree).count(&[&head[..], &encode_key(prefix)].concat());
        info.len = prefixes.iter().copied().map(count).sum();
        !prefixes.is_empty() && matches!(info.kind, Kind::Map | Kind::Set)
    });
    all
}
