//! Recently encoded watch events, which the watchers of a prefix share.
//!
//! Each watcher has its own subscription, because start positions and speeds differ. Without this
//! cache each would also decode, encode and hold its own copy of every value.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, Weak},
};

use bytes::Bytes;
use quorate::Position;
use quorate_env::unstable::Locked as _;

/// Hands out the cache of the current watchers. The cache is freed when the last one goes.
#[derive(Debug, Default)]
pub(crate) struct SharedEvents(Mutex<Weak<EventCache>>);

/// The events of the most recently encoded entries, up to a limit on their bytes.
#[derive(Debug)]
pub(crate) struct EventCache(Mutex<CachedEvents>);

/// Everything that the events of an entry depend on.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Id {
    pub(crate) entry: Position,
    /// The keys in a slice of the differences to the snapshot at `entry`, which has their values.
    pub(crate) slice: Option<Vec<Bytes>>,
    /// Whether the last event has the entry's id.
    pub(crate) has_id: bool,
    /// The watched prefix of the machine's keys.
    pub(crate) prefix: Bytes,
    /// Whether the watcher may learn of keys outside its prefix.
    pub(crate) sees_all: bool,
    /// The name of the encoding.
    pub(crate) encoding: &'static str,
}

/// The events of one entry, or of one slice of a snapshot's difference.
#[derive(Clone, Default, Debug)]
pub(crate) struct Encoded {
    pub(crate) events: Bytes,
    /// Whether one of the events is `delete_range`.
    pub(crate) has_key_range: bool,
    /// Whether the collection was dropped.
    pub(crate) has_drop: bool,
}

#[derive(Debug, Default)]
struct CachedEvents {
    by_id: HashMap<Id, Encoded>,
    /// The oldest entry first, each with its size.
    order: VecDeque<(Id, usize)>,
    bytes: usize,
    limit: usize,
}

/// Bytes of bookkeeping for one entry.
const OVERHEAD: usize = 384;

/// The same for each key of a slice.
const KEY_OVERHEAD: usize = 96;

impl SharedEvents {
    /// Returns the cache, or creates one of `limit` bytes.
    pub(crate) fn join(&self, limit: usize) -> Arc<EventCache> {
        let mut shared = self.0.lock().expect("nothing panics under this lock");
        shared.upgrade().unwrap_or_else(|| {
            let cache = Arc::new(EventCache(Mutex::new(CachedEvents {
                limit,
                ..CachedEvents::default()
            })));
            *shared = Arc::downgrade(&cache);
            cache
        })
    }
}

impl EventCache {
    pub(crate) fn get(&self, id: &Id) -> Option<Encoded> {
        let events = self.0.locked();
        events.by_id.get(id).cloned()
    }

    /// Returns the cached events, or stores and returns those of `encode`.
    pub(crate) fn get_or_encode<E>(
        &self,
        id: Id,
        encode: impl FnOnce() -> Result<Encoded, E>,
    ) -> Result<Encoded, E> {
        // The lock is held while encoding, because all watchers ask for an entry at the same time.
        // A program's own serializer may panic under it.
        let mut events = self.0.locked();
        if let Some(cached) = events.by_id.get(&id) {
            return Ok(cached.clone());
        }
        let encoded = encode()?;
        events.insert(id, encoded.clone());
        Ok(encoded)
    }
}

impl CachedEvents {
    fn insert(&mut self, id: Id, encoded: Encoded) {
        let keys = id.slice.iter().flatten();
        let keys: usize = keys.map(|key| key.len() + KEY_OVERHEAD).sum();
        let size = OVERHEAD + id.prefix.len() + keys + encoded.events.len();
        self.bytes += size;
        while self.bytes > self.limit
            && let Some((oldest, size)) = self.order.pop_front()
        {
            self.by_id.remove(&oldest);
            self.bytes -= size;
        }
        self.order.push_back((id.clone(), size));
        self.by_id.insert(id, encoded);
    }
}

#[cfg(test)]
mod tests {
    use quorate::{Cursor, GenesisId, Index, Term};

    use super::*;

    fn put(cache: &EventCache, index: u64, value: &[u8]) -> Bytes {
        let id = Id {
            entry: Position::new(GenesisId([1; 16]), Cursor::new(Term(1), Index(index))),
            slice: None,
            prefix: Bytes::new(),
            has_id: true,
            sees_all: true,
            encoding: "",
        };
        let encode = || {
            Ok::<_, ()>(Encoded {
                events: Bytes::copy_from_slice(value),
                ..Encoded::default()
            })
        };
        cache.get_or_encode(id, encode).unwrap().events
    }

    #[test]
    fn watchers_share_an_event_until_the_last_one_goes() {
        let shared = SharedEvents::default();
        let (one, other) = (shared.join(1 << 20), shared.join(1 << 20));
        let event = put(&one, 1, b"a");
        assert_eq!(put(&other, 1, b"a").as_ptr(), event.as_ptr());
        assert_ne!(put(&other, 2, b"b"), event);
        let cache = Arc::downgrade(&one);
        drop((one, other));
        assert!(cache.upgrade().is_none());
    }

    #[test]
    fn the_cache_is_bounded() {
        let cache = SharedEvents::default().join(16 << 20);
        for index in 0..20 {
            put(&cache, index, &vec![0; 1 << 20]);
        }
        let events = cache.0.lock().unwrap();
        assert!(events.bytes <= 16 << 20);
        assert!(events.by_id.len() < 20);
    }
}
