//! The checkpoint routes: `POST /v1/checkpoint` writes one, `GET /v1/checkpoints` lists them, and
//! `GET /v1/checkpoint_status` reports progress and failures.
//!
//! ```text
//! POST /v1/checkpoint?identifier=before+the+update
//!     ->  {"id":7,"identifier":"before the update","cursor":{"term":2,"index":412},
//!          "directory":"/srv/shop-1"}
//! ```
//!
//! The state is forked at once and written in the background, so writes continue. The response is
//! sent once the checkpoint is durable. The timeout limits only the time without progress.

use std::{pin::pin, sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use chrono::{DateTime, SecondsFormat, Utc};
use quorate::{
    CheckpointError, Checkpoints, GenesisId,
    checkpoints::{
        Activity, ChangeError, CheckpointFailure, CheckpointId, ListedCheckpoint, NamingError,
        StartedFrom, check_identifier,
    },
    with_causes,
};
use quorate_api::wire::{CreatedBody, CursorBody};
use serde::Serialize;
use tokio::time::timeout;
use utoipa::ToSchema;

use super::status::cursor_body;
use crate::{
    auth::caller::Caller,
    base::{
        error::{ApiError, json},
        parameter,
        params::Params,
    },
    peer::local_peer::LocalPeer,
};

/// A checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, ToSchema)]
#[allow(missing_docs, clippy::exhaustive_structs, reason = "unstable")]
pub struct CheckpointBody {
    /// The genesis of its history.
    pub history: String,
    /// Its number.
    pub id: u64,
    /// The name that people gave it, if any.
    pub identifier: Option<String>,
    /// What kind of state it holds: only a program with the same kind can start from it.
    pub fingerprint: String,
    /// The last log entry that it covers.
    pub cursor: CursorBody,
    /// How many commands led to the state, if this peer knows.
    pub commands: Option<u64>,
    /// Items of the state.
    pub items: u64,
    /// Bytes of their keys and values.
    pub state_bytes: u64,
    /// Bytes of its parts; those that it shares with others lie on the disk once.
    pub bytes: u64,
    /// When it was made, in the form of RFC 3339.
    pub created: String,
    /// The reason for its pin, if any.
    pub pinned: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct CheckpointsBody {
    checkpoints: Vec<CheckpointBody>,
}

#[derive(Debug, Serialize, ToSchema)]
struct CheckpointStatusBody {
    /// Null if checkpoints are disabled.
    activity: Option<ActivityBody>,
    started_from: Option<StartedFromBody>,
    failure: Option<FailureBody>,
    latest: Option<CheckpointBody>,
}

#[derive(Debug, Default, Serialize, ToSchema)]
struct ActivityBody {
    state: &'static str,
    since: Option<String>,
    reason: Option<String>,
    done: Option<u64>,
    of: Option<u64>,
}

#[derive(Debug, Serialize, ToSchema)]
struct StartedFromBody {
    cursor: CursorBody,
    bytes: u64,
    took_ms: u64,
    skipped: Vec<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct FailureBody {
    at: String,
    text: String,
}

fn time(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Millis, true)
}

impl CheckpointBody {
    /// Describes a checkpoint of `history`.
    pub fn of(history: GenesisId, checkpoint: &ListedCheckpoint) -> Self {
        Self {
            history: history.to_string(),
            id: checkpoint.id.0,
            identifier: checkpoint.about.identifier.clone(),
            fingerprint: checkpoint.about.fingerprint.clone(),
            cursor: cursor_body(checkpoint.about.cursor),
            commands: checkpoint.about.commands,
            items: checkpoint.about.items,
            state_bytes: checkpoint.about.state_bytes,
            bytes: checkpoint.bytes,
            created: time(checkpoint.about.created),
            pinned: checkpoint.pinned.clone(),
        }
    }
}

impl From<&Activity> for ActivityBody {
    fn from(activity: &Activity) -> Self {
        match activity {
            Activity::Delayed { since, reason } => Self {
                state: "delayed",
                since: Some(time(*since)),
                reason: Some(reason.clone()),
                ..Self::default()
            },
            Activity::InProgress { since, done, of } => Self {
                state: "in_progress",
                since: Some(time(*since)),
                done: Some(*done),
                of: Some(*of),
                ..Self::default()
            },
            _ => Self {
                state: "idle",
                ..Self::default()
            },
        }
    }
}

impl From<&StartedFrom> for StartedFromBody {
    fn from(from: &StartedFrom) -> Self {
        Self {
            cursor: cursor_body(from.cursor),
            bytes: from.bytes,
            took_ms: u64::try_from(from.took.as_millis()).unwrap_or(u64::MAX),
            skipped: from.skipped.clone(),
        }
    }
}

impl From<&CheckpointFailure> for FailureBody {
    fn from(failure: &CheckpointFailure) -> Self {
        Self {
            at: time(failure.at),
            text: failure.text.clone(),
        }
    }
}

/// Writes a checkpoint, and responds with its cursor.
#[utoipa::path(
    post, path = "/v1/checkpoint", operation_id = "create_checkpoint", tag = "checkpoints",
    params(parameter::Identifier, parameter::Timeout),
    responses((status = 200, description = "The checkpoint is durable.", body = CreatedBody)),
)]
pub(crate) async fn create(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["identifier", "timeout_ms"])?;
    let (timeout, identifier) = (params.timeout()?, identifier(&params)?);
    let caller = Caller::of(&request);
    caller.note(None, identifier.as_deref().map(str::as_bytes));
    let keeps = app.group.checkpoints();
    let keeps = keeps.filter(|keeps| !keeps.policy.only_restored);
    let before = keeps.ok_or_else(|| {
        ApiError::new(
            StatusCode::CONFLICT,
            "no_checkpoints",
            "checkpoints are disabled on this peer",
            "use a peer that runs without --memory and without --checkpoint never",
        )
    })?;
    app.joined()?;
    let kept = app.group.checkpoint().timeout(timeout).await;
    let cursor = kept.map_err(|error| match error {
        CheckpointError::Busy => ApiError::busy(&error),
        CheckpointError::Closed => app
            .check_participating()
            .err()
            .unwrap_or_else(ApiError::stopping),
        _ => not_written(&before, app.group.checkpoints()),
    })?;
    caller.check()?;
    let kept = app.group.checkpoints().unwrap_or_default().kept;
    let this = kept.iter().rev().find(|one| one.about.cursor == cursor);
    let (id, before) = this
        .map(|one| (one.id, one.about.identifier.clone()))
        .unzip();
    if let Some(identifier) = &identifier {
        name(&app, id, identifier, timeout).await?;
    }
    let answer = CreatedBody {
        id: id.map(|id| id.0),
        identifier: identifier.or(before.flatten()),
        cursor: cursor_body(cursor),
        directory: app
            .net
            .recovery()
            .map(|found| found.path.display().to_string()),
    };
    Ok(json(StatusCode::OK, &answer))
}

