//! The steps that every response passes, even a refusal by a peer that is busy or starting.

use axum::{
    extract::Request,
    http::{HeaderValue, header},
    response::Response,
};

use crate::{
    auth::cors,
    base::{
        event_source::{end_at_outage, is_event_source},
        limits::READ_BYTES,
    },
};

/// What those steps need to know of the request. Passing them twice changes nothing.
pub(super) struct CommonSteps {
    /// The origin of a foreign page that may read the response.
    origin: Option<HeaderValue>,
    is_event_source: bool,
    has_large_head: bool,
}

impl CommonSteps {
    pub(super) fn of(request: &Request, origins: &[String]) -> Self {
        let headers = request.headers().iter();
        let header_bytes = headers.map(|(name, value)| name.as_str().len() + value.len());
        Self {
            origin: cors::allowed(origins, request.headers()).cloned(),
            is_event_source: is_event_source(request),
            has_large_head: header_bytes.sum::<usize>() > READ_BYTES,
        }
    }

    /// Returns the response, if `request` is the preflight of an allowed page.
    pub(super) fn preflight(&self, request: &Request) -> Option<Response> {
        self.origin.as_ref().and_then(|_| cors::preflight(request))
    }

    pub(super) async fn finish(self, mut response: Response) -> Response {
        if self.is_event_source {
            response = Box::pin(end_at_outage(response)).await;
        }
        if let Some(origin) = self.origin {
            cors::share(&mut response, origin);
        }
        let headers = response.headers_mut();
        if self.has_large_head {
            // The connection would keep the buffer that it has grown for this request.
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // Caches must not serve stale values, and browsers must not run a value as a page.
        let no_store = const { HeaderValue::from_static("no-store") };
        headers.insert(header::CACHE_CONTROL, no_store);
        let nosniff = const { HeaderValue::from_static("nosniff") };
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
        response
    }
}
