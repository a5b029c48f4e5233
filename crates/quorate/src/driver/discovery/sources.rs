//! The discovery sources that reach other machines: hosts, mDNS, lookups and probes.
//!
//! The sources only fill the address book. A peer from any of them must still prove a group's key
//! before it learns anything or is believed.
//!
//! A machine that lost its data directory returns with a new key, so dialing its old key never
//! reaches it. If something refuses the dial to a lost member, members therefore probe its
//! addresses for whichever peer is there. That peer then joins the group, or both sides see that
//! there are two histories.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use quorate_core::{Event, GroupEvent, GroupId, GroupKey, Input, NetworkId, PeerId};
use quorate_net::{Address, AnyTransport, LanDiscovery, LanError, LanEvent, Lookup};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use super::{
    catalog::MeshSource,
    tasks::{self, Update},
};
use crate::{
    base::host_port::HostPort,
    data_dir::DiscoveryOptions,
    driver::discovery::Discovery,
    limits::{DISCOVERY_UPDATES, HOSTS},
    model::discovery::{HostStatus, Source},
};

/// The running sources of one peer. Dropping it stops them.
#[derive(Debug)]
pub(crate) struct Sources {
    tasks: JoinSet<Option<()>>,
    sender: mpsc::Sender<Update>,
    updates: mpsc::Receiver<Update>,
    /// The update that woke the driver.
    received: Option<Update>,
    /// The addresses of lost members.
    targets: watch::Sender<Vec<SocketAddr>>,
    /// Whether links, memberships or addresses have changed since `targets` was computed.
    pub(super) is_stale: bool,
    pub(super) lan: Option<LanDiscovery>,
    pub(super) catalog: MeshSource,
    pub(super) hosts: BTreeMap<HostPort, HostStatus>,
    pub(super) unadvertised: Vec<(HostPort, String)>,
    pub(super) unresolved_nodes: Vec<(HostPort, String)>,
    /// The peers from tickets and `add_peer` whose last dial failed.
    pub(super) unreachable: BTreeSet<PeerId>,
    /// The members whose last dial failed, each with whether something answered it. Any other
    /// member without a link is merely not needed.
    pub(super) lost: BTreeMap<PeerId, bool>,
    /// The start of each dial in progress.
    pub(super) dials: BTreeMap<PeerId, Instant>,
    pub(super) has_relay: bool,
    has_lookup: bool,
}

impl Sources {
    /// Starts the sources that `options` select. An in-process transport has none.
    ///
    /// `advertised` holds the addresses that the endpoint advertises already.
    pub(crate) fn start(
        transport: &AnyTransport,
        network: NetworkId,
        options: &DiscoveryOptions,
        advertised: Vec<SocketAddr>,
    ) -> Result<Self, LanError> {
        let (sender, updates) = mpsc::channel(DISCOVERY_UPDATES);
        let (targets, watched) = watch::channel(Vec::new());
        let mut sources = Self {
            tasks: JoinSet::new(),
            sender: sender.clone(),
            updates,
            received: None,
            targets,
            is_stale: false,
            lan: None,
            catalog: MeshSource::default(),
            hosts: BTreeMap::new(),
            unadvertised: Vec::new(),
            unresolved_nodes: Vec::new(),
            unreachable: BTreeSet::new(),
            lost: BTreeMap::new(),
            dials: BTreeMap::new(),
            has_relay: !options.relays.is_empty(),
            has_lookup: !options.lookups.is_empty(),
        };
        let Some(transport) = transport.transport() else {
            return Ok(sources);
        };
        let set = &mut sources.tasks;
        set.spawn(tasks::watch_own_addresses(
            transport.clone(),
            sender.clone(),
        ));
        set.spawn(tasks::probe_lost_members(watched, sender.clone()));
        if options.lan {
            let (lan, events) = LanDiscovery::start(transport, network)?;
            set.spawn(tasks::watch_lan(events, sender.clone()));
            sources.lan = Some(lan);
        }
        let nodes = options.lookups.iter().filter_map(|lookup| match lookup {
            Lookup::DhtNode(node) => node.parse().ok(),
            _ => None,
        });
        set.spawn(tasks::check_dht_nodes(nodes.collect(), sender.clone()));
        if !options.advertise.is_empty() {
            let (transport, hosts) = (transport.clone(), options.advertise.clone());
            set.spawn(tasks::advertise(transport, hosts, advertised, sender));
        }
        for host in &options.hosts {
            sources.add_host(host.clone());
        }
        Ok(sources)
    }

