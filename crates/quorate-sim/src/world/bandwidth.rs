//! The bandwidth of the peers' hosts, for scripted runs.

use super::World;

impl World {
    /// Limits the uplink and the downlink of a peer's host, in bytes per second. All links of the
    /// peer share them. `None` is no limit, which is the default. The liveness phase lifts them.
    ///
    /// # Panics
    /// If there is no such peer.
    pub fn set_bandwidth(&mut self, peer: usize, uplink: Option<u64>, downlink: Option<u64>) {
        self.network.hosts.set(peer, [uplink, downlink]);
    }

    /// Returns the bytes that a peer's host has sent and received, with packet headers. Only
    /// traffic that passed a limit of [`World::set_bandwidth`] counts.
    ///
    /// # Panics
    /// If there is no such peer.
    pub fn traffic(&self, peer: usize) -> (u64, u64) {
        self.network.hosts.carried(peer).into()
    }
}
