//! The response to a browser's watch during an outage.
//!
//! An `EventSource` reconnects after the end of a stream, but gives up for good after an error
//! status. It therefore gets a stream with one `end` event, which holds the error.

use axum::{
    body::to_bytes,
    extract::Request,
    http::{Method, header},
    response::{IntoResponse as _, Response},
};
use quorate_api::{text, wire::ErrorBody};

use crate::base::{limits::CHUNK_BYTES, response::EVENT_STREAM};

/// Returns true for a watch with the `Accept` header of an `EventSource`.
pub(crate) fn is_event_source(request: &Request) -> bool {
    let path = request.uri().path();
    let of_collection = path.starts_with("/v1/collections/") && path.ends_with("/watch");
    let accept = || request.headers().get(header::ACCEPT);
    request.method() == Method::GET
        && (path == "/v1/watch" || of_collection)
        && accept().is_some_and(|it| it == EVENT_STREAM)
}

/// Turns the error of an outage into an ended stream, and returns any other response as it is.
pub(crate) async fn end_at_outage(response: Response) -> Response {
    if !matches!(response.status().as_u16(), 429 | 502..=504) {
        return response;
    }
    let (head, body) = response.into_parts();
    let body = to_bytes(body, CHUNK_BYTES).await.unwrap_or_default();
    match serde_json::from_slice::<ErrorBody>(&body) {
        Ok(why) if why.error != "too_many_attempts" => {
            let event = format!("event: end\ndata: {}\n\n", text::line(&why).trim_end());
            ([(header::CONTENT_TYPE, EVENT_STREAM)], event).into_response()
        }
        _ => (head, body).into_response(),
    }
}
