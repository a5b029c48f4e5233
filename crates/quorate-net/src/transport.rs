//! The QUIC transport: links to peers over one iroh endpoint.
//!
//! The transport only moves bytes. Its driver decides when to dial, which peers to trust, which of
//! two duplicate links survives, and what a frame means. The transport reports through [`Events`],
//! and its commands never block.
//!
//! The transport owns neither the endpoint nor the router. It is one protocol handler on the
//! application's router ([`Transport::install`]), or on a router of its own ([`Transport::serve`]).

use std::{
    collections::BTreeSet,
    net::{SocketAddr, UdpSocket},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use dashmap::DashMap;
use iroh::{
    Endpoint, EndpointAddr, EndpointId,
    endpoint::{ConnectOptions, Connection, RecvStream, SendStream},
    protocol::{AcceptError, ProtocolHandler, Router, RouterBuilder},
};
use quorate_core::{CloseCode, Lane, LinkId, PeerId};
use quorate_env::unstable::wall_time;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout, timeout_at},
};
use tracing::{debug, error};

#[cfg(feature = "mesh")]
use crate::mesh;
use crate::{
    address::Address,
    blocked::Blocked,
    causes::with_causes,
    clients,
    codes::{self, Closing},
    congestion::stall,
    fixed_address,
    inbox::{Event, Events, Inbox},
    initial_rtt, introduction,
    limits::{
        DIAL_TIME, DIALS, FLUSH_TIME, HANDSHAKE_TIMEOUT, LINKS, PUBLIC_ADDRESS_WAIT,
        UNAUTHENTICATED_LINKS,
    },
    link::{self, CONTROL_TAG, Link, LinkPath, LinkStats, SendError, Startup},
    presets::{CongestionControl, Tuning},
    redial::{Outage, Redial},
    unanswered::{SINGLE_PACKET_RTT, Unanswered},
    writer::StreamLane,
};

/// The ALPN identifier of Quorate's protocol, which includes its major version.
pub const ALPN: &[u8] = b"/quorate/1";

/// The reason text of a link that is closed without a close code.
pub(crate) const ABORTED: &str = "the link was aborted";

const STALE_PATH: &str = "reconnecting after a change of address";

/// The links of one peer over an iroh endpoint, and the protocol handler that accepts them. Clones
/// refer to the same links.
///
/// An application that mounts a network only adds the transport to its router. The other methods
/// are for the driver. The transport's tasks run on the tokio runtime in which it was created.
#[derive(Clone, Debug)]
pub struct Transport {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    endpoint: Endpoint,
    created: Instant,
    tuning: Tuning,
    controller: CongestionControl,
    unanswered: Unanswered,
    redial: Redial,
    /// Whether every group of the driver has a leader.
    has_leaders: AtomicBool,
    runtime: Handle,
    inbox: Inbox,
    /// The links by id. No decision depends on the iteration order.
    links: DashMap<LinkId, Arc<Link>>,
    next_link: AtomicU64,
    handshake_permits: Arc<Semaphore>,
    dials: Arc<Semaphore>,
    /// The peers to which no link is allowed.
    blocked: Blocked,
    stopping: AtomicBool,
    clients: clients::Slot,
    #[cfg(feature = "mesh")]
    mesh: mesh::Slot,
    /// Whether the router is the one of [`Transport::serve`].
    #[cfg(feature = "mesh")]
    has_own_router: AtomicBool,
}

/// The limit of concurrent dials is reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("too many dials in progress (limit: {DIALS})")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct TooManyDials;

