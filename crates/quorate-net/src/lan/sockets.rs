//! [`Sockets`], one mDNS socket per interface and IP version.
//!
//! Each socket names its interface, so the host needs no default route and no multicast route.

use std::{
    collections::BTreeSet,
    future::poll_fn,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    task::Poll,
};

use simple_dns::Packet;
use socket2::{Domain, Protocol, SockRef, Type};
use tokio::{io::ReadBuf, net::UdpSocket, time::Instant};
use tracing::debug;

use super::{codec, records::Records, schedule::Schedule};
use crate::{
    address::{Address, is_like_bridge},
    limits::LAN_SOCKETS,
    platform,
};

pub(super) const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);

/// The hop limit that RFC 6762 asks for. Routers do not forward these groups at all.
const HOPS: u32 = 255;

#[derive(Default)]
pub(super) struct Sockets {
    pub(super) open: Vec<Socket>,
    pub(super) interfaces: usize,
    /// Why the first socket that is missing could not be opened.
    unopened: Option<String>,
}

pub(super) struct Socket {
    pub(super) interface: Interface,
    /// `None` until the peer has a key.
    pub(super) records: Option<Records>,
    pub(super) schedule: Schedule,
    udp: UdpSocket,
    group: SocketAddr,
    /// Why the last multicast failed.
    failure: Option<String>,
}

/// A multicast interface, with one of its IP versions.
#[derive(Clone)]
pub(super) struct Interface {
    name: String,
    index: u32,
    ip: IpAddr,
    /// The peer's addresses on this interface, in both IP versions.
    pub(super) local: Vec<SocketAddr>,
    /// The peer's addresses that belong to no interface: relays and forwarded ports.
    external: Vec<Address>,
}

impl Interface {
    /// Lists the multicast interfaces that have one of `addresses`. Blocks.
    pub(super) fn list(addresses: &[Address]) -> Vec<Self> {
        let all: Vec<_> = netdev::interfaces().collect();
        let on = |address: &Address, ips: &[IpAddr]| match address {
            Address::Ip(address) => ips.contains(&address.ip()).then_some(*address),
            Address::Relay(_) => None,
        };
        let ips: Vec<_> = all.iter().flat_map(netdev::Interface::ip_addrs).collect();
        let external = addresses.iter().filter(|it| on(it, &ips).is_none());
        let mut found = Vec::new();
        for interface in all
            .iter()
            .filter(|it| it.is_multicast() && !it.is_loopback())
        {
            let ips = interface.ip_addrs();
            let local: Vec<_> = addresses.iter().filter_map(|it| on(it, &ips)).collect();
            for version in [SocketAddr::is_ipv4, SocketAddr::is_ipv6] {
                found.extend(local.iter().copied().find(version).map(|first| Self {
                    name: interface.name.clone(),
                    index: interface.index,
                    ip: first.ip(),
                    local: local.clone(),
                    external: external.clone().cloned().collect(),
                }));
            }
        }
        found.sort_by_key(|it| it.local.iter().any(is_like_bridge));
        found.truncate(LAN_SOCKETS);
        found
    }

    /// Returns the addresses to announce here, which are none of another interface (RFC 6762, 6.2).
    pub(super) fn announced(&self) -> Vec<Address> {
        let local = self.local.iter().copied().map(Address::Ip);
        local.chain(self.external.iter().cloned()).collect()
    }
}

impl Sockets {
    /// Opens and closes sockets to match `interfaces`. A socket that stays keeps its schedule.
    pub(super) fn update(&mut self, interfaces: Vec<Interface>) {
        let mut before = std::mem::take(self).open;
        for interface in interfaces {
            let key = |it: &Interface| (it.index, it.ip);
            let is_same = |it: &Socket| key(&it.interface) == key(&interface);
            if let Some(at) = before.iter().position(is_same) {
                let kept = before.swap_remove(at);
                self.open.push(Socket { interface, ..kept });
                continue;
            }
            match join(interface.ip, interface.index) {
                Ok((udp, group)) => self.open.push(Socket {
                    interface,
                    records: None,
                    schedule: Schedule::new(Instant::now()),
                    udp,
                    group,
                    failure: None,
                }),
                Err(error) => {
                    let failure = format!("cannot open port {PORT} on {}: {error}", interface.name);
                    debug!(failure, "cannot use mDNS");
                    self.unopened.get_or_insert(failure);
                }
            }
        }
        let indexes: BTreeSet<_> = self.open.iter().map(|it| it.interface.index).collect();
        self.interfaces = indexes.len();
    }

