//! `GET /v1/members`: the group's members, with their names, addresses and lag.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::unstable::problems::outrun;
use quorate::{Hold, MemberStatus, health::Unfit};
use quorate_api::wire::MembersBody;

use super::{membership, status::status_body};
use crate::{
    base::{
        error::{ApiError, json},
        params::Params,
    },
    peer::{local_peer::LocalPeer, status_text},
};

/// Lists the members. Waits at most an election timeout for the leader's figures.
#[utoipa::path(
    get, path = "/v1/members", operation_id = "list_members", tag = "members",
    responses((status = 200, description = "The members.", body = MembersBody)),
)]
pub(crate) async fn list(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let membership = membership::members(&app).await.ok();
    let known = membership.iter().flat_map(|it| &it.members);
    let discovery = app.net.discovery().await;
    let mut body = MembersBody::of(&status_body(&app, discovery.as_ref()));
    let stuck_members = app.group.status().stuck_members;
    let versions = quorate::unstable::application::versions(&app.group);
    for line in &mut body.members {
        let version = versions
            .iter()
            .find(|(peer, _)| peer.to_string() == line.peer);
        line.application_version = version.map(|(_, version)| version.clone());
        // Without a leader, only the status knows of a voter whose disk is full.
        line.stuck = stuck_members
            .iter()
            .find(|(peer, _)| peer.to_string() == line.peer)
            .map(|(_, reason)| reason.to_string());
        // A peer that lost its log is listed twice until it replaces its old incarnation.
        let is_listed = |it: &&MemberStatus| {
            it.member.peer.to_string() == line.peer && it.voter == (line.counts == "voter")
        };
        let Some(member) = known.clone().find(is_listed) else {
            continue;
        };
        line.name = member.name.as_ref().map(|name| name.as_str().to_owned());
        line.lag = member.lag;
        line.lag_warning = (member.outrun).map(|rates| outrun(rates, "this member").to_string());
        if let Some(reason) = member.stuck {
            line.stuck = Some(reason.to_string());
        }
        line.outdated = member.outdated;
        line.parent = member.parent.map(|it| it.to_string());
        line.zone.clone_from(&member.zone);
        line.voter_priority = Some(member.voter_priority).filter(|it| *it > 0);
        line.why = learner_reason(member);
        let peer = discovery
            .as_ref()
            .and_then(|it| it.peer(member.member.peer));
        let round_trip = peer.and_then(|it| it.path.as_ref()).map(|it| it.round_trip);
        line.rtt_us = round_trip.and_then(|time| u64::try_from(time.as_micros()).ok());
    }
    Ok(json(StatusCode::OK, &body))
}

fn learner_reason(member: &MemberStatus) -> Option<String> {
    if let Some(blocker) = member.swap_blocker {
        return Some(format!(
            "gets a vote once member {} is healthy and fully upgraded, or is removed",
            blocker.short()
        ));
    }
    let reason = match member.hold {
        Some(Hold::Removed) => Some("removed by an operator"),
        Some(_) => Some("demoted by an operator"),
        None if member.lacks_links => Some("cannot reach all who would vote with it"),
        None if member.unfit == Some(Unfit::InMemory) => Some("has no data directory"),
        None if member.unfit == Some(Unfit::TooSmall) => Some("is too small for the state"),
        None if member.unfit == Some(Unfit::Zone) => Some("would unbalance the zones"),
        None => member.learner.map(status_text::learner_reason),
    };
    reason.map(str::to_owned)
}
