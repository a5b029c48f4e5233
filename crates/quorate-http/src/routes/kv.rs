//! `/v1/kv/{key}`: reading, writing and deleting one value, and `DELETE /v1/kv` for a prefix.
//!
//! Requests that release 0.1 served use only its operations, so they work during an upgrade.

pub(crate) mod cas;
pub(crate) mod clients;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod list;
pub(crate) mod txn;

use std::sync::Arc;

use axum::{
    body::{Body, HttpBody as _},
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use quorate::{Branch, Committed, Cursor, KeyRange, Read, Revision, Snapshot, Write};
use quorate_api::{
    entry::largest,
    escape,
    wire::{DeletedBody, Written},
};
use quorate_state::{Fork, space};
use tokio::time::Instant;

use crate::{
    auth::caller::Caller,
    base::{
        blob::{Blob, KV},
        body,
        budget::Reservation,
        error::ApiError,
        limits::LARGE_RESPONSE,
        metadata::{metadata_body, write_etag},
        parameter::{self, RawValue},
        params::{self, Params},
        precondition::{self, Precondition},
        response::mark,
    },
    peer::{data_state::App, local_peer::REVISIONS_VERSION, writer::WriteOptions},
};

/// Reads a value as raw bytes.
#[utoipa::path(
    get, path = "/v1/kv/{key}", operation_id = "get", tag = "keys",
    params(
        parameter::Key, parameter::Consistency, parameter::Timeout,
        parameter::IfMatch, parameter::IfNoneMatch,
    ),
    responses(
        (
            status = 200, description = "The value.",
            body = RawValue, content_type = "application/octet-stream",
            headers(
                ("ETag" = String, description = "The tag for `If-Match` and `If-None-Match`."),
                ("Quorate-Created" = String, description = "The revision that created the key."),
                ("Quorate-Modified" = String, description = "The revision of the last write."),
                ("Quorate-Ttl-Ms" = u64, description = "The key's own TTL."),
                ("Quorate-Remaining-Ms" = u64, description = "What remains of that TTL."),
                ("Quorate-Lease" = String, description = "The key's lease."),
            ),
        ),
        (status = 304, description = "The key matches `If-None-Match`."),
    ),
)]
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let reservation = Reservation::of(&request);
    let (head, _) = request.into_parts();
    loop {
        let response = read_value(&app, &head).await?;
        let bytes = response.body().size_hint().lower() as usize;
        if bytes <= LARGE_RESPONSE || reservation.try_resize(bytes) {
            return Ok(response);
        }
        // A request must not hold its copy while it waits. The value may grow meanwhile.
        drop(response);
        reservation.resize(bytes.next_power_of_two()).await?;
    }
}

async fn read_value(app: &App, head: &Parts) -> Result<Response, ApiError> {
    let key = params::key(&head.uri, "")?;
    let params = Params::of(&head.uri, &["consistency", "timeout_ms"])?;
    let read = params.read(app)?;
    Precondition::of_read(&head.headers)?;
    let snapshot = app.read(read, params.timeout()?).await?;
    let position = app.place(snapshot.cursor());
    let view = snapshot.view(&app.kv);
    let view = view.map_err(|error| ApiError::of_read(&error, None))?;
    let (entry, expiry) = (view.entry(&key), view.expiry(&key));
    let Some(entry) = entry.map_err(|error| ApiError::of_read(&error, None))? else {
        let mut response = not_found(&key);
        mark(&mut response, position);
        return Ok(response);
    };
    // Once revisions are recorded, every write replaces the zero of an older key.
    let unknown = || has_revisions(&snapshot).then_some(Revision::ZERO);
    let tag = entry.modified.or_else(unknown);
    let metadata = metadata_body(&entry, expiry);
    let mut response = if precondition::is_not_modified(&head.headers, &key, tag)? {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        let kind = HeaderValue::from_static("application/octet-stream");
        ([(header::CONTENT_TYPE, kind)], Body::from(entry.value.0)).into_response()
    };
    write_etag(response.headers_mut(), tag);
    metadata.write_headers(response.headers_mut());
    mark(&mut response, position);
    Ok(response)
}

