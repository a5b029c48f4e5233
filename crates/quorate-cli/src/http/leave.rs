//! `POST /v1/leave`: giving up this peer's seat. Once that is done, the peer stops.
//!
//! ```text
//! {"dissolve":false}  ->  {"left":true}
//! ```
//!
//! The last voter is refused, since the group ends with it; `dissolve` says that this is meant.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::LeaveError;
use serde::Deserialize;
use serde_json::json;

use crate::limits::SMALL_BODY;

use super::{
    app::App,
    body,
    error::{self, ApiError},
    params::Params,
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct AdminRequest {
    #[serde(default)]
    dissolve: bool,
}

/// Gives up the seat, and has the peer stop.
pub(crate) async fn leave(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let timeout = params.timeout()?;
    let shape = "send {\"dissolve\":false}";
    let wish: AdminRequest = body::json(request, SMALL_BODY, shape).await?;
    app.joined()?;
    // Goes on if its caller hangs up: a peer without a seat has to stop.
    let leaving = tokio::spawn(async move { give_up_seat(&app, wish.dissolve, timeout).await });
    leaving.await.map_err(|_| ApiError::stopping())??;
    Ok(error::json(StatusCode::OK, &json!({"left": true})))
}

/// Gives up the seat; once that is done, the peer stops.
async fn give_up_seat(app: &App, dissolve: bool, timeout: Duration) -> Result<(), ApiError> {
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
            "the voters that would remain did not decide it until the deadline; it may still come \
             about",
            "start another peer first; `quorate members` says which voters have a link",
        ),
    })?;
    app.left.notify_one();
    Ok(())
}
