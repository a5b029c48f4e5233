//! [`Mesh`], a peer's handle to the catalog, streams and functions.
//!
//! The handle owns the mesh's tasks and connections. Streams and functions are [`Service`]s, which
//! get each incoming stream of their protocol in a task of its own.

mod pool;
#[cfg(test)]
mod tests;

use std::{
    any::Any,
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
};

use quorate_core::PeerId;
use quorate_env::unstable::Locked as _;
use quorate_net::mesh::{
    ConnectError, Connection, MeshTransport, Protocol, RecvStream, SendStream, UNAVAILABLE,
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
    task::AbortHandle,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use self::pool::Pool;
use crate::{
    catalog::{self, Catalog, Offer, OfferKind, RecordError},
    limits::{DEPARTURE_TIME, SESSIONS},
};

/// A peer's handle to the mesh: the catalog of peers, streams and functions. Clones refer to the
/// same peer.
///
/// The mesh runs until [`Mesh::close`], or until its network is closed or dropped. A handle does
/// not keep the network alive.
#[derive(Clone)]
pub struct Mesh(Arc<Inner>);

struct Inner {
    transport: Arc<MeshTransport>,
    catalog: Catalog,
    runtime: Handle,
    pool: Pool,
    services: Mutex<BTreeMap<Protocol, Registered>>,
    /// Asks the catalog's task to announce the departure and then stop the transport.
    closing: CancellationToken,
    /// Each [`CloseDelay`] holds a receiver.
    delays: watch::Sender<()>,
}

/// Keeps a closing mesh's connections open for a last message, for at most [`DEPARTURE_TIME`].
pub(crate) struct CloseDelay {
    _receiver: watch::Receiver<()>,
}

/// The mesh is closed on this peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the mesh is closed on this peer")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct MeshClosed;

/// The per-mesh state of one protocol.
pub(crate) trait Service: Default + Send + Sync + 'static {
    const PROTOCOL: Protocol;

    /// Serves one stream that another peer, or this peer, has opened.
    fn accept(self: Arc<Self>, mesh: Mesh, incoming: Incoming) -> impl Future<Output = ()> + Send;
}

/// A stream that an authenticated peer has opened.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) peer: PeerId,
    pub(crate) send: SendStream,
    pub(crate) recv: RecvStream,
}

/// A service, and the function that spawns its task for an incoming stream.
struct Registered {
    state: Arc<dyn Any + Send + Sync>,
    accept: fn(&Mesh, Incoming),
}

impl Mesh {
    /// Starts the mesh's tasks on the current runtime.
    pub(crate) fn start(
        transport: Arc<MeshTransport>,
        accepted: mpsc::Receiver<Connection>,
        catalog: Catalog,
    ) -> Self {
        let mesh = Self(Arc::new(Inner {
            transport: Arc::clone(&transport),
            catalog: catalog.clone(),
            runtime: Handle::current(),
            pool: Pool::default(),
            services: Mutex::default(),
            closing: CancellationToken::new(),
            delays: watch::Sender::default(),
        }));
        let (sessions, incoming) = mpsc::channel(SESSIONS);
        mesh.spawn(catalog::measure_rtts(
            catalog.clone(),
            Arc::clone(&transport),
        ));
        let closing = mesh.0.closing.clone();
        let stop = StopOnDrop(mesh.clone());
        mesh.spawn(async move {
            let mesh = &stop.0;
            let catalog = catalog::run(catalog, transport, incoming, closing);
            let last_messages = async {
                mesh.0.closing.cancelled().await;
                drop(timeout(DEPARTURE_TIME, mesh.0.delays.closed()).await);
            };
            tokio::select! {
                _ = futures::future::join(catalog, last_messages) => {}
                () = mesh.accept_connections(accepted, sessions) => {}
                () = mesh.0.pool.close_idle() => {}
            }
            drop(stop);
        });
        mesh
    }

    /// Returns this peer's id.
    pub fn peer(&self) -> PeerId {
        self.0.transport.peer()
    }

    /// Returns the catalog of peers.
    pub fn catalog(&self) -> &Catalog {
        &self.0.catalog
    }

