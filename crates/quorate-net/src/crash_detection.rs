//! Crash detection: a silent TCP connection beside a link, which the kernel ends with the process.
//!
//! A process that dies cannot close its QUIC connections, so its peers would wait for a timeout.
//! Its kernel does close TCP connections, within a millisecond. A pair of peers holds at most one
//! such connection, whichever of them has dialed it, until their link closes.
//!
//! ```text
//! dialer                                  listener
//!    | -- proof of the link (32 bytes) -->   |
//!    | <-- proof of the link (32 bytes) --   |
//!    |              silence                  |
//! ```
//!
//! A NAT or a firewall can end the connection too, usually by a reset. So a reset counts only if
//! the other peer has announced that its own kernel sends one. An end that counts causes a *probe*:
//! a second connection, which a running peer answers and closes. Only a refused probe becomes an
//! [`Event::CrashHint`](crate::Event::CrashHint), and the core checks even that on the link. If the
//! connection was closed in order, a dial that no kernel answers counts as refused.
//!
//! Rejected alternative: ICMP's "port unreachable". Linux limits those answers per host, and QUIC's
//! own packets to the dead port use them up.

mod connection;
mod listener;
mod proof;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard},
};

use quorate_core::LinkId;
use quorate_env::unstable::Locked as _;
use tokio::{
    net::TcpStream,
    sync::{mpsc, watch},
    task::JoinSet,
};

use self::{connection::Connection, proof::Proofs};
use crate::{Transport, fixed_address::fixed_address, platform};

/// The TCP ports on which a peer listens. 0 stands for none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct CrashPorts {
    /// The port for IPv4.
    pub v4: u16,
    /// The port for IPv6.
    pub v6: u16,
    /// The only address on which the peer listens, unless that is a loopback address.
    pub fixed_ip: Option<IpAddr>,
    /// Whether the peer's kernel resets the connections of a dead process.
    pub resets_at_exit: bool,
}

impl CrashPorts {
    /// Returns the listener of a peer whose link has a path to `remote`.
    fn address(self, remote: IpAddr) -> Option<SocketAddr> {
        let remote = remote.to_canonical();
        // A link within one machine may use the spare socket, beside which nothing listens. Any
        // other path may cross a NAT, so its address is better than the announced one.
        let fixed = self.fixed_ip.filter(|_| remote.is_loopback());
        let ip = fixed.unwrap_or(remote);
        let port = if ip.is_ipv4() { self.v4 } else { self.v6 };
        (port != 0).then(|| SocketAddr::new(ip, port))
    }
}

/// The listeners and the connections of one peer. Dropping the value closes them.
#[derive(Debug)]
pub struct CrashDetector {
    transport: Transport,
    ports: CrashPorts,
    links: Links,
    tasks: JoinSet<()>,
}

/// The links that may have a connection.
#[derive(Clone, Debug, Default)]
struct Links(Arc<Mutex<BTreeMap<LinkId, Watched>>>);

#[derive(Debug)]
struct Watched {
    proofs: Proofs,
    /// Passes an accepted connection to the link's task, which ends when this sender is dropped.
    accepted: mpsc::Sender<TcpStream>,
    /// The other peer's ports, once this peer wants to hear of its crash.
    wanted: watch::Sender<Option<CrashPorts>>,
}

impl Links {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<LinkId, Watched>> {
        self.0.locked()
    }
}

impl CrashDetector {
    /// Listens on the IP addresses of the transport's endpoint, at `port`, or at any free port if
    /// that is 0. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// A fixed port cannot be bound. A peer that gets no free port only dials.
    pub fn start(transport: &Transport, port: u16) -> io::Result<Self> {
        let mut detector = Self {
            transport: transport.clone(),
            ports: CrashPorts {
                resets_at_exit: platform::RESETS_AT_EXIT,
                ..CrashPorts::default()
            },
            links: Links::default(),
            tasks: JoinSet::new(),
        };
        let endpoint = transport.endpoint();
        let fixed = fixed_address(endpoint);
        detector.ports.fixed_ip = fixed.map(|address| address.ip());
        let sockets = fixed.map_or_else(|| endpoint.bound_sockets(), |address| vec![address]);
        for mut address in sockets {
            address.set_port(port);
            match detector.listen(address) {
                Ok(()) => {}
                Err(error) if port != 0 => return Err(error),
                Err(error) => tracing::warn!(%address, %error, "cannot listen for crash detection"),
            }
        }
        Ok(detector)
    }

    /// Listens on `address`, unless its IP version has a listener.
    fn listen(&mut self, address: SocketAddr) -> io::Result<()> {
        let port = match address {
            SocketAddr::V4(_) => &mut self.ports.v4,
            SocketAddr::V6(_) => &mut self.ports.v6,
        };
        if *port == 0 {
            let socket = listener::bind(address)?;
            *port = socket.local_addr()?.port();
            self.tasks.spawn(listener::run(socket, self.links.clone()));
        }
        Ok(())
    }

    /// Returns the ports to announce to other peers.
    pub fn ports(&self) -> CrashPorts {
        self.ports
    }

    /// Accepts a connection from the peer of an authenticated link.
    pub fn add_link(&mut self, id: LinkId) {
        let Some((link, inbox)) = self.transport.link(id) else {
            return;
        };
        let Some(proofs) = Proofs::of(&link, self.transport.peer()) else {
            return;
        };
        let (accepted, arrivals) = mpsc::channel(1);
        let (wanted, wants) = watch::channel(None);
        let connection = Connection {
            is_lower: self.transport.peer() < link.peer,
            fixed_ip: self.ports.fixed_ip,
            link,
            inbox,
            proofs,
            arrivals,
            wants,
        };
        self.tasks.spawn(connection.run());
        let watched = Watched {
            proofs,
            accepted,
            wanted,
        };
        self.links.lock().insert(id, watched);
    }

    /// Keeps a connection to the peer of a link, which listens on `ports`, and reports its crash.
    pub fn watch(&self, id: LinkId, ports: CrashPorts) {
        if let Some(watched) = self.links.lock().get(&id) {
            let wanted = &watched.wanted;
            wanted.send_if_modified(|before| before.replace(ports) != Some(ports));
        }
    }

    /// Closes the connection of a link that is down.
    pub fn remove_link(&mut self, id: LinkId) {
        self.links.lock().remove(&id);
        while self.tasks.try_join_next().is_some() {}
    }

    /// Closes everything, and returns once the ports are free. Cancel-safe.
    pub async fn close(&mut self) {
        self.tasks.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_over_loopback_gives_way_to_the_announced_address() {
        for (fixed, remote, expected) in [
            (None, "127.0.0.1", "127.0.0.1:4"),
            (None, "::ffff:192.0.2.1", "192.0.2.1:4"),
            (Some("10.0.0.1"), "127.0.0.1", "10.0.0.1:4"),
            (Some("10.0.0.1"), "192.0.2.1", "192.0.2.1:4"),
            (Some("fd00::1"), "127.0.0.1", "[fd00::1]:6"),
        ] {
            let ports = CrashPorts {
                v4: 4,
                v6: 6,
                fixed_ip: fixed.map(|ip| ip.parse().unwrap()),
                resets_at_exit: false,
            };
            let address = ports.address(remote.parse().unwrap()).unwrap();
            assert_eq!(address.to_string(), expected);
        }
    }
}
