//! [`Network`], the handle to one running peer.

mod builder;
mod discovery;
mod endpoint;
mod error;
pub(crate) mod leave;
#[cfg(feature = "mesh")]
mod mesh;
pub(crate) mod observer;

use std::{
    collections::BTreeSet,
    future::Future,
    sync::{Arc, atomic::Ordering},
};

use quorate_core::{GroupKey, NetworkId, PeerId};
use quorate_net::{Address, AnyTransport, Relay, iroh::protocol::Router};
use tokio::{sync::oneshot, task::JoinHandle, time::timeout};

use super::{group::request, metrics::Metrics, open::GroupBuilder};
use crate::{
    base::ticket::Ticket,
    limits::CLOSE_TIME,
    mailbox::{request::Request, shared::Shared},
    model::{
        event::{Events, EventsClosed},
        recovery::RecoveryReport,
    },
};
pub use builder::NetworkBuilder;
pub(crate) use builder::entropy;
pub use error::{AddPeerError, BuildError};
#[cfg(feature = "mesh")]
pub use mesh::MeshBuilder;

/// A handle to one running peer of a network. Clones refer to the same peer.
///
/// Dropping the last handle without [`Network::close`] stops the peer at once, which looks like a
/// crash to the other peers.
#[derive(Clone, Debug)]
pub struct Network {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    shared: Arc<Shared>,
    driver: JoinHandle<()>,
    transport: AnyTransport,
    metrics: Metrics,
    /// The router that this network created. `None` if the application owns the router, or there is
    /// no endpoint.
    router: Option<Router>,
    relays: Vec<Relay>,
    /// The options that were taken from the data directory.
    restored: Vec<String>,
    /// The result of log recovery, if there is a data directory.
    recovery: Option<RecoveryReport>,
    #[cfg(feature = "mesh")]
    mesh: std::sync::Mutex<Option<quorate_mesh::Mesh>>,
}

/// The note of a rendezvous record that has the path of the peer's data directory.
pub const DATA_DIR_NOTE: &str = "quorate-data-dir";

impl Drop for Inner {
    fn drop(&mut self) {
        self.transport.crash();
        self.driver.abort();
    }
}

impl Network {
    /// Returns a builder for a peer of the network called `name`.
    pub fn builder(name: &str) -> NetworkBuilder {
        NetworkBuilder::new(name)
    }

    /// Returns this peer's id, which is its public key.
    pub fn peer(&self) -> PeerId {
        self.inner.shared.peer
    }

    /// Returns the network's id, which is derived from its name.
    pub fn id(&self) -> NetworkId {
        self.inner.shared.network
    }

    /// Returns the addresses at which this peer can currently be reached.
    pub fn addresses(&self) -> Vec<Address> {
        self.inner.transport.addresses()
    }

    /// Returns the metrics of this peer and of its endpoint.
    pub fn metrics(&self) -> Metrics {
        self.inner.metrics.clone()
    }

    /// Returns the network's name.
    pub fn name(&self) -> &str {
        &self.inner.shared.name
    }

    /// Returns the result of log recovery at startup, or `None` if the peer has no data directory.
    pub fn recovery(&self) -> Option<&RecoveryReport> {
        self.inner.recovery.as_ref()
    }

    /// Returns true if this peer has stopped because its incarnation ended.
    ///
    /// That happens when the other members have seen a later start of the same data directory, so
    /// this directory is a copy or a restored backup. The next peer that opens the directory joins
    /// as a new member.
    pub fn has_ended(&self) -> bool {
        self.inner.shared.over.load(Ordering::Acquire)
    }

    /// Returns the reason if this peer has stopped because its endpoint closed.
    ///
    /// An endpoint closes permanently when its only listen address has been gone for a few seconds.
    /// Build the peer again once the address is back.
    pub fn endpoint_failure(&self) -> Option<&str> {
        self.inner.shared.endpoint_failure.get().map(String::as_str)
    }

