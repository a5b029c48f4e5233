//! `POST /v1/transfer-leader`: leadership transfer, requested at any peer.
//!
//! ```text
//! {"to":"7f9c24e8..."}  ->  {"leader":"7f9c24e8b1..."}
//! {"to":null}           ->  {"leader":"7f9c24e8b1..."}      to whichever voter is best caught up
//! ```
//!
//! `to` is a voter's name, its id, or a prefix of the id that no other voter shares. During the
//! transfer, writes, reads and membership changes wait for a round trip or two. If the target does
//! not become leader in time, the old leader continues.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{PeerId, TransferError};
use quorate_api::{
    limits::SMALL_BODY,
    wire::{LeaderBody, TransferBody},
};
use tokio::time::Instant;

use super::membership;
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

/// Transfers leadership, and responds with the new leader.
#[utoipa::path(
    post, path = "/v1/transfer-leader", operation_id = "transfer_leader", tag = "members",
    params(parameter::Timeout),
    request_body = TransferBody,
    responses((status = 200, description = "The transfer is complete.", body = LeaderBody)),
)]
pub(crate) async fn transfer_leader(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let timeout = params.timeout()?;
    let shape = "send {\"to\":null}, or the id of a voter instead of null";
    let caller = Caller::of(&request);
    let input: TransferBody = body::json(request, SMALL_BODY, shape).await?;
    if let Some(to) = &input.to {
        membership::note_name(&caller, to);
    }
    app.joined()?;
    let to = match input.to {
        Some(id) => Some(voter(&app, id.trim()).await?),
        None => None,
    };
    if let Some(to) = to {
        membership::note_peer(&caller, to);
    }
    let timeout = barrier::confirm(&app, &caller, timeout).await?;
    let before = app.group.status().leader.map(|leader| leader.peer);
    let began = Instant::now();
    let done = app.group.transfer_leader(to).timeout(timeout).await;
    done.map_err(|error| match error {
        TransferError::NotVoter => not_voter(error.to_string()),
        TransferError::LastVoter => ApiError::new(
            StatusCode::CONFLICT,
            "last_voter",
            error.to_string(),
            "start another peer first",
        ),
        TransferError::Busy => ApiError::busy(error),
        TransferError::Closed => ApiError::stopping(),
        _ => ApiError::not_done(
            app.why(),
            "timed out before another voter became leader; the transfer may still complete",
            "run `quorate members` to see which voters are connected",
        ),
    })?;
    // The peer that was asked may hear of the new leader a moment later.
    let new = app.group.when().holds(move |status| {
        let leader = status.leader.map(|leader| leader.peer);
        leader.is_some() && leader != before
    });
    let leader = match to {
        Some(to) => Some(to),
        None => match tokio::time::timeout(timeout.saturating_sub(began.elapsed()), new).await {
            Ok(Ok(status)) => status.leader.map(|leader| leader.peer),
            _ => app.group.status().leader.map(|leader| leader.peer),
        },
    };
    let leader = leader.map(|peer| peer.to_string());
    if let Some(leader) = &leader {
        caller.note(None, Some(leader.as_bytes()));
    }
    Ok(error::json(StatusCode::OK, &LeaderBody { leader }))
}

/// Finds the one voter that is named `id`, or whose id begins with it.
async fn voter(app: &LocalPeer, id: &str) -> Result<PeerId, ApiError> {
    if id.is_empty() {
        return Err(ApiError::malformed(
            "the voter's id is empty",
            "give a prefix of the id, or omit it to choose the most up-to-date voter",
        ));
    }
    let members = membership::members(app).await.unwrap_or_default();
    let by_name = membership::named(&members, &[], id);
    let status = app.group.status();
    let voters = &status.configuration.voters;
    let mut named = voters
        .iter()
        .map(|voter| voter.peer)
        .filter(|peer| peer.to_string().starts_with(&id.to_ascii_lowercase()));
    // A short name such as `a` must not be taken for a prefix.
    let is_id = id.len() >= membership::SHORTEST_PREFIX && named.clone().next().is_some();
    if let ([peer], false) = (&by_name[..], is_id) {
        return Ok(*peer);
    }
    match (named.next(), named.next()) {
        (Some(peer), None) => Ok(peer),
        (Some(_), Some(_)) => Err(ApiError::malformed(
            format!("more than one voter's id begins with {id:?}"),
            "use a longer prefix",
        )),
        (None, _) => Err(not_voter(format!("no voter's id begins with {id:?}"))),
    }
}

fn not_voter(message: String) -> ApiError {
    ApiError::new(
        StatusCode::CONFLICT,
        "not_voter",
        message,
        "choose a voter from `quorate members`",
    )
}
