//! `GET /v1/kv`: one page of keys and values, in key order.
//!
//! ```text
//! {"items":[{"key":"a","value":"MQ=="}],"next":"b","cursor":"GENESIS/2/17"}
//! ```
//!
//! `next` is the `start` of the following page in either direction, and `null` after the last.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use data_encoding::BASE64;
use quorate::KeyRange;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    blob::{Blob, KV},
    entry,
    limits::PAGE_BYTES,
    output,
};

use super::{
    app::App, error::ApiError, metadata::MetadataBody, openapi::parameter, params::Params,
};

const PARAMETERS: [&str; 9] = [
    "prefix",
    "start",
    "end",
    "limit",
    "reverse",
    "keys_only",
    "metadata",
    "consistency",
    "timeout_ms",
];

/// A page of keys. It also ends at 1 MiB of JSON, so only `next` tells whether more keys follow.
#[derive(Debug, Serialize, ToSchema)]
struct PageBody {
    items: Vec<ItemBody>,
    /// The `start` of the following page, or null after the last. Absent if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    next: Option<Option<String>>,
    /// Any other `start` of the following page, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_base64: Option<String>,
    /// The position in the log at which the page was read.
    cursor: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct ItemBody {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// Any other key, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The value in base64, unless `keys_only` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Present if the parameter `metadata` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<MetadataBody>,
}

/// Lists one page of keys and values, ordered by their bytes.
#[utoipa::path(
    get, path = "/v1/kv", operation_id = "list", tag = "keys",
    params(
        parameter::Prefix, parameter::Start, parameter::End, parameter::Limit, parameter::Reverse,
        parameter::KeysOnly, parameter::Metadata, parameter::Consistency, parameter::Timeout,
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
    let snapshot = app.read(params.read(&app)?, params.timeout()?).await?;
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
        let metadata = metadata.map(|entry| MetadataBody::of(&entry, view.expiry(&key)));
        bytes += entry::json_len(&key, value.unwrap_or_default()) + 1;
        bytes += metadata.as_ref().map_or(0, |it| output::line(it).len());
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
    let (next, next_base64) = next.map(entry::text_or_base64).unwrap_or_default();
    let next = next_base64.is_none().then_some(next);
    Ok(app.respond(snapshot.cursor(), |cursor| PageBody {
        items,
        next,
        next_base64,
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
