//! `POST /v1/import`: writes a batch of JSON lines as one log entry.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{
    Expiry,
    limits::{BATCH_BYTES, BATCH_ITEMS},
};
use quorate_api::{
    entry::{Entry, EntryBody, SHAPE, Values},
    limits::IMPORT_BODY,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    auth::{
        caller::Caller,
        rights::{Right, Usage},
    },
    base::{
        blob::{Blob, KV},
        body,
        error::{self, ApiError},
        parameter,
        params::Params,
        precondition,
    },
    peer::{data_state::App, writer::WriteOptions},
};

const SPLIT: &str = "use `quorate import`, which splits its input into batches";

#[derive(Debug, Serialize, ToSchema)]
struct Imported {
    /// The number of entries.
    imported: usize,
}

/// Writes all entries of the body, or none.
#[utoipa::path(
    post, path = "/v1/import", operation_id = "import", tag = "keys",
    params(parameter::Text, parameter::Timeout),
    request_body(
        description = "One entry per line.",
        content = EntryBody, content_type = "application/x-ndjson",
    ),
    responses((status = 200, description = "The batch is committed.", body = Imported)),
)]
pub(crate) async fn import(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["text", "timeout_ms"])?;
    let values = Values::text_if(params.flag("text")?);
    precondition::refuse_any(request.headers())?;
    if request.headers().contains_key("quorate-request") {
        return Err(ApiError::malformed(
            "an import cannot have a Quorate-Request header",
            "leave it out: a repeated import writes the same values again",
        ));
    }
    let options = WriteOptions::of(&params, &request)?;
    // Some generated clients can send a body of bytes only with the generic type.
    body::check_type(request.headers(), "application/octet-stream")
        .or_else(|_| body::check_type(request.headers(), "application/x-ndjson"))?;
    let caller = Caller::of(&request);
    let body = body::read(request, IMPORT_BODY).await;
    let body = body.map_err(|error| match error.status() {
        StatusCode::PAYLOAD_TOO_LARGE => too_large(&format!("over {IMPORT_BODY} bytes of JSON")),
        _ => error,
    })?;
    let mut items = parse(&body, values, &caller)?;
    let count = items.len();
    let insert = |Entry { key, value, ttl }| match ttl {
        Some(ttl) => app
            .kv
            .insert_with(key, Blob(value), Expiry::Ttl(ttl))
            .without_input(),
        None => app.kv.insert(key, Blob(value)).without_input(),
    };
    if count > 1 {
        let size = |it: &Entry| app.kv.batch_size(&it.key, &Blob(it.value.clone()));
        let bytes: usize = items.iter().map(size).sum();
        if count > BATCH_ITEMS || bytes > BATCH_BYTES {
            return Err(too_large(&format!("{count} keys in {bytes} bytes")));
        }
        if items.iter().any(|it| it.ttl.is_some()) {
            let writes: Vec<_> = items.into_iter().map(insert).collect();
            let write = app.group.transaction().then(writes).commit();
            let done = app.commit(write, options).await;
            done.map_err(|error| error.with_size_hint(SPLIT))?;
        } else {
            let items = items.into_iter().map(|it| (it.key, Blob(it.value)));
            app.commit(app.kv.insert_many(items), options).await?;
        }
    } else if let Some(entry) = items.pop() {
        // The largest value fits into an insert but not into a batch.
        app.commit(insert(entry), options).await?;
    }
    Ok(error::json(StatusCode::OK, &Imported { imported: count }))
}

fn parse(body: &[u8], values: Values, caller: &Caller) -> Result<Vec<Entry>, ApiError> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let lines = (1..).zip(body.split(|byte| *byte == b'\n'));
    let lines = lines.filter(|(_, line)| !line.trim_ascii().is_empty());
    let entries = lines.map(|(number, line): (u64, _)| {
        let line = std::str::from_utf8(line).map_err(|_| "the line is not UTF-8".to_owned());
        let entry = line.and_then(|line| Entry::parse(line, values));
        let entry = entry.map_err(|why| {
            let hint = format!("send one {SHAPE} per line; add text=true if the values are text");
            ApiError::malformed(format!("line {number}: {why}"), hint)
        })?;
        let allowed = caller.require(Right::Keys(Usage::Write, KV, &entry.key));
        allowed.map_err(|error| error.at(&format!("line {number}")))?;
        Ok(entry)
    });
    entries.collect()
}

fn too_large(size: &str) -> ApiError {
    ApiError::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "too_large",
        format!("the batch has {size}; the limit is {BATCH_ITEMS} keys in {BATCH_BYTES} bytes"),
        SPLIT,
    )
}
