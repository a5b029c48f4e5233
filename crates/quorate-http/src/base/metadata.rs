//! A key's revisions and expiry, as headers and as JSON fields.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, header};
use quorate::{Entry, ItemExpiry, Revision};
use quorate_api::wire::MetadataBody;

/// Adds the entity tag of a value that was written at `revision`.
pub(crate) fn write_etag(headers: &mut HeaderMap, revision: Option<Revision>) {
    if let Some(Ok(tag)) = revision.map(|it| HeaderValue::try_from(format!("\"{it}\""))) {
        headers.insert(header::ETAG, tag);
    }
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn metadata_body<V>(entry: &Entry<V>, expiry: Option<ItemExpiry>) -> MetadataBody {
    let mut body = MetadataBody {
        created: entry.created.map(|it| it.to_string()),
        modified: entry.modified.map(|it| it.to_string()),
        lease: entry.lease.map(|it| it.to_string()),
        ..MetadataBody::default()
    };
    if let Some(ItemExpiry::Ttl { ttl, remaining }) = expiry {
        (body.ttl_ms, body.remaining_ms) = (Some(millis(ttl)), Some(millis(remaining)));
    }
    body
}
