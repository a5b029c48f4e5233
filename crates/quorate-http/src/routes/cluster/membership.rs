//! `POST /v1/members/remove`, `/promote` and `/demote`: membership changes, requested at any peer.
//!
//! ```text
//! {"member":"7f9c24e8"}  ->  {"peer":"7f9c24e8b1...","name":"db-3","voters":2,...}
//! ```

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{
    Group, MemberError, MemberName, MemberRequest, Membership, PeerId, access::unstable::peer_name,
    unstable::problems::removed_voters,
};
use quorate_api::{
    limits::SMALL_BODY,
    wire::{ChangeBody, ChangedBody},
};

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

/// The fewest digits of an id that select a member. Otherwise a short name such as `c`, if it is
/// unknown here, would select whichever member's id begins with it.
pub(crate) const SHORTEST_PREFIX: usize = 4;

/// Removes a member from the group.
#[utoipa::path(
    post, path = "/v1/members/remove", operation_id = "remove_member", tag = "members",
    params(parameter::Timeout),
    request_body = ChangeBody,
    responses((status = 200, description = "The change is committed.", body = ChangedBody)),
)]
pub(crate) async fn remove(
    app: State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    change(&app, request, Group::remove_member).await
}

/// Makes a learner a voter.
#[utoipa::path(
    post, path = "/v1/members/promote", operation_id = "promote_member", tag = "members",
    params(parameter::Timeout),
    request_body = ChangeBody,
    responses((status = 200, description = "The change is committed.", body = ChangedBody)),
)]
pub(crate) async fn promote(
    app: State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    change(&app, request, Group::promote_member).await
}

/// Makes a voter a learner.
#[utoipa::path(
    post, path = "/v1/members/demote", operation_id = "demote_member", tag = "members",
    params(parameter::Timeout),
    request_body = ChangeBody,
    responses((status = 200, description = "The change is committed.", body = ChangedBody)),
)]
pub(crate) async fn demote(
    app: State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    change(&app, request, Group::demote_member).await
}

async fn change(
    app: &LocalPeer,
    request: Request,
    start: fn(&Group<()>, PeerId) -> MemberRequest,
) -> Result<Response, ApiError> {
    let timeout = Params::of(request.uri(), &["timeout_ms"])?.timeout()?;
    let shape = "send {\"member\":\"ID\"}, with an id or a name from `quorate members`";
    let caller = Caller::of(&request);
    let input: ChangeBody = body::json(request, SMALL_BODY, shape).await?;
    note_name(&caller, &input.member);
    app.joined()?;
    let members = members(app).await.map_err(|error| refusal(app, error))?;
    // An operator's removal ends the problem that names a voter which the group has removed.
    let removed = removed_voters(&app.group.status());
    let peer = select(&members, &removed, &input.member)?;
    note_peer(&caller, peer);
    let timeout = barrier::confirm(app, &caller, timeout).await?;
    let changed = start(&app.group, peer).timeout(timeout).await;
    changed.map_err(|error| refusal(app, error))?;
    let member = members.get(peer);
    let name = match member {
        Some(member) => member.name.clone(),
        None => (removed.into_iter()).find_map(|(other, name)| name.filter(|_| other == peer)),
    };
    let body = ChangedBody {
        peer: peer.to_string(),
        name: name.as_ref().map(ToString::to_string),
        reachable: member.is_some_and(|member| member.reachable == Some(true)),
        voters: app.group.status().configuration.voters.len(),
    };
    Ok(error::json(StatusCode::OK, &body))
}

/// Makes the name in a request its subject in the audit log, unless the handler notes another.
pub(crate) fn note_name(caller: &Caller, name: &str) {
    if let Some(trail) = caller.trail() {
        trail.add_unverified(name.as_bytes());
    }
}

/// Makes `peer` the request's subject in the audit log.
pub(crate) fn note_peer(caller: &Caller, peer: PeerId) {
    caller.note(None, Some(peer.to_string().as_bytes()));
}

