//! `POST /v1/leave`: removes this peer from the group, and then stops it.
//!
//! ```text
//! {"dissolve":false}  ->  {"left":true}
//! ```
//!
//! The last voter may leave only with `dissolve`, because its departure ends the group.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::LeaveError;
use quorate_api::{
    limits::SMALL_BODY,
    wire::{LeaveBody, LeftBody},
};

use super::membership::note_peer;
use crate::{
    auth::caller::Caller,
    base::{
        body,
        error::{self, ApiError},
        parameter,
        params::Params,
    },
    peer::local_peer::LocalPeer,
    routes::barrier,
};

/// Removes this peer from the group, and then stops it.
#[utoipa::path(
    post, path = "/v1/leave", operation_id = "leave", tag = "members",
    params(parameter::Timeout),
    request_body = LeaveBody,
    responses((status = 200, description = "The removal is committed.", body = LeftBody)),
)]
pub(crate) async fn leave(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let timeout = params.timeout()?;
    let shape = "send {\"dissolve\":false}";
    let caller = Caller::of(&request);
    note_peer(&caller, app.net.peer());
    let input: LeaveBody = body::json(request, SMALL_BODY, shape).await?;
    app.joined()?;
    let timeout = barrier::confirm(&app, &caller, timeout).await?;
    // The task outlives a client that disconnects, because a removed peer has to stop.
    let leaving = tokio::spawn(async move { leave_and_stop(&app, input.dissolve, timeout).await });
    leaving.await.map_err(|_| ApiError::stopping())??;
    Ok(error::json(StatusCode::OK, &LeftBody { left: true }))
}

/// Leaves the group, and then tells the peer to stop.
async fn leave_and_stop(
    app: &LocalPeer,
    dissolve: bool,
    timeout: Duration,
) -> Result<(), ApiError> {
    let left = app.group.leave(dissolve).timeout(timeout).await;
    left.map_err(|error| match error {
        LeaveError::LastVoter => ApiError::new(
            StatusCode::CONFLICT,
            "last_voter",
            error.to_string(),
            "start another peer first, or end the group: `quorate leave --dissolve`, which sends \
             {\"dissolve\":true}",
        ),
        LeaveError::Busy => ApiError::busy(error),
        LeaveError::Closed => ApiError::stopping(),
        _ => ApiError::not_done(
            app.why(),
            "timed out before the remaining voters committed the removal; it may still complete",
            "run `quorate status` to see which voters are missing, start them, and retry",
        ),
    })?;
    app.left.notify_one();
    Ok(())
}
