//! [`Table`], the peers that have announced themselves on the LAN.
//!
//! A change is recorded only once its event is queued. If the queue is full, the peer's next
//! announcement or the next expiry check repeats the change.
//!
//! A peer announces other addresses on each interface, so each address expires on its own.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_core::PeerId;
use tokio::{sync::mpsc, time::Instant};

use super::LanEvent;
use crate::{
    address::Address,
    limits::{INTRODUCTION_ADDRESSES, LAN_EXPIRY, LAN_OTHER_PEERS, LAN_PEERS, LAN_REFRESH},
};

pub(super) struct Table {
    /// Peers with a valid tag.
    peers: BTreeMap<PeerId, Entry>,
    /// Peers without a valid tag, and when they were last heard.
    others: BTreeMap<PeerId, Instant>,
    events: mpsc::Sender<LanEvent>,
}

struct Entry {
    reported: LanEvent,
    heard: Instant,
    /// When each address was last announced.
    addresses: BTreeMap<Address, Instant>,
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
        let shares_group = |it: &&Entry| matches!(it.reported, LanEvent::Found { .. });
        (
            self.peers.values().filter(shares_group).count(),
            self.others.len(),
        )
    }

    /// Records an announcement with a valid tag.
    pub(super) fn insert(&mut self, peer: PeerId, addresses: Vec<Address>, now: Instant) {
        let found = |addresses| LanEvent::Found { peer, addresses };
        self.report(peer, addresses, found, now);
    }

    /// Like [`Self::insert`], for a peer that shares only the mesh key.
    pub(super) fn insert_in_mesh(&mut self, peer: PeerId, addresses: Vec<Address>, now: Instant) {
        let found = |addresses| LanEvent::FoundInMesh { peer, addresses };
        self.report(peer, addresses, found, now);
    }

    fn report(
        &mut self,
        peer: PeerId,
        announced: Vec<Address>,
        event: impl FnOnce(Vec<Address>) -> LanEvent,
        now: Instant,
    ) {
        self.others.remove(&peer);
        let known = self.peers.get(&peer);
        if known.is_none() && self.peers.len() >= LAN_PEERS {
            return;
        }
        let earlier = known.map(|it| it.addresses.clone()).unwrap_or_default();
        let addresses = merge(announced, earlier, now);
        let reported = event(addresses.keys().cloned().collect());
        let is_same = known.is_some_and(|it| it.reported == reported);
        if is_same || self.events.try_send(reported.clone()).is_ok() {
            let entry = Entry {
                reported,
                heard: now,
                addresses,
            };
            self.peers.insert(peer, entry);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.peers.is_empty() && self.others.is_empty()
    }

    /// Returns true if a peer with a valid tag is about to expire.
    pub(super) fn needs_refresh(&self, now: Instant) -> bool {
        self.peers.values().any(|it| now >= it.heard + LAN_REFRESH)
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
        self.peers.retain(|&peer, entry| {
            now < entry.heard + LAN_EXPIRY || self.events.try_send(LanEvent::Lost { peer }).is_err()
        });
    }
}

/// Adds to `announced` the newest `earlier` addresses that have neither expired nor a new port.
fn merge(
    announced: Vec<Address>,
    earlier: BTreeMap<Address, Instant>,
    now: Instant,
) -> BTreeMap<Address, Instant> {
    let is_replaced = |old: &Address| {
        announced.iter().any(|new| match (old, new) {
            (Address::Ip(old), Address::Ip(new)) => old.ip() == new.ip(),
            _ => old == new,
        })
    };
    let mut kept = Vec::from_iter(earlier);
    kept.retain(|(address, heard)| now < *heard + LAN_EXPIRY && !is_replaced(address));
    kept.sort_by_key(|(_, heard)| Reverse(*heard));
    let all = announced.into_iter().map(|it| (it, now)).chain(kept);
    all.take(INTRODUCTION_ADDRESSES).collect()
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
    fn the_addresses_of_two_interfaces_add_up_and_expire_apart() {
        let (sender, mut events) = mpsc::channel(8);
        let (mut table, now) = (Table::new(sender), Instant::now());
        let second = vec![Address::Ip(([10, 0, 1, 1], 1).into())];
        for _ in 0..3 {
            table.insert(PEER, at(1), now);
            table.insert(PEER, second.clone(), now);
        }
        assert!(!table.needs_refresh(now) && table.needs_refresh(now + LAN_REFRESH));
        table.insert(PEER, at(1), now + LAN_EXPIRY);
        let both = LanEvent::Found {
            peer: PEER,
            addresses: [at(1), second].concat(),
        };
        let reported: Vec<_> = std::iter::from_fn(|| events.try_recv().ok()).collect();
        assert_eq!(reported, [found(1), both, found(1)]);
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
