//! The state of the data routes: the built-in collections of the group, and the map `kv`.

use std::{ops::Deref, sync::Arc};

use quorate::{Group, Map};
use tokio::{sync::Semaphore, task::yield_now};

use crate::{
    base::{
        blob::{Blob, KV},
        budget::Budget,
        limits::{EXPORTS, LARGE_RESPONSE, LONG_POLLS},
    },
    peer::{
        backlog::Backlog, event_cache::SharedEvents, idle_watches::IdleWatches,
        key_reads::KeyReads, local_peer::LocalPeer, page_snapshots::PageSnapshots,
        registrations::Registrations, slots::Slots, writer::Writer,
    },
};

/// The state of the routes for collections, keys, leases and locks.
#[derive(Debug)]
pub(crate) struct App {
    pub(crate) peer: Arc<LocalPeer>,
    /// The group.
    pub(crate) group: Group,
    /// The map `kv` of the group.
    pub(crate) kv: Map<Vec<u8>, Blob>,
    pub(crate) key_reads: Arc<KeyReads>,
    /// The memory for large requests and responses.
    pub(crate) bodies: Arc<Budget>,
    /// Supplies idempotency keys for writes that arrive without one.
    pub(crate) writer: Writer,
    pub(crate) registrations: Registrations,
    /// Limits the number of open watches.
    pub(crate) watchers: Arc<Slots>,
    /// The encoded events that watchers share.
    pub(crate) events: SharedEvents,
    /// The events that watchers have not sent yet.
    pub(crate) backlog: Arc<Backlog>,
    /// The timers of the watches.
    pub(crate) idle_watches: Arc<IdleWatches>,
    /// The states of the listings and exports in progress.
    pub(crate) pages: PageSnapshots,
    /// Lets one request at a time encode a large result.
    result_turn: Semaphore,
    /// Limits the number of running exports.
    pub(crate) exports: Arc<Slots>,
    /// Limits the number of requests that wait for a lock or a job. Without a limit, waiters could
    /// take all connections, and holders could not renew their leases.
    pub(crate) long_polls: Arc<Slots>,
}

impl App {
    pub(crate) fn new(
        peer: Arc<LocalPeer>,
        group: Group,
        backlog: Arc<Backlog>,
        bodies: Arc<Budget>,
    ) -> Self {
        Self {
            kv: group.map(KV),
            key_reads: KeyReads::new(group.clone()),
            bodies,
            group,
            writer: Writer::default(),
            registrations: Registrations::default(),
            watchers: Slots::new(peer.capacity.watches, "open watches"),
            events: SharedEvents::default(),
            backlog,
            idle_watches: Arc::default(),
            pages: PageSnapshots::new(peer.capacity.snapshot_bytes, Arc::clone(peer.memory())),
            result_turn: Semaphore::new(1),
            exports: Slots::new(EXPORTS, "running exports"),
            long_polls: Slots::new(LONG_POLLS, "requests that wait for a lock or a job"),
            peer,
        }
    }

    /// Waits before a write's result of `bytes` is encoded, which can take six times as much. Many
    /// results arrive at once, and the connections that make room for one must close before the
    /// next.
    pub(crate) async fn pace_result(&self, bytes: usize) {
        if bytes > LARGE_RESPONSE {
            let _turn = self.result_turn.acquire().await;
            yield_now().await;
        }
    }
}

impl Deref for App {
    type Target = LocalPeer;

    fn deref(&self) -> &LocalPeer {
        &self.peer
    }
}
