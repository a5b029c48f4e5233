//! The state of the data routes: the built-in collections of the group, and the map `kv`.

use std::{ops::Deref, sync::Arc};

use quorate::{Group, Map};

use crate::{
    base::{
        blob::{Blob, KV},
        limits::{EXPORTS, LONG_POLLS, WATCHERS},
    },
    peer::{
        event_cache::SharedEvents, local_peer::LocalPeer, page_snapshots::PageSnapshots,
        slots::Slots, writer::Writer,
    },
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
    pub(crate) watchers: Arc<Slots>,
    /// The encoded events that watchers share.
    pub(crate) events: SharedEvents,
    /// The states of the listings in progress.
    pub(crate) pages: PageSnapshots,
    /// Limits the number of running exports.
    pub(crate) exports: Arc<Slots>,
    /// Limits the number of requests that wait for a lock or a job. Without a limit, waiters could
    /// take all connections, and holders could not renew their leases.
    pub(crate) long_polls: Arc<Slots>,
}

impl App {
    pub(crate) fn new(peer: Arc<LocalPeer>, group: Group) -> Self {
        Self {
            peer,
            kv: group.map(KV),
            group,
            writer: Writer::default(),
            watchers: Slots::new(WATCHERS, "open watches"),
            events: SharedEvents::default(),
            pages: PageSnapshots::new(),
            exports: Slots::new(EXPORTS, "running exports"),
            long_polls: Slots::new(LONG_POLLS, "requests that wait for a lock or a job"),
        }
    }
}

impl Deref for App {
    type Target = LocalPeer;

    fn deref(&self) -> &LocalPeer {
        &self.peer
    }
}
