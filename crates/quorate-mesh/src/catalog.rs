//! [`Catalog`]: the peers of the mesh, and what each of them offers.
//!
//! | Module | Job |
//! |---|---|
//! | `record`, `content` | The signed record of one peer |
//! | `replica`, `message` | Versions, expiry and anti-entropy, sans-IO |
//! | `contacts` | The choice of peers to join through, sans-IO |
//! | `task`, `sessions` | The task that runs those and iroh-gossip over mesh connections |
//! | `snapshot`, `events`, `filter`, `rtt` | What the application reads |
//!
//! The snapshot is the only state that the handle shares with the tasks. The handle writes this
//! peer's entry, `task` the entries of other peers, and `rtt` the round-trip times.

mod contacts;
mod content;
mod events;
mod filter;
pub(crate) mod fuzzing;
mod message;
mod overload;
mod record;
mod replica;
mod rtt;
mod session;
mod sessions;
mod snapshot;
mod task;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex},
};

use quorate_core::{GroupId, NetworkId, PeerId};
use quorate_env::unstable::Locked as _;
use quorate_net::{
    Address,
    mesh::{MeshTransport, random},
};
use tokio::sync::{Notify, watch};

pub(crate) use self::{
    content::{Content, OfferKind},
    rtt::measure_rtts,
    task::run,
};
pub use self::{
    content::{RecordError, check_name, check_tag},
    events::{CatalogEvent, CatalogEvents},
    filter::PeerFilter,
    snapshot::{CatalogSnapshot, PeerInfo},
};
use crate::{limits::CATALOG_PEERS, mesh::MeshClosed};

/// The peers of the mesh, with their tags and what they offer. Clones refer to the same catalog.
///
/// The catalog is eventually consistent. Reading it never waits for another peer.
#[derive(Clone)]
pub struct Catalog(Arc<Inner>);

struct Inner {
    transport: Arc<MeshTransport>,
    network: NetworkId,
    snapshot: watch::Sender<CatalogSnapshot>,
    is_synced: watch::Sender<bool>,
    /// The number of guards for each name in this peer's record.
    offers: Mutex<BTreeMap<(OfferKind, String), usize>>,
    /// The peers that discovery has found. They may be in no mesh, or in another one.
    seeds: Mutex<BTreeMap<PeerId, Vec<Address>>>,
    /// The seeds that are new, or have a new address, since the task last looked for peers to join
    /// through.
    fresh_seeds: Mutex<BTreeSet<PeerId>>,
    /// Wakes the task after a change of this peer's entry or of the seeds.
    changed: Notify,
    /// Wakes the RTT task after the application has read an RTT.
    rtt_wanted: Arc<Notify>,
}

/// Keeps a name in this peer's record.
#[derive(Debug)]
pub(crate) struct Offer {
    catalog: Catalog,
    key: (OfferKind, String),
}

impl Catalog {
    pub(crate) fn new(transport: Arc<MeshTransport>, network: NetworkId, own: Content) -> Self {
        let rtt_wanted = Arc::default();
        let me = PeerInfo::new(transport.peer(), random(), Arc::new(own), &rtt_wanted);
        Self(Arc::new(Inner {
            transport,
            network,
            snapshot: watch::Sender::new(CatalogSnapshot::new(me)),
            is_synced: watch::Sender::new(false),
            offers: Mutex::default(),
            seeds: Mutex::default(),
            fresh_seeds: Mutex::default(),
            changed: Notify::new(),
            rtt_wanted,
        }))
    }

    /// Returns the current peers, including this one; O(1).
    pub fn snapshot(&self) -> CatalogSnapshot {
        self.0.snapshot.borrow().clone()
    }

    /// Returns the current entry of `peer`; O(log peers).
    pub fn get(&self, peer: PeerId) -> Option<PeerInfo> {
        self.0.snapshot.borrow().get(peer).cloned()
    }

    /// Returns a receiver of the latest snapshot, which also changes with suspicions and RTTs.
    ///
    /// The receiver does not notice that the mesh closes; see [`crate::Mesh::closed`]. Do not hold
    /// a borrow of it while changing tags or offers, because that deadlocks.
    pub fn watch(&self) -> watch::Receiver<CatalogSnapshot> {
        self.0.snapshot.subscribe()
    }

    /// Returns a stream of changes, which begins with [`CatalogEvent::Joined`] for each other peer
    /// that is listed now, and ends when the mesh closes.
    pub fn events(&self) -> CatalogEvents {
        CatalogEvents::new(self.watch(), self.0.transport.stopped())
    }

