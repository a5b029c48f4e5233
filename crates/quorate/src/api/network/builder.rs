//! [`NetworkBuilder`]: a peer's identity, listen address, discovery and storage.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_core::{Incarnation, NetworkId, Peer, PeerConfig, PeerId, Planted, Recovered};
use quorate_env::unstable as env;
use quorate_net::{
    Address, AnyTransport, Lookup, MemoryNetwork, Relay, Transport, Tuning,
    iroh::{Endpoint, SecretKey, protocol::Router},
    presets::CongestionControl,
    rendezvous::{PeerRecord, Rendezvous, RendezvousError},
    unstable::CrashDetector,
};
use quorate_store::{MemoryStore, Opened, StoreOptions};
use tokio::{sync::Semaphore, time::Instant};

use super::{BuildError, DATA_DIR_NOTE, Inner, Network, endpoint, observer::Observer};
use crate::{
    api::metrics::Metrics,
    base::memory::Memory,
    base::{blocking, clock::Clock, host_port::HostPort, ticket::Ticket},
    data_dir::{
        AddressBook, CHECKPOINTS, DataDir, DataDirError, DiscoveryOptions, RecoveredLog,
        access::{self, Admissions},
        applied::{AppliedFiles, Records},
    },
    driver::{
        self, Driver, Parts, Sources,
        log::{DiskLog, Log},
    },
    limits::{HOSTS, IDENTITY_TIME, NETWORK_NAME, OPERATION_TIMEOUT},
    mailbox::{queue::Mailbox, shared::Shared},
    model::recovery::RecoveryReport,
    platform::unstable::unblock,
};

/// Configures and starts a peer. Created by [`Network::builder`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` or `mount` is called"]
pub struct NetworkBuilder {
    name: String,
    secret_key: Option<[u8; 32]>,
    /// The in-process network that takes the place of sockets.
    memory: Option<MemoryNetwork>,
    options: DiscoveryOptions,
    relay_token: Option<String>,
    restore_options: bool,
    discovery: Discovery,
    known: Vec<(PeerId, Vec<Address>)>,
    tickets: Vec<Ticket>,
    notes: Vec<(String, String)>,
    timeout: Duration,
    max_memory: Option<u64>,
    tuning: Tuning,
    controller: CongestionControl,
    compresses: bool,
    /// The TCP port of crash detection, or `None` if that is off.
    crash_port: Option<u16>,
    data_dir: Option<PathBuf>,
    pub(super) observers: Vec<Observer>,
}

#[derive(Clone, Debug)]
enum Discovery {
    /// The user's default rendezvous directory on this machine.
    Default,
    In(PathBuf),
    Off,
}

