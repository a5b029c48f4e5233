//! [`LanName`]: one name on the LAN, such as `chat.local`, for all members of a group.
//!
//! Each member answers with its own address, as a shared record with a short TTL. The name then
//! needs no leader, and a closed laptop's address leaves the resolvers' caches within seconds. A
//! TXT record tells the members from another group that wants the name, and [`claim`] decides
//! between the two.

mod claim;
mod packets;

use std::{
    future::poll_fn,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    task::Poll,
};

use simple_dns::{Packet, PacketFlag};
use socket2::SockRef;
use tokio::{
    io::ReadBuf,
    net::UdpSocket,
    task::spawn_blocking,
    time::{Instant, sleep_until},
};
use tracing::debug;

use self::claim::{Claim, Tag};
use super::{
    codec,
    sockets::{PORT, join},
};
use crate::limits::{LAN_NAME_TTL, LAN_PACKET, LAN_SOCKETS};

/// Answers for a name on each multicast interface with IPv4, while [`Self::next`] is awaited.
#[derive(Debug)]
pub struct LanName {
    name: String,
    tag: Tag,
    /// The one address to answer with, unless it stands for every interface.
    address: IpAddr,
    links: Vec<Link>,
    rescan_at: Instant,
    reported: Option<NameState>,
}

/// Whether a [`LanName`] answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum NameState {
    /// The group has the name on every interface.
    Held,
    /// Another group or host has the name on some interface.
    Taken,
    /// No interface can be used.
    NoInterface,
}

/// The name on one interface.
#[derive(Debug)]
struct Link {
    address: Ipv4Addr,
    index: u32,
    udp: UdpSocket,
    group: SocketAddr,
    claim: Claim,
}

impl LanName {
    /// Prepares to answer for `name`, together with all peers that have the same `owner`.
    pub fn new(name: String, owner: &[u8], address: IpAddr) -> Self {
        let mut tag = Tag::default();
        let mut hasher = blake3::Hasher::new_derive_key("quorate lan name 1");
        hasher.update(owner).finalize_xof().fill(&mut tag);
        Self {
            name,
            tag,
            address,
            links: Vec::new(),
            rescan_at: Instant::now(),
            reported: None,
        }
    }

    /// Answers queries until the state changes. A peer that is not healthy answers only while no
    /// healthy one does. Cancel-safe.
    pub async fn next(&mut self, is_healthy: impl Fn() -> bool) -> NameState {
        let mut buffer = vec![0; LAN_PACKET];
        loop {
            let deadlines = self.links.iter().map(|link| link.claim.deadline());
            let deadline = deadlines.fold(self.rescan_at, Instant::min);
            tokio::select! {
                () = sleep_until(deadline) => self.wake(is_healthy()).await,
                received = receive(&mut self.links, &mut buffer) => {
                    if let Some((length, from)) = received {
                        self.on_packet(&buffer[..length], from, &is_healthy);
                    }
                }
            }
            if let Some(state) = self.state().filter(|state| self.reported != Some(*state)) {
                self.reported = Some(state);
                return state;
            }
        }
    }

    /// Returns `None` during a probe.
    fn state(&self) -> Option<NameState> {
        let mut claims = self.links.iter().map(|link| &link.claim);
        if self.links.is_empty() {
            Some(NameState::NoInterface)
        } else if claims.clone().any(Claim::has_yielded) {
            Some(NameState::Taken)
        } else {
            claims.all(Claim::is_holding).then_some(NameState::Held)
        }
    }

    async fn wake(&mut self, is_healthy: bool) {
        if self.rescan_at <= Instant::now() {
            let address = self.address;
            if let Ok(found) = spawn_blocking(move || interfaces(address)).await {
                self.update_links(found);
            }
            self.rescan_at = Instant::now() + LAN_NAME_TTL;
        }
        let now = Instant::now();
        for link in &mut self.links {
            if link.claim.take_query(now) {
                link.send(&packets::query(&self.name), link.group);
            }
            if let Some(answer) = link.claim.take_answer(is_healthy, now) {
                link.send(
                    &packets::response(&self.name, link.address, answer),
                    link.group,
                );
            }
        }
    }

