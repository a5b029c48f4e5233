//! How other peers can reach a [`Transport`]: its addresses over time, and its relay.

use std::{fmt, net::SocketAddr, time::Duration};

use futures::{StreamExt, stream::BoxStream};
use iroh::{RelayUrl, Watcher};

use crate::{address::Address, fixed_address, transport::Transport};

/// The state of an endpoint's connection to its relay.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum RelayStatus {
    /// Peers can reach this peer through the relay.
    Connected(RelayUrl),
    /// No relay is connected. The endpoint keeps trying, and direct paths are not affected.
    Unreachable {
        /// The cause, for people.
        reason: String,
    },
}

impl fmt::Display for RelayStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connected(url) => write!(f, "connected to {url}"),
            Self::Unreachable { reason } => write!(f, "unreachable: {reason}"),
        }
    }
}

impl Transport {
    /// Returns a stream of this peer's addresses: the current list, and then every change.
    pub fn watch_addresses(&self) -> BoxStream<'static, Vec<Address>> {
        let changes = self.endpoint().watch_addr().stream();
        changes
            .map(fixed_address::announced(self.endpoint()))
            .boxed()
    }

    /// Replaces the advertised addresses `old` with `new`. Not cancel-safe: a cancelled call may
    /// have made some of the changes.
    pub async fn set_advertised(&self, old: &[SocketAddr], new: &[SocketAddr]) {
        for address in new.iter().filter(|address| !old.contains(address)) {
            self.endpoint().add_external_addr(*address).await;
        }
        for address in old.iter().filter(|address| !new.contains(address)) {
            self.endpoint().remove_external_addr(address).await;
        }
    }

    /// Returns the state of the relay connection. An endpoint without relays is never connected.
    pub fn relay_status(&self) -> RelayStatus {
        let relays = self.endpoint().home_relay_status().get();
        if let Some(relay) = relays.iter().find(|relay| relay.is_connected()) {
            return RelayStatus::Connected(relay.url().clone());
        }
        let mut refusals = relays.iter().filter_map(|it| it.auth_denied_reason());
        if let Some(cause) = refusals.next() {
            let cause = cause.escape_debug();
            let reason = format!("access denied: {cause}; give its token with --relay-token-file");
            return RelayStatus::Unreachable { reason };
        }
        let reason = match relays.first().map(|relay| relay.last_error()) {
            Some(Some(error)) => format!("{error:#}"),
            Some(None) => "the connection is not established yet".to_owned(),
            // iroh selects a relay only after it has answered a probe, and drops the probe's error.
            None => "no answer; check the URL, the firewall and the certificate".to_owned(),
        };
        RelayStatus::Unreachable { reason }
    }

    /// Waits until a relay is connected, but no longer than `limit`. Cancel-safe.
    pub async fn wait_for_relay(&self, limit: Duration) -> RelayStatus {
        let online = tokio::time::timeout(limit, self.endpoint().online());
        online.await.unwrap_or_default();
        self.relay_status()
    }
}