impl NetworkBuilder {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            secret_key: None,
            memory: None,
            options: DiscoveryOptions::default(),
            relay_token: None,
            restore_options: false,
            discovery: Discovery::Default,
            known: Vec::new(),
            tickets: Vec::new(),
            notes: Vec::new(),
            timeout: OPERATION_TIMEOUT,
            max_memory: None,
            tuning: Tuning::lan(),
            controller: CongestionControl::default(),
            compresses: cfg!(feature = "compression"),
            crash_port: Some(0),
            data_dir: None,
            observers: Vec::new(),
        }
    }

    /// Sets the peer's secret key, which determines its id.
    ///
    /// The default is the key in the data directory, or else a new random key. Two running peers
    /// must not share a key.
    pub fn secret_key(mut self, key: [u8; 32]) -> Self {
        self.secret_key = Some(key);
        self
    }

    /// Stores the peer's key, log and checkpoints in `directory` instead of in memory.
    ///
    /// After a restart the peer is the same member, with its votes and every write that it
    /// acknowledged. [`Network::recovery`] reports what recovery found.
    ///
    /// The directory is created if it is missing. It belongs to one peer of one network, and holds
    /// all groups of that peer. Never run a peer on a copy of another peer's directory.
    ///
    /// The peer resolves the path's links and `..` once, when it starts.
    ///
    /// ```no_run
    /// # async fn up() -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate::prelude::*;
    ///
    /// let net = Network::builder("shop").data_dir("shop-data").build().await?;
    /// let group = net.group(GroupKey::named("orders"));
    /// let group = group.bootstrap(Bootstrap::Expect(3)).open().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn data_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        let directory = directory.into();
        // The application may change its working directory.
        self.data_dir = Some(std::path::absolute(&directory).unwrap_or(directory));
        self
    }

    /// Listens on `address`. `[::]` means every IPv4 and IPv6 interface.
    ///
    /// The default is a free port on 127.0.0.1, or on `[::]` with [`Self::lan`], [`Self::relay`],
    /// [`Self::lookup`] or [`Self::advertise`]. For port 0, a peer with a [`Self::data_dir`] reuses
    /// the port of its last start if that is free. On 127.0.0.1 that needs
    /// [`Self::restore_options`].
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.options.listen = Some(address);
        self.memory = None;
        self
    }

    /// Discovers the peers on the LAN that share a group's key, through mDNS.
    ///
    /// Announcements reveal neither the key nor the network's name. Needs the feature `mdns`.
    pub fn lan(mut self) -> Self {
        self.options.lan = true;
        self
    }

    /// Joins through the peers at `host`. May be called up to [`crate::limits::HOSTS`] times.
    ///
    /// The name is resolved again every few seconds, and every record is tried. The records may
    /// include this peer. Groups that are opened without a [`crate::Bootstrap`] are only joined,
    /// so a new group needs [`crate::Bootstrap::Expect`].
    ///
    /// ```no_run
    /// # async fn up(secret: [u8; 32]) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate::prelude::*;
    ///
    /// let builder = Network::builder("shop").listen("[::]:7000".parse()?);
    /// let net = builder.add_host("shop.internal:7000".parse()?).build().await?;
    /// let group = net.group(GroupKey::secret("orders", secret));
    /// let group = group.bootstrap(Bootstrap::Expect(3)).open().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn add_host(mut self, host: HostPort) -> Self {
        push_new(&mut self.options.hosts, host);
        self
    }

    /// Adds a relay server, through which peers behind NAT connect and, if possible, find a direct
    /// path. Needs the feature `relay`. See [`Network::wait_for_relay`].
    pub fn relay(mut self, relay: Relay) -> Self {
        push_new(&mut self.options.relays, relay);
        self
    }

    /// Sets the bearer token for the relays that are given by URL, which must be printable ASCII.
    /// The public relays never get it, and the data directory does not save it.
    pub fn relay_token(mut self, token: impl Into<String>) -> Self {
        self.relay_token = Some(token.into());
        self
    }

    /// Publishes this peer's addresses under its id, and looks other peers up by theirs. Members
    /// then find each other even if all their addresses have changed.
    ///
    /// Needs the feature `dns-lookup` or `dht-lookup`.
    pub fn lookup(mut self, lookup: Lookup) -> Self {
        push_new(&mut self.options.lookups, lookup);
        self
    }

    /// Tells other peers that this peer is also reachable at `address`, as through a port mapping.
    /// A name is resolved at the start and then once a minute.
    pub fn advertise(mut self, address: HostPort) -> Self {
        push_new(&mut self.options.advertise, address);
        self
    }

    /// Takes the options that are not set from the last start in the [`Self::data_dir`].
    ///
    /// The options are the listen address, LAN discovery, relays, lookups, advertised addresses,
    /// and the peers from hosts and tickets. Every start saves them, so a start without this call
    /// clears those that it does not set. See [`Network::restored_options`].
    pub fn restore_options(mut self) -> Self {
        self.restore_options = true;
        self
    }

    /// Connects this peer to the other peers of a [`MemoryNetwork`], without sockets or files.
    ///
    /// Use it to run many peers in one process. Peers with the same network name discover each
    /// other there, unless [`Self::without_rendezvous`] is set. Each peer has its own identity,
    /// driver and state, as over QUIC. [`Self::rendezvous`], [`Self::tuning`], [`Self::note`] and
    /// the options for finding other machines have no effect.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate::{MemoryNetwork, prelude::*};
    ///
    /// let memory = MemoryNetwork::new();
    /// let mut maps = Vec::new();
    /// for _ in 0..3 {
    ///     let net = Network::builder("fleet").in_process(&memory).build().await?;
    ///     let group = net.group(GroupKey::named("places"));
    ///     let group = group.bootstrap(Bootstrap::Expect(3)).open().await?;
    ///     maps.push((net, group.map::<String, u64>("places")));
    /// }
    /// maps[0].1.insert("north".to_owned(), 4).await?;
    /// let there = maps[2].1.get("north", Read::Linearizable).await?;
    /// assert_eq!(there, Some(4));
    /// # Ok(())
    /// # }
    /// ```
    pub fn in_process(mut self, memory: &MemoryNetwork) -> Self {
        self.memory = Some(memory.clone());
        self
    }

    /// Discovers the peers on this machine through `directory` instead of the user's default
    /// rendezvous directory.
    pub fn rendezvous(mut self, directory: impl Into<PathBuf>) -> Self {
        self.discovery = Discovery::In(directory.into());
        self
    }

    /// Turns off discovery on this machine.
    ///
    /// The peer then dials only peers from [`Self::add_peer`], from tickets and from its data
    /// directory, and peers whose addresses it learns from those.
    pub fn without_rendezvous(mut self) -> Self {
        self.discovery = Discovery::Off;
        self
    }

    /// Adds a peer to dial at known addresses.
    pub fn add_peer(mut self, peer: PeerId, addresses: Vec<Address>) -> Self {
        self.known.push((peer, addresses));
        self
    }

    /// Joins through the peer that `ticket` names. May be called with several tickets.
    ///
    /// Groups that are opened without a [`crate::Bootstrap`] are then only joined, never
    /// bootstrapped. [`Ticket::group_key`] derives their keys. [`Self::build`] and [`Self::mount`]
    /// fail with [`BuildError::TicketOfAnotherNetwork`] if the ticket's network name differs.
    ///
    /// Pass the ticket at every start. A peer with a [`Self::data_dir`] also saves the addresses of
    /// other peers, so it finds the group even if the ticket's peer is gone.
    pub fn ticket(mut self, ticket: &Ticket) -> Self {
        self.tickets.push(ticket.clone());
        push_new(
            &mut self.options.tickets,
            (ticket.peer, ticket.addresses.clone()),
        );
        self
    }

    /// Adds a note, such as an HTTP address, to this peer's record in the rendezvous directory.
    /// Other programs read it with [`crate::rendezvous::live`].
    ///
    /// `name` must be one word and `text` one line. A later note replaces an earlier note of the
    /// same name.
    pub fn note(mut self, name: &str, text: &str) -> Self {
        self.notes.push((name.to_owned(), text.to_owned()));
        self
    }

    /// Tells the other peers on this machine that this peer joins only the mesh, so that their
    /// groups neither dial it nor list it. Do not open a group on such a peer.
    #[cfg(feature = "mesh")]
    pub fn mesh_only(self) -> Self {
        self.note(PeerRecord::MESH_ONLY_NOTE, "yes")
    }

    /// Sets the bytes of memory that the process should stay within. On Linux, the default and the
    /// maximum is the memory of the container or the machine. Elsewhere there is no default.
    ///
    /// Queues get shares of the limit, and so does an HTTP server of this peer. On Linux the peer
    /// also measures the whole process, and interrupts catch-ups, replays and listings when that
    /// nears the limit. Only [`crate::GroupBuilder::max_state_bytes`] limits the state.
    pub fn max_memory(mut self, bytes: u64) -> Self {
        self.max_memory = Some(bytes);
        self
    }

    /// Sets the default timeout of reads, writes and admin requests. The default is 5 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the QUIC parameters of links. The default is [`Tuning::lan`].
    pub fn tuning(mut self, tuning: Tuning) -> Self {
        self.tuning = tuning;
        self
    }

    /// Sets the congestion controller of the data that this peer sends. The default is
    /// [`CongestionControl::LossTolerant`].
    ///
    /// After [`Self::mount`], it applies only to the links that this peer dials.
    pub fn congestion_control(mut self, controller: CongestionControl) -> Self {
        self.controller = controller;
        self
    }

    /// Turns off the compression of snapshots that this peer sends or receives.
    ///
    /// With the feature `compression`, a slow link compresses them if both of its peers allow that.
    /// The size of a compressed message reveals something about the values in it.
    pub fn without_compression(mut self) -> Self {
        self.compresses = false;
        self
    }

    /// Fixes the TCP port of crash detection, for a firewall. The default, 0, is any free port.
    ///
    /// Each voter holds a silent TCP connection to its leader. The kernel ends it with the leader's
    /// process, and the voters then elect within milliseconds instead of waiting for a timeout. The
    /// peer listens on the IP addresses of its endpoint, and announces the port to its members.
    /// [`GroupStatus::detects_leader_crash`](crate::GroupStatus::detects_leader_crash) says whether
    /// that works.
    pub fn crash_port(mut self, port: u16) -> Self {
        self.crash_port = Some(port);
        self
    }

    /// Turns [crash detection](Self::crash_port) off, so that the peer neither accepts nor opens a
    /// TCP connection for it.
    pub fn without_crash_detection(mut self) -> Self {
        self.crash_port = None;
        self
    }

    /// Starts the peer on its own endpoint and router. Must be called in a tokio runtime.
    ///
    /// Returns once the socket is open and the log is recovered. Does not wait for a relay or for
    /// other peers.
    ///
    /// # Errors
    /// See [`BuildError`].
    pub async fn build(self) -> Result<Network, BuildError> {
        self.built().await
    }

    /// Starts the peer on an endpoint that the application owns.
    ///
    /// Add the returned handler to the application's router with `.accept(quorate::ALPN,
    /// protocol)`. The peer uses the endpoint's key, sockets and relays, so [`Self::secret_key`],
    /// [`Self::listen`], [`Self::relay`] and [`Self::restore_options`] have no effect.
    /// [`Self::lookup`] only makes the peer dial members through the endpoint's own lookups.
    /// [`Network::close`] leaves the endpoint and the router open.
    ///
    /// A peer that joins the mesh adds the handler with `protocol.install_with_mesh(router)`
    /// instead, which also routes the mesh's ALPNs.
    ///
    /// The endpoint needs no special settings. [`crate::presets`] and [`Tuning::quic`] detect dead
    /// peers sooner than iroh's defaults, and leave streams and datagrams to other protocols.
    ///
    /// # Errors
    /// Any [`BuildError`] except [`BuildError::Bind`].
    pub async fn mount(self, endpoint: Endpoint) -> Result<(Network, Transport), BuildError> {
        self.mounted(endpoint).await
    }

    // A boxed future is compiled once, in this crate. An unboxed one would be compiled, with all
    // that it calls, in each program that awaits it. Boxing also keeps the application's futures
    // small.
    fn built(mut self) -> BoxFuture<'static, Result<Network, BuildError>> {
        Box::pin(async move {
            self.check()?;
            let simulated = || quorate_net::unstable::simulated_network(&self.tuning);
            self.memory = self.memory.take().or_else(simulated);
            let directory = self.open_data_dir(self.secret_key).await?;
            let of_directory = directory.as_ref().map(DataDir::secret);
            let key = of_directory.or(self.secret_key).unwrap_or_else(entropy);
            if let Some(memory) = &self.memory {
                let (transport, events) = memory.attach(NetworkId::from_name(&self.name), &key)?;
                let (any, bound) = (transport.clone().into(), Bound::default());
                let started = self.start(any, events, bound, directory).await;
                // A key that stayed attached could never start again.
                return started.inspect_err(|_| transport.crash());
            }
            let saved = match self.data_dir.clone() {
                Some(path) => Some(unblock(move || DiscoveryOptions::load(&path)).await),
                None => None,
            };
            let restored = saved.clone().map(|saved| self.restore(saved));
            let quic = (&self.tuning, self.controller);
            let binding = endpoint::bind(&self.options, self.relay_token.take(), quic, &key);
            let (endpoint, advertised) = binding.await?;
            let fixed = quorate_net::unstable::fixed_address(&endpoint);
            let socket = fixed.or_else(|| endpoint.bound_sockets().first().copied());
            self.options.port = socket.map(|socket| socket.port());
            let changed = saved.is_some_and(|saved| saved != self.options);
            let changed = changed.then(|| self.options.clone());
            let (transport, events) = self.transport(endpoint);
            let bound = Bound {
                router: Some(transport.serve()),
                advertised,
                restored: restored.unwrap_or_default(),
            };
            let network = self
                .start(transport.into(), events, bound, directory)
                .await?;
            // Options with which the peer cannot start must not be restored at the next start.
            if let Some((options, found)) = changed.zip(network.recovery()) {
                endpoint::save(options, &found.path).await;
            }
            Ok(network)
        })
    }

    fn transport(&self, endpoint: Endpoint) -> (Transport, quorate_net::Events) {
        Transport::with_congestion_control(endpoint, self.tuning.clone(), self.controller)
    }

    /// Applies the `saved` options that should be restored, and returns them as flags.
    fn restore(&mut self, saved: DiscoveryOptions) -> Vec<String> {
        // The peers of one machine find each other on any port.
        let is_local = self.options.listen_address().ip() == Ipv4Addr::LOCALHOST;
        if self.restore_options || !is_local {
            self.options.port = saved.port;
        }
        if self.restore_options {
            self.options.restore(saved)
        } else {
            Vec::new()
        }
    }

    fn mounted(
        mut self,
        endpoint: Endpoint,
    ) -> BoxFuture<'static, Result<(Network, Transport), BuildError>> {
        Box::pin(async move {
            self.check()?;
            let key = endpoint.secret_key().to_bytes();
            let directory = self.open_data_dir(Some(key)).await?;
            let (transport, events) = self.transport(endpoint);
            let any = transport.clone().into();
            self.options.relays.clear();
            let network = self.start(any, events, Bound::default(), directory).await?;
            Ok((network, transport))
        })
    }

    /// Validates the builder's settings.
    fn check(&self) -> Result<(), BuildError> {
        let len = self.name.len();
        if len > NETWORK_NAME {
            return Err(BuildError::NetworkName { len });
        }
        let count = self.options.hosts.len();
        if count > HOSTS {
            return Err(BuildError::TooManyHosts { count });
        }
        if let Some(ticket) = self
            .tickets
            .iter()
            .find(|ticket| ticket.network != self.name)
        {
            return Err(BuildError::TicketOfAnotherNetwork {
                ticket: ticket.network.clone(),
                network: self.name.clone(),
            });
        }
        if let Some((name, _)) = self
            .notes
            .iter()
            .find(|(name, _)| !PeerRecord::is_note(name))
        {
            return Err(BuildError::Note { name: name.clone() });
        }
        Ok(())
    }

    /// Opens the data directory, if one is configured. If `key` is given, the directory must belong
    /// to that key's peer.
    async fn open_data_dir(
        &mut self,
        key: Option<[u8; 32]>,
    ) -> Result<Option<DataDir>, DataDirError> {
        let Some(path) = &self.data_dir else {
            return Ok(None);
        };
        let secret = || key.unwrap_or_else(entropy);
        let directory = DataDir::open(path, &self.name, secret).await?;
        if let Some(key) = key {
            let wanted = PeerId(*SecretKey::from_bytes(&key).public().as_bytes());
            directory.check_peer(wanted)?;
        }
        self.data_dir = Some(directory.path().to_owned());
        Ok(Some(directory))
    }

    /// Registers this peer's record for discovery, and starts to watch for other peers.
    async fn meet(
        &self,
        transport: &AnyTransport,
        network: NetworkId,
    ) -> Result<Option<driver::LocalDiscovery>, BuildError> {
        let root = match (&self.discovery, &self.memory) {
            (Discovery::Off, _) => return Ok(None),
            (_, Some(memory)) => {
                return Ok(Some(driver::LocalDiscovery {
                    events: memory.watch(network, transport.peer()),
                    record: None,
                }));
            }
            (Discovery::Default, _) => None,
            (Discovery::In(directory), _) => Some(directory.clone()),
        };
        let rendezvous = unblock(move || Rendezvous::open(root.as_deref(), network)).await?;
        let me = transport.peer();
        let mut record = self.notes.iter().fold(
            PeerRecord::here(transport.addresses()),
            |record, (name, text)| record.note(name, text),
        );
        if let Some(directory) = &self.data_dir {
            record = record.note(DATA_DIR_NOTE, &directory.to_string_lossy());
        }
        let until = Instant::now() + IDENTITY_TIME;
        let registration = loop {
            let (rendezvous, record) = (rendezvous.clone(), record.clone());
            match unblock(move || rendezvous.register(me, &record)).await {
                // The previous peer with this id may still be shutting down.
                Err(RendezvousError::Taken { .. }) if Instant::now() < until => {
                    tokio::time::sleep(IDENTITY_LOOK).await;
                }
                registered => break registered?,
            }
        };
        Ok(Some(driver::LocalDiscovery {
            events: registration.watch(),
            record: Some(driver::OwnRecord::new(rendezvous, registration, record)),
        }))
    }

    fn detect_crashes(
        &self,
        transport: &AnyTransport,
    ) -> Result<Option<CrashDetector>, BuildError> {
        let Some((quic, port)) = transport.transport().zip(self.crash_port) else {
            return Ok(None);
        };
        let started = CrashDetector::start(quic, port).map(Some);
        started.map_err(|source| BuildError::CrashPort { port, source })
    }

    async fn start(
        self,
        transport: AnyTransport,
        events: quorate_net::Events,
        bound: Bound,
        directory: Option<DataDir>,
    ) -> Result<Network, BuildError> {
        let crash_detector = self.detect_crashes(&transport)?;
        let draws = entropy();
        let draw = |at: usize| u64::from_le_bytes(std::array::from_fn(|byte| draws[at * 8 + byte]));
        let options = StoreOptions::new(Incarnation(draw(0)), draw(3), draw(2));
        let started = start_log(directory, options).await?;
        let (peer, network) = (transport.peer(), NetworkId::from_name(&self.name));
        let discovery = self.meet(&transport, network).await?;
        let meets = discovery.as_ref().is_some_and(|it| it.record.is_some());
        let sources = Sources::start(&transport, network, &self.options, bound.advertised)?;
        let invited = self.options.names_peers();
        let known = [self.known, self.options.tickets].concat();
        let config = PeerConfig {
            peer,
            network,
            seed: draw(1),
            planted: Planted::default(),
        };
        let shared = Arc::new(Shared {
            mailbox: Mailbox::default(),
            clock: Clock::start(),
            memory: Arc::new(Memory::new(self.max_memory)),
            meters: Arc::default(),
            peer,
            network,
            name: self.name,
            meets,
            invited: invited.into(),
            timeout: self.timeout,
            disk: started.report.as_ref().map(|it| it.path.join(CHECKPOINTS)),
            succeeds: started.recovered.succeeds,
            over: AtomicBool::new(false),
            last_turn: 0.into(),
            started: crate::base::clock::BootInstant::now(),
            endpoint_failure: OnceLock::new(),
            finished: Semaphore::new(0),
            groups: Default::default(),
            last_discovery: Default::default(),
        });
        let driver = Driver::new(Parts {
            shared: Arc::clone(&shared),
            peer: new_peer(config, started.recovered, self.compresses),
            log: started.log,
            applied: started.applied,
            transport: transport.clone(),
            events,
            discovery: driver::DiscoveryParts {
                local: discovery,
                sources,
                known,
                book: started.book,
                data_dir: shared.data_dir().map(Into::into),
            },
            crash_detector,
        });
        let inner = Inner {
            metrics: Metrics::new(&shared.meters, &shared, &transport),
            shared,
            driver: tokio::spawn(driver.with_admissions(started.admissions).run()),
            transport,
            router: bound.router,
            relays: self.options.relays,
            restored: bound.restored,
            recovery: started.report,
            #[cfg(feature = "mesh")]
            mesh: std::sync::Mutex::default(),
        };
        Ok(publish(inner, &self.observers))
    }
}

