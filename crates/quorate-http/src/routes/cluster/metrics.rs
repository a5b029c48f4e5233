//! `GET /metrics`: the peer's metrics, in the OpenMetrics text format.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderValue, header},
    response::Response,
};

use super::memory::memory_metrics;
use crate::{
    auth::audit::Health,
    base::{capacity::Capacity, error::ApiError, params::Params},
    peer::local_peer::LocalPeer,
};

/// What the server has open. The server adds it to a request for the metrics or the status.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Usage {
    pub(crate) connections: usize,
    pub(crate) watches: usize,
    pub(crate) body_bytes: usize,
    pub(crate) snapshot_bytes: usize,
    pub(crate) unsent_bytes: usize,
}

/// Returns the metrics of this peer and of its endpoint.
#[utoipa::path(
    get, path = "/metrics", operation_id = "get_metrics", tag = "status",
    responses((
        status = 200, description = "The metrics, in the OpenMetrics text format.",
        body = String, content_type = "application/openmetrics-text",
    )),
)]
pub(crate) async fn metrics(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let usage = request.extensions().get().copied().unwrap_or_default();
    let text = audit_metrics(request.extensions().get())
        + &usage_metrics(usage, app.capacity)
        + &memory_metrics(&app, usage)
        + &app.net.metrics().openmetrics();
    let mut response = Response::new(Body::from(text));
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    let kind = HeaderValue::from_static(kind);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    Ok(response)
}

fn usage_metrics(usage: Usage, capacity: Capacity) -> String {
    let gauges = [
        ("connections", "Open TCP connections", usage.connections),
        (
            "connections_limit",
            "The limit on TCP connections",
            capacity.connections,
        ),
        ("watches", "Open watches", usage.watches),
        ("watches_limit", "The limit on watches", capacity.watches),
    ];
    let gauge = |(name, help, value)| {
        let name = format!("quorate_http_{name}");
        format!("# HELP {name} {help}.\n# TYPE {name} gauge\n{name} {value}\n")
    };
    gauges.map(gauge).concat()
}

/// Both metrics are 0 without an audit log. The peer's registry is closed to other crates.
fn audit_metrics(health: Option<&Health>) -> String {
    let failing = u8::from(health.is_some_and(Health::is_failing));
    let dropped = health.map_or(0, Health::dropped_total);
    format!(
        "# HELP quorate_audit_failing 1 while the audit log cannot be written.\n\
         # TYPE quorate_audit_failing gauge\n\
         quorate_audit_failing {failing}\n\
         # HELP quorate_audit_dropped_lines Lines that the audit log has lost.\n\
         # TYPE quorate_audit_dropped_lines counter\n\
         quorate_audit_dropped_lines_total {dropped}\n"
    )
}
