//! `GET /v1/status`: this peer's view of the group.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use chrono::SecondsFormat;
use quorate::{
    Cursor, GroupStatus, LearnerReason, Member, PeerId, PeerStatus, SessionPhase, SessionProgress,
    discovery::DiscoveryStatus,
    health::{Problem, ProblemKind as Kind},
    unstable::problems::describe,
};
use quorate_api::wire::{
    AlarmBody, AlarmMember, CursorBody, PeerBody, SessionBody, SourceBody, StatusBody, WaitingBody,
};

use super::{backup::backup_body, memory::memory_body};
use crate::{
    base::{
        error::{ApiError, json},
        params::Params,
        response::mark,
    },
    peer::{
        local_peer::{LocalPeer, first_text},
        status_text,
    },
};

fn texts(items: &[impl fmt::Display]) -> Vec<String> {
    items.iter().map(ToString::to_string).collect()
}

pub(crate) fn cursor_body(cursor: Cursor) -> CursorBody {
    CursorBody {
        term: cursor.term.0,
        index: cursor.index.0,
    }
}

pub(crate) fn session_body(progress: &SessionProgress) -> SessionBody {
    let phase = match progress.phase {
        SessionPhase::Asking => "asking",
        SessionPhase::Restoring => "restoring",
        SessionPhase::FetchingLog => "fetching_log",
        _ => "replaying",
    };
    let left = progress.left.map(|left| left.as_millis());
    SessionBody {
        phase: phase.to_owned(),
        anchor: progress.anchor.map(cursor_body),
        items: progress.items,
        items_total: progress.items_total,
        entries: progress.entries,
        entries_total: progress.entries_total,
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

/// Returns the status of the group on `app`.
pub fn status_body(app: &LocalPeer, discovery: Option<&DiscoveryStatus>) -> StatusBody {
    let status = app.group.status();
    let checkpoints = app.group.checkpoints();
    let backup = app.backup.as_ref().map(|backup| backup.status());
    let problems = app.group.problems();
    let of_kind = |kind| problems.iter().filter(move |problem| problem.kind == kind);
    let text = |kind| first_text(&problems, &[kind]);
    let poisoned = status.poisoned.zip(of_kind(Kind::Poisoned).next());
    let peer = |peer| peer_body(peer, &status, discovery);
    let ids = |members: &[Member]| members.iter().map(|one| one.peer.to_string()).collect();
    StatusBody {
        peer: status.peer.to_string(),
        network: app.network.clone(),
        group: app.group.label().to_owned(),
        genesis: status.genesis.map(|genesis| genesis.to_string()),
        role: status_text::role(&status).to_owned(),
        leader: status.leader.map(|leader| leader.peer.to_string()),
        term: status.term.0,
        last: status.last.index.0,
        commit: status.commit.0,
        applied: status.applied.index.0,
        base: status.base.index.0,
        durability: status_text::durability(&app.net).to_owned(),
        backup: backup.map(backup_body),
        backup_warning: text(Kind::BackupOff),
        checkpoint: checkpoints.and_then(|kept| status_text::checkpoint(&kept, &status)),
        version: status.version,
        items: status.items,
        bytes: status.bytes,
        max_state_bytes: status.max_state_bytes,
        enforces_quota: status.enforces_quota,
        quota_warning: text(Kind::Quota),
        lag_warning: text(Kind::Outrun),
        stuck_warning: text(Kind::StuckMember),
        audit_warning: text(Kind::AuditLog),
        memory: None,
        clock_warning: text(Kind::ClockSkew),
        upgrade_hold: text(Kind::UpgradeHold),
        digests_compared: status.digests_compared.map(cursor_body),
        digest_mismatch: text(Kind::DigestMismatch),
        voters: ids(&status.configuration.voters),
        learners: ids(&status.configuration.learners),
        tolerated_failures: status.tolerated_failures.map(|it| it as u64),
        crash_detection: (status.detects_leader_crash)
            .map(|detects| if detects { "connection" } else { "timeout" }.to_owned()),
        unlinked_voters: texts(status.unlinked_voters.as_slice().as_flattened()),
        survivable_zones: status.survivable_zones.clone(),
        critical_zones: status.critical_zones.clone(),
        waiting: status.learners.iter().map(waiting_body).collect(),
        peers: status.peers.iter().map(peer).collect(),
        addresses: discovery.map(|it| texts(&it.addresses)).unwrap_or_default(),
        serves_by_key: Some(app.serves_by_key.load(Relaxed)),
        alarms: Some(problems.iter().map(alarm_body).collect()),
        problems: of_kind(Kind::Discovery).map(Problem::to_string).collect(),
        standstill: first_text(&problems, &[Kind::Unavailable, Kind::NotJoined]),
        behind: text(Kind::Behind),
        conflict: status.conflict.map(|genesis| genesis.to_string()),
        conflict_peers: texts(&status.conflict_peers),
        epoch: status.epoch,
        diverged: status
            .diverged
            .map(|(peer, at)| format!("peer {peer} has a different state at cursor {at}")),
        session: status.progress.as_ref().map(session_body),
        disk: text(Kind::FullDisk),
        poisoned: poisoned.map(|(reason, problem)| format!("{reason}; {}", problem.next_step)),
    }
}

fn alarm_body(problem: &Problem) -> AlarmBody {
    let members = problem.members.iter().map(|(peer, name)| AlarmMember {
        peer: peer.to_string(),
        name: name.as_ref().map(ToString::to_string),
    });
    AlarmBody {
        kind: problem.kind.name().to_owned(),
        severity: problem.severity.name().to_owned(),
        label: describe(problem.kind).label.to_owned(),
        title: describe(problem.kind).title.to_owned(),
        members: members.collect(),
        message: problem.message.clone(),
        next_step: problem.next_step.clone(),
    }
}

fn waiting_body((peer, why): &(PeerId, LearnerReason)) -> WaitingBody {
    WaitingBody {
        peer: peer.to_string(),
        why: status_text::learner_reason(*why).to_owned(),
    }
}

fn peer_body(
    peer: &PeerStatus,
    status: &GroupStatus,
    discovery: Option<&DiscoveryStatus>,
) -> PeerBody {
    let known = discovery.and_then(|it| it.peer(peer.peer));
    let path = known.and_then(|it| it.path.as_ref());
    PeerBody {
        address: known.and_then(|it| it.address()).map(ToString::to_string),
        path: path.map(|it| if it.is_relayed() { "relayed" } else { "direct" }.to_owned()),
        peer: peer.peer.to_string(),
        link: status_text::link(peer),
        idle: status.idle_members.contains(&peer.peer),
        since: peer.since.to_rfc3339_opts(SecondsFormat::Millis, true),
    }
}

/// Returns this peer's view of the group, without contacting another peer.
#[utoipa::path(
    get, path = "/v1/status", operation_id = "get_status", tag = "status",
    responses((status = 200, description = "The status.", body = StatusBody)),
)]
pub(crate) async fn status(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let discovery = app.net.discovery().await;
    let body = StatusBody {
        memory: request
            .extensions()
            .get()
            .map(|usage| memory_body(&app, *usage)),
        ..status_body(&app, discovery.as_ref())
    };
    let mut response = json(StatusCode::OK, &body);
    mark(&mut response, app.position());
    Ok(response)
}