impl Transport {
    /// Creates the transport for an endpoint, and its event queue.
    ///
    /// The transport accepts links once it is on a router; see [`Self::serve`] and
    /// [`Self::install`]. `tuning` applies to outgoing links. Incoming links use the endpoint's
    /// parameters: iroh's defaults work, and [`Tuning::quic`] detects a dead peer sooner.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(endpoint: Endpoint, tuning: Tuning) -> (Self, Events) {
        Self::with_congestion_control(endpoint, tuning, CongestionControl::default())
    }

    /// Like [`Self::new`], with another congestion controller for outgoing links. The function has
    /// no stable API.
    #[doc(hidden)]
    pub fn with_congestion_control(
        endpoint: Endpoint,
        tuning: Tuning,
        controller: CongestionControl,
    ) -> (Self, Events) {
        let (inbox, events) = Inbox::new();
        let inner = Inner {
            endpoint,
            created: Instant::now(),
            controller,
            unanswered: Unanswered::default(),
            redial: Redial::default(),
            has_leaders: AtomicBool::new(false),
            tuning,
            runtime: Handle::current(),
            inbox,
            links: DashMap::new(),
            next_link: AtomicU64::new(1),
            handshake_permits: Arc::new(Semaphore::new(UNAUTHENTICATED_LINKS)),
            dials: Arc::new(Semaphore::new(DIALS)),
            blocked: Blocked::default(),
            stopping: AtomicBool::new(false),
            clients: clients::Slot::default(),
            #[cfg(feature = "mesh")]
            mesh: mesh::Slot::default(),
            #[cfg(feature = "mesh")]
            has_own_router: AtomicBool::new(false),
        };
        let inner = Arc::new(inner);
        inner.runtime.spawn(watch_links(Arc::downgrade(&inner)));
        (Self { inner }, events)
    }

    /// Spawns a router that serves only this transport. Dropping the router stops accepting links,
    /// and [`Router::shutdown`] also shuts the transport down and closes the endpoint.
    #[must_use = "dropping the router stops accepting links"]
    pub fn serve(&self) -> Router {
        let router = Router::builder(self.inner.endpoint.clone())
            .incoming_filter(clients::handshake_filter())
            .accept(clients::ALPN, self.clone());
        #[cfg(feature = "mesh")]
        return self.serve_with_mesh(router);
        #[cfg(not(feature = "mesh"))]
        self.install(router).spawn()
    }

    /// Adds the transport to a router that the application builds on the same endpoint.
    pub fn install(&self, router: RouterBuilder) -> RouterBuilder {
        router.accept(ALPN, self.clone())
    }

    /// Returns this peer's id: the endpoint's public key.
    pub fn peer(&self) -> PeerId {
        PeerId(*self.inner.endpoint.id().as_bytes())
    }

    /// Returns this peer's current addresses. Does not wait for a relay.
    pub fn addresses(&self) -> Vec<Address> {
        fixed_address::announced(self.endpoint())(self.endpoint().addr())
    }

    /// Returns the endpoint.
    pub fn endpoint(&self) -> &Endpoint {
        &self.inner.endpoint
    }

    /// Waits until the endpoint has closed, and returns the reason as text. Cancel-safe.
    ///
    /// An endpoint closes permanently when its only listen address has been gone for a few seconds,
    /// unless [`crate::EndpointOptions`] has bound it. The future does not keep the endpoint alive.
    pub fn closed(&self) -> impl Future<Output = String> + Send + use<> {
        let endpoint = &self.inner.endpoint;
        let (closed, sockets) = (endpoint.closed(), endpoint.bound_sockets());
        let fixed = fixed_address::fixed_address(endpoint);
        async move {
            tokio::select! {
                () = closed => why_closed(&sockets),
                why = fixed_address::abandoned(fixed) => why,
            }
        }
    }

    /// Returns the idle time after which a link sends a keep-alive.
    pub fn keep_alive(&self) -> Duration {
        self.inner.tuning.keep_alive
    }

    /// Returns the statistics of every link, in no particular order; O(links).
    pub fn link_stats(&self) -> Vec<LinkStats> {
        let links = self.inner.links.iter();
        links.map(|link| link.stats()).collect()
    }

    /// Returns the path of every authenticated link, in no particular order; O(links).
    pub fn link_paths(&self) -> Vec<LinkPath> {
        let links = self.inner.links.iter();
        links.filter_map(|link| link.path()).collect()
    }

    /// Starts to dial a peer. [`Event::LinkUp`] or [`Event::DialFailed`] follows within
    /// [`DIAL_TIME`].
    ///
    /// Without addresses, the endpoint's lookup services are used. Two dials of one peer, or two
    /// peers dialing each other, create two links.
    ///
    /// # Errors
    /// [`TooManyDials`]. Nothing was started.
    pub fn dial(&self, peer: PeerId, addresses: Vec<Address>) -> Result<(), TooManyDials> {
        let permit = Arc::clone(&self.inner.dials)
            .try_acquire_owned()
            .map_err(|_| TooManyDials)?;
        let transport = self.clone();
        self.inner.runtime.spawn(async move {
            let dialed = timeout(DIAL_TIME, Box::pin(transport.connect(peer, addresses))).await;
            drop(permit);
            let error = match dialed {
                _ if transport.inner.blocked.holds(peer) => ABORTED.to_owned(),
                Ok(Ok((connection, send, recv))) => {
                    return transport.run(connection, Some((send, recv)), None).await;
                }
                Ok(Err(error)) => error,
                Err(_) => format!("no answer within {} s", DIAL_TIME.as_secs_f32()),
            };
            let failed = Event::DialFailed { peer, error };
            // The send fails only if the driver has stopped.
            transport
                .inner
                .inbox
                .begin(failed)
                .await
                .unwrap_or_default();
        });
        Ok(())
    }

    /// Queues a frame on a lane of a link, without blocking. A [`Batch`] is cheaper for several
    /// frames.
    ///
    /// Frames of one lane arrive in order, except on the bulk lane. If a lane's queue is full, its
    /// link is closed with [`CloseCode::Slow`], and other links are not affected.
    ///
    /// # Errors
    /// The frame was not queued; see [`SendError`].
    pub fn send(&self, link: LinkId, lane: Lane, frame: Bytes) -> Result<(), SendError> {
        self.batch().send(link, lane, frame)
    }

    /// Starts a batch of frames, which are passed to QUIC together when the batch is dropped.
    pub fn batch(&self) -> Batch<'_> {
        Batch {
            transport: self,
            lanes: Vec::new(),
        }
    }

    /// Marks a link's peer as authenticated, which lifts the handshake limits.
    ///
    /// Until then only control frames are sent, the first received frame is limited to
    /// [`crate::limits::HELLO_FRAME`] bytes and all together to [`crate::limits::HANDSHAKE`], and
    /// the link closes after [`HANDSHAKE_TIMEOUT`].
    pub fn authenticate(&self, link: LinkId) {
        if let Some(link) = self.inner.links.get(&link) {
            link.authenticate();
        }
    }

    /// Allows compressed bulk messages on a link, in both directions. Call this before
    /// [`Self::authenticate`]. The method has no stable API.
    #[doc(hidden)]
    pub fn allow_compression(&self, link: LinkId) {
        if let Some(link) = self.inner.links.get(&link) {
            link.compresses.store(true, Ordering::Release);
        }
    }

    pub(crate) fn set_has_leaders(&self, has_leaders: bool) {
        self.inner.has_leaders.store(has_leaders, Ordering::Relaxed);
    }

    /// Sends the addresses of other peers over a link, without blocking.
    ///
    /// The message is sent once both sides have authenticated, and is dropped if the queue is full.
    pub fn introduce(&self, link: LinkId, peers: &[(PeerId, Vec<Address>)]) {
        if let Some(link) = self.inner.links.get(&link) {
            link.introduce(introduction::encode(peers));
        }
    }

    /// Closes a link at once and tells the peer the reason. Queued frames are lost.
    ///
    /// Frames that were already received may still be delivered before [`Event::LinkDown`].
    pub fn close(&self, link: LinkId, code: CloseCode, reason: &str) {
        if let Some(link) = self.inner.links.get(&link) {
            link.close(Closing::Core(code), reason.to_owned());
        }
    }

    /// Closes a link at once without a close code, as a network failure would.
    pub fn abort(&self, link: LinkId) {
        if let Some(link) = self.inner.links.get(&link) {
            link.close(Closing::Aborted, ABORTED.to_owned());
        }
    }

    /// Blocks all links to and from `peers`, and aborts the existing ones. Each call replaces the
    /// set. Simulates a network partition in tests.
    pub fn block_peers(&self, peers: BTreeSet<PeerId>) {
        self.inner.blocked.set(peers);
        #[cfg(feature = "mesh")]
        self.inner.mesh.abort_blocked(&self.inner.blocked);
        for link in &self.inner.links {
            self.abort_if_blocked(&link);
        }
    }

    fn abort_if_blocked(&self, link: &Link) {
        if self.inner.blocked.holds(link.peer) {
            link.close(Closing::Aborted, ABORTED.to_owned());
        }
    }

    /// Aborts all links, as a crash would, and stops accepting and dialing. The endpoint stays
    /// open.
    pub fn crash(&self) {
        self.inner.stopping.store(true, Ordering::Release);
        #[cfg(feature = "mesh")]
        self.inner.mesh.stop();
        for link in &self.inner.links {
            link.close(Closing::Aborted, ABORTED.to_owned());
        }
    }

    /// Closes all links with [`CloseCode::Shutdown`] once their control frames are delivered, or
    /// after [`FLUSH_TIME`], and stops accepting and dialing. The endpoint stays open.
    ///
    /// Cancel-safe: another call continues the shutdown.
    pub async fn shutdown(&self) {
        self.inner.stopping.store(true, Ordering::Release);
        #[cfg(feature = "mesh")]
        self.inner.mesh.stop();
        let links: Vec<_> = self
            .inner
            .links
            .iter()
            .map(|link| Arc::clone(&link))
            .collect();
        for link in &links {
            link.part(CloseCode::Shutdown);
        }
        let closed = async {
            for link in &links {
                link.connection.closed().await;
            }
        };
        if timeout(FLUSH_TIME, closed).await.is_err() {
            for link in &links {
                link.close(
                    Closing::Core(CloseCode::Shutdown),
                    CloseCode::Shutdown.reason().to_owned(),
                );
            }
        }
    }

    /// Returns a link, and the queue of its events.
    pub(crate) fn link(&self, id: LinkId) -> Option<(Arc<Link>, Inbox)> {
        let link = self.inner.links.get(&id)?;
        Some((Arc::clone(&link), self.inner.inbox.clone()))
    }

    pub(crate) fn clients(&self) -> &clients::Slot {
        &self.inner.clients
    }

    /// Makes a QUIC connection, with the limits for an unauthenticated peer.
    pub(crate) async fn connect_quic(
        &self,
        peer: PeerId,
        addresses: Vec<Address>,
        alpn: &[u8],
    ) -> Result<Connection, String> {
        let id = EndpointId::from_bytes(&peer.0)
            .map_err(|_| "the peer id is not a valid public key".to_owned())?;
        let inner = &self.inner;
        let is_local = initial_rtt::is_local(&addresses, &self.addresses());
        let addr = EndpointAddr::from_parts(id, addresses.into_iter().map(Into::into));
        if inner.unanswered.has_timed_out(peer) {
            self.reset_stale_path(peer);
        }
        if addr.relay_urls().next().is_some() {
            self.wait_for_public_address().await;
        }
        let is_absent = inner.unanswered.dial(peer);
        let round_trip = if is_absent {
            SINGLE_PACKET_RTT
        } else if is_local {
            inner.tuning.initial_rtt.min(initial_rtt::LOCAL)
        } else {
            let links = inner.links.iter().filter_map(|link| link.round_trip());
            initial_rtt::remote(inner.tuning.initial_rtt, links)
        };
        let attempt = |round_trip| self.attempt(addr.clone(), alpn, round_trip);
        // No network can fail within one machine, and only a group's links are urgent.
        let connected = if is_local || alpn != ALPN {
            attempt(round_trip).await
        } else {
            let further = || attempt(SINGLE_PACKET_RTT);
            let outage = || Outage {
                silence: inner.unanswered.silence(peer),
                is_isolated: inner.links.is_empty(),
                has_leaders: inner.has_leaders.load(Ordering::Relaxed),
            };
            inner
                .redial
                .race(attempt(round_trip), further, outage)
                .await
        };
        connected.inspect(|_| inner.unanswered.connected(peer))
    }

    /// Gives a new endpoint the time to learn its public address, which precedes its relay.
    ///
    /// If that address arrives while a connection is being set up, hole punching may never use it,
    /// and the connection stays relayed.
    async fn wait_for_public_address(&self) {
        let left = PUBLIC_ADDRESS_WAIT.saturating_sub(self.inner.created.elapsed());
        if !left.is_zero() {
            self.wait_for_relay(left).await;
        }
    }

    /// Makes one QUIC handshake.
    async fn attempt(
        &self,
        addr: EndpointAddr,
        alpn: &[u8],
        initial_rtt: Duration,
    ) -> Result<Connection, String> {
        let tuning = Tuning {
            initial_rtt,
            ..self.inner.tuning
        };
        let quic = tuning.exclusive_quic(self.inner.controller);
        let options = ConnectOptions::new().with_transport_config(quic);
        let connecting = self.inner.endpoint.connect_with_opts(addr, alpn, options);
        let connecting = Box::pin(connecting).await.map_err(with_causes)?;
        Box::pin(connecting).await.map_err(with_causes)
    }

    /// Closes the connections to `peer` if none of them has the path that iroh has selected.
    ///
    /// iroh sends a dial only over that path, and forgets it when the last connection closes. After
    /// a restart on a new port, the peer's new connections can thus keep the old port selected.
    fn reset_stale_path(&self, peer: PeerId) {
        let links = self.inner.links.iter().filter(|link| link.peer == peer);
        let links: Vec<_> = links.map(|link| Arc::clone(&link)).collect();
        let open = links.iter().map(|link| link.connection.clone());
        #[cfg(feature = "mesh")]
        let open = open.chain(self.inner.mesh.quic_connections(peer));
        let mut open = open.filter(|it| it.close_reason().is_none());
        if open.any(|it| it.paths().iter().any(|path| path.is_selected())) {
            return;
        }
        for link in links {
            link.close(Closing::Aborted, STALE_PATH.to_owned());
        }
        #[cfg(feature = "mesh")]
        self.inner.mesh.close(peer, STALE_PATH);
    }

    /// Connects and opens the control stream.
    async fn connect(
        &self,
        peer: PeerId,
        addresses: Vec<Address>,
    ) -> Result<(Connection, SendStream, RecvStream), String> {
        let connection = self.connect_quic(peer, addresses, ALPN).await?;
        let (mut send, recv) = connection.open_bi().await.map_err(with_causes)?;
        // The other side does not see a stream before something is written to it.
        send.write_all(&[CONTROL_TAG]).await.map_err(with_causes)?;
        Ok((connection, send, recv))
    }

    /// Admits or refuses an incoming connection.
    async fn admit(&self, connection: Connection) {
        let peer = PeerId(*connection.remote_id().as_bytes());
        self.inner.unanswered.connected(peer);
        if connection.alpn() == clients::ALPN {
            return self.inner.clients.admit(connection);
        }
        #[cfg(feature = "mesh")]
        if let Some(protocol) = mesh::Protocol::from_alpn(connection.alpn()) {
            return mesh::accept(self, connection, protocol).await;
        }
        if self.inner.blocked.holds(peer) {
            return connection.close(Closing::Aborted.number(), ABORTED.as_bytes());
        }
        if self.inner.links.len() >= LINKS {
            return connection.close(Closing::Crowded.number(), b"too many links");
        }
        match Arc::clone(&self.inner.handshake_permits).try_acquire_owned() {
            Ok(handshake_permit) => self.run(connection, None, Some(handshake_permit)).await,
            Err(_) => connection.close(
                Closing::Crowded.number(),
                b"too many unauthenticated connections",
            ),
        }
    }

    /// Runs a link to its end. An accepted one has no streams yet: the dialer opens them.
    async fn run(
        &self,
        connection: Connection,
        streams: Option<(SendStream, RecvStream)>,
        handshake_permit: Option<OwnedSemaphorePermit>,
    ) {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let dialed = streams.is_some();
        let streams = match streams {
            Some(streams) => streams,
            None => match accept_control(&connection, deadline).await {
                Ok(streams) => streams,
                Err((code, reason)) => {
                    debug!(reason, "refused an unauthenticated connection");
                    return connection.close(Closing::Core(code).number(), codes::clip(reason));
                }
            },
        };
        let inner = &self.inner;
        let id = LinkId(inner.next_link.fetch_add(1, Ordering::Relaxed));
        let (link, gate) = Link::new(id, connection);
        if inner.links.is_empty() {
            inner.redial.on_first_link();
        }
        inner.links.insert(id, Arc::clone(&link));
        // The peer may have been blocked since the last check.
        self.abort_if_blocked(&link);
        if inner.stopping.load(Ordering::Acquire) {
            link.part(CloseCode::Shutdown);
        }
        let (send, recv) = streams;
        let (inbox, tuning) = (inner.inbox.clone(), inner.tuning.clone());
        let startup = Startup {
            dialed,
            send,
            recv,
            inbox,
            tuning,
            deadline,
            handshake_permit,
            gate,
        };
        let (code, reason) = link::run(&link, startup).await;
        inner.links.remove(&id);
        let down = Event::LinkDown {
            link: id,
            peer: link.peer,
            code,
            reason,
        };
        // The send fails only if the driver has stopped.
        inner.inbox.end(down).await.unwrap_or_default();
    }
}

