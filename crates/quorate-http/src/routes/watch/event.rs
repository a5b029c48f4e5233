//! The data of a watch's events.

use bytes::Bytes;
use quorate::{Cursor, MapEvent};
use quorate_api::{
    entry::text_or_base64,
    wire::{ChangeEvent, RangeEvent},
};
use serde::Serialize;

use crate::{
    auth::{
        caller::Caller,
        rights::{Right, Usage},
    },
    base::blob::{Blob, after_prefix},
    peer::event_cache::EventCache,
};

/// One change of the served map.
pub(crate) type Change = MapEvent<Vec<u8>, Blob>;

/// The keys that a watch may name in the removal of a range, which can exceed the watched prefix.
#[derive(Debug)]
pub(crate) struct Window {
    prefix: Vec<u8>,
}

type Bound = Option<Vec<u8>>;

impl Window {
    /// Returns the window for a watch of `prefix` in `collection`.
    pub(crate) fn of(caller: &Caller, collection: &str, prefix: &[u8]) -> Self {
        let sees_all = caller.has(Right::Keys(Usage::Read, collection, b""));
        let prefix = if sees_all { &[] } else { prefix }.to_vec();
        Self { prefix }
    }

    /// Cuts a range to the window. The count becomes 0 if it may include other keys.
    pub(crate) fn clamp(&self, (start, end): (Bound, Bound), count: u64) -> (Bound, Bound, u64) {
        let first = Some(self.prefix.clone()).filter(|it| !it.is_empty());
        let after = after_prefix(&self.prefix);
        let cut = (
            start.clone().max(first),
            end.clone().into_iter().chain(after).min(),
        );
        let count = if cut == (start, end) { count } else { 0 };
        (cut.0, cut.1, count)
    }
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
pub(super) fn encode(cache: &EventCache, window: &Window, cursor: Cursor, change: Change) -> Bytes {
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
            let (start, end, count) = window.clamp(range.byte_bounds(), count);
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
