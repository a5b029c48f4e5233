//! The errors of starting a peer, and of adding peers to its address book.

use quorate_core::PeerId;
use quorate_net::{AlreadyAttached, BindError, LanError, rendezvous::RendezvousError};

use crate::data_dir::DataDirError;

/// A peer could not be started. Nothing is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The endpoint could not be bound, usually because its port is in use.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The [fixed port](crate::NetworkBuilder::crash_port) of crash detection could not be bound.
    #[error("cannot listen on TCP port {port} for crash detection: choose another port")]
    #[non_exhaustive]
    CrashPort {
        /// The port.
        port: u16,
        /// The cause.
        source: std::io::Error,
    },
    /// LAN discovery could not be started.
    #[error(transparent)]
    Lan(#[from] LanError),
    /// More than [`crate::limits::HOSTS`] hosts were given.
    #[error(
        "{count} hosts were given (limit: {}): name fewer, because peers learn of the others from \
         those",
        crate::limits::HOSTS
    )]
    TooManyHosts {
        /// The number of hosts.
        count: usize,
    },
    /// The rendezvous directory cannot be used.
    #[error("the rendezvous directory cannot be used")]
    Rendezvous(#[source] RendezvousError),
    /// A running peer on this machine, or in the same [`crate::MemoryNetwork`], has the same key.
    #[error(
        "peer {} already runs on this machine, as process {pid}: stop it, or use a different \
         secret key",
        peer.short()
    )]
    IdentityInUse {
        /// The id that is in use.
        peer: PeerId,
        /// The process id that the other peer reports.
        pid: u32,
    },
    /// A ticket belongs to a different network.
    #[error(
        "the ticket is for network {ticket:?}, but this peer is in network {network:?}: use the \
         ticket's network name, or get a ticket for this network"
    )]
    TicketOfAnotherNetwork {
        /// The ticket's network.
        ticket: String,
        /// This peer's network.
        network: String,
    },
    /// The network's name is longer than [`crate::limits::NETWORK_NAME`].
    #[error(
        "the network name has {len} bytes (limit: {}): choose a shorter name",
        crate::limits::NETWORK_NAME
    )]
    NetworkName {
        /// The name's length in bytes.
        len: usize,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A note's name is not one word, or is reserved: `pid`, `started` or `address`.
    #[error("invalid note name {name:?}: use one word other than pid, started or address")]
    Note {
        /// The name.
        name: String,
    },
}

/// A peer or a host could not be added to a running peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AddPeerError {
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
    /// The limit on peers or on hosts is reached.
    #[error("too many peers or hosts are known (limit: {limit}): add fewer")]
    TooMany {
        /// The limit.
        limit: usize,
    },
}

impl From<AlreadyAttached> for BuildError {
    fn from(AlreadyAttached(peer): AlreadyAttached) -> Self {
        let pid = std::process::id();
        Self::IdentityInUse { peer, pid }
    }
}

impl From<RendezvousError> for BuildError {
    fn from(error: RendezvousError) -> Self {
        match error {
            RendezvousError::Taken { peer, pid } => Self::IdentityInUse { peer, pid },
            error => Self::Rendezvous(error),
        }
    }
}
