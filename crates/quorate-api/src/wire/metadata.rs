//! A key's revisions and expiry, as headers and as JSON fields.

use http::{HeaderMap, HeaderName};
use serde::{Deserialize, Serialize};

/// When a key was written, and when it expires.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MetadataBody {
    /// The revision that created the key, as `EPOCH.TERM.INDEX`. Null if the key was created before
    /// the group's upgrade from release 0.1.
    pub created: Option<String>,
    /// The revision of the last write, which is also the key's entity tag. Null likewise.
    pub modified: Option<String>,
    /// The key's own TTL. A `get` in a transaction does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The time that remains of that TTL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// The lease that the key is attached to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

pub const CREATED: HeaderName = HeaderName::from_static("quorate-created");
pub const MODIFIED: HeaderName = HeaderName::from_static("quorate-modified");
pub const TTL: HeaderName = HeaderName::from_static("quorate-ttl-ms");
pub const REMAINING: HeaderName = HeaderName::from_static("quorate-remaining-ms");
pub const LEASE: HeaderName = HeaderName::from_static("quorate-lease");

impl MetadataBody {
    /// Reads the headers of a response whose body is the bare value.
    pub fn from_headers(headers: &HeaderMap) -> Self {
        let text = |name| Some(headers.get(name)?.to_str().ok()?.to_owned());
        Self {
            created: text(CREATED),
            modified: text(MODIFIED),
            ttl_ms: text(TTL).and_then(|it| it.parse().ok()),
            remaining_ms: text(REMAINING).and_then(|it| it.parse().ok()),
            lease: text(LEASE),
        }
    }
}