#[cfg(feature = "mesh")]
impl Transport {
    /// Like [`Self::install`], and also routes the ALPNs of the catalog, streams and functions.
    pub fn install_with_mesh(&self, router: RouterBuilder) -> RouterBuilder {
        let accept = |router: RouterBuilder, alpn| router.accept(alpn, self.clone());
        mesh::ALPNS.into_iter().fold(self.install(router), accept)
    }

    /// A router's protocols are fixed when it starts, but a peer may join the mesh later. So the
    /// mesh ALPNs are routed now, and offered in TLS handshakes only from then on.
    fn serve_with_mesh(&self, router: RouterBuilder) -> Router {
        let router = self.install_with_mesh(router).spawn();
        let alpns = [ALPN, clients::ALPN].map(Vec::from);
        self.inner.endpoint.set_alpns(alpns.into());
        self.inner.has_own_router.store(true, Ordering::Release);
        router
    }

    pub(crate) fn offer_mesh_alpns(&self) {
        if self.inner.has_own_router.load(Ordering::Acquire) {
            let alpns = [ALPN, clients::ALPN].into_iter().chain(mesh::ALPNS);
            let alpns = alpns.map(Vec::from).collect();
            self.inner.endpoint.set_alpns(alpns);
        }
    }

    pub(crate) fn mesh(&self) -> &mesh::Slot {
        &self.inner.mesh
    }

