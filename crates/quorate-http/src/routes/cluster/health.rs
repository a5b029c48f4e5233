//! The probes: `GET /healthz` and `GET /readyz`.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{Configuration, Member, Read};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    base::{
        error::{self, ApiError},
        limits::SPARE_LAG,
        parameter,
        params::Params,
        response::mark,
    },
    peer::local_peer::LocalPeer,
};

#[derive(Debug, Serialize, ToSchema)]
struct ProbeBody {
    /// Whether the probe succeeded.
    ok: bool,
}

/// Returns true if `path` is a route that needs no token.
pub(crate) fn is_probe(path: &str) -> bool {
    matches!(path, "/healthz" | "/readyz")
}

/// Returns a response that reveals only `status`.
pub(crate) fn bare(status: StatusCode) -> Response {
    let ok = status.is_success();
    error::json(status, &ProbeBody { ok })
}

/// Responds with 200 if this peer can serve a linearizable read.
#[utoipa::path(
    get, path = "/healthz", operation_id = "healthz", tag = "status",
    params(parameter::Timeout),
    responses((status = 200, description = "The peer is healthy.", body = ProbeBody)),
)]
pub(crate) async fn healthz(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    serve_read(&app, params.timeout()?).await
}

/// Responds with 200 if this peer serves and has its place in the group.
#[utoipa::path(
    get, path = "/readyz", operation_id = "readyz", tag = "status",
    params(parameter::Timeout, parameter::Spare),
    responses((status = 200, description = "The peer is ready.", body = ProbeBody)),
)]
pub(crate) async fn readyz(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms", "spare"])?;
    let (timeout, spare) = (params.timeout()?, params.flag("spare")?);
    // Probes usually give up after a second, so a known stall is reported without waiting.
    let status = app.group.status();
    let stall = || status.stall().map(|stall| stall.to_string());
    // Without a leader, the rates are old, and the stall says more.
    let lag = status.leader.and(super::warnings::lag_warning(&status));
    if let Some(why) = lag.or_else(stall) {
        return Err(not_ready(why));
    }
    // A linearizable read also proves that this peer has applied all that was committed.
    let response = serve_read(&app, timeout).await.map_err(|error| {
        let status = app.group.status();
        if status.leader.is_some() && quorate::unstable::is_replaying(&status) {
            not_ready("this peer still fetches the entries that it has missed")
        } else {
            error
        }
    })?;
    let membership = app.group.members().await;
    let membership = membership.map_err(|error| not_ready(error.to_string()))?;
    let status = app.group.status();
    if membership.awaits_promotion {
        return Err(not_ready("this peer waits for a missing voter's place"));
    }
    if !spare {
        return Ok(response);
    }
    if status.configuration.is_joint() || !status.configuration_committed {
        return Err(not_ready("a membership change is in progress"));
    }
    let is_healthy = |voter: Member| {
        let known = membership.members.iter().find(|it| it.member == voter);
        let is_current = |lag| lag <= SPARE_LAG;
        known.is_some_and(|it| it.reachable == Some(true) && it.lag.is_some_and(is_current))
    };
    if !tolerates_a_failure(&status.configuration, is_healthy) {
        return Err(not_ready(
            "the group would lose its quorum with one more voter",
        ));
    }
    if status.tolerated_failures == Some(0) {
        return Err(not_ready(
            "some voters cannot reach each other, so the group would not survive every failure",
        ));
    }
    Ok(response)
}

/// Returns true if the healthy voters are a quorum without any one of them.
fn tolerates_a_failure(configuration: &Configuration, healthy: impl Fn(Member) -> bool) -> bool {
    let without = |lost: Member| configuration.quorum(|voter| voter != lost && healthy(voter));
    configuration.all_voters().into_iter().all(without)
}

async fn serve_read(app: &LocalPeer, timeout: Duration) -> Result<Response, ApiError> {
    let snapshot = app.read(Read::Linearizable, timeout).await?;
    let mut response = bare(StatusCode::OK);
    mark(&mut response, app.place(snapshot.cursor()));
    Ok(response)
}

fn not_ready(why: impl Into<String>) -> ApiError {
    let hint = "wait, or run `quorate members` to see the state of each member";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", why, hint)
}