    /// Starts to resolve and probe `host`. Returns false if there are [`HOSTS`] others already.
    pub(super) fn add_host(&mut self, host: HostPort) -> bool {
        if self.hosts.len() < HOSTS && !self.hosts.contains_key(&host) {
            let status = HostStatus {
                host: host.clone(),
                unresolved: None,
                answered: Vec::new(),
                silent: Vec::new(),
            };
            self.hosts.insert(host.clone(), status);
            let task = tasks::watch_host(host.clone(), self.sender.clone());
            self.tasks.spawn(task);
        }
        self.hosts.contains_key(&host)
    }

    /// Starts a task that reports through the given sender.
    #[cfg(feature = "mesh")]
    pub(super) fn spawn<T>(&mut self, task: impl FnOnce(mpsc::Sender<Update>) -> T)
    where
        T: Future<Output = Option<()>> + Send + 'static,
    {
        self.tasks.spawn(task(self.sender.clone()));
    }

    /// Announces a group that is being opened, on the LAN and in the catalog.
    pub(in crate::driver) fn open(&mut self, group: GroupId, key: &GroupKey) {
        self.catalog.add_group(group, key.label());
        self.is_stale = true;
        if let Some(lan) = &self.lan {
            lan.add_key(key);
        }
    }

    pub(in crate::driver) fn has_lan(&self) -> bool {
        self.lan.is_some()
    }

    /// Notes an event of the core that may change the set of lost members.
    pub(in crate::driver) fn observe(&mut self, event: &Event) {
        match event {
            Event::PeerUp { peer } => {
                self.unreachable.remove(peer);
                self.lost.remove(peer);
                self.is_stale = true;
            }
            Event::PeerDown { .. }
            | Event::Group {
                event: GroupEvent::ConfigurationChanged { .. } | GroupEvent::Left,
                ..
            } => self.is_stale = true,
            _ => {}
        }
    }

    /// Waits until a task has an update. Cancel-safe.
    pub(in crate::driver) async fn ready(&mut self) {
        if self.received.is_none() {
            // The channel never closes, because `self` holds a sender.
            self.received = self.updates.recv().await;
        }
    }

    /// Stops the tasks and mDNS, which hold the endpoint and so its port.
    pub(in crate::driver) async fn stop(&mut self) {
        self.lan = None;
        self.tasks.shutdown().await;
    }
}

impl Discovery {
    /// Applies the update that woke the driver and, while the driver is too busy to wait, one more.
    pub(super) fn take_source_updates(&mut self) {
        let (first, next) = (
            self.sources.received.take(),
            self.sources.updates.try_recv(),
        );
        for update in first.into_iter().chain(next) {
            self.take_source_update(update);
        }
    }

    fn take_source_update(&mut self, update: Update) {
        match update {
            Update::OwnAddresses(addresses) => {
                self.refresh_record();
                // Peers that were unreachable from the last network may be reachable now.
                self.inputs.extend(self.addresses.peers().map(Input::Found));
                let me = [(self.transport.peer(), addresses)];
                for link in self.peer_exchange.remote_links() {
                    self.transport.introduce(link, &me);
                }
            }
            Update::Lan(LanEvent::Found { peer, addresses }) => {
                self.set_addresses(peer, Source::Lan, addresses);
            }
            Update::Lan(LanEvent::FoundInMesh { peer, addresses }) => {
                self.set_mesh_only(peer, Some(addresses));
                self.remove_addresses(peer, &[Source::Lan]);
            }
            Update::Lan(LanEvent::Lost { peer }) => {
                self.set_mesh_only(peer, None);
                self.remove_addresses(peer, &[Source::Lan]);
            }
            Update::Lan(_) => {}
            Update::Host(status) => self.on_host(status),
            Update::Probed(address, peer) => self.on_probed(address, peer),
            Update::Unadvertised(failed) => self.sources.unadvertised = failed,
            Update::UnresolvedNodes(failed) => self.sources.unresolved_nodes = failed,
            #[cfg(feature = "mesh")]
            Update::Catalog(peer, addresses) => self.on_catalog(peer, addresses),
        }
    }

