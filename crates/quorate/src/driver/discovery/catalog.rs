//! The exchange between discovery and the mesh's catalog.
//!
//! Every discovered peer is a seed through which the mesh may join. In return the catalog gives the
//! addresses of the peers that have one of this peer's groups open. A peer that is known to be only
//! in the mesh stays out of the address book, so no group dials it or waits for its answer.

use std::collections::BTreeMap;

use quorate_core::{GroupId, PeerId, limits::PEERS};
#[cfg(feature = "mesh")]
use quorate_mesh::{CatalogSnapshot, Mesh, host};
use quorate_net::Address;

#[cfg(feature = "mesh")]
use super::tasks::Update;
use crate::driver::discovery::Discovery;
#[cfg(feature = "mesh")]
use crate::model::discovery::Source;

/// What the mesh needs to know, kept also before this peer joins it.
#[derive(Debug, Default)]
pub(super) struct MeshSource {
    #[cfg(feature = "mesh")]
    mesh: Option<Mesh>,
    groups: BTreeMap<GroupId, String>,
    /// The discovered peers that share no group with this peer.
    mesh_only: BTreeMap<PeerId, Vec<Address>>,
}

impl MeshSource {
    pub(super) fn add_group(&mut self, group: GroupId, name: &str) {
        self.groups.insert(group, name.to_owned());
        #[cfg(feature = "mesh")]
        if let Some(mesh) = &self.mesh {
            host::add_group(mesh, group, name);
        }
    }
}

impl Discovery {
    /// Sets or forgets the addresses of a discovered peer that shares no group with this peer.
    pub(super) fn set_mesh_only(&mut self, peer: PeerId, addresses: Option<Vec<Address>>) {
        let mesh_only = &mut self.sources.catalog.mesh_only;
        mesh_only.remove(&peer);
        if let Some(addresses) = addresses.filter(|_| mesh_only.len() < PEERS) {
            mesh_only.insert(peer, addresses);
        }
        self.update_seed(peer);
    }

    /// Gives the mesh `peer` as a new seed, which ends the backoff for it.
    pub(super) fn renew_seed(&self, peer: PeerId) {
        #[cfg(feature = "mesh")]
        if let Some(mesh) = &self.sources.catalog.mesh {
            host::set_seed(mesh, peer, None);
        }
        self.update_seed(peer);
    }

    /// Tells the mesh what discovery now knows of `peer`.
    #[cfg_attr(not(feature = "mesh"), expect(unused_variables))]
    pub(super) fn update_seed(&self, peer: PeerId) {
        #[cfg(feature = "mesh")]
        if let Some(mesh) = &self.sources.catalog.mesh {
            // A group dials a lost member already, and reports its return.
            let in_book = self.addresses.has(peer) && !self.sources.lost.contains_key(&peer);
            let in_book = in_book.then(|| self.addresses.to_dial(peer));
            let mesh_only = self.sources.catalog.mesh_only.get(&peer).cloned();
            let addresses = mesh_only.into_iter().chain(in_book);
            host::set_seed(mesh, peer, addresses.reduce(|a, b| [a, b].concat()));
        }
    }
}

#[cfg(feature = "mesh")]
impl Discovery {
    pub(super) fn use_mesh(&mut self, mesh: Mesh, key: &quorate_core::GroupKey) {
        for (group, name) in &self.sources.catalog.groups {
            host::add_group(&mesh, *group, name);
        }
        if let Some(lan) = &self.sources.lan {
            lan.set_mesh_key(key);
        }
        self.sources.catalog.mesh = Some(mesh.clone());
        self.sources.spawn(|updates| watch_catalog(mesh, updates));
        let mesh_only = self.sources.catalog.mesh_only.keys().copied();
        for peer in self.addresses.peers().chain(mesh_only) {
            self.update_seed(peer);
        }
    }

    pub(super) fn on_catalog(&mut self, peer: PeerId, addresses: Option<Vec<Address>>) {
        match addresses {
            // The rendezvous directory reports the end of a local peer sooner than the catalog.
            Some(_) if self.addresses.get(peer, Source::Rendezvous).is_some() => {}
            Some(addresses) => self.set_addresses(peer, Source::Catalog, addresses),
            None => self.remove_addresses(peer, &[Source::Catalog]),
        }
    }
}

/// Reports each change among the peers that share an open group with this peer.
#[cfg(feature = "mesh")]
async fn watch_catalog(mesh: Mesh, updates: tokio::sync::mpsc::Sender<Update>) -> Option<()> {
    let mut reported = BTreeMap::new();
    loop {
        let changed = |snapshot: &_| Some(group_peers(snapshot)).filter(|it| *it != reported);
        let latest = mesh.catalog().wait_for(changed).await;
        let (is_closed, latest) = (latest.is_err(), latest.unwrap_or_default());
        let lost = reported.keys().filter(|peer| !latest.contains_key(*peer));
        let found = latest
            .keys()
            .filter(|it| latest.get(*it) != reported.get(*it));
        for peer in lost.chain(found) {
            let update = Update::Catalog(*peer, latest.get(peer).cloned());
            updates.send(update).await.ok()?;
        }
        if is_closed {
            return None;
        }
        reported = latest;
    }
}

#[cfg(feature = "mesh")]
fn group_peers(snapshot: &CatalogSnapshot) -> BTreeMap<PeerId, Vec<Address>> {
    let own = snapshot.me().groups();
    let others = snapshot.others();
    let sharing = others.filter(|info| info.groups().keys().any(|it| own.contains_key(it)));
    sharing
        .map(|it| (it.id(), it.addresses().to_vec()))
        .collect()
}
