//! The probes: `GET /healthz` and `GET /readyz`.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{
    Configuration, GroupStatus, Member, MemberStatus, Read, StallReason, health::ProblemKind,
    unstable::application, unstable::is_replaying,
};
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
    peer::local_peer::{LocalPeer, first_text},
};

#[derive(Debug, Serialize, ToSchema)]
struct ProbeBody {
    /// Whether the probe succeeded.
    ok: bool,
}

pub(crate) const STARTING: &str = "this peer is starting, and does not serve its group yet";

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
    let read = serve_read(&app, params.timeout()?).await;
    read.map_err(|error| with_problems(&app, error))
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
    let ready = check_ready(&app, timeout, spare).await;
    ready.map_err(|error| with_problems(&app, error))
}

/// Adds the kinds of all problems to the hint. Their messages are only for those who may read the
/// status.
fn with_problems(app: &LocalPeer, error: ApiError) -> ApiError {
    let mut kinds = Vec::from_iter(app.group.problems().iter().map(|found| found.kind.name()));
    kinds.dedup();
    if kinds.is_empty() {
        return error;
    }
    error.append_hint(&format!("this peer's problems: {}", kinds.join(", ")))
}

async fn check_ready(
    app: &LocalPeer,
    timeout: Duration,
    spare: bool,
) -> Result<Response, ApiError> {
    // Probes usually give up after a second, so a known stall is reported without waiting.
    let status = app.group.status();
    let stall = || app.why().filter(|_| are_reads_stalled(&status));
    // Without a leader, the rates are old, and the stall says more.
    let problems = app.group.problems();
    let lag = status
        .leader
        .and(first_text(&problems, &[ProblemKind::Outrun]));
    if let Some(why) = lag.or_else(stall) {
        return Err(not_ready(why));
    }
    // A linearizable read also proves that this peer has applied all that was committed.
    let response = serve_read(app, timeout).await.map_err(|error| {
        let status = app.group.status();
        if status.leader.is_some() && is_replaying(&status) {
            not_ready("this peer still fetches the entries that it has missed")
        } else {
            error
        }
    })?;
    if app.procedures.is_some() {
        let state = app.read(Read::Local, timeout).await?;
        application::check_data(&app.group, &state)
            .map_err(|error| not_ready(error.to_string()))?;
    }
    let membership = app.group.members().await;
    let membership = membership.map_err(|error| not_ready(error.to_string()))?;
    let status = app.group.status();
    if membership.awaits_promotion {
        return Err(not_ready(awaited_place(&membership.members)));
    }
    if !spare {
        return Ok(response);
    }
    if status.configuration.is_joint() || !status.configuration_committed {
        return Err(not_ready("a membership change is in progress"));
    }
    let trouble = |voter: Member| {
        let known = membership
            .members
            .iter()
            .find(|status| status.member == voter);
        let trouble = known.map_or_else(|| Some("is unknown to the leader".to_owned()), trouble)?;
        Some(format!("voter {} {trouble}", voter.peer.short()))
    };
    if !tolerates_a_failure(&status.configuration, |voter| trouble(voter).is_none()) {
        let voters = status.configuration.all_voters().into_iter();
        let mut why = "the group would lose its quorum if one more voter failed".to_owned();
        why.extend(
            voters
                .filter_map(trouble)
                .map(|trouble| format!("; {trouble}")),
        );
        return Err(not_ready(why));
    }
    if status.tolerated_failures == Some(0) {
        let voters = match status.unlinked_voters {
            Some([one, other]) => format!("voters {} and {}", one.short(), other.short()),
            None => "some voters".to_owned(),
        };
        return Err(not_ready(format!(
            "{voters} cannot reach each other, so the group would not survive every failure; \
             `quorate status` on each voter shows the links that are down",
        )));
    }
    Ok(response)
}

/// Describes a learner's wait for a vote, with the voters that are missing.
fn awaited_place(members: &[MemberStatus]) -> String {
    let mut why = "this peer waits for a missing voter's place".to_owned();
    for status in members {
        if status.voter && status.reachable == Some(false) {
            why += &format!("; voter {} is unreachable", status.member.peer.short());
        }
    }
    why
}

/// Returns true if a stall keeps this peer from serving current reads.
fn are_reads_stalled(status: &GroupStatus) -> bool {
    status.stall().is_some_and(|stall| match stall.cause {
        StallReason::StuckVoters | StallReason::FullDisk | StallReason::SlowWrites => {
            is_replaying(status)
        }
        _ => true,
    })
}

/// Says why the group cannot count on a voter, if it cannot.
fn trouble(voter: &MemberStatus) -> Option<String> {
    if let Some(reason) = voter.stuck {
        return Some(reason.to_string());
    }
    if voter.reachable != Some(true) {
        return Some("is unreachable".to_owned());
    }
    // A leader of release 0.1.3 or earlier reports only the lag.
    let lags = voter.lag.is_none_or(|lag| lag > SPARE_LAG);
    lags.then(|| "has not caught up".to_owned())
}

/// Returns true if the healthy voters are a quorum without any one of them.
fn tolerates_a_failure(configuration: &Configuration, healthy: impl Fn(Member) -> bool) -> bool {
    let without = |lost: Member| configuration.quorum(|voter| voter != lost && healthy(voter));
    configuration.all_voters().into_iter().all(without)
}

async fn serve_read(app: &LocalPeer, timeout: Duration) -> Result<Response, ApiError> {
    if app.is_starting {
        return Err(not_ready(app.why().as_deref().unwrap_or(STARTING)));
    }
    let snapshot = app.read(Read::Linearizable, timeout).await?;
    let mut response = bare(StatusCode::OK);
    mark(&mut response, app.place(snapshot.cursor()));
    Ok(response)
}

fn not_ready(why: impl Into<String>) -> ApiError {
    let hint = "run `quorate members` to see the state of each member";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", why, hint)
}
