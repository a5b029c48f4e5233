//! The in-process transport: links without an endpoint, a socket or a port.
//!
//! Peers attach to a [`MemoryNetwork`] and discover the other peers of their network there, so a
//! dial needs no address. A [`MemoryTransport`] has the same events, commands, lanes and limits as
//! a [`crate::Transport`]. It is cheaper, because frames are passed by reference instead of being
//! encrypted and sent.
//!
//! A peer's id is still its public key, and attaching needs the secret key. A key can be attached
//! only once per network. A peer detaches, and its links close, when it shuts down or is dropped.
//!
//! Each driver is its own task, so a busy or hung driver does not block the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use dashmap::DashMap;
use iroh::SecretKey;
use quorate_core::{CloseCode, Lane, LinkId, NetworkId, PeerId};
use quorate_env::unstable as env;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    time::{Instant, timeout_at},
};
use tracing::debug;

use crate::{
    address::Address,
    blocked::Blocked,
    codes::Closing,
    inbox::{Event, Events, Inbox},
    introduction,
    limits::{DIALS, HANDSHAKE_TIMEOUT, SIGHTINGS, UNAUTHENTICATED_LINKS},
    link::{LinkStats, SendError},
    memory_link::{self, LinkEnd, Socket},
    presets::Tuning,
    rendezvous::{self, DiscoveryEvent, DiscoveryEvents, Found, PeerRecord},
    simulated::{Channels, Place, handshake},
    transport::{ABORTED, TooManyDials},
};

/// An in-process network that connects peers without sockets. Clones refer to the same network.
#[derive(Clone, Debug, Default)]
pub struct MemoryNetwork {
    endpoints: watch::Sender<Endpoints>,
    /// The idle timeout of the links of peers that attach through this handle on a simulated host.
    idle: Option<Duration>,
}

/// Returns the network that the hosts of a simulation share, if this thread belongs to one.
pub fn simulated_network(tuning: &Tuning) -> Option<MemoryNetwork> {
    let shared = env::host()?.discovery(|| Arc::new(MemoryNetwork::new()));
    Some(MemoryNetwork {
        idle: Some(tuning.idle),
        ..shared.downcast_ref::<MemoryNetwork>()?.clone()
    })
}

type Endpoints = BTreeMap<(NetworkId, PeerId), Attached>;

#[derive(Clone, Debug)]
struct Attached {
    transport: Weak<Inner>,
    record: PeerRecord,
    place: Option<Place>,
}

/// A peer with this key is already attached.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("peer {} is already attached to this in-process network", .0.short())]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct AlreadyAttached(pub PeerId);

/// One peer's transport on a [`MemoryNetwork`]. Clones refer to the same links.
#[derive(Clone, Debug)]
pub struct MemoryTransport {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    peer: PeerId,
    network: NetworkId,
    memory: MemoryNetwork,
    runtime: Handle,
    inbox: Inbox,
    place: Option<Place>,
    links: DashMap<LinkId, LinkEnd>,
    next_link: AtomicU64,
    handshake_permits: Arc<Semaphore>,
    dials: Arc<Semaphore>,
    /// The peers to which no link is allowed.
    blocked: Blocked,
    stopping: AtomicBool,
    #[cfg(feature = "mesh")]
    mesh: crate::mesh::Slot,
    #[cfg(feature = "mesh")]
    secret_key: SecretKey,
}

impl MemoryNetwork {
    /// Creates a network with no peers.
    pub fn new() -> Self {
        Self::default()
    }

