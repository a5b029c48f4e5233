//! Why a peer could not be made.

use quorate_core::PeerId;
use quorate_net::{AlreadyAttached, BindError, rendezvous::RendezvousError};

use crate::data_dir::DataDirError;

/// A peer could not be made; nothing of it is left.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The endpoint could not be bound: most often its port is in use.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The directory where peers of this machine meet cannot be used.
    #[error("the rendezvous directory cannot be used")]
    Rendezvous(#[source] RendezvousError),
    /// A living process on this machine has the same identity, or a peer at the same switchboard.
    #[error(
        "peer {} already runs on this machine, as process {pid}: stop it, or use a different \
         secret key",
        peer.short()
    )]
    IdentityInUse {
        /// Which identity.
        peer: PeerId,
        /// The other process, by its own account.
        pid: u32,
    },
    /// A ticket is of another network.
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
        /// Its size.
        len: usize,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A note's name is not one word, or one that cards use themselves.
    #[error("invalid note name {name:?}: use one word other than pid, started or address")]
    Note {
        /// The name.
        name: String,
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
