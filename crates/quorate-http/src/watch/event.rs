//! The data of a watch's events.

use bytes::Bytes;
use quorate::{Cursor, MapEvent};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{blob::Blob, entry::text_or_base64, http::event_cache::EventCache};

/// One change of the served map.
pub(super) type Change = MapEvent<Vec<u8>, Blob>;

/// The data of a `put` or `delete` event.
#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http) struct ChangeEvent {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// Any other key, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The new value in base64, or null for a `delete`.
    value: Option<String>,
    /// Present and true if the key's TTL or lease has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    expired: Option<bool>,
}

/// The data of a `delete_range` event. A bound that is not UTF-8 is in its `_base64` field.
#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http) struct RangeEvent {
    /// The first key of the range. Absent if the range has no lower bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_base64: Option<String>,
    /// The first key after the range. Absent if the range has no upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end_base64: Option<String>,
    /// The number of deleted keys, including those outside the watched prefix.
    count: u64,
}

/// The data of a `position` or `reset` event.
#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http) struct PositionEvent {
    pub(super) cursor: String,
}

/// Returns true for the changes that become events. The others only summarize those.
pub(super) fn is_sent(change: &Change) -> bool {
    use MapEvent::{Expired, Inserted, Removed};
    is_range(change) || matches!(change, Inserted { .. } | Removed { .. } | Expired { .. })
}

pub(super) fn is_range(change: &Change) -> bool {
    matches!(change, MapEvent::RangeRemoved { .. })
}

/// Returns the event for a change, without an `id` line.
pub(super) fn encode(cache: &EventCache, cursor: Cursor, change: Change) -> Bytes {
    match change {
        MapEvent::Inserted { key, value, .. } => cache.encode(cursor.index, key, Some(value)),
        MapEvent::Removed { key, .. } => cache.encode(cursor.index, key, None),
        MapEvent::Expired { key, .. } => {
            let (key, key_base64) = text_or_base64(key);
            let (value, expired) = (None, Some(true));
            format(
                "delete",
                &ChangeEvent {
                    key,
                    key_base64,
                    value,
                    expired,
                },
            )
        }
        MapEvent::RangeRemoved { range, count, .. } => {
            let (start, end) = range.byte_bounds();
            let (start, start_base64) = start.map(text_or_base64).unwrap_or_default();
            let (end, end_base64) = end.map(text_or_base64).unwrap_or_default();
            format(
                "delete_range",
                &RangeEvent {
                    start,
                    start_base64,
                    end,
                    end_base64,
                    count,
                },
            )
        }
        _ => Bytes::new(),
    }
}

pub(super) fn format(kind: &str, data: &impl Serialize) -> Bytes {
    format!("event: {kind}\ndata: {}\n", crate::output::line(data)).into()
}
