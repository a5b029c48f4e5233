//! `/v1/leases`: granting, renewing, revoking and listing leases.
//!
//! The client renews its lease. A peer keeps no state for it, so each request may go to any peer.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    response::Response,
};
use futures::future::try_join_all;
use quorate::{LeaseId, LeaseInfo, Read, View};
use quorate_api::wire::{LeaseBody, LeasesBody, OrphanedBody, RevokedBody};
use quorate_state::{Fork, unstable::orphaned_leases};

use crate::{
    auth::{caller::Caller, ownership::tagged_lease},
    base::{
        body,
        error::ApiError,
        limits::ORPHANED_LEASES,
        metadata::millis,
        parameter,
        params::{self, Params},
        parse,
    },
    peer::{data_state::App, writer::WriteOptions},
};

/// Creates a lease.
#[utoipa::path(
    post, path = "/v1/leases", operation_id = "grant_lease", tag = "leases",
    params(parameter::LeaseTtl, parameter::Timeout, parameter::IdempotencyKey),
    responses((status = 200, description = "The new lease.", body = LeaseBody)),
)]
pub(crate) async fn grant(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["ttl", "timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    let caller = Caller::of(&request);
    tokio::spawn(body::drain(request.into_body()));
    let ttl = params.parsed("ttl", parse::ttl)?.ok_or_else(|| {
        ApiError::malformed(
            "the parameter ttl is missing",
            "use POST /v1/leases?ttl=30s",
        )
    })?;
    let done = app.write(app.group.leases().grant(ttl), options).await?;
    caller.note(None, Some(done.outcome.to_string().as_bytes()));
    let lease = caller.show_lease(done.outcome);
    Ok(app.respond(done.cursor, |_| renewed_body(lease, ttl)))
}

/// Renews a lease for its TTL.
///
/// The lease lasts at least its TTL from the moment at which the request was sent.
#[utoipa::path(
    post, path = "/v1/leases/{lease}/keep-alive", operation_id = "keep_alive", tag = "leases",
    params(parameter::Lease, parameter::Timeout, parameter::IdempotencyKey),
    responses((status = 200, description = "The renewed lease.", body = LeaseBody)),
)]
pub(crate) async fn keep_alive(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let lease = id(&request, "/keep-alive")?;
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    let done = app
        .write(app.group.leases().keep_alive(lease), options)
        .await?;
    let lease = Caller::of(&request).show_lease(lease);
    Ok(app.respond(done.cursor, |_| renewed_body(lease, done.outcome)))
}

/// Ends a lease, which deletes its keys and releases its locks.
#[utoipa::path(
    delete, path = "/v1/leases/{lease}", operation_id = "revoke_lease", tag = "leases",
    params(parameter::Lease, parameter::Timeout, parameter::IdempotencyKey),
    responses((status = 200, description = "The lease has ended.", body = RevokedBody)),
)]
pub(crate) async fn revoke(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let lease = id(&request, "")?;
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    let done = app.write(app.group.leases().revoke(lease), options).await?;
    match done.outcome {
        true => Ok(app.respond(done.cursor, |cursor| RevokedBody {
            revoked: true,
            cursor,
        })),
        false => Err(ApiError::lease_not_found()),
    }
}

/// Ends up to 256 of the leases that were granted to tokens that are now revoked.
///
/// A lease has a known token only if it was granted under machine version 4 or later.
#[utoipa::path(
    delete, path = "/v1/leases", operation_id = "revoke_orphaned_leases", tag = "leases",
    params(parameter::Orphaned, parameter::Timeout),
    responses((status = 200, description = "The leases have ended.", body = OrphanedBody)),
)]
pub(crate) async fn revoke_orphaned(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["orphaned", "timeout_ms"])?;
    if !params.flag("orphaned")? {
        return Err(ApiError::wrong_method(
            "GET, POST, or DELETE with orphaned=true",
        ));
    }
    let options = WriteOptions::of(&params, &request)?;
    let state = Fork::from(app.read(Read::Linearizable, options.timeout).await?);
    let mut leases =
        Vec::from_iter(orphaned_leases(View::new(&state.tree)).take(ORPHANED_LEASES + 1));
    let more = leases.len() > ORPHANED_LEASES;
    leases.truncate(ORPHANED_LEASES);
    for lease in &leases {
        Caller::of(&request).note(None, Some(lease.to_string().as_bytes()));
    }
    let revoke = |lease: &LeaseId| app.commit(app.group.leases().revoke(*lease), options);
    let done = try_join_all(leases.iter().map(revoke)).await?;
    let last = done.iter().flatten().map(|it| it.cursor).max();
    Ok(app.respond(last.unwrap_or(state.anchor), |_| OrphanedBody {
        leases: leases.iter().map(LeaseId::to_string).collect(),
        more,
    }))
}

/// Reads a lease.
#[utoipa::path(
    get, path = "/v1/leases/{lease}", operation_id = "get_lease", tag = "leases",
    params(parameter::Lease, parameter::Consistency, parameter::Timeout),
    responses((status = 200, description = "The lease.", body = LeaseBody)),
)]
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let lease = id(&request, "")?;
    let params = Params::of(request.uri(), &["consistency", "timeout_ms"])?;
    let snapshot = app.read(params.read(&app)?, params.timeout()?).await?;
    let info = snapshot
        .lease(lease)
        .ok_or_else(ApiError::lease_not_found)?;
    let lease = Caller::of(&request).show_lease(lease);
    Ok(app.respond(snapshot.cursor(), |_| LeaseBody {
        lease,
        ..lease_body(&info)
    }))
}

/// Lists one page of leases.
#[utoipa::path(
    get, path = "/v1/leases", operation_id = "list_leases", tag = "leases",
    params(parameter::Start, parameter::Limit, parameter::Consistency, parameter::Timeout),
    responses((status = 200, description = "The page.", body = LeasesBody)),
)]
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(
        request.uri(),
        &["start", "limit", "consistency", "timeout_ms"],
    )?;
    let start = match params.non_empty("start") {
        Some(_) => params.parsed("start", parse::lease)?,
        None => None,
    };
    let limit = params.limit()?;
    let snapshot = app.read(params.read(&app)?, params.timeout()?).await?;
    let mut all = snapshot.leases();
    all.sort_unstable_by_key(|it| it.id);
    let mut rest = all.iter().skip_while(|it| Some(it.id) < start);
    let leases = rest.by_ref().take(limit).map(lease_body).collect();
    let next = rest.next().map(|it| it.id.to_string());
    Ok(app.respond(snapshot.cursor(), |cursor| LeasesBody {
        leases,
        next,
        cursor,
    }))
}

/// Returns the lease in the path, which must belong to the caller.
fn id(request: &Request, tail: &str) -> Result<LeaseId, ApiError> {
    let text = params::path_part(request.uri(), "/v1/leases/", tail)?;
    let lease = tagged_lease(&String::from_utf8_lossy(&text)).map_err(|why| {
        let message = format!("the lease in the path is invalid: {why}");
        ApiError::malformed(message, "use an id from POST /v1/leases")
    })?;
    Caller::of(request).own_lease(lease)
}

fn renewed_body(lease: String, ttl: Duration) -> LeaseBody {
    LeaseBody {
        lease,
        ttl_ms: millis(ttl),
        remaining_ms: millis(ttl),
        attached: None,
    }
}

fn lease_body(info: &LeaseInfo) -> LeaseBody {
    LeaseBody {
        remaining_ms: millis(info.remaining),
        attached: Some(info.attached),
        ..renewed_body(info.id.to_string(), info.ttl)
    }
}
