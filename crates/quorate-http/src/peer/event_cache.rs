//! Recently encoded watch events, shared by all watchers.
//!
//! Each watcher has its own subscription, because prefixes and start positions differ. Without this
//! cache each would also encode and hold its own copy of every value.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, Weak},
};

use bytes::Bytes;
use quorate::Index;
use quorate_api::entry;

use crate::base::{blob::Blob, limits::SHARED_EVENT_BYTES};

/// Hands out the cache of the current watchers. The cache is freed when the last one goes.
#[derive(Debug, Default)]
pub(crate) struct SharedEvents(Mutex<Weak<EventCache>>);

/// The most recently encoded events, up to [`SHARED_EVENT_BYTES`].
#[derive(Debug, Default)]
pub(crate) struct EventCache(Mutex<Events>);

/// A log index and a key.
type Id = (u64, Bytes);

#[derive(Debug, Default)]
struct Events {
    by_id: HashMap<Id, Cached>,
    /// The oldest event first, each with its size.
    order: VecDeque<(Id, usize)>,
    bytes: usize,
}

#[derive(Debug)]
struct Cached {
    /// One log entry can write a key twice, so the id alone does not identify an event.
    value: Option<Blob>,
    event: Bytes,
}

/// Bytes of bookkeeping for one event.
const OVERHEAD: usize = 256;

impl SharedEvents {
    pub(crate) fn join(&self) -> Arc<EventCache> {
        let mut shared = self.0.lock().expect("nothing panics under this lock");
        shared.upgrade().unwrap_or_else(|| {
            let cache = Arc::default();
            *shared = Arc::downgrade(&cache);
            cache
        })
    }
}

impl EventCache {
    /// Returns the event for a write or a deletion, without an `id` line.
    pub(crate) fn encode(&self, index: Index, key: Vec<u8>, value: Option<Blob>) -> Bytes {
        let id = (index.0, Bytes::from(key));
        // The lock is held while encoding, because all watchers ask for an event at the same time.
        let mut events = self.0.lock().expect("nothing panics under this lock");
        if let Some(cached) = events.by_id.get(&id).filter(|it| it.value == value) {
            return cached.event.clone();
        }
        let bytes = value.as_ref().map(|Blob(bytes)| &bytes[..]);
        let mut event = String::from(match bytes {
            Some(_) => "event: put\ndata: ",
            None => "event: delete\ndata: ",
        });
        entry::write(&mut event, &id.1, bytes);
        event.push_str("\n\n");
        let size = OVERHEAD + id.1.len() + bytes.map_or(0, <[u8]>::len) + event.len();
        let event = Bytes::from(event);
        let cached = Cached {
            value,
            event: event.clone(),
        };
        events.insert(id, cached, size);
        event
    }
}

impl Events {
    fn insert(&mut self, id: Id, cached: Cached, size: usize) {
        self.bytes += size;
        while self.bytes > SHARED_EVENT_BYTES
            && let Some((oldest, size)) = self.order.pop_front()
        {
            self.by_id.remove(&oldest);
            self.bytes -= size;
        }
        self.order.push_back((id.clone(), size));
        self.by_id.insert(id, cached);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(cache: &EventCache, index: u64, value: &[u8]) -> Bytes {
        let value = Blob(Bytes::copy_from_slice(value));
        cache.encode(Index(index), b"k".to_vec(), Some(value))
    }

    #[test]
    fn watchers_share_an_event_until_the_last_one_goes() {
        let shared = SharedEvents::default();
        let (one, other) = (shared.join(), shared.join());
        let event = put(&one, 1, b"a");
        assert_eq!(put(&other, 1, b"a").as_ptr(), event.as_ptr());
        assert_ne!(put(&other, 1, b"b"), event);
        let cache = Arc::downgrade(&one);
        drop((one, other));
        assert!(cache.upgrade().is_none());
    }

    #[test]
    fn the_cache_is_bounded() {
        let cache = EventCache::default();
        for index in 0..12 {
            put(&cache, index, &vec![0; 1 << 20]);
        }
        let events = cache.0.lock().unwrap();
        assert!(events.bytes <= SHARED_EVENT_BYTES);
        assert!(events.by_id.len() < 12);
    }
}
