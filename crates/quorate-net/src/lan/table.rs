//! [`Table`], the peers that have announced themselves on the LAN.
//!
//! A change is recorded only once its event is queued. If the queue is full, the peer's next
//! announcement or the next expiry check repeats the change.

use std::collections::BTreeMap;

use quorate_core::PeerId;
use tokio::{sync::mpsc, time::Instant};

use super::LanEvent;
use crate::{
    address::Address,
    limits::{LAN_EXPIRY, LAN_OTHER_PEERS, LAN_PEERS},
};

pub(super) struct Table {
    /// Peers with a valid tag: their addresses, and when they were last heard.
    peers: BTreeMap<PeerId, (LanEvent, Instant)>,
    /// Peers without a valid tag, and when they were last heard.
    others: BTreeMap<PeerId, Instant>,
    events: mpsc::Sender<LanEvent>,
}

impl Table {
    pub(super) fn new(events: mpsc::Sender<LanEvent>) -> Self {
        Self {
            peers: BTreeMap::new(),
            others: BTreeMap::new(),
            events,
        }
    }

    /// Returns the numbers of peers with and without a valid tag.
    pub(super) fn counts(&self) -> (usize, usize) {
        let shares_group = |(found, _): &&_| matches!(found, LanEvent::Found { .. });
        (
            self.peers.values().filter(shares_group).count(),
            self.others.len(),
        )
    }

    /// Records an announcement with a valid tag.
    pub(super) fn insert(&mut self, peer: PeerId, addresses: Vec<Address>, now: Instant) {
        self.report(peer, LanEvent::Found { peer, addresses }, now);
    }

    /// Like [`Self::insert`], for a peer that shares only the mesh key.
    pub(super) fn insert_in_mesh(&mut self, peer: PeerId, addresses: Vec<Address>, now: Instant) {
        self.report(peer, LanEvent::FoundInMesh { peer, addresses }, now);
    }

    fn report(&mut self, peer: PeerId, found: LanEvent, now: Instant) {
        self.others.remove(&peer);
        let full = self.peers.len() >= LAN_PEERS;
        match self.peers.get_mut(&peer) {
            Some((known, heard)) if *known == found => *heard = now,
            None if full => {}
            _ => {
                if self.events.try_send(found.clone()).is_ok() {
                    self.peers.insert(peer, (found, now));
                }
            }
        }
    }

    /// Records an announcement without a valid tag.
    pub(super) fn insert_other(&mut self, peer: PeerId, now: Instant) {
        let has_room = self.others.len() < LAN_OTHER_PEERS || self.others.contains_key(&peer);
        if has_room && !self.peers.contains_key(&peer) {
            self.others.insert(peer, now);
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.others.retain(|_, heard| now < *heard + LAN_EXPIRY);
        self.peers.retain(|&peer, (_, heard)| {
            now < *heard + LAN_EXPIRY || self.events.try_send(LanEvent::Lost { peer }).is_err()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: PeerId = PeerId([0; 32]);

    fn at(port: u16) -> Vec<Address> {
        vec![Address::Ip(([10, 0, 0, 1], port).into())]
    }

    fn found(port: u16) -> LanEvent {
        LanEvent::Found {
            peer: PEER,
            addresses: at(port),
        }
    }

    #[test]
    fn invented_peers_are_bounded_and_displace_no_real_peer() {
        let (sender, mut events) = mpsc::channel(1);
        let (mut table, now) = (Table::new(sender), Instant::now());
        for number in 0..10_000_u32 {
            table.insert_other(PeerId(blake3::hash(&number.to_be_bytes()).into()), now);
        }
        table.insert(PEER, at(1), now);
        table.insert_other(PEER, now);
        assert_eq!(table.counts(), (1, LAN_OTHER_PEERS));
        assert_eq!(events.try_recv(), Ok(found(1)));
        table.expire(now + LAN_EXPIRY);
        assert_eq!(table.counts(), (0, 0));
    }

    #[test]
    fn a_full_queue_delays_changes_and_loses_none() {
        let (sender, mut events) = mpsc::channel(1);
        let (mut table, now) = (Table::new(sender), Instant::now());
        table.insert(PEER, at(1), now);
        table.insert(PEER, at(2), now);
        assert_eq!(events.try_recv(), Ok(found(1)));
        table.insert(PEER, at(2), now);
        table.expire(now + LAN_EXPIRY);
        assert_eq!(events.try_recv(), Ok(found(2)));
        table.insert(PEER, at(2), now);
        assert!(events.try_recv().is_err());
        table.expire(now + LAN_EXPIRY);
        assert_eq!(events.try_recv(), Ok(LanEvent::Lost { peer: PEER }));
    }
}