/// Returns the checkpoint name that the request gives, if any.
fn identifier(params: &Params) -> Result<Option<String>, ApiError> {
    let Some(bytes) = params.bytes("identifier") else {
        return Ok(None);
    };
    let refused = |why: String| {
        let hint = "use a name of one line, such as identifier=before+the+update, or none";
        ApiError::malformed(why, hint)
    };
    let text = String::from_utf8(bytes.to_vec());
    let text = text.map_err(|_| refused("the identifier is not UTF-8".to_owned()))?;
    check_identifier(&text).map_err(|error| refused(error.to_string()))?;
    Ok(Some(text))
}

/// Names the checkpoint that was just written.
async fn name(
    app: &LocalPeer,
    id: Option<CheckpointId>,
    identifier: &str,
    within: Duration,
) -> Result<(), ApiError> {
    let not_named = |status, error, why: String, hint| {
        let message = format!("the checkpoint was written, but not named: {why}");
        ApiError::new(status, error, message, hint)
    };
    let again = "list the checkpoints with GET /v1/checkpoints, then retry";
    let Some(id) = id else {
        let why = "newer checkpoints have replaced it".to_owned();
        return Err(not_named(StatusCode::CONFLICT, "not_named", why, again));
    };
    let mut naming = pin!(app.group.name_checkpoint(id, identifier));
    // The naming waits for any later checkpoint, which may take as long as this one.
    let named = loop {
        let before = app.group.checkpoints();
        let named = timeout(within, &mut naming).await;
        let has_advanced = |now: Checkpoints| {
            matches!(now.activity, Activity::InProgress { done: 1.., .. }) && Some(now) != before
        };
        if named.is_ok() || !app.group.checkpoints().is_some_and(has_advanced) {
            break named;
        }
    };
    match named {
        Ok(Ok(())) => Ok(()),
        Ok(Err(NamingError::Closed)) => Err(ApiError::stopping()),
        Ok(Err(error @ NamingError::Refused(ChangeError::Named { .. }))) => {
            let hint =
                "nothing was written since that checkpoint: use its name, or retry after a write";
            let why = error.to_string();
            Err(not_named(StatusCode::CONFLICT, "not_named", why, hint))
        }
        Ok(Err(error)) => {
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            Err(not_named(status, "not_named", with_causes(&error), again))
        }
        Err(_) => {
            let why =
                "timed out while another checkpoint was being written; the name may still be set"
                    .to_owned();
            Err(not_named(
                StatusCode::GATEWAY_TIMEOUT,
                "not_named_yet",
                why,
                again,
            ))
        }
    }
}