    pub(crate) fn blocked(&self) -> &Blocked {
        &self.inner.blocked
    }

    pub(crate) fn tuning(&self) -> &Tuning {
        &self.inner.tuning
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.inner.stopping.load(Ordering::Acquire)
    }
}

/// Frames that are sent together, such as those of one driver step.
///
/// Frames of one lane share a write, and therefore packets. They are sent when the batch is
/// dropped, so drop it before waiting for anything.
#[derive(Debug)]
#[must_use = "frames are sent through the batch"]
pub struct Batch<'a> {
    transport: &'a Transport,
    /// Lanes to flush at the end.
    lanes: Vec<Arc<StreamLane>>,
}

impl Batch<'_> {
    /// As [`Transport::send`], but the frame is sent with the rest of the batch.
    ///
    /// # Errors
    /// The frame was not queued; see [`SendError`].
    pub fn send(&mut self, link: LinkId, lane: Lane, frame: Bytes) -> Result<(), SendError> {
        let link = self
            .transport
            .inner
            .links
            .get(&link)
            .ok_or(SendError::Down)?;
        self.lanes.extend(link.send(lane, frame)?);
        Ok(())
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        self.lanes.iter().for_each(|lane| lane.flush());
    }
}

impl ProtocolHandler for Transport {
    /// Runs an incoming link in its own task, because a panic here would end the whole router.
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let transport = self.clone();
        let link = self
            .inner
            .runtime
            .spawn(async move { transport.admit(connection).await });
        if let Err(failed) = link.await {
            error!(%failed, "a link's task failed");
        }
        Ok(())
    }

    async fn shutdown(&self) {
        Self::shutdown(self).await;
    }
}

