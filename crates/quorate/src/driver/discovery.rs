//! Peer discovery: the sources that fill the address book, and the core's inputs that follow.
//!
//! The core knows only that a peer can be dialed ([`Input::Found`]) or no longer can
//! ([`Input::Lost`]). Both are queued, so they keep their order whichever source causes them.
//!
//! No source is trusted: every peer must prove a group's key.

pub(crate) mod addresses;
pub(crate) mod bootstrap_guard;
pub(crate) mod bootstrap_lock;
pub(crate) mod catalog;
pub(crate) mod peer_exchange;
pub(crate) mod sources;
mod status;
pub(crate) mod tasks;

use std::sync::Arc;

use quorate_core::{Input, LinkId, PeerId};
use quorate_net::{
    Address, AnyTransport, Transport,
    rendezvous::{DiscoveryEvent, DiscoveryEvents, PeerRecord, Registration, Rendezvous},
};

use self::peer_exchange::PeerAddrs;
use super::Driver;
use crate::{
    base::clock::Clock,
    mailbox::{discovery::DiscoveryRequest, request::Request, shared::Shared},
    model::discovery::Source,
};

/// The sources that peer exchange fills. Nothing reports that their peers are gone, so they expire
/// after failed dials.
const EXCHANGED: [Source; 3] = [Source::Announced, Source::Exchange, Source::Stored];

/// How a peer finds others, and is found.
#[derive(Debug)]
pub(crate) struct Discovery {
    pub(crate) discovery_events: DiscoveryEvents,
    /// The rendezvous directory, with this peer's registration and record in it. `None` on an
    /// in-process network.
    pub(crate) place: Option<(Rendezvous, Registration, PeerRecord)>,
}

impl Driver {
    /// Tells the others of this machine where this peer is, if that has changed: links end when a
    /// machine goes to another network, and who dials needs the new address.
    pub(super) fn refresh_record(&mut self) {
        let discovery = self.discovery.as_mut();
        let Some((_, registration, record)) = discovery.and_then(|it| it.place.as_mut()) else {
            return;
        };
        let addresses = self.transport.addresses();
        let same = addresses.len() == record.addresses.len()
            && addresses.iter().all(|one| record.addresses.contains(one));
        if same || addresses.is_empty() {
            return;
        }
        let mut new = record.clone();
        new.addresses = addresses;
        match registration.update(&new) {
            Ok(()) => *record = new,
            Err(error) => {
                tracing::warn!(target: "quorate::net", %error, "cannot publish the new address");
            }
        }
    }

    /// Counts a failed dial, and drops exchanged addresses that have failed too often.
    pub(super) fn dial_failed(&mut self, peer: PeerId) {
        if self.addresses.get(peer, Source::Static).is_some() {
            self.sources.unreachable.insert(peer);
        }
        let is_member = self.other_members().contains(&peer);
        if self.peer_exchange.failed(peer, is_member) {
            self.remove_addresses(peer, &EXCHANGED);
        }
    }

    /// Drops the addresses of a peer that is gone from the rendezvous directory.
    pub(super) fn left_rendezvous(&mut self, peer: PeerId) {
        self.remove_addresses(peer, &[Source::Rendezvous]);
    }

    /// Replaces the addresses that `source` gives for `peer`.
    fn set_addresses(&mut self, peer: PeerId, source: Source, addresses: Vec<Address>) {
        let is_new = self.addresses.get(peer, source) != Some(&addresses);
        if is_new && peer != self.shared.peer && self.addresses.set(peer, source, addresses) {
            self.found(peer);
        }
    }

    /// Adds to the addresses that `source` gives for `peer`. Returns false if the book is full.
    fn add_addresses(&mut self, peer: PeerId, source: Source, addresses: Vec<Address>) -> bool {
        if peer == self.shared.peer {
            return true;
        }
        let has_room = self.addresses.add(peer, source, addresses);
        if has_room {
            self.found(peer);
        }
        has_room
    }

