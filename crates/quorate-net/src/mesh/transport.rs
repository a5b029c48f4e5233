//! [`MeshTransport`], which dials and accepts mesh connections and signs with the peer's key.

use std::sync::{Arc, Mutex};

use futures::stream::{self, BoxStream, StreamExt as _};
use iroh::{PublicKey, SecretKey, Signature};
use quorate_core::{
    GroupKey, NetworkId, PeerId,
    access::{Admission, Fingerprint},
};
use quorate_env::unstable::{self as env, Locked as _};
use tokio::{sync::mpsc, time::timeout};

use super::{
    Connection, Protocol,
    connection::Kind,
    handshake::{self, NO_MESH},
    memory,
    registry::Registry,
};
use crate::{
    address::Address,
    any_transport::AnyTransport,
    blocked::Blocked,
    limits::DIAL_TIME,
    memory::MemoryTransport,
    simulated::{self, Channels},
    transport::ABORTED,
};

/// The mesh side of a peer's transport. It stops when the transport shuts down or crashes.
#[derive(Debug)]
pub struct MeshTransport {
    peer: PeerId,
    secret_key: SecretKey,
    registry: Arc<Registry>,
    /// Emptied by [`Self::stop`], so that a handle which outlives the peer does not hold its port.
    transport: Mutex<Option<AnyTransport>>,
}

/// The transport already belongs to a mesh.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this peer has already joined the mesh")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct AlreadyJoined;

/// No connection could be made. Nothing was sent.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The peer did not answer or refused the connection, for this reason.
    #[error("cannot connect to the peer: {0}")]
    Unreachable(String),
    /// The peer has another secret or network name.
    #[error("the peer has a different secret: use the same key file or ticket on both peers")]
    WrongSecret,
    /// The mesh is closed on this peer.
    #[error("the mesh is closed on this peer")]
    Closed,
}

impl MeshTransport {
    /// Starts to accept mesh connections on `transport` from the holders of `key`, and returns
    /// them through the queue.
    ///
    /// # Errors
    /// [`AlreadyJoined`].
    pub fn start(
        transport: &AnyTransport,
        network: NetworkId,
        key: GroupKey,
    ) -> Result<(Self, mpsc::Receiver<Connection>), AlreadyJoined> {
        let (slot, secret_key) = match transport {
            AnyTransport::Endpoint(quic) => (quic.mesh(), quic.endpoint().secret_key()),
            AnyTransport::Switchboard(memory) => (memory.mesh(), memory.secret_key()),
        };
        let (registry, accepted) = slot.fill(transport.peer(), network, key)?;
        let is_stopping = match transport {
            AnyTransport::Endpoint(quic) => quic.is_stopping(),
            AnyTransport::Switchboard(memory) => memory.is_stopping(),
        };
        if is_stopping {
            registry.stop();
        } else if let Some(quic) = transport.transport() {
            quic.offer_mesh_alpns();
        }
        let mesh = Self {
            peer: transport.peer(),
            secret_key: secret_key.clone(),
            registry,
            transport: Mutex::new(Some(transport.clone())),
        };
        Ok((mesh, accepted))
    }

    /// Returns this peer's id.
    pub fn peer(&self) -> PeerId {
        self.peer
    }

