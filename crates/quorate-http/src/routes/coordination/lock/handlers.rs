//! The handlers of the lock and election routes, which differ only in their descriptions.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use quorate::LockKind::{Election, Lock};
use quorate_api::wire::{AcquiredBody, ElectionsBody, LockBody, LocksBody, ReleasedBody};

use super::{acquire, get, list, release};
use crate::{
    base::{
        error::ApiError,
        parameter::{self, RawValue},
    },
    peer::data_state::App,
};

type Handled = Result<Response, ApiError>;

/// Acquires a lock for a lease, or joins its queue.
///
/// A repeated request keeps its place and its token.
#[utoipa::path(
    post, path = "/v1/locks/{name}", tag = "locks",
    params(
        parameter::Name, parameter::Holder, parameter::Queue, parameter::Timeout,
        parameter::IdempotencyKey,
    ),
    request_body(
        description = "The value that others see: at most 4,088 bytes.",
        content = Option<RawValue>, content_type = "text/plain",
    ),
    responses((status = 200, description = "See `acquired`.", body = AcquiredBody)),
)]
pub(crate) async fn acquire_lock(app: State<Arc<App>>, request: Request) -> Handled {
    acquire(&app, Lock, request).await
}

/// Releases a lock, or leaves its queue.
#[utoipa::path(
    delete, path = "/v1/locks/{name}", tag = "locks",
    params(parameter::Name, parameter::Holder, parameter::Timeout, parameter::IdempotencyKey),
    responses((status = 200, description = "The write is committed.", body = ReleasedBody)),
)]
pub(crate) async fn release_lock(app: State<Arc<App>>, request: Request) -> Handled {
    release(&app, Lock, request).await
}

/// Reads a lock's holder and waiters, or waits for another holder.
#[utoipa::path(
    get, path = "/v1/locks/{name}", tag = "locks",
    params(
        parameter::Name, parameter::Version, parameter::Poll,
        parameter::Consistency, parameter::Timeout,
    ),
    responses((status = 200, description = "The lock.", body = LockBody)),
)]
pub(crate) async fn get_lock(app: State<Arc<App>>, request: Request) -> Handled {
    get(&app, Lock, request).await
}

/// Lists one page of locks, with their holders and waiters.
#[utoipa::path(
    get, path = "/v1/locks", tag = "locks",
    params(parameter::Start, parameter::Limit, parameter::Consistency, parameter::Timeout),
    responses((status = 200, description = "The page.", body = LocksBody)),
)]
pub(crate) async fn list_locks(app: State<Arc<App>>, request: Request) -> Handled {
    list(&app, Lock, request).await
}

/// Campaigns in an election with a lease.
///
/// A repeated request keeps its place and its token, and replaces the candidate's value.
#[utoipa::path(
    post, path = "/v1/elections/{name}", tag = "elections",
    params(
        parameter::Name, parameter::Holder, parameter::Queue, parameter::Timeout,
        parameter::IdempotencyKey,
    ),
    request_body(
        description = "The value that others see: at most 4,088 bytes.",
        content = Option<RawValue>, content_type = "text/plain",
    ),
    responses((status = 200, description = "See `acquired`.", body = AcquiredBody)),
)]
pub(crate) async fn campaign(app: State<Arc<App>>, request: Request) -> Handled {
    acquire(&app, Election, request).await
}

/// Gives up the leadership or the candidacy.
#[utoipa::path(
    delete, path = "/v1/elections/{name}", tag = "elections",
    params(parameter::Name, parameter::Holder, parameter::Timeout, parameter::IdempotencyKey),
    responses((status = 200, description = "The write is committed.", body = ReleasedBody)),
)]
pub(crate) async fn resign(app: State<Arc<App>>, request: Request) -> Handled {
    release(&app, Election, request).await
}

/// Reads an election's leader and candidates, or waits for a change of the leader or its value.
#[utoipa::path(
    get, path = "/v1/elections/{name}", tag = "elections",
    params(
        parameter::Name, parameter::Version, parameter::Poll,
        parameter::Consistency, parameter::Timeout,
    ),
    responses((status = 200, description = "The election.", body = LockBody)),
)]
pub(crate) async fn observe(app: State<Arc<App>>, request: Request) -> Handled {
    get(&app, Election, request).await
}

/// Lists one page of elections, with their leaders and candidates.
#[utoipa::path(
    get, path = "/v1/elections", tag = "elections",
    params(parameter::Start, parameter::Limit, parameter::Consistency, parameter::Timeout),
    responses((status = 200, description = "The page.", body = ElectionsBody)),
)]
pub(crate) async fn list_elections(app: State<Arc<App>>, request: Request) -> Handled {
    list(&app, Election, request).await
}
