//! `POST /v1/clients`, which registers a client, and the header `Quorate-Request`, which carries an
//! idempotency key of that client. A write with a key is applied at most once.
//!
//! ```text
//! POST /v1/clients                                  -> {"client":"GENESIS/INDEX"}
//! PUT  /v1/kv/k   Quorate-Request: GENESIS/INDEX/1  -> applied
//! PUT  /v1/kv/k   Quorate-Request: GENESIS/INDEX/1  -> the same answer, and nothing else
//! ```
//!
//! The retry may go to any peer, even if the first request was lost. The response is 410 if the
//! client has expired, or if its OPEN number has ruled out a retry of this write. In that case this
//! request has changed nothing.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::ClientError;
use quorate_api::wire::ClientBody;
use tokio::time::timeout;

use crate::{
    auth::caller::Caller,
    base::{
        error::{self, ApiError},
        parameter,
        params::Params,
    },
    peer::data_state::App,
};

/// Registers a client, whose id starts its idempotency keys.
#[utoipa::path(
    post, path = "/v1/clients", operation_id = "register_client", tag = "keys",
    params(parameter::Timeout),
    responses((status = 200, description = "The new client.", body = ClientBody)),
)]
pub(crate) async fn clients(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    app.joined()?;
    let registered = timeout(params.timeout()?, app.group.client()).await;
    let client = match registered.unwrap_or(Err(ClientError::Unknown)) {
        Ok(client) => client,
        Err(error @ ClientError::Busy) => return Err(ApiError::busy(error)),
        Err(ClientError::Unavailable) => return Err(ApiError::no_quorum(app.why())),
        Err(ClientError::Closed) => return Err(ApiError::stopping()),
        Err(error) => {
            return Err(ApiError::new(
                StatusCode::GATEWAY_TIMEOUT,
                "unknown",
                error.to_string(),
                "retry: an unused client id is harmless",
            ));
        }
    };
    let client = Caller::of(&request).show_client(client.id());
    Ok(error::json(StatusCode::OK, &ClientBody { client }))
}
