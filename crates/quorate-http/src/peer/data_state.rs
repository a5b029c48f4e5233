//! The state of the data routes: the built-in collections of the group, and the map `kv`.

use std::{ops::Deref, sync::Arc};

use quorate::{Group, Map};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    base::{
        blob::{Blob, KV},
        error::ApiError,
        limits::{EXPORTS, LONG_POLLS, WATCHERS},
    },
    peer::{event_cache::SharedEvents, local_peer::LocalPeer, writer::Writer},
};

/// The state of the routes for collections, keys, leases and locks.
#[derive(Debug)]
pub(crate) struct App {
    peer: Arc<LocalPeer>,
    /// The group.
    pub(crate) group: Group,
    /// The map `kv` of the group.
    pub(crate) kv: Map<Vec<u8>, Blob>,
    /// Supplies idempotency keys for writes that arrive without one.
    pub(crate) writer: Writer,
    /// Limits the number of open watches.
    pub(crate) watchers: Arc<Semaphore>,
    /// The encoded events that watchers share.
    pub(crate) events: SharedEvents,
    /// Limits the number of running exports.
    pub(crate) exports: Arc<Semaphore>,
    /// Limits the number of requests that wait for a lock or a job.
    long_polls: Semaphore,
}

impl App {
    pub(crate) fn new(peer: Arc<LocalPeer>, group: Group) -> Self {
        Self {
            peer,
            kv: group.map(KV),
            group,
            writer: Writer::default(),
            watchers: Arc::new(Semaphore::new(WATCHERS)),
            events: SharedEvents::default(),
            exports: Arc::new(Semaphore::new(EXPORTS)),
            long_polls: Semaphore::new(LONG_POLLS),
        }
    }

    /// Takes a slot for a request that waits. Without a limit, waiters could take all connections,
    /// and holders could not renew their leases.
    pub(crate) fn long_poll(&self) -> Result<SemaphorePermit<'_>, ApiError> {
        let full = |_| ApiError::at_limit(LONG_POLLS, "requests that wait for a lock or a job");
        self.long_polls.try_acquire().map_err(full)
    }
}

impl Deref for App {
    type Target = LocalPeer;

    fn deref(&self) -> &LocalPeer {
        &self.peer
    }
}
