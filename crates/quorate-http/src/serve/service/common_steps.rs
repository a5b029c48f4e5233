//! The steps that every response passes, even a refusal by a peer that is busy or starting.

use axum::{
    extract::Request,
    http::{HeaderValue, header},
    response::Response,
};

use crate::{
    auth::{authenticate::Guard, cors},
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
    closes_connection: bool,
}

impl CommonSteps {
    pub(super) fn of(request: &Request, guard: &Guard, lan_name: Option<&str>) -> Self {
        let headers = request.headers().iter();
        let header_bytes = headers.map(|(name, value)| name.as_str().len() + value.len());
        // The connection would keep the buffer that it has grown for this request.
        let has_large_head = header_bytes.sum::<usize>() > READ_BYTES;
        Self {
            origin: guard.allowed_origin(request.headers()).cloned(),
            is_event_source: is_event_source(request),
            closes_connection: has_large_head || lan_name.is_some_and(|name| is_for(name, request)),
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
        if self.closes_connection {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // Caches must not serve stale values, and browsers must not run a value as a page.
        let no_store = const { HeaderValue::from_static("no-store") };
        headers.entry(header::CACHE_CONTROL).or_insert(no_store);
        let nosniff = const { HeaderValue::from_static("nosniff") };
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
        response
    }
}

/// The LAN name moves to another member when a laptop closes. A browser would send its next load
/// over an idle connection to that laptop, and wait for minutes.
fn is_for(lan_name: &str, request: &Request) -> bool {
    let host = request.headers().get(header::HOST);
    let host = host.and_then(|host| host.to_str().ok()?.split(':').next());
    host.is_some_and(|host| host.trim_end_matches('.').eq_ignore_ascii_case(lan_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lan_name_closes_a_connection() {
        let closes = |host: &str| {
            let request = Request::builder().header(header::HOST, host);
            let request = request.body(axum::body::Body::empty()).unwrap();
            CommonSteps::of(&request, &Guard::default(), Some("chat.local")).closes_connection
        };
        assert!(closes("chat.local:8080") && closes("Chat.local."));
        assert!(!closes("chat.svc.cluster.local:8080") && !closes("laptop.local"));
    }
}
