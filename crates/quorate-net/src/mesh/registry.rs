//! The mesh state that a transport holds: the key, the open connections and the accept queue.
//!
//! The transport owns this state and the state never refers to the transport, so there is no
//! reference cycle that would keep the endpoint's port.

use std::sync::{Arc, Mutex};

use quorate_core::{
    GroupId, GroupKey, NetworkId, PeerId,
    access::{Admission, Fingerprint},
};
use quorate_env::unstable::Locked as _;
use tokio::sync::{Semaphore, mpsc, watch};

use super::{
    AlreadyJoined, Connection,
    admission::{Admissions, NOT_ADMITTED},
    connection::{SHUT_DOWN, WeakConnection},
};
use crate::{
    blocked::Blocked,
    limits::{MESH_CONNECTIONS, UNAUTHENTICATED_LINKS},
    transport::ABORTED,
};

/// The mesh of a transport, if it has joined one.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    registry: Mutex<Option<Arc<Registry>>>,
    admissions: Arc<Admissions>,
}

#[derive(Debug)]
pub(super) struct Registry {
    key: GroupKey,
    network: NetworkId,
    me: PeerId,
    admissions: Arc<Admissions>,
    pub(super) handshakes: Semaphore,
    accepted: mpsc::Sender<Connection>,
    /// Each connection, with the secrets that its peer has proven.
    connections: Mutex<Vec<(WeakConnection, Vec<Fingerprint>)>>,
    pub(super) stopped: watch::Sender<bool>,
}

impl Slot {
    /// Fills the slot, and returns its state with the queue of accepted connections.
    pub(super) fn fill(
        &self,
        me: PeerId,
        network: NetworkId,
        key: GroupKey,
    ) -> Result<(Arc<Registry>, mpsc::Receiver<Connection>), AlreadyJoined> {
        let mut slot = self.registry.locked();
        if slot.as_ref().is_some_and(|it| !it.is_stopped()) {
            return Err(AlreadyJoined);
        }
        let (accepted, queue) = mpsc::channel(MESH_CONNECTIONS);
        let registry = Arc::new(Registry {
            key,
            network,
            me,
            admissions: Arc::clone(&self.admissions),
            handshakes: Semaphore::new(UNAUTHENTICATED_LINKS),
            accepted,
            connections: Mutex::default(),
            stopped: watch::Sender::new(false),
        });
        *slot = Some(Arc::clone(&registry));
        Ok((registry, queue))
    }

    pub(super) fn get(&self) -> Option<Arc<Registry>> {
        self.registry.locked().clone().filter(|it| !it.is_stopped())
    }

    /// Closes the connections to blocked peers.
    pub(crate) fn abort_blocked(&self, blocked: &Blocked) {
        let open = self.get().map(|it| it.open()).unwrap_or_default();
        for connection in open.iter().filter(|it| blocked.holds(it.peer())) {
            connection.close(ABORTED);
        }
    }

    /// Returns the open QUIC connections to and from `peer`.
    pub(crate) fn quic_connections(&self, peer: PeerId) -> Vec<iroh::endpoint::Connection> {
        let open = self.open_with(peer);
        open.filter_map(|it| it.quic().cloned()).collect()
    }

    /// Closes the connections to and from `peer`.
    pub(crate) fn close(&self, peer: PeerId, reason: &str) {
        self.open_with(peer).for_each(|it| it.close(reason));
    }

    fn open_with(&self, peer: PeerId) -> impl Iterator<Item = Connection> {
        let open = self.get().map(|it| it.open()).unwrap_or_default();
        open.into_iter().filter(move |it| it.peer() == peer)
    }

    /// Replaces the admissions, and closes the connections that they refuse.
    pub(super) fn set_admissions(&self, admissions: Vec<Admission>) {
        self.admissions.set(admissions);
        let Some(registry) = self.get() else {
            return;
        };
        for (connection, proven) in registry.connections.locked().iter() {
            let refused = |it: &Connection| !registry.admits(it.peer(), proven);
            if let Some(connection) = connection.upgrade().filter(refused) {
                connection.close(NOT_ADMITTED);
            }
        }
    }

    /// Closes all connections, and accepts no more.
    pub(crate) fn stop(&self) {
        if let Some(registry) = self.get() {
            registry.stop();
        }
    }
}

impl Registry {
    /// Returns one side's proof of the key for the session with this keying material.
    pub(super) fn proof(&self, exporter: &[u8; 32], is_dialer: bool) -> blake3::Hash {
        // `Hash` compares in constant time.
        let network = GroupId(self.network.0);
        self.key.proof(network, exporter, is_dialer).into()
    }

    /// Returns one side's proofs of the closed groups' secrets, each with its fingerprint.
    pub(super) fn secret_proofs(
        &self,
        exporter: &[u8; 32],
        is_dialer: bool,
    ) -> impl Iterator<Item = (Fingerprint, blake3::Hash)> {
        let secrets = self.admissions.secrets().into_iter();
        secrets.map(move |it| {
            let proof = it.key().proof(GroupId(self.network.0), exporter, is_dialer);
            (it.fingerprint(), proof.into())
        })
    }

    /// Returns the secrets that both this peer and `other` hold, for a connection in the process.
    pub(super) fn shared_secrets(&self, other: &Self) -> Vec<Fingerprint> {
        let (own, others) = (self.admissions.secrets(), other.admissions.secrets());
        let shared = own.into_iter().filter(|it| others.contains(it));
        shared.map(|it| it.fingerprint()).collect()
    }

    fn admits(&self, peer: PeerId, proven: &[Fingerprint]) -> bool {
        peer == self.me || self.admissions.admits(peer, proven)
    }

    pub(super) fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Tracks an authenticated connection, or closes it and returns the reason.
    pub(super) fn add(
        &self,
        connection: &Connection,
        proven: Vec<Fingerprint>,
        blocked: &Blocked,
    ) -> Result<(), &'static str> {
        // The checks are under the lock, so a concurrent stop or block sees the connection.
        let mut connections = self.connections.locked();
        connections.retain(|it| it.0.is_alive());
        let refusal = if self.is_stopped() {
            SHUT_DOWN
        } else if blocked.holds(connection.peer()) {
            ABORTED
        } else if !self.admits(connection.peer(), &proven) {
            NOT_ADMITTED
        } else if connections.len() >= MESH_CONNECTIONS {
            "too many mesh connections"
        } else {
            connections.push((connection.downgrade(), proven));
            return Ok(());
        };
        connection.close(refusal);
        Err(refusal)
    }

    /// Queues a connection that [`Self::add`] has taken. Without a receiver it closes.
    pub(super) fn deliver(&self, connection: Connection) {
        drop(self.accepted.try_send(connection));
    }

    /// Returns the open connections.
    pub(super) fn open(&self) -> Vec<Connection> {
        let connections = self.connections.locked();
        let alive = connections.iter().filter_map(|it| it.0.upgrade());
        alive.filter(|it| !it.is_closed()).collect()
    }

    pub(super) fn stop(&self) {
        // The waiting tasks are woken last. They drop their streams, and a peer would otherwise see
        // a reset in place of the end of the connection.
        self.stopped.send_if_modified(|stopped| {
            *stopped = true;
            false
        });
        for connection in self.open() {
            connection.close(SHUT_DOWN);
        }
        self.stopped.send_replace(true);
    }
}