    /// Attaches the peer with `secret_key` to `network`, and returns its transport and events.
    ///
    /// # Errors
    /// [`AlreadyAttached`]. Nothing was changed.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn attach(
        &self,
        network: NetworkId,
        secret_key: &[u8; 32],
    ) -> Result<(MemoryTransport, Events), AlreadyAttached> {
        let peer = PeerId(*SecretKey::from_bytes(secret_key).public().as_bytes());
        let (inbox, events) = Inbox::new();
        let idle = self.idle.unwrap_or(Tuning::lan().idle);
        let place = env::host().map(|host| Place { host, idle });
        let inner = Arc::new(Inner {
            place: place.clone(),
            peer,
            network,
            memory: self.clone(),
            runtime: Handle::current(),
            inbox,
            links: DashMap::new(),
            next_link: AtomicU64::new(1),
            handshake_permits: Arc::new(Semaphore::new(UNAUTHENTICATED_LINKS)),
            dials: Arc::new(Semaphore::new(DIALS)),
            blocked: Blocked::default(),
            stopping: AtomicBool::new(false),
            #[cfg(feature = "mesh")]
            mesh: crate::mesh::Slot::default(),
            #[cfg(feature = "mesh")]
            secret_key: SecretKey::from_bytes(secret_key),
        });
        let attached = Attached {
            transport: Arc::downgrade(&inner),
            record: PeerRecord::here(Vec::new()),
            place,
        };
        let free = self.endpoints.send_if_modified(|endpoints| {
            endpoints.retain(|_, it| !has_crashed(it.place.as_ref()));
            let free = !endpoints.contains_key(&(network, peer));
            if free {
                endpoints.insert((network, peer), attached);
            }
            free
        });
        if free {
            Ok((MemoryTransport { inner }, events))
        } else {
            Err(AlreadyAttached(peer))
        }
    }

    /// Watches for peers of `network` other than `me`, starting with those already attached.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn watch(&self, network: NetworkId, me: PeerId) -> DiscoveryEvents {
        let (tell, queue) = mpsc::channel(SIGHTINGS);
        let watching = watch(self.endpoints.subscribe(), network, me, tell);
        DiscoveryEvents::new(queue, tokio::spawn(watching).abort_handle())
    }

    fn find(&self, network: NetworkId, peer: PeerId) -> Option<MemoryTransport> {
        let endpoints = self.endpoints.borrow();
        let inner = endpoints.get(&(network, peer))?.transport.upgrade()?;
        Some(MemoryTransport { inner })
    }
}

async fn watch(
    mut endpoints: watch::Receiver<Endpoints>,
    network: NetworkId,
    me: PeerId,
    tell: mpsc::Sender<DiscoveryEvent>,
) {
    let mut known = BTreeMap::new();
    loop {
        let there = endpoints.borrow_and_update().clone();
        let there = there.into_iter().filter(|((of, _), _)| *of == network);
        let found = there.map(|((_, peer), attached)| {
            let record = attached.record;
            Found { peer, card: record }
        });
        for event in rendezvous::compare(&mut known, found.collect(), me) {
            if tell.send(event).await.is_err() {
                return;
            }
        }
        if endpoints.changed().await.is_err() {
            return;
        }
    }
}

impl Inner {
    /// Removes this peer from the network, unless another peer has attached with its key since.
    fn detach(&self) {
        // A crash tells nobody. The next peer that attaches removes the entry.
        if has_crashed(self.place.as_ref()) {
            return;
        }
        self.memory.endpoints.send_if_modified(|endpoints| {
            let name = (self.network, self.peer);
            let here = endpoints
                .get(&name)
                .is_some_and(|it| std::ptr::eq(it.transport.as_ptr(), self));
            if here {
                endpoints.remove(&name);
            }
            here
        });
    }
}

fn has_crashed(place: Option<&Place>) -> bool {
    place.is_some_and(|it| !it.host.is_running())
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.detach();
    }
}

impl MemoryTransport {
    /// Returns this peer's id: the public half of its key.
    pub fn peer(&self) -> PeerId {
        self.inner.peer
    }

    /// As [`crate::Transport::link_stats`]; there is no round trip.
    pub fn link_stats(&self) -> Vec<LinkStats> {
        self.links().iter().map(LinkEnd::stats).collect()
    }

    /// Returns the links by id, because a simulation must not depend on the order of the table.
    fn links(&self) -> Vec<LinkEnd> {
        let mut links = Vec::from_iter(self.inner.links.iter().map(|it| it.clone()));
        links.sort_by_key(LinkEnd::link);
        links
    }

