//! The result of an operation, which becomes a response or a message of a batch.

use axum::{
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use quorate::{ItemExpiry, LeaseId, Position, Revision};
use quorate_api::wire::metadata::{CREATED, LEASE, MODIFIED, REMAINING, TTL};
use quorate_state::collections::Metadata;

use crate::{
    base::{metadata::millis, response::CURSOR, short_text::ShortText},
    peer::key_reads::Stored,
};

/// The headers of a usual response, including the common ones.
const HEADERS: usize = 8;

#[allow(
    clippy::large_enum_variant,
    reason = "the large variant is the usual one"
)]
pub(crate) enum Reply {
    Key(KeyReply),
    Other(Response),
}

/// The result of a read or a write that has succeeded.
pub(crate) struct KeyReply {
    pub(crate) status: StatusCode,
    pub(crate) content_type: Option<HeaderValue>,
    pub(crate) body: Bytes,
    pub(crate) cursor: Option<ShortText>,
    tag: Option<Revision>,
    metadata: Metadata,
    expiry: Option<ItemExpiry>,
}

impl KeyReply {
    pub(super) fn value(position: Option<Position>, stored: Stored) -> Self {
        Self {
            status: StatusCode::OK,
            content_type: Some(const { HeaderValue::from_static("application/octet-stream") }),
            body: stored.value,
            cursor: position.map(ShortText::position),
            tag: stored.tag,
            metadata: stored.metadata,
            expiry: stored.expiry,
        }
    }

    pub(super) fn not_modified(position: Option<Position>, stored: Stored) -> Self {
        Self {
            status: StatusCode::NOT_MODIFIED,
            content_type: None,
            body: Bytes::new(),
            ..Self::value(position, stored)
        }
    }

    /// Returns a reply whose body is a [`quorate_api::wire::Written`].
    pub(super) fn written(
        position: Option<Position>,
        existed: bool,
        tag: Option<Revision>,
    ) -> Self {
        let cursor = position.map(ShortText::position);
        let existed: &[u8] = if existed { b"true}\n" } else { b"false}\n" };
        let body = match cursor.as_deref() {
            Some(cursor) => [br#"{"cursor":""#, cursor, br#"","existed":"#, existed].concat(),
            None => [br#"{"cursor":null,"existed":"#, existed].concat(),
        };
        Self {
            status: StatusCode::OK,
            content_type: Some(const { HeaderValue::from_static("application/json") }),
            body: body.into(),
            cursor,
            tag,
            metadata: Metadata::default(),
            expiry: None,
        }
    }

    /// Passes each header but the content type to `add`.
    pub(crate) fn headers(&self, mut add: impl FnMut(HeaderName, &[u8])) {
        if let Some(cursor) = &self.cursor {
            add(CURSOR, cursor);
        }
        if let Some(tag) = self.tag.map(ShortText::tag) {
            add(header::ETAG, &tag);
            if let Some(created) = self.metadata.created {
                add(CREATED, ShortText::tag(created).unquoted());
            }
            if self.metadata.modified.is_some() {
                add(MODIFIED, tag.unquoted());
            }
        }
        if let Some(ItemExpiry::Ttl { ttl, remaining }) = self.expiry {
            add(TTL, millis(ttl).to_string().as_bytes());
            add(REMAINING, millis(remaining).to_string().as_bytes());
        }
        if let Some(lease) = self.metadata.lease.filter(|lease| *lease != LeaseId::TTL) {
            add(LEASE, lease.to_string().as_bytes());
        }
    }
}

impl IntoResponse for Reply {
    fn into_response(self) -> Response {
        let mut reply = match self {
            Self::Key(reply) => reply,
            Self::Other(response) => return response,
        };
        let mut response = Response::new(std::mem::take(&mut reply.body).into());
        *response.status_mut() = reply.status;
        let headers = response.headers_mut();
        headers.reserve(HEADERS);
        if let Some(content_type) = reply.content_type.take() {
            headers.insert(header::CONTENT_TYPE, content_type);
        }
        reply.headers(|name, value| {
            if let Ok(value) = HeaderValue::from_bytes(value) {
                headers.insert(name, value);
            }
        });
        response
    }
}

#[cfg(test)]
mod tests {
    use quorate::{Cursor, GenesisId};
    use quorate_api::wire::Written;

    use super::*;

    #[test]
    fn the_body_of_a_write_is_the_described_json() {
        let position = Position::new(GenesisId([7; 16]), Cursor::ZERO);
        for (position, existed) in [(Some(position), true), (None, false)] {
            let cursor = position.map(|position| position.to_string());
            let json = serde_json::to_string(&Written { cursor, existed }).unwrap();
            assert_eq!(KeyReply::written(position, existed, None).body, json + "\n");
        }
    }
}
