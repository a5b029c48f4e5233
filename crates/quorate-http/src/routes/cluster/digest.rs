//! `GET /v1/digest`: the digest of this peer's state, for comparison with other peers.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate_api::wire::CursorBody;
use serde::Serialize;
use utoipa::ToSchema;

use super::status::cursor_body;
use crate::{
    auth::caller::Caller,
    base::{
        error::{ApiError, json},
        params::Params,
        response::mark,
    },
    peer::local_peer::LocalPeer,
};

#[derive(Debug, Serialize, ToSchema)]
struct DigestBody {
    cursor: CursorBody,
    items: u64,
    digest: String,
}

/// Computes the digest of this peer's state.
#[utoipa::path(
    get, path = "/v1/digest", operation_id = "get_digest", tag = "status",
    responses((status = 200, description = "Equal cursors have equal digests.", body = DigestBody)),
)]
pub(crate) async fn digest(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    app.joined()?;
    let _turn = app.digest_turn.acquire().await;
    let found = app.group.digest().await;
    let found = found.map_err(|error| ApiError::of_read(&error, app.why()))?;
    Caller::of(&request).check()?;
    let mut response = json(
        StatusCode::OK,
        &DigestBody {
            cursor: cursor_body(found.cursor),
            items: found.items,
            digest: found.digest.to_string(),
        },
    );
    mark(&mut response, app.place(found.cursor));
    Ok(response)
}