    /// Waits until `condition` returns a value for the latest snapshot. Cancel-safe.
    ///
    /// # Errors
    /// [`MeshClosed`].
    pub async fn wait_for<T>(
        &self,
        mut condition: impl FnMut(&CatalogSnapshot) -> Option<T>,
    ) -> Result<T, MeshClosed> {
        let mut snapshots = self.watch();
        loop {
            let snapshot = snapshots.borrow_and_update().clone();
            if let Some(value) = condition(&snapshot) {
                return Ok(value);
            }
            tokio::select! {
                biased;
                () = self.0.transport.stopped() => return Err(MeshClosed),
                _ = snapshots.changed() => {}
            }
        }
    }

    /// Waits until this peer has received the whole catalog of one other peer. A peer that finds
    /// no other waits for ever. Cancel-safe.
    ///
    /// # Errors
    /// [`MeshClosed`].
    pub async fn synced(&self) -> Result<(), MeshClosed> {
        let mut is_synced = self.0.is_synced.subscribe();
        tokio::select! {
            biased;
            _ = is_synced.wait_for(|it| *it) => Ok(()),
            () = self.0.transport.stopped() => Err(MeshClosed),
        }
    }

    /// Adds a tag to this peer's record, or replaces its value. The local snapshot changes at once,
    /// and gossip carries the change to the other peers.
    ///
    /// # Errors
    /// See [`RecordError`]. Nothing was changed.
    pub fn set_tag(
        &self,
        key: impl Into<String>,
        value: impl Into<String>,
    ) -> Result<(), RecordError> {
        let (key, value) = (key.into(), value.into());
        self.edit(|own| own.tags.insert(key, value)).map(drop)
    }

    /// Removes a tag from this peer's record. Returns false if the peer had no such tag.
    pub fn remove_tag(&self, key: &str) -> bool {
        self.edit(|own| own.tags.remove(key).is_some()) == Ok(true)
    }

    pub(crate) fn offer(&self, kind: OfferKind, name: &str) -> Result<Offer, RecordError> {
        let mut offers = self.0.offers.locked();
        self.edit(|own| own.offers_mut(kind).insert(name.to_owned()))?;
        let key = (kind, name.to_owned());
        *offers.entry(key.clone()).or_default() += 1;
        let catalog = self.clone();
        Ok(Offer { catalog, key })
    }

    pub(crate) fn add_group(&self, group: GroupId, name: &str) {
        // Addresses and groups have reserved room, so the record stays valid.
        self.edit(|own| own.add_group(group, name))
            .unwrap_or_default();
    }

    pub(crate) fn set_seed(&self, peer: PeerId, addresses: Option<Vec<Address>>) {
        let mut seeds = self.0.seeds.locked();
        let before = seeds.remove(&peer);
        if let Some(addresses) = addresses.filter(|_| seeds.len() < CATALOG_PEERS) {
            if before.is_none_or(|before| addresses.iter().any(|it| !before.contains(it))) {
                self.0.fresh_seeds.locked().insert(peer);
            }
            seeds.insert(peer, addresses);
            self.0.changed.notify_one();
        }
    }

    /// Returns the addresses of `peer` from discovery and from its record, or `None` if neither
    /// knows the peer.
    pub(crate) fn addresses(&self, peer: PeerId) -> Option<Vec<Address>> {
        let seed = self.0.seeds.locked().get(&peer).cloned();
        let listed = self.get(peer).map(|info| info.addresses().to_vec());
        seed.into_iter()
            .chain(listed)
            .reduce(|a, b| [a, b].concat())
    }

    /// Changes this peer's entry, unless the result is invalid.
    fn edit<T>(&self, change: impl FnOnce(&mut Content) -> T) -> Result<T, RecordError> {
        let mut result = None;
        self.0.snapshot.send_if_modified(|snapshot| {
            let me = snapshot.me();
            let mut own = Content::clone(me.content());
            let value = change(&mut own);
            let is_valid = result.insert(own.check().map(|()| value)).is_ok();
            let is_new = is_valid && own != **me.content();
            if is_new {
                snapshot.insert(me.with_content(me.instance(), Arc::new(own)));
                self.0.changed.notify_one();
            }
            is_new
        });
        result.expect("`send_if_modified` calls its closure")
    }
}

impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Catalog")
            .field("peers", &self.snapshot().len())
            .finish_non_exhaustive()
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        let mut offers = self.catalog.0.offers.locked();
        if let Some(count @ 2..) = offers.get_mut(&self.key) {
            *count -= 1;
            return;
        }
        offers.remove(&self.key);
        let (kind, name) = &self.key;
        drop(self.catalog.edit(|own| own.offers_mut(*kind).remove(name)));
    }
}