    /// Returns a stream of this peer's addresses: the current list, and then every change. The
    /// stream is empty on an in-process network.
    pub fn watch_addresses(&self) -> BoxStream<'static, Vec<Address>> {
        match &*self.transport.locked() {
            Some(AnyTransport::Endpoint(quic)) => quic.watch_addresses(),
            _ => stream::empty().boxed(),
        }
    }

    /// Signs `message` with this peer's key; see [`verify`].
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.secret_key.sign(message).to_bytes()
    }

    /// Connects to `peer`, which may be this peer, within [`DIAL_TIME`]. Without addresses, the
    /// endpoint's lookup services are used. Cancel-safe.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn dial(
        &self,
        peer: PeerId,
        addresses: Vec<Address>,
        protocol: Protocol,
    ) -> Result<Connection, ConnectError> {
        let transport = self.transport.locked().clone();
        let transport = transport.filter(|_| !self.is_stopped());
        let transport = transport.ok_or(ConnectError::Closed)?;
        let blocked = match &transport {
            AnyTransport::Endpoint(quic) => quic.blocked(),
            AnyTransport::Switchboard(memory) => memory.blocked(),
        };
        let (connection, proven) = match &transport {
            _ if blocked.holds(peer) => return Err(unreachable(ABORTED)),
            _ if peer == self.peer => pair([(peer, &*self.registry); 2], protocol, blocked, None)?,
            AnyTransport::Switchboard(memory) => {
                self.dial_in_process(memory, peer, protocol).await?
            }
            AnyTransport::Endpoint(quic) => {
                let dialing = handshake::dial(quic, &self.registry, peer, addresses, protocol);
                let late = |_| unreachable(&format!("no answer within {} s", DIAL_TIME.as_secs()));
                timeout(DIAL_TIME, Box::pin(dialing))
                    .await
                    .map_err(late)??
            }
        };
        let added = self.registry.add(&connection, proven, blocked);
        added.map_err(unreachable)?;
        Ok(connection)
    }

    /// Returns the open connections in both directions; O(connections).
    pub fn connections(&self) -> Vec<Connection> {
        self.registry.open()
    }

    /// Closes all mesh connections and releases the transport. Group links stay open.
    pub fn stop(&self) {
        self.registry.stop();
        *self.transport.locked() = None;
    }

    /// Returns true once this side or the whole transport has stopped.
    pub fn is_stopped(&self) -> bool {
        self.registry.is_stopped()
    }

    /// Waits until [`Self::is_stopped`]. Cancel-safe.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopped = self.registry.stopped.subscribe();
        async move { drop(stopped.wait_for(|stopped| *stopped).await) }
    }

    async fn dial_in_process(
        &self,
        transport: &MemoryTransport,
        peer: PeerId,
        protocol: Protocol,
    ) -> Result<(Connection, Vec<Fingerprint>), ConnectError> {
        let other = transport.find(peer);
        let other = other.ok_or_else(|| unreachable("it is not on this in-process network"))?;
        let (me, own, accepting) = (self.peer, Arc::clone(&self.registry), other.clone());
        let accept = move |channels| {
            let registry = accepting.mesh().get().ok_or_else(|| unreachable(NO_MESH))?;
            if registry.proof(&[0; 32], true) != own.proof(&[0; 32], true) {
                return Err(ConnectError::WrongSecret);
            }
            let ends = [(me, &*own), (peer, &*registry)];
            pair(ends, protocol, accepting.blocked(), channels)
        };
        let answer = simulated::handshake((transport.place(), other.place()), accept).await;
        answer.ok_or_else(|| unreachable("it did not answer"))?
    }
}

/// Creates an in-process connection from the first peer to the second, whose block list is
/// `blocked`. Returns the dialer's end, and the secrets that both have.
fn pair(
    [(dialer, own), (peer, registry)]: [(PeerId, &Registry); 2],
    protocol: Protocol,
    blocked: &Blocked,
    channels: Channels,
) -> Result<(Connection, Vec<Fingerprint>), ConnectError> {
    let ((here, there), shared) = (memory::pair(channels), own.shared_secrets(registry));
    let there = Connection::new(dialer, protocol, Kind::Memory(there));
    registry
        .add(&there, shared.clone(), blocked)
        .map_err(unreachable)?;
    registry.deliver(there);
    Ok((Connection::new(peer, protocol, Kind::Memory(here)), shared))
}

fn unreachable(reason: &str) -> ConnectError {
    ConnectError::Unreachable(reason.to_owned())
}

/// Sets the groups whose closed admission also applies to the mesh, now or once it is joined. The
/// function has no stable API.
#[doc(hidden)]
pub fn set_admissions(transport: &AnyTransport, admissions: Vec<Admission>) {
    match transport {
        AnyTransport::Endpoint(quic) => quic.mesh().set_admissions(admissions),
        AnyTransport::Switchboard(memory) => memory.mesh().set_admissions(admissions),
    }
}

/// Derives the mesh key from a network's secret. No group has the same key.
pub fn mesh_key(secret: &[u8; 32]) -> GroupKey {
    let derived = blake3::derive_key("quorate 2026 mesh key of a network", secret);
    GroupKey::secret("mesh", derived)
}

/// Returns true if `signature` is the signature of `message` by `peer`.
pub fn verify(peer: PeerId, message: &[u8], signature: &[u8; 64]) -> bool {
    let signature = Signature::from_bytes(signature);
    PublicKey::from_bytes(&peer.0).is_ok_and(|key| key.verify(message, &signature).is_ok())
}

/// Returns a random number from a generator that the operating system has seeded.
pub fn random() -> u64 {
    env::random()
}