/// Lists the members, with the stored names of those that this process has had no link to.
pub(crate) async fn members(app: &LocalPeer) -> Result<Membership, MemberError> {
    let mut membership = app.group.members().await?;
    for it in membership.members.iter_mut().filter(|it| it.name.is_none()) {
        it.name = peer_name(&app.access, it.member.peer);
    }
    Ok(membership)
}

/// A peer that is no member, with its last name.
pub(crate) type Other = (PeerId, Option<MemberName>);

/// Returns the peers among `members` and `others` with the name `text`, preferring an exact match
/// of case.
pub(crate) fn named(members: &Membership, others: &[Other], text: &str) -> Vec<PeerId> {
    let with = |matches: &dyn Fn(&str) -> bool| -> Vec<PeerId> {
        let peers = members.members.iter().map(|it| (it.member.peer, &it.name));
        let peers = peers.chain(others.iter().map(|(peer, name)| (*peer, name)));
        let found = peers.filter(|it| it.1.as_ref().is_some_and(|it| matches(it.as_str())));
        found.map(|it| it.0).collect()
    };
    let exact = with(&|name| name == text);
    if exact.is_empty() {
        with(&|name| name.to_lowercase() == text.to_lowercase())
    } else {
        exact
    }
}

/// Finds the one peer among `members` and `others` whose name or id prefix is `text`.
pub(crate) fn select(
    members: &Membership,
    others: &[Other],
    text: &str,
) -> Result<PeerId, ApiError> {
    let text = text.trim();
    if text.is_empty() {
        let hint = "give an id or a name from `quorate members`";
        return Err(ApiError::malformed("the member's id is empty", hint));
    }
    let prefix = text.to_ascii_lowercase();
    let mut found: Vec<PeerId> = members.members.iter().map(|it| it.member.peer).collect();
    found.extend(others.iter().map(|it| it.0));
    found.retain(|peer| prefix.len() >= SHORTEST_PREFIX && peer.to_string().starts_with(&prefix));
    // Any member may claim any name, so a full id is never compared with names.
    if !found.iter().any(|peer| peer.to_string() == prefix) {
        found.extend(named(members, others, text));
    }
    found.sort_unstable();
    found.dedup();
    if found.len() > 1 {
        let ids: Vec<String> = found.iter().map(PeerId::short).collect();
        return Err(ApiError::malformed(
            format!("\"{text}\" matches several members: {}", ids.join(", ")),
            "use an id from `quorate access status --full-ids`",
        ));
    }
    let member = found.first().copied();
    member.ok_or_else(|| not_member(format!("no member has the name or id \"{text}\"")))
}

fn not_member(message: String) -> ApiError {
    let hint = format!(
        "give a name, or {SHORTEST_PREFIX} or more digits of an id, from `quorate members`"
    );
    ApiError::new(StatusCode::NOT_FOUND, "not_found", message, hint)
}

pub(crate) fn refusal(app: &LocalPeer, error: MemberError) -> ApiError {
    const MEMBERS: &str = "run `quorate members` to see each member's role and connection";
    let kind = match error {
        MemberError::NotMember => return not_member(error.to_string()),
        MemberError::Busy => return ApiError::busy(error),
        MemberError::LastVoter => "last_voter",
        MemberError::WouldLoseQuorum { .. } => "would_lose_quorum",
        MemberError::LastWithState => "last_with_state",
        MemberError::TooOld { .. } | MemberError::UnknownRelease { .. } => "member_too_old",
        MemberError::Untrusted => "untrusted",
        MemberError::NotReady { .. } => "not_ready",
        MemberError::TooManyVoters | MemberError::TooManyLearners => "too_many_members",
        MemberError::Closed => {
            let what = "this peer stopped before the change was committed; it may still complete";
            return ApiError::not_done(None, what, "run `quorate members` at another peer");
        }
        _ => {
            let what = "timed out before the change was committed; it may still complete";
            let hint =
                "a change needs a quorum: run `quorate status` to see which peers are missing";
            return ApiError::not_done(app.why(), what, hint);
        }
    };
    ApiError::new(StatusCode::CONFLICT, kind, error.to_string(), MEMBERS)
}
