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
use quorate::{ItemExpiry, KeyRange, ReadError, Snapshot};
use quorate_api::entry::{Entry, EntryBody};
use tokio::task::spawn_blocking;

use crate::{
    auth::{authorize::while_admitted, caller::Caller},
    base::{
        blob::Blob, error::ApiError, limits::CHUNK_BYTES, parameter, params::Params, response::mark,
    },
    peer::data_state::App,
};

type Item = Result<Entry, ReadError>;

/// Streams all keys and values at one cursor, as JSON lines.
///
/// A key with a TTL or a lease has the time that remains in `ttl`.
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
    let slot = app.exports.take(Caller::of(&request).guard().owner())?;
    let origin = request.extensions().get().cloned();
    let permit = (slot, app.pages.pin(&app, snapshot.clone(), origin).await?);
    let position = app.place(snapshot.cursor());
    let items = entries(&app, &snapshot, &range)?;
    // The permit moves into the task, so that a scan counts even after its client has gone.
    let measured = spawn_blocking(move || (length(items), permit)).await;
    let (length, permit) = measured.map_err(|_| ApiError::stopping())?;
    let length = length?;
    let state = (entries(&app, &snapshot, &range)?, permit);
    let chunks = stream::try_unfold(state, |(mut items, permit)| async {
        let encoded = spawn_blocking(move || {
            let chunk = next_chunk(&mut items)?;
            io::Result::Ok(chunk.map(|chunk| (chunk, (items, permit))))
        });
        encoded.await?
    });
    let mut response = Response::new(while_admitted(
        Body::from_stream(chunks),
        Caller::of(&request),
    ));
    let headers = response.headers_mut();
    let kind = HeaderValue::from_static("application/x-ndjson");
    headers.insert(header::CONTENT_TYPE, kind);
    headers.insert(header::CONTENT_LENGTH, length.into());
    mark(&mut response, position);
    Ok(response)
}

/// Iterates over the keys in `range`. A lease does not exist in another group, so its keys get the
/// time that remains of it.
pub(crate) fn entries(
    app: &App,
    snapshot: &Snapshot,
    range: &KeyRange<Vec<u8>>,
) -> Result<impl Iterator<Item = Item> + use<>, ApiError> {
    let view = snapshot.view(&app.kv);
    let view = view.map_err(|error| ApiError::of_read(&error, None))?;
    let snapshot = snapshot.clone();
    Ok(view.range(range).map(move |item| {
        let (key, Blob(value)) = item?;
        let ttl = match view.expiry(&key) {
            Some(ItemExpiry::Ttl { remaining, .. }) => Some(remaining),
            Some(ItemExpiry::Lease(id)) => snapshot.lease(id).map(|lease| lease.remaining),
            _ => None,
        };
        Ok(Entry { key, value, ttl })
    }))
}

fn length(items: impl Iterator<Item = Item>) -> Result<u64, ApiError> {
    let mut length = 0;
    for item in items {
        let entry = item.map_err(|error| ApiError::of_read(&error, None))?;
        length += entry.line_len() as u64;
    }
    Ok(length)
}

fn next_chunk(items: &mut impl Iterator<Item = Item>) -> io::Result<Option<Bytes>> {
    let mut chunk = String::new();
    while chunk.len() < CHUNK_BYTES
        && let Some(item) = items.next()
    {
        item.map_err(io::Error::other)?.write_line(&mut chunk);
    }
    Ok((!chunk.is_empty()).then(|| chunk.into()))
}
