//! `GET /v1/status`: how the group stands on this peer.

use std::{fmt, sync::Arc};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use chrono::SecondsFormat;
use quorate::{
    Cursor, Member, PeerStatus, SessionPhase, SessionProgress, discovery::DiscoveryStatus,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::words;

use super::{
    app::{App, mark},
    error::{ApiError, json},
    params::Params,
    safeguards,
};

/// A cursor, as an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct CursorBody {
    /// The term.
    pub(crate) term: u64,
    /// The index.
    pub(crate) index: u64,
}

impl fmt::Display for CursorBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {})", self.term, self.index)
    }
}

impl From<Cursor> for CursorBody {
    fn from(cursor: Cursor) -> Self {
        Self {
            term: cursor.term.0,
            index: cursor.index.0,
        }
    }
}

/// One peer's view of its group. Peers are named by their full ids.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct StatusBody {
    /// The peer that was asked.
    pub(crate) peer: String,
    /// The network's name.
    pub(crate) network: String,
    /// The group's name.
    pub(crate) group: String,
    /// The id of the group's history, once the peer has joined.
    pub(crate) genesis: Option<String>,
    /// The peer's role: leader, follower, candidate, pre-candidate, learner or joiner.
    pub(crate) role: String,
    /// The leader, if known.
    pub(crate) leader: Option<String>,
    /// The latest term.
    pub(crate) term: u64,
    /// The last index of the log here.
    pub(crate) last: u64,
    /// The last index known to be committed.
    pub(crate) commit: u64,
    /// The last index the state here has applied.
    pub(crate) applied: u64,
    /// The index that the log here begins after.
    pub(crate) base: u64,
    /// What an acknowledged write survives.
    pub(crate) durability: String,
    /// The newest checkpoint's cursor, and any problem with the next one.
    #[serde(default)]
    pub(crate) checkpoint: Option<String>,
    /// The progress of the backup, if this peer has a target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<super::backup::BackupBody>,
    /// Present if this peer has had a backup and was started without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup_warning: Option<String>,
    /// The version of the state machine in effect here.
    #[serde(default = "first_version")]
    pub(crate) version: u32,
    /// Items of the state here.
    pub(crate) items: u64,
    /// Bytes of their keys and values.
    pub(crate) bytes: u64,
    /// The limit on `bytes`, which is the smallest that a voter has announced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_state_bytes: Option<u64>,
    /// Whether writes beyond `max_state_bytes` are refused.
    #[serde(default)]
    pub(crate) enforces_quota: bool,
    /// Present once `bytes` has reached 80 % of the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) quota_warning: Option<String>,
    /// Present while a member holds upgrades.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) upgrade_hold: Option<String>,
    /// The cursor at which this peer last compared its state with another member's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) digests_compared: Option<CursorBody>,
    /// Present while the periodic comparison finds members with another state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) digest_mismatch: Option<String>,
    /// The voters' ids.
    pub(crate) voters: Vec<String>,
    /// The learners' ids.
    pub(crate) learners: Vec<String>,
    /// On the leader, why each learner does not vote.
    pub(crate) waiting: Vec<WaitingBody>,
    /// The other peers that this one knows of.
    pub(crate) peers: Vec<PeerBody>,
    /// This peer's own addresses.
    #[serde(default)]
    pub(crate) addresses: Vec<String>,
    /// The problems of discovery, each with a next step.
    #[serde(default)]
    pub(crate) problems: Vec<String>,
    /// Why the group is stalled, if it is.
    pub(crate) standstill: Option<String>,
    /// Another history of the group that is reachable, if both have user commands.
    #[serde(default)]
    pub(crate) conflict: Option<String>,
    /// The connected peers of that history.
    #[serde(default)]
    pub(crate) conflict_peers: Vec<String>,
    /// The epoch of the history: 0, unless it began with a recovery or a restore.
    #[serde(default)]
    pub(crate) epoch: u64,
    /// Another peer that has other data, and at which cursor.
    #[serde(default)]
    pub(crate) diverged: Option<String>,
    /// The catch-up under way here.
    pub(crate) session: Option<SessionBody>,
    /// What is wrong with the disk of the log here, if anything is.
    #[serde(default)]
    pub(crate) disk: Option<String>,
    /// Why this peer stopped participating in the group, if it did.
    pub(crate) poisoned: Option<String>,
}

/// What a server that says nothing of it is at.
fn first_version() -> u32 {
    quorate::Versions::BEGINNING
}

/// Another peer, as this one sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct PeerBody {
    /// The peer's id.
    pub(crate) peer: String,
    /// The state of the link, as text.
    pub(crate) link: String,
    /// Since when, in the form of RFC 3339.
    pub(crate) since: String,
    /// The address that the link uses, or else the last known one.
    #[serde(default)]
    pub(crate) address: Option<String>,
    /// `direct` or `relayed`, while the link is up.
    #[serde(default)]
    pub(crate) path: Option<String>,
}

/// A learner that does not vote yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct WaitingBody {
    /// The learner's id.
    pub(crate) peer: String,
    /// The reason, as text.
    pub(crate) why: String,
}