    fn found(&mut self, peer: PeerId) {
        self.sources.is_stale = true;
        self.peer_table.found(peer, Clock::date(self.now));
        self.done.push_back(Input::Found(peer));
        self.update_seed(peer);
    }

    fn remove_addresses(&mut self, peer: PeerId, sources: &[Source]) {
        self.sources.is_stale = true;
        if self.addresses.remove(peer, sources) {
            self.peer_table.lost(peer, Clock::date(self.now));
            self.done.push_back(Input::Lost(peer));
        }
        self.update_seed(peer);
    }

    /// Stores the addresses that a linked peer sent, and forwards that peer's own.
    pub(super) fn on_introduction(&mut self, link: LinkId, peers: Vec<PeerAddrs>) {
        let news = self.peer_exchange.hear(link, self.shared.peer, peers);
        if let Some((peer, links)) = news.pass_on {
            let list = [peer];
            for link in links {
                self.transport.introduce(link, &list);
            }
        }
        if let Some((peer, addresses)) = news.found {
            self.set_addresses(peer, Source::Announced, addresses);
            // Both are older copies of the same announcement.
            self.remove_addresses(peer, &[Source::Exchange, Source::Stored]);
        }
        for (peer, addresses) in news.told {
            // Earlier addresses are still tried, because the forwarding peer may be wrong.
            self.add_addresses(peer, Source::Exchange, addresses);
        }
    }

    pub(super) fn take_discovery_events(&mut self) {
        match self.discovered.take() {
            Some(DiscoveryEvent::Found(found)) if found.card.is_mesh_only() => {
                self.set_mesh_only(found.peer, Some(found.card.addresses));
            }
            Some(DiscoveryEvent::Found(found)) => {
                self.peer_exchange.discovered(found.peer);
                self.set_addresses(found.peer, Source::Rendezvous, found.card.addresses);
                // The record is the peer's own announcement, and it is removed when the peer stops.
                self.remove_addresses(found.peer, &EXCHANGED);
                self.remove_addresses(found.peer, &[Source::Catalog]);
            }
            Some(DiscoveryEvent::Lost(peer)) => {
                self.set_mesh_only(peer, None);
                if self.peer_exchange.lost(peer) {
                    self.left_rendezvous(peer);
                }
            }
            None => {}
        }
        self.take_source_updates();
    }

    pub(super) fn take_discovery_request(&mut self, request: DiscoveryRequest) {
        // A caller that has dropped its receiver no longer wants the answer.
        match request {
            DiscoveryRequest::Status(reply) => drop(reply.send(self.discovery_status())),
            DiscoveryRequest::AddPeer(peer, addresses, reply) => {
                let added = self.add_addresses(peer, Source::Static, addresses);
                reply.send(added).unwrap_or_default();
            }
            DiscoveryRequest::AddHost(host, reply) => {
                let added = self.transport.transport().is_none() || self.sources.add_host(host);
                reply.send(added).unwrap_or_default();
            }
            #[cfg(feature = "mesh")]
            DiscoveryRequest::UseMesh(mesh, key) => self.use_mesh(mesh, &key),
        }
    }
}

/// Begins to wait for the end of the endpoint, if there is one, and tells the driver of it.
///
/// Without this a peer would stand still for good: nobody can reach it, and none of its dials comes
/// through.
pub(super) fn watch_endpoint(transport: &AnyTransport, shared: &Arc<Shared>) {
    let Some(closed) = transport.transport().map(Transport::closed) else {
        return;
    };
    let shared = Arc::clone(shared);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            // It is never given a permit: it ends by being closed. What closes then was to.
            _ = shared.finished.acquire() => {}
            // A driver that is stopping does not want to know.
            why = closed => drop(shared.mailbox.enter(Request::EndpointClosed { why })),
        }
    });
}

/// Waits until a peer is seen, or is not any more.
pub(super) async fn next_discovery_event(discovery: Option<&mut Discovery>) -> DiscoveryEvent {
    if let Some(discovery) = discovery
        && let Some(discovery_event) = discovery.discovery_events.recv().await
    {
        return discovery_event;
    }
    std::future::pending().await
}
