//! [`Sockets`], one mDNS socket per interface and IP version.
//!
//! Each socket names its interface, so the host needs no default route and no multicast route.

use std::{
    future::poll_fn,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    task::Poll,
};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::{io::ReadBuf, net::UdpSocket};
use tracing::{debug, warn};

use crate::{address::Address, limits::LAN_SOCKETS};

const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);

/// The hop limit that RFC 6762 asks for. Routers do not forward these groups at all.
const HOPS: u32 = 255;

#[derive(Default)]
pub(super) struct Sockets {
    /// Each socket with the group address that it sends to.
    sockets: Vec<(UdpSocket, SocketAddr)>,
    pub(super) interfaces: usize,
}

impl Sockets {
    /// Opens sockets on the multicast interfaces that have one of `addresses`.
    pub(super) fn open(addresses: &[Address]) -> Self {
        let listens = |ip: &IpAddr| {
            let has_ip = |it: &Address| matches!(it, Address::Ip(it) if it.ip() == *ip);
            addresses.iter().any(has_ip)
        };
        let mut opened = Self::default();
        for interface in netdev::get_interfaces() {
            if interface.is_loopback() || !interface.is_multicast() {
                continue;
            }
            let mut ips: Vec<_> = interface.ip_addrs().into_iter().filter(listens).collect();
            ips.dedup_by_key(|ip| ip.is_ipv4());
            let before = opened.sockets.len();
            for ip in ips.into_iter().take(LAN_SOCKETS - before) {
                match join(ip, interface.index) {
                    Ok(socket) => opened.sockets.push(socket),
                    Err(error) => warn!(interface.name, %ip, %error, "cannot use mDNS"),
                }
            }
            opened.interfaces += usize::from(opened.sockets.len() > before);
        }
        opened
    }

    /// Sends a packet on every interface. A failure is not retried, as announcements repeat.
    pub(super) fn send(&self, packet: &[u8]) {
        for (socket, group) in &self.sockets {
            // tokio's `try_send_to` would refuse a new socket whose readiness it has not yet seen.
            if let Err(error) = socket2::SockRef::from(socket).send_to(packet, &(*group).into()) {
                debug!(%group, %error, "cannot send an mDNS packet");
            }
        }
    }

    /// Receives one packet and returns its length, which is 0 after an error. Cancel-safe.
    pub(super) async fn recv(&mut self, buffer: &mut [u8]) -> usize {
        poll_fn(|cx| {
            for _ in 0..self.sockets.len() {
                // Taking turns keeps a flood on one interface from starving the others.
                self.sockets.rotate_left(1);
                let mut buffer = ReadBuf::new(buffer);
                if self.sockets[0].0.poll_recv_from(cx, &mut buffer).is_ready() {
                    return Poll::Ready(buffer.filled().len());
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Joins the mDNS group on the interface with this address and index.
fn join(ip: IpAddr, index: u32) -> io::Result<(UdpSocket, SocketAddr)> {
    let domain = Domain::for_address((ip, PORT).into());
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    // The port is shared with other peers and with the system's own responder.
    socket.set_reuse_address(true)?;
    #[cfg(unix)]
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    let group = match ip {
        IpAddr::V4(ip) => {
            #[cfg(target_os = "linux")]
            socket.set_multicast_all_v4(false)?;
            socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)).into())?;
            socket.join_multicast_v4(&GROUP_V4, &ip)?;
            socket.set_multicast_if_v4(&ip)?;
            socket.set_multicast_ttl_v4(HOPS)?;
            SocketAddr::from((GROUP_V4, PORT))
        }
        IpAddr::V6(_) => {
            socket.set_only_v6(true)?;
            socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, PORT)).into())?;
            socket.join_multicast_v6(&GROUP_V6, index)?;
            socket.set_multicast_if_v6(index)?;
            socket.set_multicast_hops_v6(HOPS)?;
            SocketAddrV6::new(GROUP_V6, PORT, 0, index).into()
        }
    };
    Ok((UdpSocket::from_std(socket.into())?, group))
}
