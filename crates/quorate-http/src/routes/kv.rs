//! `/v1/kv/{key}`: reading, writing and deleting one value, and `DELETE /v1/kv` for a prefix.
//!
//! Requests that release 0.1 served use only its operations, so they work during an upgrade.

pub(crate) mod cas;
pub(crate) mod clients;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod list;
pub(crate) mod operation;
mod read;
pub(crate) mod reply;
pub(crate) mod txn;
mod write;

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use quorate::KeyRange;
use quorate_api::wire::{DeletedBody, Written};

use self::operation::Verb;
use crate::{
    base::{
        error::ApiError,
        parameter::{self, RawValue},
        params::Params,
        precondition,
    },
    peer::{data_state::App, writer::WriteOptions},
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
pub(crate) async fn get(State(app): State<Arc<App>>, request: Request) -> Response {
    operation::execute_routed(Verb::Get, &app, request).await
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
pub(crate) async fn put(State(app): State<Arc<App>>, request: Request) -> Response {
    operation::execute_routed(Verb::Put, &app, request).await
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
pub(crate) async fn delete(State(app): State<Arc<App>>, request: Request) -> Response {
    operation::execute_routed(Verb::Delete, &app, request).await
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
