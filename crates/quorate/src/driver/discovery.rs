//! Peer discovery: the sources that fill the address book, and the core's inputs that follow.
//!
//! The core knows only that a peer can be dialed ([`Input::Found`]) or no longer can
//! ([`Input::Lost`]). [`Discovery`] takes events and the time, and queues those inputs for the
//! driver, so they keep their order whichever source causes them. It sees nothing of the core.
//!
//! No source is trusted: every peer must prove a group's key.

pub(crate) mod addresses;
pub(crate) mod bootstrap_guard;
pub(crate) mod bootstrap_lock;
pub(crate) mod catalog;
pub(crate) mod own_record;
pub(crate) mod peer_exchange;
pub(crate) mod sources;
mod status;
pub(crate) mod tasks;

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, future::pending, path::PathBuf, sync::Arc};

use chrono::{DateTime, Utc};
use futures::FutureExt as _;
use quorate_core::{
    Configuration, Event, GenesisId, GroupId, GroupView, Input, LinkId, MemberView, PeerId,
    unstable::{member_names, newer_voters},
};
use quorate_net::{
    Address, AnyTransport, Transport,
    limits::DIAL_TIME,
    rendezvous::{DiscoveryEvent, DiscoveryEvents, Rendezvous},
};

use self::{
    addresses::Addresses,
    own_record::OwnRecord,
    peer_exchange::{PeerAddrs, PeerExchange},
    sources::Sources,
};
use crate::{
    data_dir::AddressBook,
    mailbox::{discovery::DiscoveryRequest, request::Request, shared::Shared},
    model::{discovery::Source, peers::PeerTable},
};

/// The sources that peer exchange fills. Nothing reports that their peers are gone, so they expire
/// after failed dials.
const EXCHANGED: [Source; 3] = [Source::Announced, Source::Exchange, Source::Stored];

/// The discovery of peers on this machine, or in this process.
#[derive(Debug)]
pub(crate) struct LocalDiscovery {
    pub(crate) events: DiscoveryEvents,
    /// `None` on an in-process network.
    pub(crate) record: Option<OwnRecord>,
}

/// What discovery starts with.
pub(crate) struct DiscoveryParts {
    pub(crate) local: Option<LocalDiscovery>,
    pub(crate) sources: Sources,
    /// The peers that the application has given.
    pub(crate) known: Vec<(PeerId, Vec<Address>)>,
    /// The stored addresses of peers on other machines.
    pub(crate) book: AddressBook,
    pub(crate) data_dir: Option<PathBuf>,
}

/// The addresses of other peers, their sources, and the state of the links to them.
#[derive(Debug)]
pub(super) struct Discovery {
    transport: AnyTransport,
    local: Option<LocalDiscovery>,
    /// The local event that ended [`Self::ready`].
    discovered: Option<DiscoveryEvent>,
    pub(super) addresses: Addresses,
    pub(super) sources: Sources,
    pub(super) peer_exchange: PeerExchange,
    pub(super) peer_table: PeerTable,
    data_dir: Option<PathBuf>,
    /// The histories in the data directory that have a bootstrap guard.
    guarded: BTreeMap<GroupId, GenesisId>,
    /// The time of the current turn.
    date: DateTime<Utc>,
    /// The core's inputs that the driver has not taken yet.
    inputs: Vec<Input>,
}

impl Discovery {
    pub(super) fn new(transport: AnyTransport, parts: DiscoveryParts, date: DateTime<Utc>) -> Self {
        let addresses = Addresses::new(transport.peer(), parts.known, parts.book.contacts());
        let mut peer_table = PeerTable::default();
        for peer in addresses.peers() {
            peer_table.found(peer, date);
        }
        Self {
            transport,
            local: parts.local,
            discovered: None,
            inputs: addresses.peers().map(Input::Found).collect(),
            addresses,
            sources: parts.sources,
            peer_exchange: PeerExchange::new(parts.book),
            peer_table,
            data_dir: parts.data_dir,
            guarded: BTreeMap::new(),
            date,
        }
    }

    pub(super) fn set_date(&mut self, date: DateTime<Utc>) {
        self.date = date;
    }

    /// Returns the core's inputs since the last call, in order.
    pub(super) fn take_inputs(&mut self) -> impl Iterator<Item = Input> {
        self.inputs.drain(..)
    }