    fn on_host(&mut self, status: HostStatus) {
        let before = self
            .sources
            .hosts
            .insert(status.host.clone(), status.clone());
        if before == Some(status) {
            return;
        }
        // Several hosts may lead to one peer, so the source is rebuilt from all of them.
        let mut found: BTreeMap<PeerId, Vec<Address>> = BTreeMap::new();
        for (address, peer) in self.sources.hosts.values().flat_map(|it| &it.answered) {
            found.entry(*peer).or_default().push((*address).into());
        }
        for peer in self.addresses.listed_by(Source::Host) {
            if !found.contains_key(&peer) {
                self.remove_addresses(peer, &[Source::Host]);
            }
        }
        for (peer, addresses) in found {
            self.set_addresses(peer, Source::Host, addresses);
        }
    }

    fn on_probed(&mut self, address: SocketAddr, peer: PeerId) {
        let list = vec![Address::Ip(address)];
        // One peer per address bounds the source, whatever answers there.
        for other in self.addresses.listed_by(Source::Probe) {
            if other != peer && self.addresses.get(other, Source::Probe) == Some(&list) {
                self.remove_addresses(other, &[Source::Probe]);
            }
        }
        self.set_addresses(peer, Source::Probe, list);
    }

    /// Updates the members to look up and the addresses to probe, if they may have changed.
    /// `members` returns the other members of all open groups.
    pub(in crate::driver) fn review_members(&mut self, members: impl FnOnce() -> BTreeSet<PeerId>) {
        if !self.sources.is_stale || self.transport.transport().is_none() {
            return;
        }
        let members = members();
        if self.sources.has_lookup {
            for peer in self.addresses.listed_by(Source::Lookup) {
                if !members.contains(&peer) {
                    self.remove_addresses(peer, &[Source::Lookup]);
                }
            }
            for peer in &members {
                self.set_addresses(*peer, Source::Lookup, Vec::new());
            }
        }
        let left = self
            .sources
            .lost
            .extract_if(.., |peer, _| !members.contains(peer));
        for peer in Vec::from_iter(left.map(|it| it.0)) {
            self.update_seed(peer);
        }
        let sockets = |peer: PeerId| {
            let addresses = self.addresses.of(peer);
            addresses.filter_map(|(address, _)| probe_target(address))
        };
        let lost = self.sources.lost.iter();
        let lost = lost.filter(|(peer, _)| !self.peer_table.is_up(**peer));
        let answered = lost
            .clone()
            .filter(|it| *it.1)
            .flat_map(|it| sockets(*it.0));
        let paths = self.transport.link_paths();
        let in_use = |address: &SocketAddr| paths.iter().any(|it| it.remote == (*address).into());
        let targets = BTreeSet::from_iter(answered.filter(|it| !in_use(it)));
        let (targets, lost) = (Vec::from_iter(targets), lost.flat_map(|it| sockets(*it.0)));
        let lost = BTreeSet::from_iter(lost);
        self.sources.targets.send_replace(targets);
        for peer in self.addresses.listed_by(Source::Probe) {
            let mut found_at = self
                .addresses
                .get(peer, Source::Probe)
                .into_iter()
                .flatten();
            let is_lost = |at| probe_target(at).is_some_and(|at| lost.contains(&at));
            if !found_at.any(is_lost) {
                self.remove_addresses(peer, &[Source::Probe]);
            }
        }
        self.sources.is_stale = false;
    }
}

/// Returns the socket to probe for `address`. Localhost is skipped: the rendezvous directory finds
/// the peers there, and unrelated processes reuse its ports.
fn probe_target(address: &Address) -> Option<SocketAddr> {
    let localhost: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    match address {
        Address::Ip(socket) if !localhost.contains(&socket.ip()) => Some(*socket),
        _ => None,
    }
}
