//! Items for Quorate's other crates, which may change in any release.

use std::sync::atomic::Ordering;

use crate::Reader;

/// Returns the bytes that the downloads of `reader` and its clones have received so far.
pub fn received_bytes(reader: &Reader) -> u64 {
    reader.objects.client.received.load(Ordering::Relaxed)
}
