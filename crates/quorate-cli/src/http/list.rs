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
    http::header,
    response::{IntoResponse as _, Response},
};
use quorate::KeyRange;
use serde_json::json;

use crate::{
    blob::{Blob, KV},
    entry,
    limits::{PAGE_BYTES, PAGE_ITEMS, PAGE_ITEMS_DEFAULT},
};

use super::{
    app::{App, mark},
    error::ApiError,
    params::Params,
};

const PARAMETERS: [&str; 8] = [
    "prefix",
    "start",
    "end",
    "limit",
    "reverse",
    "keys_only",
    "consistency",
    "timeout_ms",
];

/// Lists a page.
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &PARAMETERS)?;
    let (range, limit) = (range(&params)?, limit(&params)?);
    let keys_only = params.flag("keys_only")?;
    let snapshot = app.read(params.read(&app)?, params.timeout()?).await?;
    let position = app.place(snapshot.cursor());
    let page = snapshot.page::<Vec<u8>, Blob>(KV, &range, limit);
    let page = page.map_err(|error| ApiError::of_read(&error, None))?;
    let mut next = page.next;
    let mut body = String::from("{\"items\":[");
    for (at, (key, Blob(value))) in page.items.into_iter().enumerate() {
        let value = (!keys_only).then_some(&value[..]);
        if at > 0 {
            if body.len() + entry::json_len(&key, value.unwrap_or_default()) > PAGE_BYTES {
                next = Some(key);
                break;
            }
            body.push(',');
        }
        if keys_only {
            body.push('{');
            entry::write_key(&mut body, "key", &key);
            body.push('}');
        } else {
            entry::write(&mut body, &key, value);
        }
    }
    body.push_str("],");
    match next {
        Some(next) => entry::write_key(&mut body, "next", &next),
        None => body.push_str("\"next\":null"),
    }
    let cursor = json!(position.map(|position| position.to_string()));
    body.push_str(&format!(",\"cursor\":{cursor}}}\n"));
    let mut response = ([(header::CONTENT_TYPE, "application/json")], body).into_response();
    mark(&mut response, position);
    Ok(response)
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

fn limit(params: &Params) -> Result<usize, ApiError> {
    let Some(text) = params.non_empty("limit").map(String::from_utf8_lossy) else {
        return Ok(PAGE_ITEMS_DEFAULT);
    };
    match text.parse() {
        Ok(limit @ 1..=PAGE_ITEMS) => Ok(limit),
        _ => Err(ApiError::malformed(
            format!("limit={text:?} is not a number from 1 to {PAGE_ITEMS}"),
            "ask for a smaller page, and pass its `next` as `start` for the following one",
        )),
    }
}
