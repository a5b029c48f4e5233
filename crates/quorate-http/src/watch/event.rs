//! The data of a watch's events.

use bytes::Bytes;
use quorate::{Cursor, MapEvent};
use quorate_api::{
    entry::text_or_base64,
    wire::{ChangeEvent, RangeEvent},
};
use serde::Serialize;

use crate::{blob::Blob, event_cache::EventCache};

/// One change of the served map.
pub(crate) type Change = MapEvent<Vec<u8>, Blob>;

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

pub(crate) fn format(kind: &str, data: &impl Serialize) -> Bytes {
    format!("event: {kind}\ndata: {}\n", quorate_api::text::line(data)).into()
}
