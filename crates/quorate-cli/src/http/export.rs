//! `GET /v1/export`: all keys with a prefix, from one snapshot, as JSON lines.
//!
//! A first pass over the snapshot computes `Content-Length`. Chunked encoding would save that pass,
//! but a proxy that speaks HTTP/1.0 to the peer, as nginx does by default, could then not tell a
//! cut-off export from a complete one. Both passes run on blocking threads, because Raft shares the
//! async ones.

use std::{io, sync::Arc};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderValue, header},
    response::Response,
};
use bytes::Bytes;
use futures::stream;
use quorate::{KeyRange, MapIter};
use tokio::task::spawn_blocking;

use crate::{
    blob::{Blob, KV},
    entry::{self, EntryBody},
    limits::{CHUNK_BYTES, EXPORTS},
};

use super::{
    app::{App, mark},
    error::ApiError,
    openapi::parameter,
    params::Params,
};

type Items = MapIter<Vec<u8>, Blob>;

/// Streams all keys and values at one cursor, as JSON lines.
#[utoipa::path(
    get, path = "/v1/export", operation_id = "export", tag = "keys",
    params(parameter::Prefix, parameter::Consistency, parameter::Timeout),
    responses((
        status = 200, description = "One entry per line.",
        body = EntryBody, content_type = "application/x-ndjson",
    )),
)]
pub(crate) async fn export(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["prefix", "consistency", "timeout_ms"])?;
    let range = KeyRange::all().prefix(params.bytes("prefix").unwrap_or_default());
    let snapshot = app.read(params.read(&app)?, params.timeout()?).await?;
    let permit = Arc::clone(&app.exports).try_acquire_owned();
    let permit = permit.map_err(|_| ApiError::at_limit(EXPORTS, "running exports"))?;
    let position = app.place(snapshot.cursor());
    let items = snapshot.range(KV, &range);
    // The permit moves along, so that a scan counts even if its client has gone.
    let measured = spawn_blocking(move || (length(items), permit)).await;
    let (length, permit) = measured.map_err(|_| ApiError::stopping())?;
    let length = length?;
    let state = (snapshot.range(KV, &range), permit);
    let chunks = stream::try_unfold(state, |(mut items, permit)| async {
        let encoded = spawn_blocking(move || {
            let chunk = next_chunk(&mut items)?;
            io::Result::Ok(chunk.map(|chunk| (chunk, (items, permit))))
        });
        encoded.await?
    });
    let mut response = Response::new(Body::from_stream(chunks));
    let headers = response.headers_mut();
    let kind = HeaderValue::from_static("application/x-ndjson");
    headers.insert(header::CONTENT_TYPE, kind);
    headers.insert(header::CONTENT_LENGTH, length.into());
    mark(&mut response, position);
    Ok(response)
}

fn length(items: Items) -> Result<u64, ApiError> {
    let mut length = 0;
    for item in items {
        let (key, Blob(value)) = item.map_err(|error| ApiError::of_read(&error, None))?;
        length += entry::json_len(&key, &value) as u64 + 1;
    }
    Ok(length)
}

fn next_chunk(items: &mut Items) -> io::Result<Option<Bytes>> {
    let mut chunk = String::new();
    while chunk.len() < CHUNK_BYTES
        && let Some(item) = items.next()
    {
        let (key, Blob(value)) = item.map_err(io::Error::other)?;
        entry::write(&mut chunk, &key, Some(&value));
        chunk.push('\n');
    }
    Ok((!chunk.is_empty()).then(|| chunk.into()))
}
