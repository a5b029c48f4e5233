//! The requests that concern discovery.

use quorate_core::PeerId;
use quorate_net::Address;
use tokio::sync::oneshot;

use crate::{base::host_port::HostPort, model::discovery::DiscoveryStatus};

/// One request. An addition is answered with false if a limit is reached.
#[derive(Debug)]
pub(crate) enum DiscoveryRequest {
    Status(oneshot::Sender<DiscoveryStatus>),
    AddPeer(PeerId, Vec<Address>, oneshot::Sender<bool>),
    AddHost(HostPort, oneshot::Sender<bool>),
    /// This peer has joined the mesh with this key.
    #[cfg(feature = "mesh")]
    UseMesh(quorate_mesh::Mesh, quorate_core::GroupKey),
}
