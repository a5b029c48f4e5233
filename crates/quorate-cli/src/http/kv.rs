//! `/v1/kv/{key}`: reading, writing and removing one value.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use quorate::{Cursor, Read};
use serde::Serialize;

use crate::{
    blob::{Blob, KV, largest},
    escape,
};

use super::{
    app::{App, mark},
    body, clients,
    error::{ApiError, json},
    params::{self, Params},
    precondition::{self, Precondition},
};

/// What a write answers.
#[derive(Debug, Serialize)]
struct Written {
    /// Where the write stands in the log.
    cursor: Option<String>,
    /// Whether there was a value before.
    existed: bool,
}

/// Reads a value: its bytes, as they are.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let key = params::key(request.uri(), "")?;
    let params = Params::of(request.uri(), &["consistency", "timeout_ms"])?;
    let read = params.read(&app)?;
    let condition = Precondition::of_read(request.headers())?;
    let snapshot = app.read(read, params.timeout()?).await?;
    let position = app.place(snapshot.cursor());
    let value = snapshot
        .get::<Vec<u8>, Blob>(KV, key.as_slice())
        .map_err(|error| ApiError::of_read(&error, None))?;
    drop(snapshot);
    let mut response = match value {
        Some(_) if condition == Precondition::Absent => StatusCode::NOT_MODIFIED.into_response(),
        Some(Blob(bytes)) => {
            let mut response = Response::new(Body::from(bytes));
            let kind = HeaderValue::from_static("application/octet-stream");
            response.headers_mut().insert(header::CONTENT_TYPE, kind);
            response
        }
        None => not_found(&key),
    };
    mark(&mut response, position);
    Ok(response)
}

/// Writes a value: the body, as it is.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let key = params::key(request.uri(), "")?;
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let timeout = params.timeout()?;
    let name = clients::idempotency_key(request.headers())?;
    let condition = Precondition::of_write(request.headers());
    // The body is read first, so that a client that is still sending receives the refusal.
    let value = Blob(body::take(request.into_body(), largest(&key)).await?);
    match condition? {
        Precondition::None => {
            let done = app.write(app.kv.insert(key, value), name, timeout).await?;
            Ok(written(&app, done.cursor, done.outcome.is_some()))
        }
        Precondition::Absent => {
            let write = app.kv.compare_exchange(key.clone(), None, Some(value));
            let done = app.write(write, name, timeout).await?;
            match done.outcome.swapped {
                true => Ok(written(&app, done.cursor, false)),
                false => Err(precondition::exists(&key)),
            }
        }
        Precondition::Present if name.is_some() => Err(ApiError::malformed(
            "a PUT with If-Match may take several writes, so it cannot have a Quorate-Request",
            "use POST /v1/kv/{key}/cas, which accepts the header",
        )),
        Precondition::Present => replace(&app, key, value, timeout).await,
    }
}

/// Writes a value only if the key exists. The log has no such operation, so this function swaps
/// against the current value until no other writer interferes.
async fn replace(
    app: &App,
    key: Vec<u8>,
    value: Blob,
    timeout: Duration,
) -> Result<Response, ApiError> {
    let began = Instant::now();
    let snapshot = app.read(Read::Linearizable, timeout).await?;
    let current = snapshot.get::<Vec<u8>, Blob>(KV, key.as_slice());
    let mut current = current.map_err(|error| ApiError::of_read(&error, None))?;
    drop(snapshot);
    while current.is_some() {
        let left = timeout.checked_sub(began.elapsed()).ok_or_else(|| {
            let ms = timeout.as_millis();
            ApiError::busy(format!("other writes kept changing the key for {ms} ms"))
        })?;
        let write = app
            .kv
            .compare_exchange(key.clone(), current, Some(value.clone()));
        let done = app.write(write, None, left).await?;
        if done.outcome.swapped {
            return Ok(written(app, done.cursor, true));
        }
        current = done.outcome.current;
    }
    Err(precondition::missing(&key))
}

/// Removes a value, if there is one.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let key = params::key(request.uri(), "")?;
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let timeout = params.timeout()?;
    let name = clients::idempotency_key(request.headers())?;
    let condition = Precondition::of_write(request.headers())?;
    if condition == Precondition::Absent {
        let write = app.kv.compare_exchange(key.clone(), None, None);
        let done = app.write(write, name, timeout).await?;
        return match done.outcome.swapped {
            true => Ok(written(&app, done.cursor, false)),
            false => Err(precondition::exists(&key)),
        };
    }
    let done = app.write(app.kv.remove(key.clone()), name, timeout).await?;
    if condition == Precondition::Present && done.outcome.is_none() {
        return Err(precondition::missing(&key));
    }
    Ok(written(&app, done.cursor, done.outcome.is_some()))
}

fn written(app: &App, cursor: Cursor, existed: bool) -> Response {
    let position = app.place(cursor);
    let mut response = json(
        StatusCode::OK,
        &Written {
            cursor: position.map(|position| position.to_string()),
            existed,
        },
    );
    mark(&mut response, position);
    response
}

fn not_found(key: &[u8]) -> Response {
    ApiError::new(
        StatusCode::NOT_FOUND,
        "not_found",
        format!("there is no key {}", escape::quoted(key)),
        "create it with `quorate put KEY VALUE`",
    )
    .into_response()
}
