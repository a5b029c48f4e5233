//! The task that announces this peer, answers queries, and reads the announcements of other peers.

use std::net::SocketAddr;

use futures::{StreamExt, stream::BoxStream};
use quorate_core::{GroupKey, NetworkId, PeerId};
use simple_dns::{Packet, PacketFlag};
use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::{Instant, sleep_until},
};
use tracing::warn;

use super::{
    Keys, LanDiscovery, LanEvents, LanStatus, Report,
    announcement::Announcement,
    codec,
    records::{Records, asks_all_peers},
    sockets::{Interface, PORT, Sockets},
    table::Table,
};
use crate::{
    address::Address,
    limits::{LAN_INTERVAL, LAN_KEYS, LAN_MULTICAST_INTERVAL, LAN_PACKET, SIGHTINGS},
    transport::Transport,
};

struct Responder {
    peer: PeerId,
    network: NetworkId,
    keys: Keys,
    addresses: Vec<Address>,
    sockets: Sockets,
    table: Table,
    report: watch::Sender<Report>,
    /// When the table is next checked for old entries.
    expire_at: Instant,
    /// When the interfaces are next listed again, if one has failed.
    rescan_at: Instant,
}

pub(super) fn spawn(transport: &Transport, network: NetworkId) -> (LanDiscovery, LanEvents) {
    let (event_sender, events) = mpsc::channel(SIGHTINGS);
    let (keys, key_changes) = watch::channel(Keys::default());
    let (report_sender, report) = watch::channel(Report::default());
    let now = Instant::now();
    let mut responder = Responder {
        peer: transport.peer(),
        network,
        keys: Keys::default(),
        addresses: transport.addresses(),
        sockets: Sockets::default(),
        table: Table::new(event_sender),
        report: report_sender,
        expire_at: now,
        rescan_at: now + LAN_INTERVAL,
    };
    let interfaces = Interface::list(&responder.addresses);
    responder.sockets.update(interfaces);
    responder.publish_status();
    tokio::spawn(responder.run(key_changes, transport.watch_addresses()));
    (LanDiscovery { keys, report }, LanEvents(events))
}

impl Responder {
    /// Runs until the [`LanDiscovery`] or the endpoint is dropped.
    async fn run(
        mut self,
        mut keys: watch::Receiver<Keys>,
        mut addresses: BoxStream<'static, Vec<Address>>,
    ) {
        let mut buffer = vec![0; LAN_PACKET];
        loop {
            let sends = self
                .sockets
                .open
                .iter()
                .filter_map(|it| it.schedule.deadline());
            let deadline = sends.fold(self.expire_at, Instant::min);
            tokio::select! {
                changed = keys.changed() => {
                    let Ok(()) = changed else { return };
                    self.keys.clone_from(&keys.borrow_and_update());
                    self.update_records();
                }
                changed = addresses.next() => {
                    let Some(addresses) = changed else { return };
                    if addresses != self.addresses {
                        self.addresses = addresses;
                        self.rescan().await;
                    }
                }
                () = sleep_until(deadline) => self.wake().await,
                received = self.sockets.recv(&mut buffer) => {
                    if let Some((len, from)) = received {
                        self.on_packet(&buffer[..len], from);
                    }
                }
            }
            self.publish_status();
        }
    }

    /// Runs the timers that are due.
    async fn wake(&mut self) {
        if self.rescan_at <= Instant::now() && self.sockets.needs_rescan() {
            self.rescan().await;
        }
        let now = Instant::now();
        let mut needs_refresh = false;
        if self.expire_at <= now {
            self.expire_at = now + LAN_MULTICAST_INTERVAL;
            self.table.expire(now);
            needs_refresh = self.table.needs_refresh(now);
        }
        for socket in &mut self.sockets.open {
            if needs_refresh {
                socket.schedule.refresh(now);
            }
            if socket.schedule.take_response(Instant::now()) {
                socket.multicast(Records::response);
            }
            if socket.schedule.take_query(Instant::now()) {
                // Other peers let this query stand in for theirs, so they need this peer's answer.
                socket.multicast(|records| records.query(self.table.is_empty()));
            }
        }
    }

    async fn rescan(&mut self) {
        let addresses = self.addresses.clone();
        if let Ok(interfaces) = spawn_blocking(move || Interface::list(&addresses)).await {
            self.sockets.update(interfaces);
        }
        self.rescan_at = Instant::now() + LAN_INTERVAL;
        self.update_records();
    }

    /// Rebuilds the records of all sockets, and announces those that have changed.
    fn update_records(&mut self) {
        let keys = self.keys.groups.iter().chain(&self.keys.mesh);
        let keys: Vec<GroupKey> = keys.take(LAN_KEYS).cloned().collect();
        if keys.is_empty() {
            return;
        }
        for socket in &mut self.sockets.open {
            let addresses = socket.interface.announced();
            let announcement = Announcement::new(self.peer, &addresses, self.network, &keys);
            match Records::new(&announcement, &socket.interface.local) {
                Ok(records) if socket.records.as_ref() == Some(&records) => {}
                Ok(records) => {
                    socket.records = Some(records);
                    socket.schedule.restart(Instant::now());
                }
                Err(error) => warn!(%error, "cannot encode the mDNS records"),
            }
        }
    }

    /// Handles a packet that the first socket has received.
    fn on_packet(&mut self, bytes: &[u8], from: SocketAddr) {
        let (socket, now) = (&mut self.sockets.open[0], Instant::now());
        let (Some(records), Some(packet)) = (&socket.records, codec::parse(bytes)) else {
            return;
        };
        let is_mdns = from.port() == PORT;
        if packet.has_flags(PacketFlag::RESPONSE) {
            if is_mdns {
                self.on_response(&packet, now);
            }
        } else if !records.is_asked(&packet) {
        } else if is_mdns {
            let is_truncated = packet.has_flags(PacketFlag::TRUNCATION);
            socket.schedule.respond(is_truncated, now);
            if asks_all_peers(&packet) {
                socket.schedule.note_query(now);
            }
        } else if socket.schedule.take_unicast(now) {
            drop(socket.send(&records.legacy_response(&packet), from));
        }
    }

    fn on_response(&mut self, packet: &Packet<'_>, now: Instant) {
        let Some(heard) = Announcement::read(packet).filter(|it| it.peer != self.peer) else {
            return;
        };
        let (peer, addresses) = (heard.peer, heard.addresses());
        if heard.matches(self.network, &self.keys.groups) {
            self.table.insert(peer, addresses, now);
        } else if heard.matches(self.network, self.keys.mesh.as_slice()) {
            self.table.insert_in_mesh(peer, addresses, now);
        } else {
            self.table.insert_other(peer, now);
        }
    }

    fn publish_status(&self) {
        let (peers, other_peers) = self.table.counts();
        let status = LanStatus {
            peers,
            other_peers,
            interfaces: self.sockets.interfaces,
        };
        let failure = self.sockets.failure().cloned();
        self.report.send_replace(Report { status, failure });
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        for socket in &mut self.sockets.open {
            socket.multicast(Records::goodbye);
        }
    }
}
