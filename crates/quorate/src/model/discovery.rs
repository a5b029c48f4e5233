//! Discovery options, and the status that [`crate::Network::discovery`] returns.

use std::{fmt, net::SocketAddr, time::Duration};

use quorate_core::{CloseCode, PeerId};
use quorate_net::Address;
pub use quorate_net::{LanStatus, Lookup, OptionError, Relay, RelayStatus};

pub use crate::base::host_port::{HostPort, HostPortError};

/// What a peer knows about the addresses of other peers, and what keeps it from reaching them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DiscoveryStatus {
    /// This peer's own addresses.
    pub addresses: Vec<Address>,
    /// The peers that are connected or in the address book, sorted by id.
    pub peers: Vec<KnownPeer>,
    /// The hosts that were given as `HOST:PORT`.
    pub hosts: Vec<HostStatus>,
    /// The connection to a relay, if relays are configured.
    pub relay: Option<RelayStatus>,
    /// The state of mDNS, if LAN discovery is on.
    pub lan: Option<LanStatus>,
    /// The current problems.
    pub problems: Vec<Problem>,
}

impl DiscoveryStatus {
    /// Returns what is known about `peer`.
    pub fn peer(&self, peer: PeerId) -> Option<&KnownPeer> {
        self.peers.iter().find(|known| known.peer == peer)
    }
}

/// The addresses of another peer, and the path to it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KnownPeer {
    /// The peer's id.
    pub peer: PeerId,
    /// The addresses in the order of their sources. Several sources may give the same address.
    pub addresses: Vec<(Address, Source)>,
    /// The path in use, if the peer is connected over QUIC.
    pub path: Option<PeerPath>,
}

impl KnownPeer {
    /// Returns the address that the link uses, or else the one that is most likely to be current.
    pub fn address(&self) -> Option<&Address> {
        let in_use = self.path.as_ref().map(|path| &path.remote);
        in_use.or_else(|| Some(&self.addresses.first()?.0))
    }
}

/// The network path of a link.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PeerPath {
    /// The peer's UDP address, or the relay.
    pub remote: Address,
    /// QUIC's estimate of the round-trip time.
    pub round_trip: Duration,
}

impl PeerPath {
    /// Returns true if the path goes through a relay.
    pub fn is_relayed(&self) -> bool {
        matches!(self.remote, Address::Relay(_))
    }
}

/// The source of an address. Sources that are more likely to be current sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Source {
    /// The rendezvous directory of this machine.
    Rendezvous,
    /// A host that was given as `HOST:PORT`.
    Host,
    /// mDNS.
    Lan,
    /// The peer itself, over an authenticated link.
    Announced,
    /// Another peer, over an authenticated link.
    Exchange,
    /// A probe of the last known address of a lost member.
    Probe,
    /// A ticket, or `add_peer`.
    Static,
    /// The addresses saved in the data directory.
    Stored,
    /// DNS or the DHT. The endpoint looks the peer up at each dial, so the book holds no address.
    Lookup,
    /// The mesh's catalog, which lists the peer with one of this peer's groups.
    Catalog,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rendezvous => "rendezvous",
            Self::Host => "host",
            Self::Lan => "lan",
            Self::Announced => "announced",
            Self::Exchange => "exchange",
            Self::Probe => "probe",
            Self::Static => "static",
            Self::Stored => "stored",
            Self::Lookup => "lookup",
            Self::Catalog => "catalog",
        })
    }
}

/// The latest results of resolving and probing a host.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HostStatus {
    /// The host.
    pub host: HostPort,
    /// The resolver's error, if the last attempt failed.
    pub unresolved: Option<String>,
    /// The addresses at which a peer answered, with its id, which may be this peer's own.
    pub answered: Vec<(SocketAddr, PeerId)>,
    /// The addresses at which no peer answered.
    pub silent: Vec<SocketAddr>,
}

