//! The events of the map `kv`.

use quorate::{ChangesError, GroupBatch, Map, MapEvent};
use quorate_api::{
    entry::{self, text_or_base64},
    wire::{ChangeEvent, RangeEvent},
};

use super::encoder::{Encoder, Events};
use crate::{
    auth::{
        caller::Caller,
        rights::{Right, Usage},
    },
    base::blob::{Blob, after_prefix},
};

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

    pub(super) fn sees_all(&self) -> bool {
        self.prefix.is_empty()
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

/// Encodes the changes of `kv`.
pub(super) struct Keys(pub(super) Map<Vec<u8>, Blob>);

impl Encoder for Keys {
    fn name(&self) -> &'static str {
        "kv"
    }

    fn encode(
        &self,
        batch: &GroupBatch,
        window: &Window,
        events: &mut Events,
    ) -> Result<(), ChangesError> {
        for change in batch.events(&self.0)? {
            match change {
                MapEvent::Inserted { key, value, .. } => {
                    events.push_with("put", |text| entry::write(text, &key, Some(&value.0)));
                }
                MapEvent::Removed { key, .. } => {
                    events.push_with("delete", |text| entry::write(text, &key, None));
                }
                MapEvent::Expired { key, .. } => {
                    let (key, key_base64) = text_or_base64(key);
                    let expiry = ChangeEvent {
                        key,
                        key_base64,
                        value: None,
                        expired: Some(true),
                    };
                    events.push("delete", &expiry);
                }
                MapEvent::RangeRemoved { range, count, .. } => {
                    let (start, end, count) = window.clamp(range.byte_bounds(), count);
                    let (start, start_base64) = start.map(text_or_base64).unwrap_or_default();
                    let (end, end_base64) = end.map(text_or_base64).unwrap_or_default();
                    let range = RangeEvent {
                        start,
                        start_base64,
                        end,
                        end_base64,
                        count,
                    };
                    events.push("delete_range", &range);
                    events.has_key_range = true;
                }
                // The other changes only summarize those above.
                _ => {}
            }
        }
        Ok(())
    }
}
