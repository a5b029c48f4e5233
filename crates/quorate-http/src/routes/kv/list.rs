//! `GET /v1/kv`: one page of keys and values, in key order.
//!
//! ```text
//! {"items":[{"key":"a","value":"MQ=="}],"next":"b","cursor":"GENESIS/2/17"}
//! ```
//!
//! `next` is the `start` of the following page in either direction, and `null` after the last.
//! A page with a `next` also names its `snapshot`, from which the following pages can be read.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use data_encoding::BASE64;
use quorate::KeyRange;
use quorate_api::{
    entry, text,
    wire::{ItemBody, PageBody},
};

use crate::{
    base::{
        blob::{Blob, KV},
        budget::Reservation,
        error::ApiError,
        limits::{PAGE_BYTES, PAGE_MEMORY},
        metadata::metadata_body,
        parameter,
        params::Params,
    },
    peer::data_state::App,
};

const PARAMETERS: [&str; 10] = [
    "prefix",
    "start",
    "snapshot",
    "end",
    "limit",
    "reverse",
    "keys_only",
    "metadata",
    "consistency",
    "timeout_ms",
];

/// Lists one page of keys and values, ordered by their bytes.
#[utoipa::path(
    get, path = "/v1/kv", operation_id = "list", tag = "keys",
    params(
        parameter::Prefix, parameter::Start, parameter::End, parameter::Limit, parameter::Reverse,
        parameter::KeysOnly, parameter::Metadata, parameter::Snapshot, parameter::Consistency,
        parameter::Timeout,
    ),
    responses((status = 200, description = "The page.", body = PageBody)),
)]
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &PARAMETERS)?;
    let (range, limit) = (range(&params)?, params.limit()?);
    let (keys_only, with_metadata) = (params.flag("keys_only")?, params.flag("metadata")?);
    let read = params.read(&app)?;
    let reservation = Reservation::of(&request);
    // A read can wait for minutes, so it reserves only afterwards.
    let snapshot = app.pages.read(&app, &params, read).await?;
    reservation.resize(PAGE_MEMORY).await?;
    let page = snapshot.page::<Vec<u8>, Blob>(KV, &range, limit);
    let page = page.map_err(|error| ApiError::of_read(&error, None))?;
    let (mut items, mut next, mut bytes) = (Vec::new(), page.next, 0);
    let view = snapshot.view(&app.kv);
    let view = view.map_err(|error| ApiError::of_read(&error, None))?;
    for (key, Blob(value)) in page.items {
        let value = (!keys_only).then_some(&value[..]);
        let metadata = match with_metadata {
            true => view.entry(&key),
            false => Ok(None),
        };
        let metadata = metadata.map_err(|error| ApiError::of_read(&error, None))?;
        let metadata = metadata.map(|entry| metadata_body(&entry, view.expiry(&key)));
        bytes += entry::json_len(&key, value.unwrap_or_default()) + 1;
        bytes += metadata.as_ref().map_or(0, |it| text::line(it).len());
        if !items.is_empty() && bytes > PAGE_BYTES {
            next = Some(key);
            break;
        }
        let (key, key_base64) = entry::text_or_base64(key);
        let value = value.map(|value| BASE64.encode(value));
        items.push(ItemBody {
            key,
            key_base64,
            value,
            metadata,
        });
    }
    let retained = match next {
        Some(_) => app.pages.retain(&app, snapshot.clone(), read).await,
        None => None,
    };
    let (next, next_base64) = next.map(entry::text_or_base64).unwrap_or_default();
    let next = next_base64.is_none().then_some(next);
    Ok(app.respond(snapshot.cursor(), |cursor| PageBody {
        items,
        next,
        next_base64,
        snapshot: retained,
        cursor,
    }))
}

/// Returns the requested keys. `start` is inclusive and `end` exclusive, in listing order.
fn range(params: &Params) -> Result<KeyRange<Vec<u8>>, ApiError> {
    let reverse = params.flag("reverse")?;
    // Only the library can store the empty key. As `next`, it would restart a reverse listing.
    let mut range = KeyRange::all()
        .greater_than(&b""[..])
        .prefix(params.bytes("prefix").unwrap_or_default());
    if reverse {
        range = range.reverse();
    }
    if let Some(start) = params.non_empty("start") {
        range = range.start_at(start);
    }
    Ok(match params.non_empty("end") {
        Some(end) if reverse => range.greater_than(end),
        Some(end) => range.less_than(end),
        None => range,
    })
}