/// Something that keeps this peer from reaching others. The peer keeps trying.
///
/// `Display` gives one line with the cause and a next step.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Problem {
    /// The name of a peer, or a name to advertise, does not resolve.
    Unresolved {
        /// The name.
        host: HostPort,
        /// The resolver's error.
        reason: String,
    },
    /// No peer answers at any address of a host.
    NoAnswer {
        /// The host.
        host: HostPort,
    },
    /// A peer that was given by host, ticket or `add_peer` answers, but the handshake fails.
    Refused {
        /// The peer.
        peer: PeerId,
        /// Its address, if one is known.
        address: Option<Address>,
        /// The reason.
        code: CloseCode,
    },
    /// A peer from a ticket or `add_peer` does not answer, and no other peer is connected.
    Unreachable {
        /// The peer.
        peer: PeerId,
        /// The addresses that were given.
        addresses: Vec<Address>,
    },
    /// An unreachable peer has a relay, but this peer uses none.
    RelayNeeded {
        /// The other peer's relay.
        relay: Address,
    },
    /// None of the configured relays is connected.
    RelayUnreachable {
        /// The cause.
        reason: String,
    },
    /// LAN discovery is on, but no interface supports multicast.
    NoMulticast,
    /// Peers on the LAN have another secret or network name, and none has this peer's.
    OtherLanPeers {
        /// Their number.
        count: usize,
    },
    /// This peer listens only on loopback, but knows of peers on other machines.
    LoopbackOnly,
    /// This peer listens on all interfaces, but only loopback has an address.
    NoNetwork,
    /// LAN discovery is on, but mDNS fails on every multicast interface.
    #[non_exhaustive]
    LanFailed {
        /// The system's error on one interface.
        reason: String,
    },
    /// This peer listens on one address, and no interface has that address now.
    #[non_exhaustive]
    AddressLost {
        /// The address.
        address: SocketAddr,
    },
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unresolved { host, reason } => write!(
                f,
                "cannot resolve {host} ({reason}); check the name and the name servers; the peer \
                 keeps trying"
            ),
            Self::NoAnswer { host } => write!(
                f,
                "no peer answers at {host}; start it with --listen on that port, and allow UDP"
            ),
            Self::Refused {
                peer,
                address,
                code,
            } => {
                write!(f, "peer {}", peer.short())?;
                address.iter().try_for_each(|at| write!(f, " at {at}"))?;
                describe_refusal(f, *code)
            }
            Self::Unreachable { peer, addresses } => {
                write!(f, "peer {} does not answer", peer.short())?;
                for (index, address) in addresses.iter().enumerate() {
                    write!(f, "{} {address}", if index == 0 { " at" } else { "," })?;
                }
                f.write_str(
                    "; check that it runs with a reachable --listen address, or use the ticket of \
                     another member",
                )
            }
            Self::RelayNeeded { relay } => write!(
                f,
                "an unreachable peer uses the relay {relay}, but this peer uses none; add --relay \
                 {relay}"
            ),
            Self::RelayUnreachable { reason } => write!(
                f,
                "cannot reach a relay ({reason}), so only direct connections work; check --relay"
            ),
            Self::NoMulticast => f.write_str(
                "no network interface supports multicast, so LAN discovery finds no peers; name \
                 them with --peer HOST:PORT",
            ),
            Self::OtherLanPeers { count } => write!(
                f,
                "{count} {} on the LAN with another secret or network name, and none with this \
                 peer's; to form one group, use the same --key-file and --network on all",
                if *count == 1 { "peer" } else { "peers" }
            ),
            Self::NoNetwork => f.write_str(
                "this machine has no network address besides loopback; bring an interface up, and \
                 the peer will use it",
            ),
            Self::LanFailed { reason } => write!(
                f,
                "LAN discovery fails ({reason}); allow UDP port 5353 in the firewall and let other \
                 mDNS programs share it, or name the peers with --peer HOST:PORT"
            ),
            Self::AddressLost { address } => write!(
                f,
                "this machine no longer has the address {}; the peer continues when it returns, \
                 and follows a new address only with --listen [::]:{}",
                address.ip(),
                address.port()
            ),
            Self::LoopbackOnly => f.write_str(
                "this peer listens only on loopback, so it cannot reach its peers on other \
                 machines; restart it with --listen 0.0.0.0:PORT",
            ),
        }
    }
}

fn describe_refusal(f: &mut fmt::Formatter<'_>, code: CloseCode) -> fmt::Result {
    match code {
        CloseCode::WrongKey => f.write_str(" has another secret; use the same --key-file on both"),
        CloseCode::WrongNetwork => f.write_str(" is in another network; check --network"),
        CloseCode::Stranger => f.write_str(
            " runs another group, or its link failed during the handshake; check --group and the \
             secret",
        ),
        code => write!(f, " cannot be connected: {}; check its log", code.reason()),
    }
}