/// Runs until the transport is dropped. One task serves all links, so an idle peer rarely wakes.
async fn watch_links(transport: Weak<Inner>) {
    let mut checked = Instant::now();
    let mut checked_date = wall_time();
    while let Some(inner) = transport.upgrade() {
        // Only the wall clock goes on while the machine sleeps.
        let (now, date) = (Instant::now(), wall_time());
        let elapsed = (now - checked).max(date.duration_since(checked_date).unwrap_or_default());
        checked = now;
        checked_date = date;

        let mut is_any_silent = false;
        let mut connections = Vec::new();
        for link in inner.links.iter().filter(|link| link.is_authenticated()) {
            is_any_silent |= link.check_idle(elapsed, &inner.tuning);
            connections.push(link.connection.clone());
        }
        is_any_silent |= stall::probe(&connections, inner.tuning.link_window);
        let pause = if is_any_silent {
            stall::PROBE_INTERVAL
        } else {
            stall::SEARCH_INTERVAL
        };
        drop((inner, connections));
        sleep(pause).await;
    }
}

/// Waits for the stream that the dialer opens, and checks that it is the control stream.
async fn accept_control(
    connection: &Connection,
    deadline: Instant,
) -> Result<(SendStream, RecvStream), (CloseCode, &'static str)> {
    let opened = async {
        let (send, mut recv) = connection.accept_bi().await.ok()?;
        let mut tag = [0];
        recv.read_exact(&mut tag).await.ok()?;
        Some((tag, send, recv))
    };
    match timeout_at(deadline, opened).await {
        Ok(Some(([CONTROL_TAG], send, recv))) => Ok((send, recv)),
        Ok(Some(_)) => Err((CloseCode::BadFrame, "a link begins with its control stream")),
        Ok(None) => Err((CloseCode::BadFrame, "the control stream did not open")),
        Err(_) => Err((CloseCode::Stranger, CloseCode::Stranger.reason())),
    }
}

/// Explains why an endpoint with these sockets has closed. iroh gives no reason, so this tests
/// whether each address can still be bound.
fn why_closed(sockets: &[SocketAddr]) -> String {
    let gone = |socket: &SocketAddr| {
        let error = UdpSocket::bind((socket.ip(), 0)).err()?;
        Some(format!("cannot listen on {socket}: {error}"))
    };
    sockets.iter().find_map(gone).unwrap_or_else(|| {
        let sockets: Vec<_> = sockets.iter().map(SocketAddr::to_string).collect();
        format!("the endpoint on {} was closed", sockets.join(" and "))
    })
}