    /// Starts to dial a peer of this network; ends in [`Event::LinkUp`] or [`Event::DialFailed`].
    ///
    /// # Errors
    /// [`TooManyDials`]; nothing was started.
    pub fn dial(&self, peer: PeerId) -> Result<(), TooManyDials> {
        let permit = Arc::clone(&self.inner.dials)
            .try_acquire_owned()
            .map_err(|_| TooManyDials)?;
        let transport = self.clone();
        self.inner.runtime.spawn(async move {
            let connected = transport.connect(peer).await;
            drop(permit);
            match connected {
                Ok(end) => transport.run(end).await,
                Err(error) => {
                    let error = error.to_owned();
                    let failed = Event::DialFailed { peer, error };
                    // The send fails only if the driver has stopped.
                    transport
                        .inner
                        .inbox
                        .begin(failed)
                        .await
                        .unwrap_or_default();
                }
            }
        });
        Ok(())
    }

    /// As [`crate::Transport::send`].
    ///
    /// # Errors
    /// The frame was not queued; see [`SendError`].
    pub fn send(&self, link: LinkId, lane: Lane, frame: Bytes) -> Result<(), SendError> {
        let link_end = self.link_end(link).ok_or(SendError::Down)?;
        link_end.send(lane, frame)?;
        link_end.flush();
        Ok(())
    }

    /// Returns this peer's end of `link`.
    pub(crate) fn link_end(&self, link: LinkId) -> Option<LinkEnd> {
        self.inner.links.get(&link).map(|link_end| link_end.clone())
    }

    /// As [`crate::Transport::authenticate`].
    pub fn authenticate(&self, link: LinkId) {
        if let Some(link_end) = self.link_end(link) {
            link_end.authenticate();
        }
    }

    /// As [`crate::Transport::introduce`].
    pub fn introduce(&self, link: LinkId, peers: &[(PeerId, Vec<Address>)]) {
        if let Some(link_end) = self.link_end(link) {
            link_end.introduce(&introduction::encode(peers));
        }
    }

    /// As [`crate::Transport::close`].
    pub fn close(&self, link: LinkId, code: CloseCode, reason: &str) {
        if let Some(link_end) = self.link_end(link) {
            link_end.close(Closing::Core(code), reason.to_owned());
        }
    }

    /// As [`crate::Transport::abort`].
    pub fn abort(&self, link: LinkId) {
        if let Some(link_end) = self.link_end(link) {
            link_end.close(Closing::Aborted, ABORTED.to_owned());
        }
    }

    /// As [`crate::Transport::block_peers`].
    pub fn block_peers(&self, peers: BTreeSet<PeerId>) {
        self.inner.blocked.set(peers);
        #[cfg(feature = "mesh")]
        self.inner.mesh.abort_blocked(&self.inner.blocked);
        for link_end in self.links() {
            self.abort_if_blocked(&link_end);
        }
    }

    fn abort_if_blocked(&self, link_end: &LinkEnd) {
        if self.inner.blocked.holds(link_end.peer()) {
            link_end.close(Closing::Aborted, ABORTED.to_owned());
        }
    }

    /// As [`crate::Transport::crash`]. The key can be attached again at once.
    pub fn crash(&self) {
        self.stop(Closing::Aborted, ABORTED);
    }

    /// Delivers the queued frames, closes all links with [`CloseCode::Shutdown`], and detaches.
    pub fn shutdown(&self) {
        let code = CloseCode::Shutdown;
        self.links().iter().for_each(LinkEnd::flush);
        self.stop(Closing::Core(code), code.reason());
    }

    fn stop(&self, closing: Closing, reason: &str) {
        self.inner.stopping.store(true, Ordering::Release);
        self.inner.detach();
        #[cfg(feature = "mesh")]
        self.inner.mesh.stop();
        for link_end in self.links() {
            link_end.close(closing, reason.to_owned());
        }
    }

