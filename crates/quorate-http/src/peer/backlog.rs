//! The events that watchers' connections have not taken yet, and the limit on their memory.
//!
//! A watch whose socket is full is not polled, so it cannot end itself. Instead, the watch that
//! exceeds the limit closes the connections whose events have waited longest. Their clients resume
//! from their last id.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use quorate::unstable::Memory;
use quorate_env::unstable::Locked as _;
use tokio::sync::Notify;

#[derive(Debug)]
pub(crate) struct Backlog {
    limit: usize,
    memory: Arc<Memory>,
    chunks: Mutex<Chunks>,
}

/// The address and the length of a chunk. Watchers share the memory of a large event.
type Region = (usize, usize);

#[derive(Debug, Default)]
struct Chunks {
    /// The unsent chunks, oldest first, each with the signal that closes its connection.
    unsent: BTreeMap<u64, (Region, Arc<Notify>)>,
    next: u64,
    /// The number of unsent chunks that use each region.
    users: HashMap<Region, usize>,
    bytes: usize,
}

/// A chunk that counts until the connection has written and dropped it.
struct Unsent {
    chunk: Bytes,
    number: u64,
    backlog: Arc<Backlog>,
}

impl Backlog {
    /// Creates a backlog of at most `limit` bytes and the spare part of `memory`.
    pub(crate) fn new(limit: usize, memory: Arc<Memory>) -> Arc<Self> {
        let chunks = Mutex::default();
        Arc::new(Self {
            limit,
            memory,
            chunks,
        })
    }

    /// Counts `chunk` for as long as the result exists. `close` ends the connection that has it.
    pub(crate) fn track(self: &Arc<Self>, chunk: Bytes, close: &Arc<Notify>) -> Bytes {
        let (mut chunks, region) = (self.chunks.locked(), (chunk.as_ptr().addr(), chunk.len()));
        if !chunks.users.contains_key(&region) {
            chunks.bytes += chunk.len();
        }
        *chunks.users.entry(region).or_default() += 1;
        while !self.memory.fits(chunks.bytes, self.limit)
            && let Some((_, (region, close))) = chunks.unsent.pop_first()
        {
            chunks.release(region);
            close.notify_one();
        }
        let number = chunks.next;
        chunks.next += 1;
        chunks.unsent.insert(number, (region, Arc::clone(close)));
        Bytes::from_owner(Unsent {
            chunk,
            number,
            backlog: Arc::clone(self),
        })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.chunks.locked().bytes
    }
}

impl Chunks {
    fn release(&mut self, region: Region) {
        if let Entry::Occupied(mut users) = self.users.entry(region) {
            *users.get_mut() -= 1;
            if *users.get() == 0 {
                users.remove();
                self.bytes -= region.1;
            }
        }
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.chunk
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        let mut chunks = self.backlog.chunks.locked();
        if let Some((region, _)) = chunks.unsent.remove(&self.number) {
            chunks.release(region);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn the_oldest_connections_are_closed_and_a_shared_event_counts_once() {
        let backlog = Backlog::new(100, Arc::default());
        let event = || Bytes::from(vec![0; 50]);
        let [old, sharing, new] = [(); 3].map(|()| Arc::new(Notify::new()));
        let is_closed = |it: &Notify| it.notified().now_or_never().is_some();
        let (mut unsent, shared) = (vec![backlog.track(event(), &old)], event());
        unsent.extend((0..100).map(|_| backlog.track(shared.clone(), &sharing)));
        assert!(!is_closed(&old));
        unsent.push(backlog.track(event(), &new));
        assert!(is_closed(&old) && !is_closed(&sharing) && !is_closed(&new));
        drop(unsent);
        let chunks = backlog.chunks.locked();
        assert!(chunks.bytes == 0 && chunks.unsent.is_empty() && chunks.users.is_empty());
    }
}
