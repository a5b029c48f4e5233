//! The methods of [`Network`] that query and extend discovery.

use std::sync::atomic::Ordering::Relaxed;

use quorate_core::{PeerId, limits::PEERS};
use quorate_net::{Address, Relay, RelayStatus, limits::RELAY_WAIT};
use tokio::sync::oneshot;

use super::{AddPeerError, Network};
use crate::{
    api::group::request,
    base::host_port::HostPort,
    limits::{HOSTS, TICKET_ADDRESSES},
    mailbox::{discovery::DiscoveryRequest, request::Request},
    model::discovery::DiscoveryStatus,
};

impl Network {
    /// Returns the addresses of other peers, the paths to them and the problems in reaching them,
    /// or `None` if the network is closed. O(peers). Cancel-safe.
    pub async fn discovery(&self) -> Option<DiscoveryStatus> {
        self.inner.shared.discovery().await.as_deref().cloned()
    }

    /// Adds a peer to dial at known addresses, or adds addresses to a known peer.
    ///
    /// With a lookup, `addresses` may be empty. Does not wait for a connection. Cancel-safe: the
    /// peer may be added even though the future was dropped.
    ///
    /// # Errors
    /// See [`AddPeerError`]. Nothing was added.
    pub async fn add_peer(
        &self,
        peer: PeerId,
        addresses: Vec<Address>,
    ) -> Result<(), AddPeerError> {
        let add = |reply| DiscoveryRequest::AddPeer(peer, addresses, reply);
        added(self.ask(add).await, PEERS)
    }

    /// Adds the peers at `host`, like [`crate::NetworkBuilder::add_host`].
    ///
    /// The host is not saved in the data directory, and does not change how groups are
    /// bootstrapped. Does not wait for the name to resolve. Cancel-safe, like [`Self::add_peer`].
    ///
    /// # Errors
    /// See [`AddPeerError`]. Nothing was added.
    pub async fn add_host(&self, host: HostPort) -> Result<(), AddPeerError> {
        let add = |reply| DiscoveryRequest::AddHost(host, reply);
        added(self.ask(add).await, HOSTS)
    }

    /// Waits up to 5 seconds for a connection to a relay, so that a ticket names the relay in use.
    /// Returns `None` at once if no relay is configured. Cancel-safe.
    pub async fn wait_for_relay(&self) -> Option<RelayStatus> {
        let transport = self.inner.transport.transport();
        let transport = transport.filter(|_| !self.inner.relays.is_empty())?;
        Some(transport.wait_for_relay(RELAY_WAIT).await)
    }

    /// Returns the options that [`crate::NetworkBuilder::restore_options`] took from the data
    /// directory, for display, as flags of `quorate up`.
    pub fn restored_options(&self) -> &[String] {
        &self.inner.restored
    }

    /// Returns true if this peer was given a ticket or a host, now or in restored options, and so
    /// only joins the groups that are opened without a [`crate::Bootstrap`].
    pub fn only_joins(&self) -> bool {
        self.inner.shared.invited.load(Relaxed)
    }

    /// Returns this peer's addresses for a ticket. Until a relay is connected, they include the
    /// configured relays, so that the ticket works once one is.
    pub(crate) fn ticket_addresses(&self) -> Vec<Address> {
        let is_relay = |address: &Address| matches!(address, Address::Relay(_));
        let mut addresses = self.addresses();
        if !addresses.iter().any(is_relay) {
            addresses.extend(self.inner.relays.iter().filter_map(Relay::address));
        }
        if addresses.len() > TICKET_ADDRESSES {
            addresses.sort_by_key(|address| !is_relay(address));
        }
        addresses
    }

    async fn ask<R>(&self, make: impl FnOnce(oneshot::Sender<R>) -> DiscoveryRequest) -> Option<R> {
        let make = |reply| Request::Discovery(Box::new(make(reply)));
        request(&self.inner.shared, make).await
    }
}

fn added(answer: Option<bool>, limit: usize) -> Result<(), AddPeerError> {
    match answer {
        Some(true) => Ok(()),
        Some(false) => Err(AddPeerError::TooMany { limit }),
        None => Err(AddPeerError::Closed),
    }
}
