//! `GET /v1/members`: the group's members, with their names, addresses and lag.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{Hold, MemberStatus};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::words;

use super::{
    app::App,
    error::{ApiError, json},
    params::Params,
    status::StatusBody,
};

/// The group's members.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct MembersBody {
    /// The voters, then the learners.
    pub(crate) members: Vec<MemberBody>,
}

/// One member, as the peer that was asked sees it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub(crate) struct MemberBody {
    pub(crate) peer: String,
    pub(crate) name: Option<String>,
    /// `voter` or `learner`.
    pub(crate) counts: String,
    pub(crate) leads: bool,
    /// Whether this is the peer that was asked.
    pub(crate) asked: bool,
    pub(crate) link: Option<String>,
    pub(crate) since: Option<String>,
    /// The reason why a learner does not vote.
    pub(crate) why: Option<String>,
    pub(crate) address: Option<String>,
    /// `direct` or `relayed`.
    pub(crate) path: Option<String>,
    pub(crate) rtt_us: Option<u64>,
    /// The entries of the leader's log that the member has not acknowledged.
    pub(crate) lag: Option<u64>,
}

impl MembersBody {
    /// Lists the members that a status names, without their names, round trips and lag.
    pub(crate) fn of(status: &StatusBody) -> Self {
        let voters = status.voters.iter().map(|peer| (peer, "voter"));
        let learners = status.learners.iter().map(|peer| (peer, "learner"));
        let member = |(peer, counts): (&String, &str)| {
            let seen = status.peers.iter().find(|seen| seen.peer == *peer);
            let waiting = status.waiting.iter().find(|it| it.peer == *peer);
            MemberBody {
                peer: peer.clone(),
                counts: counts.to_owned(),
                leads: status.leader.as_ref() == Some(peer),
                asked: *peer == status.peer,
                link: seen.map(|seen| seen.link.clone()),
                since: seen.map(|seen| seen.since.clone()),
                why: waiting.map(|it| it.why.clone()),
                address: match seen {
                    Some(seen) => seen.address.clone(),
                    None if *peer == status.peer => status.addresses.first().cloned(),
                    None => None,
                },
                path: seen.and_then(|seen| seen.path.clone()),
                ..MemberBody::default()
            }
        };
        let members = voters.chain(learners).map(member).collect();
        Self { members }
    }
}

/// Lists the members. Waits at most an election timeout for the leader's figures.
#[utoipa::path(
    get, path = "/v1/members", operation_id = "list_members", tag = "members",
    responses((status = 200, description = "The members.", body = MembersBody)),
)]
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let membership = app.group.members().await.ok();
    let known = membership.iter().flat_map(|it| &it.members);
    let discovery = app.net.discovery().await;
    let mut body = MembersBody::of(&StatusBody::of(&app, discovery.as_ref()));
    for line in &mut body.members {
        // A peer that lost its log is listed twice until it replaces its old incarnation.
        let is_listed = |it: &&MemberStatus| {
            it.member.peer.to_string() == line.peer && it.voter == (line.counts == "voter")
        };
        let Some(member) = known.clone().find(is_listed) else {
            continue;
        };
        line.name = member.name.as_ref().map(|name| name.as_str().to_owned());
        line.lag = member.lag;
        line.why = learner_reason(member).map(str::to_owned);
        let peer = discovery
            .as_ref()
            .and_then(|it| it.peer(member.member.peer));
        let round_trip = peer.and_then(|it| it.path.as_ref()).map(|it| it.round_trip);
        line.rtt_us = round_trip.and_then(|time| u64::try_from(time.as_micros()).ok());
    }
    Ok(json(StatusCode::OK, &body))
}

fn learner_reason(member: &MemberStatus) -> Option<&'static str> {
    match member.hold {
        Some(Hold::Removed) => Some("removed by an operator"),
        Some(_) => Some("demoted by an operator"),
        None => member.learner.map(words::learner_reason),
    }
}
