//! The round trip that a dial assumes until it has measured one.
//!
//! QUIC repeats a handshake packet after three such round trips, and iroh repeats its path probes
//! after a tenth of one. Each repetition costs 1,200 bytes that no congestion window limits. An
//! estimate that is too low therefore fills a thin link: heartbeats are late, and further
//! handshakes time out. An estimate that is too high only delays the repair of a lost packet.

use std::{net::IpAddr, time::Duration};

use crate::address::Address;

/// The estimate for a peer on this machine. An endpoint that closes waits nine estimates for each
/// unanswered dial, so a longer one would slow down the shutdown of a local group.
pub(crate) const LOCAL: Duration = Duration::from_millis(20);

/// Returns true if `addresses` include IP addresses, and all of those are of this machine.
pub(crate) fn is_local(addresses: &[Address], own: &[Address]) -> bool {
    let own = Vec::from_iter(ips(own));
    let mut theirs = ips(addresses).peekable();
    theirs.peek().is_some() && theirs.all(|ip| ip.is_loopback() || own.contains(&ip))
}

/// Returns the estimate for a peer on another machine, given the round trips of the open links.
///
/// If even the shortest of those is long, the delay is in this peer's own access link.
pub(crate) fn remote(configured: Duration, links: impl Iterator<Item = Duration>) -> Duration {
    links.min().unwrap_or_default().max(configured)
}

fn ips(addresses: &[Address]) -> impl Iterator<Item = IpAddr> {
    addresses.iter().filter_map(|address| match address {
        Address::Ip(socket) => Some(socket.ip().to_canonical()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> Vec<Address> {
        let parse = |text: &&str| Address::Ip(text.parse().unwrap());
        texts.iter().map(parse).collect()
    }

    #[test]
    fn a_peer_is_local_only_if_all_its_addresses_are() {
        let own = addresses(&["192.0.2.1:7000", "172.17.0.1:7000"]);
        assert!(is_local(&addresses(&["127.0.0.1:1", "192.0.2.1:1"]), &own));
        // Many machines have a container bridge with the same address.
        assert!(!is_local(
            &addresses(&["172.17.0.1:1", "192.0.2.2:1"]),
            &own
        ));
        assert!(!is_local(&[], &own));
    }

    #[test]
    fn the_nearest_link_raises_the_estimate_and_never_lowers_it() {
        let estimate = |links: &[u64]| {
            let links = links.iter().copied().map(Duration::from_millis);
            remote(Duration::from_millis(333), links).as_millis()
        };
        assert_eq!(estimate(&[]), 333);
        assert_eq!(estimate(&[1, 900]), 333);
        assert_eq!(estimate(&[1_200, 900]), 900);
    }
}