    /// Returns true if a socket is missing or has failed, which may pass without a new address.
    pub(super) fn needs_rescan(&self) -> bool {
        let has_failed = self.open.iter().any(|it| it.failure.is_some());
        has_failed || self.open.is_empty() || self.unopened.is_some()
    }

    /// Returns a cause if no socket works.
    pub(super) fn failure(&self) -> Option<&String> {
        let mut failure = self.unopened.as_ref();
        for socket in &self.open {
            failure = Some(socket.failure.as_ref()?);
        }
        failure
    }

    /// Receives one packet, moves its socket to the front, and returns its length and sender.
    /// Returns `None` after an error. Cancel-safe.
    pub(super) async fn recv(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        poll_fn(|cx| {
            for _ in 0..self.open.len() {
                // Taking turns keeps a flood on one interface from starving the others.
                self.open.rotate_left(1);
                let mut buffer = ReadBuf::new(buffer);
                if let Poll::Ready(from) = self.open[0].udp.poll_recv_from(cx, &mut buffer) {
                    return Poll::Ready(from.ok().map(|from| (buffer.filled().len(), from)));
                }
            }
            Poll::Pending
        })
        .await
    }
}

impl Socket {
    /// Sends a packet to the group, if there are records. A failure is not retried, as queries
    /// repeat.
    pub(super) fn multicast(&mut self, packet: impl FnOnce(&Records) -> Packet<'static>) {
        let Some(records) = &self.records else { return };
        let error = self.send(&packet(records), self.group).err();
        let name = &self.interface.name;
        self.failure = error.map(|error| format!("cannot send on {name}: {error}"));
    }

    pub(super) fn send(&self, packet: &Packet<'_>, to: SocketAddr) -> io::Result<usize> {
        let bytes = codec::encode(packet);
        let bytes = bytes.map_err(|error| io::Error::other(error.to_string()))?;
        // tokio's `try_send_to` would refuse a new socket whose readiness it has not yet seen.
        let sent = SockRef::from(&self.udp).send_to(&bytes, &to.into());
        sent.inspect_err(|error| debug!(%to, %error, "cannot send an mDNS packet"))
    }
}

/// Joins the mDNS group on the interface with this address and index.
pub(super) fn join(ip: IpAddr, index: u32) -> io::Result<(UdpSocket, SocketAddr)> {
    let domain = Domain::for_address((ip, PORT).into());
    let socket = socket2::Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    // The port is shared with other peers and with the system's own responder.
    platform::share_port(&socket)?;
    socket.set_nonblocking(true)?;
    let group = match ip {
        IpAddr::V4(ip) => {
            platform::only_joined_groups(&socket)?;
            socket.join_multicast_v4(&GROUP_V4, &ip)?;
            socket.set_multicast_if_v4(&ip)?;
            socket.set_multicast_ttl_v4(HOPS)?;
            SocketAddr::from((GROUP_V4, PORT))
        }
        IpAddr::V6(_) => {
            socket.set_only_v6(true)?;
            socket.join_multicast_v6(&GROUP_V6, index)?;
            socket.set_multicast_if_v6(index)?;
            socket.set_multicast_hops_v6(HOPS)?;
            SocketAddrV6::new(GROUP_V6, PORT, 0, index).into()
        }
    };
    // A socket on the wildcard address would take unicast packets from the system's responder
    // (RFC 6762, 15.1). Only Linux can send from a socket that is bound to a group.
    let bound = match ip {
        _ if platform::SENDS_FROM_GROUP => group,
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, PORT).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, PORT).into(),
    };
    socket.bind(&bound.into())?;
    Ok((UdpSocket::from_std(socket.into())?, group))
}
