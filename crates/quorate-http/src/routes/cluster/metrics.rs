//! `GET /metrics`: the peer's metrics, in the OpenMetrics text format.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderValue, header},
    response::Response,
};

use crate::{
    base::{error::ApiError, params::Params},
    peer::local_peer::LocalPeer,
};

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
    let text = app.net.metrics().openmetrics();
    let mut response = Response::new(Body::from(text));
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    let kind = HeaderValue::from_static(kind);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    Ok(response)
}
