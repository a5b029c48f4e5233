//! `GET /v1/catch-up`: this peer's running or latest catch-up, with the provider of each range.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use chrono::SecondsFormat;
use quorate::GroupStatus;
use quorate_api::wire::SessionBody;
use serde::Serialize;
use utoipa::ToSchema;

use super::status::session_body;
use crate::{
    base::{
        error::{ApiError, json},
        params::Params,
    },
    peer::local_peer::LocalPeer,
};

/// The response.
#[derive(Debug, Serialize, ToSchema)]
struct LatestBody {
    /// Null if no catch-up is running, and this peer has not needed a snapshot since it started.
    catch_up: Option<CatchUpBody>,
}

/// A catch-up and its ranges.
#[derive(Debug, Serialize, ToSchema)]
pub struct CatchUpBody {
    /// Whether the catch-up is still running.
    active: bool,
    /// When it started, in the form of RFC 3339.
    since: String,
    #[serde(flatten)]
    session: SessionBody,
    /// The fetched ranges of the snapshot, in order.
    ranges: Vec<RangeBody>,
}

/// The items from rank `start` up to, but not including, `end`.
#[derive(Debug, Serialize, ToSchema)]
struct RangeBody {
    /// The provider.
    peer: String,
    start: u64,
    end: u64,
}

impl CatchUpBody {
    /// Describes the running or latest catch-up, if there is one.
    pub fn of(status: &GroupStatus) -> Option<Self> {
        let progress = status.progress.as_ref().or(status.last_catch_up())?;
        let ranges = progress.ranges().iter().map(|range| RangeBody {
            peer: range.peer.to_string(),
            start: range.start,
            end: range.end,
        });
        Some(Self {
            active: status.progress.is_some(),
            since: progress.since.to_rfc3339_opts(SecondsFormat::Millis, true),
            session: session_body(progress),
            ranges: ranges.collect(),
        })
    }
}

/// Shows this peer's running or latest catch-up.
#[utoipa::path(
    get, path = "/v1/catch-up", operation_id = "get_catch_up", tag = "status",
    responses((status = 200, description = "The catch-up, if there was one.", body = LatestBody)),
)]
pub(crate) async fn catch_up(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let catch_up = CatchUpBody::of(&app.group.status());
    Ok(json(StatusCode::OK, &LatestBody { catch_up }))
}