    /// Creates a ticket with which peers on other machines can join.
    ///
    /// The ticket holds the network's name, this peer's id and current addresses, and `secret`,
    /// from which the group keys are derived. By default a peer listens on 127.0.0.1, which other
    /// machines cannot reach; see [`NetworkBuilder::listen`]. With relays, call
    /// [`Self::wait_for_relay`] first.
    ///
    /// ```no_run
    /// # async fn up(secret: [u8; 32]) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate::prelude::*;
    ///
    /// let net = Network::builder("shop").listen(([0, 0, 0, 0], 0).into()).build().await?;
    /// let ticket = net.ticket(secret);
    /// let group = net.group(ticket.group_key("orders")).open().await?;
    /// println!("let others in with {ticket}");
    /// # Ok(())
    /// # }
    /// ```
    pub fn ticket(&self, secret: [u8; 32]) -> Ticket {
        Ticket {
            network: self.name().to_owned(),
            secret,
            peer: self.peer(),
            addresses: self.ticket_addresses(),
        }
    }

    /// Returns a builder that opens the group with this key.
    pub fn group(&self, key: GroupKey) -> GroupBuilder {
        GroupBuilder::new(Arc::clone(&self.inner.shared), key)
    }

    /// Subscribes to future events of all groups and links. Cancel-safe.
    ///
    /// # Errors
    /// [`EventsClosed`] if the network is closed.
    pub fn events(&self) -> impl Future<Output = Result<Events, EventsClosed>> + Send + use<> {
        let (shared, group) = (Arc::clone(&self.inner.shared), None);
        async move {
            request(&shared, |reply| Request::Events { group, reply })
                .await
                .map(Events::new)
                .ok_or(EventsClosed)
        }
    }

    /// Shuts this peer down gracefully, within about two seconds. With
    /// [`GroupBuilder::leave_on_close`], it first waits up to a minute for its removal.
    ///
    /// The peer transfers leadership, leaves the mesh, closes its links and unlocks its data
    /// directory.
    ///
    /// A peer with a data directory stays a member of its groups. A peer without one cannot return
    /// as the same member, so it leaves its groups, which then shrink instead of missing a voter.
    /// The last voter of a group does not leave, and the group ends with it. Without a quorum,
    /// neither a transfer nor a removal is possible, and the effect is that of a crash.
    ///
    /// Writes that are still unanswered fail with [`crate::WriteError::Unknown`]. An endpoint or
    /// router that the application owns stays open. The port is released when every clone of this
    /// handle and of its [`crate::Metrics`] has been dropped.
    ///
    /// Closing twice is harmless. Cancel-safe: steps that have started continue, and another call
    /// waits for the rest.
    pub fn close(&self) -> impl Future<Output = ()> + Send + use<> {
        let network = self.clone();
        async move {
            let inner = &network.inner;
            super::procedure::stop(&inner.shared).await;
            leave::as_asked(&inner.shared).await;
            let leaving_mesh = async {
                #[cfg(feature = "mesh")]
                if let Some(mesh) = network.joined_mesh() {
                    mesh.close().await;
                }
            };
            let stopping = async {
                tokio::join!(leave::briefly(&inner.shared), leaving_mesh);
                request(&inner.shared, |done| Request::Stop { done }).await;
                // The semaphore never gets a permit. The wait ends when the driver closes it.
                inner
                    .shared
                    .finished
                    .acquire()
                    .await
                    .map(drop)
                    .unwrap_or_default();
                if let Some(router) = &inner.router {
                    router.shutdown().await.unwrap_or_else(|error| {
                        tracing::debug!(%error, "the endpoint's router failed");
                    });
                }
            };
            if timeout(CLOSE_TIME, stopping).await.is_err() {
                // Unfinished work is abandoned, as in a crash.
                tracing::debug!("the peer did not stop in time");
                inner.driver.abort();
            }
        }
    }

    /// Returns the QUIC transport, on which `quorate-http` accepts clients. It has no stable API.
    #[doc(hidden)]
    pub fn transport(&self) -> Option<&quorate_net::Transport> {
        self.inner.transport.transport()
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.inner.shared
    }

    /// Freezes this peer until the returned value is dropped: it reads, answers and closes nothing.
    /// Returns `None` if the network is closed.
    pub(crate) async fn pause(&self) -> Option<oneshot::Sender<()>> {
        let (resume, until) = oneshot::channel();
        let pause = |paused| Request::Pause { paused, until };
        request(&self.inner.shared, pause).await.map(|()| resume)
    }

    /// Blocks all links to these peers until the next call.
    pub(crate) fn block_peers(&self, peers: BTreeSet<PeerId>) {
        self.inner.transport.block_peers(peers);
    }

    /// Stops this peer as a crash would, even if other handles exist.
    pub(crate) fn crash(&self) {
        self.inner.transport.crash();
        self.inner.driver.abort();
    }
}