    /// Waits until [`Self::take_updates`] has work. Cancel-safe.
    pub(super) async fn ready(&mut self) {
        let local = async {
            if let Some(local) = &mut self.local
                && let Some(event) = local.events.recv().await
            {
                return event;
            }
            pending().await
        };
        tokio::select! {
            event = local => self.discovered = Some(event),
            () = self.sources.ready() => {}
        }
    }

    /// Withdraws this peer's record and stops the sources, which hold the endpoint.
    pub(super) async fn stop(&mut self) {
        if let Some(record) = self.local.take().and_then(|local| local.record) {
            record.withdraw().await;
        }
        self.sources.stop().await;
    }

    /// Writes the address book for the last time.
    pub(super) async fn close(&mut self) {
        std::mem::take(&mut self.peer_exchange).close().await;
    }

    pub(super) fn rendezvous(&self) -> Option<&Rendezvous> {
        Some(&self.own_record()?.rendezvous)
    }

    fn own_record(&self) -> Option<&OwnRecord> {
        self.local.as_ref()?.record.as_ref()
    }

    /// Returns true if `peer` holds the lock on its record in the rendezvous directory.
    pub(super) fn is_running_here(&self, peer: PeerId) -> bool {
        self.rendezvous().is_some() && self.addresses.get(peer, Source::Rendezvous).is_some()
    }

    /// Takes an event of the core. Returns false for a refusal that repeats the last one.
    pub(super) fn on_event(&mut self, event: &Event) -> bool {
        self.sources.observe(event);
        match *event {
            Event::PeerUp { peer } => {
                self.peer_table.up(peer, self.date);
                self.renew_seed(peer);
            }
            Event::PeerDown { peer, code } => self.peer_table.down(peer, code, self.date),
            Event::PeerRefused { peer, code } => {
                return self.peer_table.refused(peer, code, self.date);
            }
            _ => {}
        }
        true
    }

    /// Lists a group's `members` and newest voters in the peer table, and keeps the voters' names.
    pub(super) fn note_members(&mut self, view: &GroupView<'_>, members: &[MemberView]) {
        let newer = newer_voters(view).map(Configuration::all_voters);
        let members = members.iter().map(|other| other.member);
        for member in members.chain(
            newer
                .into_iter()
                .flatten()
                .filter(|voter| voter.peer != view.me.peer),
        ) {
            self.peer_table.expect(member.peer, self.date);
        }
        let votes = |peer| (view.configuration.voters.iter()).any(|voter| voter.peer == peer);
        for (peer, name) in member_names(view) {
            if peer != view.me.peer && votes(peer) {
                self.peer_exchange.roster_mut().note_name(peer, name);
            }
        }
    }

    /// Returns the addresses for a dial that starts now.
    pub(super) fn start_dial(&mut self, peer: PeerId) -> Vec<Address> {
        self.sources.dials.insert(peer, tokio::time::Instant::now());
        self.addresses.to_dial(peer)
    }

    pub(super) fn on_link_up(&mut self, link: LinkId, peer: PeerId) {
        self.sources.dials.remove(&peer);
        self.peer_exchange.up(link, peer);
    }

    /// Sends the known addresses over a link whose peer has proven a group's key.
    pub(super) fn on_authenticated(&mut self, link: LinkId) {
        let me = (self.transport.peer(), self.transport.addresses());
        let peers = self.peer_exchange.proven(link, me);
        self.transport.introduce(link, &peers);
    }

    pub(super) fn on_link_down(&mut self, link: LinkId) {
        if let Some(peer) = self.peer_exchange.proven_peer(link) {
            self.peer_exchange.roster_mut().note_gone(peer, self.date);
        }
        if let Some(peer) = self.peer_exchange.down(link) {
            self.remove_addresses(peer, &[Source::Rendezvous]);
        }
        self.refresh_record();
    }

    /// Publishes this peer's addresses on this machine if they have changed, as they do when the
    /// machine moves to another network.
    fn refresh_record(&self) {
        if let Some(record) = self.own_record() {
            record.publish(self.transport.addresses());
        }
    }

    /// Counts a failed dial, and drops exchanged addresses that have failed too often.
    pub(super) fn on_dial_failed(&mut self, peer: PeerId, is_member: bool) {
        if self.addresses.get(peer, Source::Static).is_some() {
            self.sources.unreachable.insert(peer);
        }
        let began = self.sources.dials.remove(&peer);
        let is_answered = began.is_some_and(|it| it.elapsed() < DIAL_TIME * 9 / 10);
        if is_member && self.sources.lost.insert(peer, is_answered) != Some(is_answered) {
            self.sources.is_stale = true;
            self.update_seed(peer);
        }
        let is_expected =
            (self.peer_exchange.roster().expected(self.date)).any(|other| other == peer);
        if self.peer_exchange.failed(peer, is_member || is_expected) {
            self.remove_addresses(peer, &EXCHANGED);
        }
        self.refresh_record();
    }

