//! The functions with which the `quorate` crate starts a mesh and connects it to its driver.

use std::{collections::BTreeMap, sync::Arc};

use quorate_core::{GroupId, NetworkId, PeerId};
use quorate_net::{
    Address, AnyTransport,
    mesh::{AlreadyJoined, MeshTransport, mesh_key},
};

use crate::{
    Catalog, Mesh,
    catalog::{Content, RecordError},
};

/// The name and the tags with which a peer joins.
#[derive(Clone, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Profile {
    /// The peer's display name.
    pub name: Option<String>,
    /// The initial tags.
    pub tags: BTreeMap<String, String>,
}

/// A peer could not join the mesh. Nothing was started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
    /// The peer is in the mesh already.
    #[error("this peer has already joined the mesh: clone the existing `Mesh` handle")]
    AlreadyJoined,
    /// The name or a tag is invalid.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// Starts the mesh on `transport`, in the current tokio runtime.
///
/// # Errors
/// See [`JoinError`].
pub fn start(
    transport: &AnyTransport,
    network: NetworkId,
    secret: &[u8; 32],
    profile: Profile,
) -> Result<Mesh, JoinError> {
    let mut content = Content {
        name: profile.name,
        tags: profile.tags,
        ..Content::default()
    };
    content.set_addresses(&transport.addresses());
    content.check()?;
    let started = MeshTransport::start(transport, network, mesh_key(secret));
    let (transport, accepted) = started.map_err(|AlreadyJoined| JoinError::AlreadyJoined)?;
    if transport.is_stopped() {
        return Err(JoinError::Closed);
    }
    let transport = Arc::new(transport);
    let catalog = Catalog::new(Arc::clone(&transport), network, content);
    Ok(Mesh::start(transport, accepted, catalog))
}

/// Sets the addresses at which discovery has found `peer`, or forgets the peer with `None`. The
/// mesh joins through such seeds while they are missing from the catalog. A new seed, or a
/// new address of one, ends its backoff.
pub fn set_seed(mesh: &Mesh, peer: PeerId, addresses: Option<Vec<Address>>) {
    mesh.catalog().set_seed(peer, addresses);
}

/// Lists an open group in this peer's record, unless the record has no room for more.
pub fn add_group(mesh: &Mesh, group: GroupId, name: &str) {
    mesh.catalog().add_group(group, name);
}
