//! The parts that responses share: the cursor header, the type of a watch, and the 405.

use axum::{
    http::{HeaderName, HeaderValue, header},
    response::Response,
};
use bytes::Bytes;
use quorate::Position;

use crate::base::{error::ApiError, short_text::ShortText};

/// The header that carries a response's position in the group's log.
pub(crate) const CURSOR: HeaderName = HeaderName::from_static("quorate-cursor");

pub(crate) const EVENT_STREAM: &str = "text/event-stream";

/// A comment in such a stream.
pub(crate) const KEEP_ALIVE: Bytes = Bytes::from_static(b": alive\n\n");

/// Sets the `Quorate-Cursor` header of `response`, if `position` is known.
pub(crate) fn mark(response: &mut Response, position: Option<Position>) {
    let Some(position) = position else { return };
    if let Ok(value) = HeaderValue::from_bytes(&ShortText::position(position)) {
        response.headers_mut().insert(CURSOR, value);
    }
}

/// Returns true if `response` is a watch.
pub(crate) fn is_watch(response: &Response) -> bool {
    let kind = response.headers().get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind == EVENT_STREAM)
}

/// Returns a handler that responds with 405 and lists `methods` as the accepted ones.
pub fn method(methods: &'static str) -> impl Fn() -> std::future::Ready<ApiError> + Clone {
    move || std::future::ready(ApiError::wrong_method(methods))
}