    /// Announces this peer's departure and closes all mesh connections, within half a second.
    ///
    /// Items and calls in flight are lost. Producers tell their consumers how many items they miss,
    /// and consumers unsubscribe. Groups are not affected. Closing twice is harmless.
    ///
    /// Cancel-safe: once polled, the mesh closes even if the future is dropped.
    pub async fn close(&self) {
        self.0.closing.cancel();
        self.closed().await;
    }

    /// Returns true once the mesh or its network is closed.
    pub fn is_closed(&self) -> bool {
        self.0.transport.is_stopped()
    }

    /// Waits until the mesh or its network is closed. Cancel-safe.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.0.transport.stopped()
    }

    /// Returns a token that is cancelled when the mesh starts to close.
    pub(crate) fn closing(&self) -> CancellationToken {
        self.0.closing.child_token()
    }

    pub(crate) fn delay_close(&self) -> CloseDelay {
        CloseDelay {
            _receiver: self.0.delays.subscribe(),
        }
    }

    /// Runs a task on the mesh's runtime until it ends or the mesh closes.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let closed = self.closed();
        let task = self.0.runtime.spawn(async move {
            tokio::select! {
                biased;
                () = closed => {}
                () = task => {}
            }
        });
        task.abort_handle()
    }

    /// Returns the state of a service. The first call creates it and starts to accept its streams.
    pub(crate) fn service<S: Service>(&self) -> Arc<S> {
        let mut services = self.0.services.locked();
        let known = services.get(&S::PROTOCOL).map(|it| Arc::clone(&it.state));
        if let Some(state) = known.and_then(|state| state.downcast().ok()) {
            return state;
        }
        let state = Arc::new(S::default());
        // A service may hold a `Mesh`, and nothing would break that cycle any more.
        if !self.is_closed() {
            let registered = Registered {
                state: Arc::<S>::clone(&state),
                accept: |mesh, it| drop(mesh.spawn(mesh.service::<S>().accept(mesh.clone(), it))),
            };
            services.insert(S::PROTOCOL, registered);
        }
        state
    }

    /// Returns the connection of `protocol` to `peer`, and dials if there is none. Cancel-safe.
    pub(crate) async fn connect(
        &self,
        peer: PeerId,
        protocol: Protocol,
    ) -> Result<Connection, ConnectError> {
        self.0.pool.connect(self, peer, protocol).await
    }

    /// Lists `name` in this peer's record until the last guard for it is dropped.
    pub(crate) fn offer(&self, kind: OfferKind, name: &str) -> Result<Offer, RecordError> {
        self.0.catalog.offer(kind, name)
    }

    async fn accept_connections(
        &self,
        mut accepted: mpsc::Receiver<Connection>,
        sessions: mpsc::Sender<Incoming>,
    ) {
        while let Some(connection) = accepted.recv().await {
            self.spawn(self.clone().accept_streams(connection, sessions.clone()));
        }
    }

    async fn accept_streams(self, connection: Connection, sessions: mpsc::Sender<Incoming>) {
        let (peer, protocol) = (connection.peer(), connection.protocol());
        while let Ok((send, recv)) = connection.accept_bi().await {
            let mut incoming = Incoming { peer, send, recv };
            let accept = self.0.services.locked().get(&protocol).map(|it| it.accept);
            match accept {
                Some(accept) => accept(&self, incoming),
                None if protocol == Protocol::Catalog => {
                    // The dialer closes the connection when the session is over.
                    drop(sessions.send(incoming).await);
                    connection.closed().await;
                    return;
                }
                None => {
                    incoming.send.reset(UNAVAILABLE);
                    incoming.recv.stop(UNAVAILABLE);
                }
            }
        }
    }
}

impl fmt::Debug for Mesh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mesh")
            .field("peer", &self.peer())
            .finish_non_exhaustive()
    }
}

/// Releases the endpoint and the services when the main task ends, however it ends.
struct StopOnDrop(Mesh);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let inner = &self.0.0;
        inner.transport.stop();
        inner.pool.clear();
        // The services are dropped outside the lock, because their destructors may use the mesh.
        let services = std::mem::take(&mut *inner.services.locked());
        drop(services);
    }
}
