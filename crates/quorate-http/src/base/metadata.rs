//! A key's revisions and expiry, as JSON fields.

use std::time::Duration;

use quorate::{Entry, ItemExpiry};
use quorate_api::wire::MetadataBody;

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