/// Returns true if writes to this state record revisions. The peer's status can be older than the
/// state, if the read has waited for a catch-up.
fn has_revisions(snapshot: &Snapshot) -> bool {
    space::machine_version(&Fork::from(snapshot.clone()).tree) >= REVISIONS_VERSION
}

/// Writes the body as the key's value.
///
/// A write without `ttl` and `lease` makes the key permanent.
#[utoipa::path(
    put, path = "/v1/kv/{key}", operation_id = "put", tag = "keys",
    params(
        parameter::Key, parameter::Ttl, parameter::KeyLease, parameter::Timeout,
        parameter::IdempotencyKey, parameter::IfMatch, parameter::IfNoneMatch,
    ),
    request_body(content = RawValue, content_type = "application/octet-stream"),
    responses((
        status = 200, description = "The write is committed.", body = Written,
        headers(("ETag" = String, description = "The tag of the new value.")),
    )),
)]
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let key = params::key(request.uri(), "")?;
    let params = Params::of(request.uri(), &["ttl", "lease", "timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    let condition = Precondition::of_write(request.headers());
    let range = content_range(request.headers());
    let expiry = params.expiry(&Caller::of(&request));
    // The body is read first, so that a client that is still sending receives the refusal.
    let value = Blob(body::read(request, largest(&key)).await?);
    check_whole(range.as_deref(), value.0.len())?;
    let (condition, expiry, options) = (condition?, expiry?, options.with_bytes(&value.0));
    let has_revisions = app.has_revisions();
    let done = match (&condition, expiry) {
        (Precondition::Absent, None) => {
            let write = app.kv.compare_exchange(key.clone(), None, Some(value));
            let write = write.map_outcome(|it| it.swapped.then_some(false));
            app.write(write, options).await?
        }
        (Precondition::Present, None) if options.key.is_none() && !has_revisions => {
            replace(&app, &key, value, options).await?
        }
        _ => {
            let write = match expiry {
                Some(expiry) => app.kv.insert_with(key.clone(), value, expiry),
                None => app.kv.insert(key.clone(), value),
            };
            let write = guarded(&app, &key, &condition, write.without_input());
            app.write(write, options).await?
        }
    };
    let existed = done.outcome.ok_or_else(|| condition.failure(&key))?;
    let mut response = written(&app, done.cursor, existed);
    let epoch = quorate::unstable::applied(&app.group).epoch;
    let revision = Revision::new(epoch, done.cursor);
    write_etag(response.headers_mut(), has_revisions.then_some(revision));
    Ok(response)
}

fn content_range(headers: &HeaderMap) -> Option<String> {
    let range = headers.get(header::CONTENT_RANGE)?.as_bytes();
    Some(String::from_utf8_lossy(range).to_ascii_lowercase())
}

/// Refuses a partial `PUT`, whose fragment would replace the value (RFC 9110, section 14.5).
fn check_whole(range: Option<&str>, len: usize) -> Result<(), ApiError> {
    match range {
        Some(range) if range != format!("bytes 0-{}/{len}", len.saturating_sub(1)) => {
            Err(ApiError::malformed(
                format!("Content-Range is {range:?}, but a PUT cannot write a part of a value"),
                "send the whole value without Content-Range; nothing was changed",
            ))
        }
        _ => Ok(()),
    }
}

/// Makes `write` depend on `condition`. The outcome says whether the key existed, and is `None` if
/// the condition did not hold.
fn guarded(
    app: &App,
    key: &[u8],
    condition: &Precondition,
    write: Write<(), Option<Blob>>,
) -> Write<(), Option<bool>> {
    let (revisions, existence) = match condition {
        Precondition::None => return write.map_outcome(|old| Some(old.is_some())),
        Precondition::Absent => (&[][..], Some(app.kv.lacks_key(key))),
        Precondition::Present => (&[][..], Some(app.kv.has_key(key))),
        Precondition::OneOf(revisions) => (&revisions[..], None),
        Precondition::NoneOf {
            revisions,
            must_exist,
        } => (&revisions[..], must_exist.then(|| app.kv.has_key(key))),
    };
    let differs = revisions.iter().map(|it| !app.kv.modified_at(key, *it));
    let conditions = differs.chain(existence);
    let transaction = conditions.fold(app.group.transaction(), |all, one| all.when(one));
    // Conditions are a conjunction, so "one of" is the other branch of "none of".
    let (then, otherwise) = match condition {
        Precondition::OneOf(_) => (Vec::new(), vec![write]),
        _ => (vec![write], Vec::new()),
    };
    let write = transaction.then(then).otherwise(otherwise).commit();
    write.map_outcome(|(Branch::Then(old) | Branch::Otherwise(old))| {
        old.first().map(Option::is_some)
    })
}

/// Writes a value only if the key exists, in a group that has no transactions yet. Swaps against
/// the current value until no other writer interferes.
async fn replace(
    app: &App,
    key: &[u8],
    value: Blob,
    options: WriteOptions,
) -> Result<Committed<Option<bool>>, ApiError> {
    let (began, timeout) = (Instant::now(), options.timeout);
    let snapshot = app.read(Read::Linearizable, timeout).await?;
    let current = snapshot.get::<Vec<u8>, Blob>(KV, key);
    let mut current = current.map_err(|error| ApiError::of_read(&error, None))?;
    drop(snapshot);
    while current.is_some() {
        let timeout = timeout.checked_sub(began.elapsed()).ok_or_else(|| {
            let ms = timeout.as_millis();
            ApiError::busy(format!("other writes kept changing the key for {ms} ms"))
        })?;
        let write = app
            .kv
            .compare_exchange(key.to_vec(), current, Some(value.clone()));
        let done = app
            .write(write, WriteOptions { timeout, ..options })
            .await?;
        if done.outcome.swapped {
            return Ok(Committed {
                cursor: done.cursor,
                outcome: Some(true),
            });
        }
        current = done.outcome.current;
    }
    Err(Precondition::Present.failure(key))
}

/// Deletes a key, if it exists.
#[utoipa::path(
    delete, path = "/v1/kv/{key}", operation_id = "delete", tag = "keys",
    params(
        parameter::Key, parameter::Timeout,
        parameter::IdempotencyKey, parameter::IfMatch, parameter::IfNoneMatch,
    ),
    responses((status = 200, description = "The write is committed.", body = Written)),
)]
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let key = params::key(request.uri(), "")?;
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    let condition = Precondition::of_write(request.headers())?;
    let remove = || app.kv.remove(key.clone()).without_input();
    let done = match condition {
        Precondition::Absent => {
            let write = app.kv.compare_exchange(key.clone(), None, None);
            let write = write.map_outcome(|it| it.swapped.then_some(false));
            app.write(write, options).await?
        }
        Precondition::Present => {
            let write = remove().map_outcome(|old| old.map(|_| true));
            app.write(write, options).await?
        }
        _ => {
            app.write(guarded(&app, &key, &condition, remove()), options)
                .await?
        }
    };
    let existed = done.outcome.ok_or_else(|| condition.failure(&key))?;
    Ok(written(&app, done.cursor, existed))
}

