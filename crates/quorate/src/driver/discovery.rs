//! Peer discovery: the addresses of other peers, from the rendezvous directory and from peer
//! exchange.

pub(crate) mod bootstrap_guard;
pub(crate) mod bootstrap_lock;
pub(crate) mod peer_exchange;

use std::{collections::BTreeMap, sync::Arc};

use quorate_core::{Input, LinkId, Member, Now, PeerId};
use quorate_net::{
    Address, AnyTransport, Transport,
    rendezvous::{DiscoveryEvent, DiscoveryEvents, PeerRecord, Registration, Rendezvous},
};

use self::peer_exchange::PeerAddrs;
use super::Driver;
use crate::{
    base::clock::Clock,
    limits::KNOWN_ADDRESSES,
    mailbox::{request::Request, shared::Shared},
};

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

    /// Takes note that a peer could not be reached, and may forget it.
    pub(super) fn dial_failed(&mut self, now: Now, peer: PeerId) {
        let mut groups = self.hosts.keys().filter_map(|group| self.peer.view(*group));
        let is_peer = |member: &Member| member.peer == peer;
        let is_member = groups.any(|view| view.configuration.members().iter().any(is_peer));
        if self.peer_exchange.failed(peer, is_member) {
            self.forget(now, peer);
        }
    }

    /// Forgets where a peer can be reached.
    pub(super) fn forget(&mut self, now: Now, peer: PeerId) {
        self.addresses.remove(&peer);
        self.peer_table.lost(peer, Clock::date(now));
        self.step(now, Input::Lost(peer));
    }

    /// Takes note of where peers can be reached, and passes on what is to be.
    pub(super) fn on_introduction(&mut self, now: Now, link: LinkId, peers: Vec<PeerAddrs>) {
        let (me, addresses) = (self.shared.peer, &self.addresses);
        let knows = |peer| addresses.contains_key(&peer);
        let news = self.peer_exchange.hear(link, me, peers, knows);
        if let Some((peer, links)) = news.pass_on {
            let list = [peer];
            for link in links {
                self.transport.introduce(link, &list);
            }
        }
        let found = news.found.map(|(peer, addresses)| {
            self.addresses.insert(peer, addresses);
            peer
        });
        let told = news.told.into_iter().map(|(peer, addresses)| {
            add_addresses(&mut self.addresses, peer, addresses);
            peer
        });
        for peer in found.into_iter().chain(told).collect::<Vec<_>>() {
            self.peer_table.found(peer, Clock::date(now));
            self.step(now, Input::Found(peer));
        }
    }

    pub(super) fn take_discovery_event(&mut self, now: Now) {
        match self.discovered.take() {
            Some(DiscoveryEvent::Found(found)) => {
                self.peer_exchange.discovered(found.peer);
                self.addresses.insert(found.peer, found.card.addresses);
                self.peer_table.found(found.peer, Clock::date(now));
                self.step(now, Input::Found(found.peer));
            }
            Some(DiscoveryEvent::Lost(peer)) if self.peer_exchange.lost(peer) => {
                self.forget(now, peer)
            }
            _ => {}
        }
    }
}

/// Adds to where a peer may be, the latest account first. What was known is still tried: whoever
/// tells may err, or lie.
pub(super) fn add_addresses(
    known: &mut BTreeMap<PeerId, Vec<Address>>,
    peer: PeerId,
    mut latest: Vec<Address>,
) {
    let known = known.entry(peer).or_default();
    latest.truncate(KNOWN_ADDRESSES / 2);
    known.retain(|address| !latest.contains(address));
    latest.append(known);
    latest.truncate(KNOWN_ADDRESSES);
    *known = latest;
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
