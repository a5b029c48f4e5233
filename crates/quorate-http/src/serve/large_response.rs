//! Counts a large response until its connection has taken it.
//!
//! A read whose response does not fit the budget is refused. Other responses must be sent: that of
//! a write says what happened, and operators need the status. Those count as unsent events instead,
//! so the connections that have not read for the longest time make room.

use std::sync::Arc;

use axum::{
    body::{HttpBody as _, to_bytes},
    extract::Request,
    http::Method,
    response::{IntoResponse as _, Response},
};
use tokio::sync::Notify;

use crate::{
    base::{budget::Reservation, connection::Origin, limits::LARGE_RESPONSE},
    peer::backlog::Backlog,
    routes::dashboard,
};

/// The memory of one request, from its arrival until its response is sent.
pub(super) struct RequestMemory {
    reservation: Reservation,
    may_refuse: bool,
    close: Option<Arc<Notify>>,
}

impl RequestMemory {
    /// Gives `request` the reservation. Returns `None` if the response is static.
    pub(super) fn begin(request: &mut Request, reservation: Reservation) -> Option<Self> {
        let path = request.uri().path();
        if dashboard::is_page(path) || path == "/v1/openapi.json" {
            return None;
        }
        let is_diagnostic = matches!(path, "/metrics" | "/v1/status" | "/v1/members");
        request.extensions_mut().insert(reservation.clone());
        let origin = request.extensions().get::<Origin>();
        Some(Self {
            reservation,
            may_refuse: request.method() == Method::GET && !is_diagnostic,
            close: origin.map(|origin| Arc::clone(origin.close())),
        })
    }

    /// Returns `response` with a body that is counted, or a refusal. A stream has its own limits.
    pub(super) async fn finish(self, response: Response, backlog: &Arc<Backlog>) -> Response {
        let size = response.body().size_hint().exact();
        if size.is_none_or(|bytes| bytes <= LARGE_RESPONSE as u64) {
            return response;
        }
        let (head, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
        let body = if self.reservation.try_resize(body.len()) {
            self.reservation.attach(body)
        } else if self.may_refuse {
            return self.reservation.refusal().into_response();
        } else {
            backlog.track(body, &self.close.unwrap_or_default())
        };
        Response::from_parts(head, body.into())
    }
}
