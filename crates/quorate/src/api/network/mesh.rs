//! [`MeshBuilder`], with which a peer joins the mesh of its network.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, PoisonError},
};

use quorate_env::unstable::Locked as _;
use quorate_mesh::{
    JoinError, Mesh,
    host::{self, Profile},
};
use quorate_net::{
    AnyTransport,
    mesh::{mesh_key, set_admissions},
};

use super::Network;
use crate::{
    data_dir::access,
    limits::ACCESS_RETRY,
    mailbox::{discovery::DiscoveryRequest, request::Request},
};

/// Configures and joins the mesh. Created by [`Network::mesh`].
#[derive(Clone)]
#[must_use = "a builder does nothing until `join` is called"]
pub struct MeshBuilder {
    network: Network,
    secret: [u8; 32],
    profile: Profile,
    access_of: Option<PathBuf>,
}

impl Network {
    /// Returns a builder that joins the mesh: the catalog, streams and functions of the peers that
    /// have this network's name and `secret`. The peer needs no open group.
    ///
    /// `secret` is the secret of [`Self::ticket`] and [`crate::Ticket::secret`]. On a mounted
    /// endpoint, the router must also accept [`crate::mesh::ALPNS`].
    ///
    /// ```no_run
    /// # async fn up(secret: [u8; 32]) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate::prelude::*;
    ///
    /// let net = Network::builder("shop").build().await?;
    /// let mesh = net.mesh(secret).name("till-1").tag("role", "till").join().await?;
    /// for peer in mesh.catalog().snapshot().others() {
    ///     println!("{} has {:?}", peer.id(), peer.tags());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn mesh(&self, secret: [u8; 32]) -> MeshBuilder {
        MeshBuilder {
            network: self.clone(),
            secret,
            profile: Profile::default(),
            access_of: None,
        }
    }

    /// Returns the mesh that this peer has joined, unless it is closed.
    pub fn joined_mesh(&self) -> Option<Mesh> {
        let mesh = self.inner.mesh.lock();
        let mesh = mesh.unwrap_or_else(PoisonError::into_inner).clone();
        mesh.filter(|mesh| !mesh.is_closed())
    }
}

impl MeshBuilder {
    /// Sets the name under which the catalog lists this peer.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.profile.name = Some(name.into());
        self
    }

    /// Adds a tag. [`crate::mesh::Catalog::set_tag`] changes tags later.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.profile.tags.insert(key.into(), value.into());
        self
    }

    /// Takes the list and the secret of a closed group from the data directory of a member on this
    /// machine, and follows their changes within a second. A peer without a group needs this to be
    /// admitted, and to refuse revoked peers. An unreadable file is logged. Do not use this on a
    /// member of a closed group, whose own list the file would replace.
    pub fn access_of(mut self, data_dir: impl Into<PathBuf>) -> Self {
        self.access_of = Some(data_dir.into());
        self
    }

    /// Joins the mesh through the network's discovery sources, and returns its handle. Does not
    /// wait for other peers; see [`crate::mesh::Catalog::synced`]. Cancel-safe.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub async fn join(self) -> Result<Mesh, JoinError> {
        let inner = &self.network.inner;
        if let Some(directory) = self.access_of {
            let mut is_readable = load_access(&inner.transport, &directory, true);
            let network = Arc::downgrade(inner);
            tokio::spawn(async move {
                loop {
                    tokio::time::sleep(ACCESS_RETRY).await;
                    let network = network.upgrade();
                    let Some(inner) = network.filter(|it| !it.shared.finished.is_closed()) else {
                        return;
                    };
                    is_readable = load_access(&inner.transport, &directory, is_readable);
                }
            });
        }
        let mesh = host::start(
            &inner.transport,
            self.network.id(),
            &self.secret,
            self.profile,
        )?;
        *inner.mesh.locked() = Some(mesh.clone());
        let request = DiscoveryRequest::UseMesh(mesh.clone(), mesh_key(&self.secret));
        // A driver that is stopping also stops the transport, and with it the mesh.
        let entered = inner
            .shared
            .mailbox
            .enter(Request::Discovery(Box::new(request)));
        entered.map(|_| mesh).map_err(|_| JoinError::Closed)
    }
}

/// Applies the admissions in `directory` to the mesh. Returns false if they cannot be read.
fn load_access(transport: &AnyTransport, directory: &Path, logs_failure: bool) -> bool {
    match access::load(directory) {
        // The removal of a member's directory must not open the mesh.
        Ok(admissions) if admissions.is_empty() => {}
        Ok(admissions) => set_admissions(transport, admissions.into_values().collect()),
        Err(error) => {
            if logs_failure {
                tracing::warn!(target: "quorate::disk", %error, "cannot read the admitted peers");
            }
            return false;
        }
    }
    true
}

impl std::fmt::Debug for MeshBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MeshBuilder")
            .field("profile", &self.profile)
            .finish_non_exhaustive()
    }
}
