//! The task that sends this peer's announcements and reads those of other peers.

use futures::{StreamExt, stream::BoxStream};
use quorate_core::{GroupKey, NetworkId, PeerId};
use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::{Instant, sleep_until},
};
use tracing::warn;

use super::{
    Keys, LanDiscovery, LanEvents, LanStatus,
    announcement::{self, Announcement, Message},
    sockets::Sockets,
    table::Table,
};
use crate::{
    address::Address,
    limits::{LAN_INTERVAL, LAN_KEYS, LAN_MIN_INTERVAL, LAN_PACKET, SIGHTINGS},
    transport::Transport,
};

struct Responder {
    peer: PeerId,
    network: NetworkId,
    keys: Keys,
    addresses: Vec<Address>,
    sockets: Sockets,
    table: Table,
    status: watch::Sender<LanStatus>,
    last_sent: Instant,
    next_send: Instant,
}

pub(super) fn spawn(transport: &Transport, network: NetworkId) -> (LanDiscovery, LanEvents) {
    let (event_sender, events) = mpsc::channel(SIGHTINGS);
    let (keys, key_changes) = watch::channel(Keys::default());
    let (status_sender, status) = watch::channel(LanStatus::default());
    let (addresses, now) = (transport.addresses(), Instant::now());
    let responder = Responder {
        peer: transport.peer(),
        network,
        keys: Keys::default(),
        sockets: Sockets::open(&addresses),
        addresses,
        table: Table::new(event_sender),
        status: status_sender,
        last_sent: now,
        next_send: now + LAN_INTERVAL,
    };
    responder.publish_status();
    tokio::spawn(responder.run(key_changes, transport.watch_addresses()));
    (LanDiscovery { keys, status }, LanEvents(events))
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
            tokio::select! {
                changed = keys.changed() => {
                    let Ok(()) = changed else { return };
                    self.keys.clone_from(&keys.borrow_and_update());
                    self.announce_and_query();
                }
                changed = addresses.next() => {
                    let Some(addresses) = changed else { return };
                    if addresses != self.addresses {
                        self.addresses = addresses;
                        self.reopen().await;
                        self.announce_and_query();
                    }
                }
                () = sleep_until(self.next_send) => {
                    self.announce();
                    self.table.expire(Instant::now());
                }
                len = self.sockets.recv(&mut buffer) => self.on_packet(&buffer[..len]),
            }
            self.publish_status();
        }
    }

    async fn reopen(&mut self) {
        let addresses = self.addresses.clone();
        let opened = spawn_blocking(move || Sockets::open(&addresses));
        self.sockets = opened.await.unwrap_or_default();
    }

    fn on_packet(&mut self, packet: &[u8]) {
        if self.announced_keys().next().is_none() {
            return;
        }
        match announcement::decode(packet) {
            Some(Message::Query) => self.next_send = self.last_sent + LAN_MIN_INTERVAL,
            Some(Message::Announcement(heard)) if heard.peer != self.peer => {
                let now = Instant::now();
                if heard.matches(self.network, &self.keys.groups) {
                    self.table.insert(heard.peer, heard.addresses(), now);
                } else if heard.matches(self.network, self.keys.mesh.as_slice()) {
                    self.table
                        .insert_in_mesh(heard.peer, heard.addresses(), now);
                } else {
                    self.table.insert_other(heard.peer, now);
                }
            }
            _ => {}
        }
    }

    /// The query also reaches this peer, which therefore repeats its announcement soon.
    fn announce_and_query(&mut self) {
        self.announce();
        self.send(announcement::query());
    }

    fn announce(&mut self) {
        self.last_sent = Instant::now();
        self.next_send = self.last_sent + LAN_INTERVAL;
        let keys: Vec<_> = self.announced_keys().cloned().collect();
        self.send(Announcement::new(self.peer, &self.addresses, self.network, &keys).encode());
    }

    fn announced_keys(&self) -> impl Iterator<Item = &GroupKey> {
        let Keys { groups, mesh } = &self.keys;
        groups.iter().chain(mesh).take(LAN_KEYS)
    }

    fn send(&self, packet: simple_dns::Result<Vec<u8>>) {
        match packet {
            Ok(_) if self.announced_keys().next().is_none() => {}
            Ok(packet) => self.sockets.send(&packet),
            Err(error) => warn!(%error, "cannot encode an mDNS packet"),
        }
    }

    fn publish_status(&self) {
        let (peers, other_peers) = self.table.counts();
        self.status.send_replace(LanStatus {
            peers,
            other_peers,
            interfaces: self.sockets.interfaces,
        });
    }
}
