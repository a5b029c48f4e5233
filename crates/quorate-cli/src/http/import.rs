//! `POST /v1/import`: writes a batch of JSON lines as one log entry.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::limits::{BATCH_BYTES, BATCH_ITEMS};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    blob::Blob,
    entry::{Entry, EntryBody, SHAPE},
    limits::IMPORT_BODY,
};

use super::{
    app::App,
    body,
    error::{self, ApiError},
    openapi::parameter,
    params::Params,
    precondition,
};

#[derive(Debug, Serialize, ToSchema)]
struct Imported {
    /// The number of entries.
    imported: usize,
}

/// Writes all entries of the body, or none.
#[utoipa::path(
    post, path = "/v1/import", operation_id = "import", tag = "keys",
    params(parameter::Timeout),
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
    let timeout = Params::of(request.uri(), &["timeout_ms"])?.timeout()?;
    precondition::refuse_any(request.headers())?;
    if request.headers().contains_key("quorate-request") {
        return Err(ApiError::malformed(
            "an import cannot have a Quorate-Request header",
            "leave it out: a repeated import writes the same values again",
        ));
    }
    body::check_type(request.headers(), "application/x-ndjson")?;
    let body = body::take(request.into_body(), IMPORT_BODY).await;
    let body = body.map_err(|error| match error.status() {
        StatusCode::PAYLOAD_TOO_LARGE => too_large(&format!("over {IMPORT_BODY} bytes of JSON")),
        _ => error,
    })?;
    let mut items = parse(&body)?;
    let count = items.len();
    if count > 1 {
        let sizes = items.iter().map(|(k, v)| app.kv.batch_size(k, v));
        let bytes: usize = sizes.sum();
        if count > BATCH_ITEMS || bytes > BATCH_BYTES {
            return Err(too_large(&format!("{count} keys in {bytes} bytes")));
        }
        app.commit(app.kv.insert_many(items), timeout).await?;
    } else if let Some((key, value)) = items.pop() {
        // The largest value fits into an insert but not into a batch.
        app.commit(app.kv.insert(key, value), timeout).await?;
    }
    Ok(error::json(StatusCode::OK, &Imported { imported: count }))
}

fn parse(body: &[u8]) -> Result<Vec<(Vec<u8>, Blob)>, ApiError> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let lines = (1..).zip(body.split(|byte| *byte == b'\n'));
    let lines = lines.filter(|(_, line)| !line.trim_ascii().is_empty());
    let entries = lines.map(|(number, line): (u64, _)| {
        let line = std::str::from_utf8(line).map_err(|_| "the line is not UTF-8".to_owned());
        match line.and_then(Entry::parse) {
            Ok(entry) => Ok((entry.key, Blob(entry.value))),
            Err(why) => Err(ApiError::malformed(
                format!("line {number}: {why}"),
                format!("send one {SHAPE} per line"),
            )),
        }
    });
    entries.collect()
}

fn too_large(size: &str) -> ApiError {
    ApiError::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "too_large",
        format!("the batch has {size}; the limit is {BATCH_ITEMS} keys in {BATCH_BYTES} bytes"),
        "use `quorate import`, which splits its input into batches",
    )
}