/// Returns the error for a checkpoint that was not written: a new failure, or else a timeout.
fn not_written(before: &Checkpoints, now: Option<Checkpoints>) -> ApiError {
    let failure = now.and_then(|now| now.failure);
    match failure.filter(|failure| before.failure.as_ref() != Some(failure)) {
        Some(failure) => ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "checkpoint_failed",
            format!("the checkpoint failed: {}", failure.text),
            "fix the cause and retry; the log and earlier checkpoints are unchanged",
        ),
        None => ApiError::new(
            StatusCode::GATEWAY_TIMEOUT,
            "not_kept_yet",
            "timed out waiting for the checkpoint to advance; it may still complete",
            "check GET /v1/checkpoint_status, or raise timeout_ms",
        ),
    }
}

/// Lists the checkpoints of the group's present history on this peer.
#[utoipa::path(
    get, path = "/v1/checkpoints", operation_id = "list_checkpoints", tag = "checkpoints",
    responses((status = 200, description = "The checkpoints.", body = CheckpointsBody)),
)]
pub(crate) async fn list(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let history = app.group.status().genesis;
    let kept = app.group.checkpoints().zip(history);
    let checkpoints = kept.map_or_else(Vec::new, |(shown, history)| {
        let kept = shown.kept.iter();
        kept.map(|one| CheckpointBody::of(history, one)).collect()
    });
    Ok(json(StatusCode::OK, &CheckpointsBody { checkpoints }))
}

/// Reports the progress and the failures of checkpointing on this peer.
#[utoipa::path(
    get, path = "/v1/checkpoint_status", operation_id = "get_checkpoint_status",
    tag = "checkpoints",
    responses((status = 200, description = "The status.", body = CheckpointStatusBody)),
)]
pub(crate) async fn status(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let history = app.group.status().genesis;
    let keeps = app.group.checkpoints();
    let shown = keeps.clone().unwrap_or_default();
    let latest = shown.latest().zip(history);
    let answer = CheckpointStatusBody {
        activity: keeps
            .filter(|keeps| !keeps.policy.only_restored)
            .map(|keeps| ActivityBody::from(&keeps.activity)),
        started_from: shown.started_from.as_ref().map(StartedFromBody::from),
        failure: shown.failure.as_ref().map(FailureBody::from),
        latest: latest.map(|(latest, history)| CheckpointBody::of(history, latest)),
    };
    Ok(json(StatusCode::OK, &answer))
}