    /// A new address may be on another network, so it starts with a new claim.
    fn update_links(&mut self, found: Vec<(Ipv4Addr, u32)>) {
        self.links
            .retain(|link| found.contains(&(link.address, link.index)));
        for (address, index) in found {
            if self.links.iter().any(|link| link.index == index) {
                continue;
            }
            match join(address.into(), index) {
                Ok((udp, group)) => self.links.push(Link {
                    address,
                    index,
                    udp,
                    group,
                    claim: Claim::new(self.tag, Instant::now()),
                }),
                Err(error) => debug!(%address, %error, "cannot use mDNS"),
            }
        }
    }

    /// Handles a packet that the first link has received.
    fn on_packet(&mut self, bytes: &[u8], from: SocketAddr, is_healthy: impl Fn() -> bool) {
        let (link, now) = (&mut self.links[0], Instant::now());
        let Some(packet) = codec::parse(bytes) else {
            return;
        };
        if packet.has_flags(PacketFlag::RESPONSE) {
            let heard = packets::read_response(&self.name, &packet);
            match heard.filter(|_| from.port() == PORT) {
                // Multicast loops back to its sender.
                Some(Some(own)) if own.tag == self.tag && from.ip() == link.address => {}
                Some(answer) => link.claim.on_answer(answer, now),
                None => {}
            }
        } else if !packets::asks_for(&self.name, &packet) {
        } else if from.port() == PORT && !packet.name_servers.is_empty() {
            // Only a probe has records in this section (RFC 6762, section 8.2).
            link.claim.on_probe(now);
        } else if from.port() == PORT {
            link.claim.on_query(now);
        } else if let Some(answer) = link.claim.take_unicast(is_healthy(), now) {
            let response = packets::response(&self.name, link.address, answer);
            link.send(&packets::for_plain_client(response, &packet), from);
        }
    }
}

impl Drop for LanName {
    fn drop(&mut self) {
        for link in self.links.iter().filter(|link| link.claim.is_holding()) {
            link.send(&packets::goodbye(&self.name, link.address), link.group);
        }
    }
}

impl Link {
    /// A failure is not retried, because queries repeat.
    fn send(&self, packet: &Packet<'_>, to: SocketAddr) {
        let bytes = codec::encode(packet).unwrap_or_default();
        if let Err(error) = SockRef::from(&self.udp).send_to(&bytes, &to.into()) {
            debug!(%to, %error, "cannot send an mDNS packet");
        }
    }
}

/// Receives one packet, and moves its link to the front. Returns `None` after an error.
async fn receive(links: &mut [Link], buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
    poll_fn(|cx| {
        for _ in 0..links.len() {
            // Taking turns keeps a flood on one interface from starving the others.
            links.rotate_left(1);
            let mut buffer = ReadBuf::new(buffer);
            if let Poll::Ready(from) = links[0].udp.poll_recv_from(cx, &mut buffer) {
                return Poll::Ready(from.ok().map(|from| (buffer.filled().len(), from)));
            }
        }
        Poll::Pending
    })
    .await
}

/// Lists the address and the index of each multicast interface that `bound` covers. Blocks.
fn interfaces(bound: IpAddr) -> Vec<(Ipv4Addr, u32)> {
    let all = netdev::interfaces();
    let usable = all.filter(|it| it.is_up() && it.is_multicast() && !it.is_loopback());
    let found = usable.filter_map(|interface| {
        let mut addresses = interface.ipv4_addrs().into_iter();
        let address = addresses.find(|address| bound.is_unspecified() || bound == *address)?;
        Some((address, interface.index))
    });
    found.take(LAN_SOCKETS).collect()
}