    /// Creates a link to a peer, and starts the peer's end of it.
    async fn connect(&self, peer: PeerId) -> Result<End, &'static str> {
        let memory = &self.inner.memory;
        let other = memory.find(self.inner.network, peer);
        let other = other.ok_or("no such peer is attached to this in-process network")?;
        if peer == self.peer() {
            return Err("a peer cannot dial itself");
        }
        let (this, accepting) = (self.clone(), other.clone());
        let accept = move |channels| this.pair(&accepting, channels);
        let here = handshake((self.place(), other.place()), accept).await;
        let here = here.ok_or("the peer did not answer")??;
        self.admit(&here.link_end);
        Ok(here)
    }

    pub(crate) fn place(&self) -> Option<&Place> {
        self.inner.place.as_ref()
    }

    /// Starts the other peer's end of a new link, and returns this peer's end.
    fn pair(&self, other: &Self, channels: Channels) -> Result<End, &'static str> {
        if self.inner.blocked.holds(other.peer()) || other.inner.blocked.holds(self.peer()) {
            return Err(ABORTED);
        }
        let handshake_permit = Arc::clone(&other.inner.handshake_permits).try_acquire_owned();
        let handshake_permit =
            handshake_permit.map_err(|_| "the peer has too many unauthenticated connections")?;
        let exporter = env::secret();
        let [here, there] = memory_link::pair([self.socket(), other.socket()], channels);
        let end = |(link_end, gate), handshake_permit: Option<OwnedSemaphorePermit>| End {
            link_end,
            gate,
            exporter,
            dialed: handshake_permit.is_none(),
            handshake_permit,
        };
        let (here, there) = (end(here, None), end(there, Some(handshake_permit)));
        other.admit(&there.link_end);
        let (runtime, other) = (other.inner.runtime.clone(), other.clone());
        runtime.spawn(async move { other.run(there).await });
        Ok(here)
    }

    fn socket(&self) -> Socket {
        Socket {
            link: LinkId(self.inner.next_link.fetch_add(1, Ordering::Relaxed)),
            owner: self.peer(),
            inbox: self.inner.inbox.clone(),
        }
    }

    /// Adds a link, and aborts it if this peer is stopping or has just blocked the other one.
    fn admit(&self, link_end: &LinkEnd) {
        self.inner.links.insert(link_end.link(), link_end.clone());
        self.abort_if_blocked(link_end);
        if self.inner.stopping.load(Ordering::Acquire) {
            link_end.close(Closing::Aborted, ABORTED.to_owned());
        }
    }

    /// Runs one end of a link from its first event to its last.
    async fn run(&self, end: End) {
        let End {
            link_end,
            gate,
            exporter,
            dialed,
            handshake_permit,
        } = end;
        let (link, peer) = (link_end.link(), link_end.peer());
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let up = Event::LinkUp {
            link,
            peer,
            dialed,
            near: true,
            exporter,
        };
        if self.inner.inbox.begin(up).await.is_ok() {
            link_end.begin();
            prove(&link_end, gate, deadline).await;
        } else {
            let code = CloseCode::Shutdown;
            link_end.close(Closing::Core(code), code.reason().to_owned());
        }
        drop(handshake_permit);
        let (code, reason) = link_end.closed().await;
        debug!(link = link.0, ?peer, %reason, "a link is closed");
        self.inner.links.remove(&link);
        let down = Event::LinkDown {
            link,
            peer,
            code,
            reason,
        };
        // The send fails only if the driver has stopped.
        self.inner.inbox.end(down).await.unwrap_or_default();
    }
}

#[cfg(feature = "mesh")]
impl MemoryTransport {
    /// Returns the transport of another peer of this network.
    pub(crate) fn find(&self, peer: PeerId) -> Option<Self> {
        self.inner.memory.find(self.inner.network, peer)
    }

    pub(crate) fn mesh(&self) -> &crate::mesh::Slot {
        &self.inner.mesh
    }

    pub(crate) fn blocked(&self) -> &Blocked {
        &self.inner.blocked
    }

    pub(crate) fn secret_key(&self) -> &SecretKey {
        &self.inner.secret_key
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.inner.stopping.load(Ordering::Acquire)
    }
}

/// One end of a link, before it runs.
struct End {
    link_end: LinkEnd,
    /// Completes when the peer has authenticated.
    gate: oneshot::Receiver<()>,
    exporter: [u8; 32],
    dialed: bool,
    /// Counts the link as unauthenticated. Released once the peer has authenticated.
    handshake_permit: Option<OwnedSemaphorePermit>,
}

/// Waits until the peer has authenticated or the link is closed. Closes the link at `deadline`.
async fn prove(link_end: &LinkEnd, gate: oneshot::Receiver<()>, deadline: Instant) {
    let proof = async {
        tokio::select! {
            _ = gate => {}
            _ = link_end.closed() => {}
        }
    };
    if timeout_at(deadline, proof).await.is_err() {
        let code = CloseCode::Stranger;
        link_end.close(Closing::Core(code), code.reason().to_owned());
    }
}