/// A catch-up.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct SessionBody {
    /// The phase: asking, restoring or replaying.
    pub(crate) phase: String,
    /// Where the snapshot was cut, once one is chosen.
    pub(crate) anchor: Option<CursorBody>,
    /// Items that are there.
    pub(crate) items: u64,
    /// Items in all.
    pub(crate) items_total: u64,
    /// Bytes that were fetched.
    pub(crate) bytes: u64,
    /// Bytes in all.
    pub(crate) bytes_total: u64,
    /// Bytes per second.
    pub(crate) rate: u64,
    /// How long the rest will take, in milliseconds, if that is known.
    pub(crate) left_ms: Option<u64>,
    /// What each provider brought.
    pub(crate) sources: Vec<SourceBody>,
}

/// What one provider brought.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct SourceBody {
    /// The provider's id.
    pub(crate) peer: String,
    /// Items.
    pub(crate) items: u64,
    /// Bytes.
    pub(crate) bytes: u64,
    /// Bytes per second.
    #[serde(default)]
    pub(crate) rate: u64,
}

impl From<&SessionProgress> for SessionBody {
    fn from(progress: &SessionProgress) -> Self {
        let phase = match progress.phase {
            SessionPhase::Asking => "asking",
            SessionPhase::Restoring => "restoring",
            _ => "replaying",
        };
        let left = progress.left.map(|left| left.as_millis());
        Self {
            phase: phase.to_owned(),
            anchor: progress.anchor.map(CursorBody::from),
            items: progress.items,
            items_total: progress.items_total,
            bytes: progress.bytes,
            bytes_total: progress.bytes_total,
            rate: progress.rate,
            left_ms: left.map(|left| u64::try_from(left).unwrap_or(u64::MAX)),
            sources: progress
                .sources
                .iter()
                .map(|source| SourceBody {
                    peer: source.peer.to_string(),
                    items: source.items,
                    bytes: source.bytes,
                    rate: source.rate,
                })
                .collect(),
        }
    }
}

impl StatusBody {
    pub(crate) fn of(app: &App, discovery: Option<&DiscoveryStatus>) -> Self {
        let status = app.group.status();
        let checkpoints = app.group.checkpoints();
        let ids = |members: &[Member]| members.iter().map(|one| one.peer.to_string()).collect();
        Self {
            peer: status.peer.to_string(),
            network: app.network.clone(),
            group: app.group.label().to_owned(),
            genesis: status.genesis.map(|genesis| genesis.to_string()),
            role: words::role(&status).to_owned(),
            leader: status.leader.map(|leader| leader.peer.to_string()),
            term: status.term.0,
            last: status.last.index.0,
            commit: status.commit.0,
            applied: status.applied.index.0,
            base: status.base.index.0,
            durability: words::durability(&app.net).to_owned(),
            backup: app.backup.as_ref().map(|backup| backup.status().into()),
            backup_warning: app.backup_warning.clone(),
            checkpoint: checkpoints.and_then(|kept| words::checkpoint(&kept, &status)),
            version: status.version,
            items: status.items,
            bytes: status.bytes,
            max_state_bytes: status.max_state_bytes,
            enforces_quota: status.enforces_quota,
            quota_warning: safeguards::quota_warning(&status),
            upgrade_hold: safeguards::upgrade_hold(&status),
            digests_compared: status.digests_compared.map(CursorBody::from),
            digest_mismatch: safeguards::digest_mismatch(&status),
            voters: ids(&status.configuration.voters),
            learners: ids(&status.configuration.learners),
            waiting: status
                .learners
                .iter()
                .map(|(peer, why)| WaitingBody {
                    peer: peer.to_string(),
                    why: words::learner_reason(*why).to_owned(),
                })
                .collect(),
            peers: status
                .peers
                .iter()
                .map(|peer| PeerBody::of(peer, discovery))
                .collect(),
            addresses: discovery.map(|it| texts(&it.addresses)).unwrap_or_default(),
            problems: discovery.map(|it| texts(&it.problems)).unwrap_or_default(),
            standstill: app.stall(&status, discovery),
            conflict: status.conflict.map(|genesis| genesis.to_string()),
            conflict_peers: texts(&status.conflict_peers),
            epoch: status.epoch,
            diverged: status
                .diverged
                .map(|(peer, at)| format!("peer {peer} has a different state at cursor {at}")),
            session: status.progress.as_ref().map(SessionBody::from),
            disk: words::disk(&status).map(str::to_owned),
            poisoned: status.poisoned.map(str::to_owned),
        }
    }
}

fn texts(items: &[impl fmt::Display]) -> Vec<String> {
    items.iter().map(ToString::to_string).collect()
}

impl PeerBody {
    fn of(peer: &PeerStatus, discovery: Option<&DiscoveryStatus>) -> Self {
        let known = discovery.and_then(|it| it.peer(peer.peer));
        let path = known.and_then(|it| it.path.as_ref());
        Self {
            address: known.and_then(|it| it.address()).map(ToString::to_string),
            path: path.map(|it| if it.is_relayed() { "relayed" } else { "direct" }.to_owned()),
            peer: peer.peer.to_string(),
            link: words::link(peer),
            since: peer.since.to_rfc3339_opts(SecondsFormat::Millis, true),
        }
    }
}

/// Returns this peer's view of the group, without contacting another peer.
#[utoipa::path(
    get, path = "/v1/status", operation_id = "get_status", tag = "status",
    responses((status = 200, description = "The status.", body = StatusBody)),
)]
pub(crate) async fn status(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let discovery = app.net.discovery().await;
    let mut response = json(StatusCode::OK, &StatusBody::of(&app, discovery.as_ref()));
    mark(&mut response, app.position());
    Ok(response)
}