fn publish(inner: Inner, observers: &[Observer]) -> Network {
    let inner = Arc::new(inner);
    for observer in observers {
        observer.set(&inner);
    }
    Network { inner }
}

/// The extra state of a peer that has bound its own endpoint.
#[derive(Default)]
struct Bound {
    router: Option<Router>,
    advertised: Vec<SocketAddr>,
    /// The options that were taken from the data directory.
    restored: Vec<String>,
}

fn new_peer(config: PeerConfig, recovered: Recovered, compresses: bool) -> Peer {
    let peer = Peer::new(config, recovered).with_distinct_terms();
    if compresses {
        peer.with_compression()
    } else {
        peer
    }
}

fn push_new<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}

/// A running log, and the data recovered from it.
struct Started {
    log: Log,
    book: AddressBook,
    admissions: Admissions,
    applied: Option<(AppliedFiles, Records)>,
    recovered: Recovered,
    report: Option<RecoveryReport>,
}

/// Starts the log of a data directory, or one in memory.
async fn start_log(
    directory: Option<DataDir>,
    options: StoreOptions,
) -> Result<Started, DataDirError> {
    let Some(directory) = directory else {
        // The same state as that of a new directory.
        let (_, recovered) = MemoryStore::new(options);
        return Ok(Started {
            log: Log::Memory,
            book: AddressBook::default(),
            admissions: Admissions::new(),
            applied: None,
            recovered,
            report: None,
        });
    };
    let began = Instant::now();
    let path = directory.path().to_owned();
    let owned = path.clone();
    let admissions = unblock(move || access::load(&owned)).await?;
    let recovering = blocking::spawn(move |runtime| directory.recover(options, runtime));
    let panicked = |_| DataDirError::Damaged {
        path: path.clone(),
        what: "log recovery panicked",
    };
    let found = recovering.await.map_err(panicked)??;
    let report = RecoveryReport::new(&path, &found, began.elapsed());
    report.trace();
    unblock(move || start_recovered(found, report, admissions)).await
}

/// Reads the remaining files of a data directory, and starts its disk thread. Blocks.
fn start_recovered(
    found: RecoveredLog,
    report: RecoveryReport,
    admissions: Admissions,
) -> Result<Started, DataDirError> {
    let path = report.path.clone();
    let lock = Arc::new(found.lock);
    let Opened {
        store, recovered, ..
    } = found.opened;
    let book = AddressBook::open(&path, Arc::clone(&lock));
    let log = DiskLog::start(path.clone(), store, found.files, found.volume, lock)
        .map_err(|source| DataDirError::io(&path, "start a thread for", source))?;
    Ok(Started {
        log: Log::Disk(Box::new(log)),
        book,
        admissions,
        applied: Some(AppliedFiles::load(&path)),
        recovered,
        report: Some(report),
    })
}

/// The interval at which a starting peer checks whether another peer with its id has stopped.
const IDENTITY_LOOK: Duration = Duration::from_millis(20);

/// Returns 32 random bytes. Uses the endpoint's key generator, which reads from the operating
/// system.
pub(crate) fn entropy() -> [u8; 32] {
    env::secret()
}
