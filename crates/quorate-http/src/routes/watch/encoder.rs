//! The conversion of an entry's changes into events, which differs by route.

use bytes::Bytes;
use quorate::{ChangesError, GroupBatch, Position};
use serde::Serialize;

use super::Window;
use crate::peer::{data_state::App, event_cache::Encoded};

/// Converts the changes of one collection.
pub(crate) trait Encoder: Send + 'static {
    /// Names the encoding. Encoders with one name and one window produce the same events.
    fn name(&self) -> &'static str;

    /// Adds the events for the changes of `batch`.
    fn encode(
        &self,
        batch: &GroupBatch,
        window: &Window,
        events: &mut Events,
    ) -> Result<(), ChangesError>;

    /// Returns the bytes of the values that [`Self::encode`] would convert to JSON.
    fn bytes_to_convert(&self, _: &GroupBatch) -> usize {
        0
    }

    /// Records that the collection was dropped.
    fn note_drop(&mut self) {}

    /// Returns true if the next changes need [`Self::prepare`].
    fn is_stale(&self) -> bool {
        false
    }

    fn prepare(&mut self, _: &App) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

/// The events of one batch, while they are encoded.
#[derive(Default)]
pub(crate) struct Events {
    text: String,
    /// The start of the last event in `text`.
    last: usize,
    pub(crate) has_key_range: bool,
    pub(crate) has_drop: bool,
}

impl Events {
    /// Adds an event whose data is `data` as JSON.
    pub(crate) fn push(&mut self, kind: &str, data: &impl Serialize) {
        self.push_with(kind, |text| {
            text.push_str(quorate_api::text::line(data).trim_end())
        });
    }

    /// Adds an event whose data `write` appends.
    pub(super) fn push_with(&mut self, kind: &str, write: impl FnOnce(&mut String)) {
        self.last = self.text.len();
        self.text.extend(["event: ", kind, "\ndata: "]);
        write(&mut self.text);
        self.text.push_str("\n\n");
    }

    /// Returns the events. The last one gets `id`, because only then is the entry complete.
    pub(super) fn finish(mut self, id: Option<Position>) -> Encoded {
        if let Some(id) = id.filter(|_| !self.text.is_empty()) {
            self.text.insert_str(self.last, &format!("id: {id}\n"));
        }
        self.text.shrink_to_fit();
        Encoded {
            events: Bytes::from(self.text),
            has_key_range: self.has_key_range,
            has_drop: self.has_drop,
        }
    }
}