/// Deletes all keys with a prefix, atomically.
#[utoipa::path(
    delete, path = "/v1/kv", operation_id = "delete_prefix", tag = "keys",
    params(parameter::Prefix, parameter::All, parameter::Timeout, parameter::IdempotencyKey),
    responses((status = 200, description = "The write is committed.", body = DeletedBody)),
)]
pub(crate) async fn delete_prefix(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["prefix", "all", "timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    precondition::refuse_any(request.headers())?;
    // An unset variable in a script must not delete everything.
    let range = match (params.non_empty("prefix"), params.flag("all")?) {
        (Some(prefix), false) => KeyRange::all().prefix(prefix),
        (None, true) => KeyRange::all(),
        // Release 0.1 answers the same.
        _ if request.uri().query().is_none() => {
            return Err(ApiError::wrong_method(
                "GET, or DELETE with a prefix or all=true",
            ));
        }
        _ => {
            return Err(ApiError::malformed(
                "the request needs either a prefix that is not empty, or all=true",
                "to delete every key, use all=true or `quorate delete --all`",
            ));
        }
    };
    let done = app.write(app.kv.remove_range(&range), options).await?;
    Ok(app.respond(done.cursor, |cursor| DeletedBody {
        cursor,
        deleted: done.outcome,
    }))
}

fn written(app: &App, cursor: Cursor, existed: bool) -> Response {
    app.respond(cursor, |cursor| Written { cursor, existed })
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
