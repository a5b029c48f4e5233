//! `/v1/clients`, which registers and releases clients, and the header `Quorate-Request`, which
//! carries a client's idempotency key. A write with a key is applied at most once.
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
use quorate::{
    ClientError, ClientId,
    unstable::{register_client, release_client},
};
use quorate_api::wire::ClientBody;
use tokio::time::timeout;

use crate::{
    auth::{caller::Caller, ownership::Tagged},
    base::{
        error::{self, ApiError},
        parameter,
        params::{self, Params},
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
    let caller = Caller::of(&request);
    let registering = register_client(&app.group, caller.guard().owner());
    let registered = timeout(params.timeout()?, registering).await;
    let client = match registered.unwrap_or(Err(ClientError::Unknown)) {
        Ok(client) => {
            caller.note(None, Some(client.id().to_string().as_bytes()));
            caller.show_client(client.id())
        }
        Err(error) => return caller.check().and(Err(failure(&app, error))),
    };
    Ok(error::json(StatusCode::OK, &ClientBody { client }))
}

/// Releases a client, whose idempotency keys then count as expired.
///
/// Before machine version 4, the client stays until it expires.
#[utoipa::path(
    delete, path = "/v1/clients/{history}/{client}", operation_id = "release_client", tag = "keys",
    params(parameter::ClientHistory, parameter::Client, parameter::Timeout),
    responses((status = 200, description = "The released client.", body = ClientBody)),
)]
pub(crate) async fn release(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let client = params::path_part(request.uri(), "/v1/clients/", "")?;
    let client = String::from_utf8_lossy(&client).into_owned();
    let id = Tagged::parse(&client, str::parse::<ClientId>).map_err(|why| {
        let message = format!("the client in the path is invalid: {why}");
        ApiError::malformed(message, "use an id from POST /v1/clients")
    })?;
    let id = Caller::of(&request).own_client(id)?;
    app.joined()?;
    let released = timeout(params.timeout()?, release_client(&app.group, id)).await;
    let released = released.unwrap_or(Err(ClientError::Unknown));
    released.map_err(|error| failure(&app, error))?;
    Ok(error::json(StatusCode::OK, &ClientBody { client }))
}

fn failure(app: &App, error: ClientError) -> ApiError {
    match error {
        ClientError::Busy => ApiError::busy(error),
        ClientError::Unavailable => ApiError::no_quorum(app.why()),
        ClientError::Closed => ApiError::stopping(),
        _ => ApiError::new(
            StatusCode::GATEWAY_TIMEOUT,
            "unknown",
            "it is not known whether the client table was changed",
            "retry: an unused client id is harmless",
        ),
    }
}