    /// Replaces the addresses that `source` gives for `peer`.
    fn set_addresses(&mut self, peer: PeerId, source: Source, addresses: Vec<Address>) {
        let is_new = self.addresses.get(peer, source) != Some(&addresses);
        if is_new && peer != self.transport.peer() && self.addresses.set(peer, source, addresses) {
            self.found(peer);
        }
    }

    /// Adds to the addresses that `source` gives for `peer`. Returns false if the book is full.
    fn add_addresses(&mut self, peer: PeerId, source: Source, addresses: Vec<Address>) -> bool {
        if peer == self.transport.peer() {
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
        self.peer_table.found(peer, self.date);
        self.inputs.push(Input::Found(peer));
        self.update_seed(peer);
    }

    fn remove_addresses(&mut self, peer: PeerId, sources: &[Source]) {
        self.sources.is_stale = true;
        if self.addresses.remove(peer, sources) {
            self.peer_table.lost(peer, self.date);
            self.inputs.push(Input::Lost(peer));
        }
        self.update_seed(peer);
    }

    /// Stores the addresses that a linked peer sent, and forwards that peer's own.
    pub(super) fn on_introduction(&mut self, link: LinkId, mut peers: Vec<PeerAddrs>) {
        self.add_observed_address(link, &mut peers);
        let news = self.peer_exchange.hear(link, self.transport.peer(), peers);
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

    /// Adds the address at which this peer sees a link's peer to that peer's own announcement.
    fn add_observed_address(&self, link: LinkId, peers: &mut [PeerAddrs]) {
        let mut paths = self.transport.link_paths().into_iter();
        let Some(path) = paths.find(|it| it.link == link) else {
            return;
        };
        let is_remote =
            matches!(path.remote, Address::Ip(at) if !at.ip().to_canonical().is_loopback());
        if let Some((_, own)) = peers.iter_mut().find(|it| it.0 == path.peer)
            && is_remote
            && !own.contains(&path.remote)
        {
            own.insert(0, path.remote);
        }
    }

    /// Applies what the sources have reported, and saves the address book if it has changed.
    pub(super) fn take_updates(&mut self) {
        // Dials are paced by the number of known peers, so the events of a scan are taken together.
        while let Some(event) = self.discovered.take() {
            self.on_local_event(event);
            let local = self.local.as_mut();
            self.discovered = local.and_then(|local| local.events.recv().now_or_never()?);
        }
        self.take_source_updates();
        self.peer_exchange.keep();
    }

    fn on_local_event(&mut self, event: DiscoveryEvent) {
        match event {
            DiscoveryEvent::Found(found) if found.card.is_mesh_only() => {
                self.set_mesh_only(found.peer, Some(found.card.addresses));
            }
            DiscoveryEvent::Found(found) => {
                self.peer_exchange.discovered(found.peer);
                self.set_addresses(found.peer, Source::Rendezvous, found.card.addresses);
                // The record is the peer's own announcement, and it is removed when the peer stops.
                self.remove_addresses(found.peer, &EXCHANGED);
                self.remove_addresses(found.peer, &[Source::Catalog]);
            }
            DiscoveryEvent::Lost(peer) => {
                self.set_mesh_only(peer, None);
                if self.peer_exchange.lost(peer) {
                    self.remove_addresses(peer, &[Source::Rendezvous]);
                }
            }
        }
    }

    pub(super) fn take_request(&mut self, request: DiscoveryRequest) {
        // A caller that has dropped its receiver no longer wants the answer.
        match request {
            DiscoveryRequest::Status(reply) => drop(reply.send(self.status())),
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

/// Tells the driver when the endpoint closes. The peer would otherwise be stalled for ever, because
/// it can neither dial nor be reached.
pub(super) fn watch_endpoint(transport: &AnyTransport, shared: &Arc<Shared>) {
    let Some(closed) = transport.transport().map(Transport::closed) else {
        return;
    };
    let shared = Arc::clone(shared);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            // The semaphore has no permits, and closes when the driver ends.
            _ = shared.finished.acquire() => {}
            // The mailbox of a stopping driver is closed.
            why = closed => drop(shared.mailbox.enter(Request::EndpointClosed { why })),
        }
    });
}
