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

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{
    ClientError, ClientId,
    unstable::{acknowledge_results, release_client},
};
use quorate_api::wire::{AcknowledgementBody, ClientBody, RegistrationBody};
use tokio::time::{Instant, timeout};

use crate::{
    auth::{caller::Caller, ownership::Tagged},
    base::{
        body,
        error::{self, ApiError},
        limits::CLIENT_BODY,
        parameter,
        params::{self, Params},
    },
    peer::data_state::App,
};

/// An attempt that fails sooner was refused, and would be refused again.
const SHORTEST_TIMEOUT: Duration = Duration::from_millis(250);

/// Registers a client, whose id starts its idempotency keys.
#[utoipa::path(
    post, path = "/v1/clients", operation_id = "register_client", tag = "keys",
    params(parameter::Timeout),
    request_body = Option<RegistrationBody>,
    responses((status = 200, description = "The new client.", body = ClientBody)),
)]
pub(crate) async fn clients(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let caller = Caller::of(&request);
    // Earlier releases ignore the body, so a caller may send anything.
    let json = body::read(request, CLIENT_BODY).await?;
    let acknowledges =
        serde_json::from_slice(&json).is_ok_and(|body: RegistrationBody| body.acknowledges);
    app.joined()?;
    let owner = caller.guard().owner();
    let register = || app.registrations.register(&app.group, owner, acknowledges);
    let client = match persist(params.timeout()?, &caller, register).await {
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
    let (client, id) = client_in_path(&request)?;
    app.joined()?;
    let release = || release_client(&app.group, id);
    let released = persist(params.timeout()?, &Caller::of(&request), release).await;
    released.map_err(|error| failure(&app, error))?;
    Ok(error::json(StatusCode::OK, &ClientBody { client }))
}

/// Frees the stored responses that a client has received.
///
/// The group keeps the client's later responses until they are acknowledged too. Before machine
/// version 6, the request has no effect.
#[utoipa::path(
    post, path = "/v1/clients/{history}/{client}", operation_id = "acknowledge_responses",
    tag = "keys",
    params(parameter::ClientHistory, parameter::Client, parameter::Timeout),
    request_body = AcknowledgementBody,
    responses((status = 200, description = "The client.", body = ClientBody)),
)]
pub(crate) async fn acknowledge(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let (client, id) = client_in_path(&request)?;
    let caller = Caller::of(&request);
    let shape = r#"send {"last":SEQ,"open":[SEQ,...]}"#;
    let AcknowledgementBody { last, open } = body::json(request, CLIENT_BODY, shape).await?;
    app.joined()?;
    let acknowledge = || acknowledge_results(&app.group, id, last, open.clone());
    let done = persist(params.timeout()?, &caller, acknowledge).await;
    done.map_err(|error| failure(&app, error))?;
    Ok(error::json(StatusCode::OK, &ClientBody { client }))
}

/// Repeats a change of the client table for up to `limit`. One attempt ends at the group's request
/// timeout, which may be much shorter than the request's own.
async fn persist<T, F: Future<Output = Result<T, ClientError>>>(
    limit: Duration,
    caller: &Caller,
    attempt: impl Fn() -> F,
) -> Result<T, ClientError> {
    let attempts = async {
        loop {
            let began = Instant::now();
            match attempt().await {
                Err(ClientError::Unavailable | ClientError::Unknown)
                    if began.elapsed() >= SHORTEST_TIMEOUT && caller.check().is_ok() => {}
                ended => return ended,
            }
        }
    };
    let ended = timeout(limit, attempts).await;
    ended.unwrap_or(Err(ClientError::Unknown))
}

/// Returns the text and the id of the client in the path, which must be the caller's own.
fn client_in_path(request: &Request) -> Result<(String, ClientId), ApiError> {
    let client = params::path_part(request.uri(), "/v1/clients/", "")?;
    let client = String::from_utf8_lossy(&client).into_owned();
    let id = Tagged::parse(&client, str::parse::<ClientId>).map_err(|why| {
        let message = format!("the client in the path is invalid: {why}");
        ApiError::malformed(message, "use an id from POST /v1/clients")
    })?;
    let id = Caller::of(request).own_client(id)?;
    Ok((client, id))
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
