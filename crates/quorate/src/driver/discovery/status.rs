//! Builds the [`DiscoveryStatus`] on request, and diagnoses its problems.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{CloseCode, PeerId};
use quorate_net::{Address, LanDiscovery, RelayStatus, unstable::lost_address};

use crate::{
    driver::discovery::Discovery,
    model::discovery::{DiscoveryStatus, HostStatus, KnownPeer, PeerPath, Problem, Source},
};

impl Discovery {
    /// Returns the status; O(peers).
    pub(super) fn status(&self) -> DiscoveryStatus {
        let mut paths = BTreeMap::new();
        for path in self.transport.link_paths() {
            let (remote, round_trip) = (path.remote, path.round_trip);
            paths.insert(path.peer, PeerPath { remote, round_trip });
        }
        let peers: BTreeSet<_> = paths
            .keys()
            .copied()
            .chain(self.addresses.peers())
            .collect();
        let known = |peer| {
            let addresses = self.addresses.of(peer);
            KnownPeer {
                peer,
                addresses: addresses.map(|(at, source)| (at.clone(), source)).collect(),
                path: paths.remove(&peer),
            }
        };
        let endpoint = self.transport.transport();
        let relayed = endpoint.filter(|_| self.sources.has_relay);
        let mut status = DiscoveryStatus {
            addresses: self.transport.addresses(),
            peers: peers.into_iter().map(known).collect(),
            hosts: self.sources.hosts.values().cloned().collect(),
            relay: relayed.map(|transport| transport.relay_status()),
            lan: self.sources.lan.as_ref().map(LanDiscovery::status),
            problems: Vec::new(),
        };
        if endpoint.is_some() {
            status.problems = self.problems(&status);
        }
        status
    }

    /// Returns the problems, with those first that may be the cause of others.
    fn problems(&self, status: &DiscoveryStatus) -> Vec<Problem> {
        let transport = self.transport.transport();
        let lost = transport.and_then(|transport| lost_address(transport.endpoint()));
        if let Some(address) = lost {
            // Every other problem would only follow from this one.
            return vec![Problem::AddressLost { address }];
        }
        let mut problems = Vec::new();
        let is_confined = is_confined_to_loopback(status);
        if is_confined {
            let bound = transport.map(|it| it.endpoint().bound_sockets());
            let listens_on_all = bound.iter().flatten().any(|it| it.ip().is_unspecified());
            problems.push(if listens_on_all {
                Problem::NoNetwork
            } else {
                Problem::LoopbackOnly
            });
        }
        if let Some(RelayStatus::Unreachable { reason }) = &status.relay {
            let reason = reason.clone();
            problems.push(Problem::RelayUnreachable { reason });
        }
        let failure = self.sources.lan.as_ref().and_then(LanDiscovery::failure);
        let is_explained = is_confined || failure.is_some();
        problems.extend(failure.map(|reason| Problem::LanFailed { reason }));
        match &status.lan {
            _ if is_explained => {}
            Some(lan) if lan.interfaces == 0 => problems.push(Problem::NoMulticast),
            Some(lan) if lan.other_peers > 0 && lan.peers == 0 => {
                let count = lan.other_peers;
                problems.push(Problem::OtherLanPeers { count });
            }
            _ => {}
        }
        let names = self.sources.unadvertised.iter();
        for (host, reason) in names.chain(&self.sources.unresolved_nodes).cloned() {
            problems.push(Problem::Unresolved { host, reason });
        }
        for found in &status.hosts {
            let host = found.host.clone();
            if let Some(reason) = found.unresolved.clone() {
                problems.push(Problem::Unresolved { host, reason });
            } else if is_silent(found, &status.peers) {
                problems.push(Problem::NoAnswer { host });
            }
        }
        problems.extend(self.addresses.peers().filter_map(|peer| self.refusal(peer)));
        // The peer of a ticket may be gone for good, which is no problem once others are connected.
        if status.peers.iter().all(|known| known.path.is_none()) {
            for peer in &self.sources.unreachable {
                problems.extend(self.unreachable(*peer, status));
            }
        }
        problems
    }

    /// Returns the refusal of a peer that the application has given.
    fn refusal(&self, peer: PeerId) -> Option<Problem> {
        let by_host = self.addresses.get(peer, Source::Host);
        let given = by_host.or_else(|| self.addresses.get(peer, Source::Static))?;
        let code = self.peer_table.refusal(peer)?;
        let has_failed_since = self.sources.unreachable.contains(&peer);
        (code != CloseCode::Shutdown && !has_failed_since).then(|| Problem::Refused {
            peer,
            address: given.first().cloned(),
            code,
        })
    }

    fn unreachable(&self, peer: PeerId, status: &DiscoveryStatus) -> Vec<Problem> {
        let given = self.addresses.get(peer, Source::Static).unwrap_or_default();
        let is_relay = |address: &&Address| matches!(address, Address::Relay(_));
        let has_relay = self.sources.has_relay || status.addresses.iter().any(|it| is_relay(&it));
        let relay = given.iter().find(is_relay).filter(|_| !has_relay).cloned();
        let needed = relay.map(|relay| Problem::RelayNeeded { relay });
        let addresses = given.to_vec();
        let unreachable = Problem::Unreachable { peer, addresses };
        needed.into_iter().chain([unreachable]).collect()
    }
}

/// Returns true if no peer answers at `host`. A probe can time out in the queue of a thin link, so
/// a link to one of its addresses counts as an answer.
fn is_silent(host: &HostStatus, peers: &[KnownPeer]) -> bool {
    let mut paths = peers.iter().filter_map(|peer| peer.path.as_ref());
    let is_linked =
        paths.any(|path| matches!(&path.remote, Address::Ip(at) if host.silent.contains(at)));
    host.answered.is_empty() && !host.silent.is_empty() && !is_linked
}

/// Returns true if this peer has only loopback addresses, and looks for peers on the LAN or lacks
/// a peer that has none.
fn is_confined_to_loopback(status: &DiscoveryStatus) -> bool {
    let is_loopback = |it: &Address| matches!(it, Address::Ip(at) if at.ip().is_loopback());
    let is_remote = |known: &KnownPeer| {
        let mut addresses = known.addresses.iter();
        known.path.is_none()
            && !known.addresses.is_empty()
            && addresses.all(|(at, source)| !is_loopback(at) && *source != Source::Rendezvous)
    };
    let mut unanswered = status.hosts.iter().filter(|it| it.answered.is_empty());
    let has_remote_host = unanswered
        .any(|host| !host.silent.is_empty() && host.silent.iter().all(|at| !at.ip().is_loopback()));
    !status.addresses.is_empty()
        && status.addresses.iter().all(is_loopback)
        && (status.lan.is_some() || has_remote_host || status.peers.iter().any(is_remote))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_host_with_a_link_is_not_silent_although_its_probe_timed_out() {
        let host = HostStatus {
            host: "db1:7000".parse().unwrap(),
            unresolved: None,
            answered: Vec::new(),
            silent: vec!["10.0.0.1:7000".parse().unwrap()],
        };
        let linked_at = |address: &str| KnownPeer {
            peer: PeerId([1; 32]),
            addresses: Vec::new(),
            path: Some(PeerPath {
                remote: Address::Ip(address.parse().unwrap()),
                round_trip: Duration::from_secs(4),
            }),
        };
        assert!(is_silent(&host, &[linked_at("10.0.0.2:7000")]));
        assert!(!is_silent(&host, &[linked_at("10.0.0.1:7000")]));
    }
}
