//! The address book: the addresses of other peers, kept per source.
//!
//! A source replaces or removes only its own addresses. A peer is dialed as long as any source
//! lists it. The book holds at most [`PEERS`] peers, which is also the core's limit.

use std::collections::BTreeMap;

use quorate_core::{PeerId, limits::PEERS};
use quorate_net::Address;

use crate::{limits::KNOWN_ADDRESSES, model::discovery::Source};

/// The addresses of other peers.
#[derive(Debug, Default)]
pub(in crate::driver) struct Addresses {
    peers: BTreeMap<PeerId, BTreeMap<Source, Vec<Address>>>,
}

impl Addresses {
    /// Starts with the peers that the application gives and those of the data directory.
    pub(in crate::driver) fn new(
        me: PeerId,
        given: Vec<(PeerId, Vec<Address>)>,
        stored: &BTreeMap<PeerId, Vec<Address>>,
    ) -> Self {
        let mut book = Self::default();
        for (peer, list) in given {
            book.add(peer, Source::Static, list);
        }
        for (peer, list) in stored {
            book.set(*peer, Source::Stored, list.clone());
        }
        book.peers.remove(&me);
        book
    }

    /// Returns true if the application gave `peer` by ticket, id or host.
    pub(in crate::driver) fn is_given(&self, peer: PeerId) -> bool {
        self.get(peer, Source::Static).is_some() || self.get(peer, Source::Host).is_some()
    }

    /// Replaces the addresses that `source` gives for `peer`. Returns false if the book is full.
    pub(super) fn set(&mut self, peer: PeerId, source: Source, mut list: Vec<Address>) -> bool {
        // Peers that have not authenticated must leave room for those that have.
        let limit = match source {
            Source::Host | Source::Lan | Source::Probe => PEERS / 2,
            _ => PEERS,
        };
        if self.peers.len() >= limit && !self.peers.contains_key(&peer) {
            return false;
        }
        // A relay is the only way to some peers, so it must survive the truncation.
        if list.len() > KNOWN_ADDRESSES {
            list.sort_by_key(|address| !matches!(address, Address::Relay(_)));
            list.truncate(KNOWN_ADDRESSES);
        }
        self.peers.entry(peer).or_default().insert(source, list);
        true
    }

    /// Like [`Self::set`], but keeps the source's earlier addresses after the new ones.
    pub(super) fn add(&mut self, peer: PeerId, source: Source, mut list: Vec<Address>) -> bool {
        let earlier = self.get(peer, source).unwrap_or_default();
        let earlier: Vec<_> = earlier.iter().filter(|it| !list.contains(it)).collect();
        list.extend(earlier.into_iter().cloned());
        self.set(peer, source, list)
    }

    /// Removes what `sources` give for `peer`. Returns true if that removes the peer.
    pub(super) fn remove(&mut self, peer: PeerId, sources: &[Source]) -> bool {
        let Some(lists) = self.peers.get_mut(&peer) else {
            return false;
        };
        lists.retain(|source, _| !sources.contains(source));
        lists.is_empty() && self.peers.remove(&peer).is_some()
    }

    /// Returns the addresses that `source` gives for `peer`, if it lists the peer.
    pub(super) fn get(&self, peer: PeerId, source: Source) -> Option<&[Address]> {
        Some(self.peers.get(&peer)?.get(&source)?)
    }

    #[cfg(feature = "mesh")]
    pub(super) fn has(&self, peer: PeerId) -> bool {
        self.peers.contains_key(&peer)
    }

    pub(in crate::driver) fn peers(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.peers.keys().copied()
    }

    /// Returns the peers that `source` lists.
    pub(super) fn listed_by(&self, source: Source) -> Vec<PeerId> {
        let is_listed = |peer: &PeerId| self.get(*peer, source).is_some();
        self.peers().filter(is_listed).collect()
    }

    /// Returns all addresses of `peer`, in the order of their sources.
    pub(super) fn of(&self, peer: PeerId) -> impl Iterator<Item = (&Address, Source)> {
        let lists = self.peers.get(&peer).into_iter().flatten();
        lists.flat_map(|(source, list)| list.iter().map(|address| (address, *source)))
    }

    /// Returns at most [`KNOWN_ADDRESSES`] distinct addresses to dial. The sources take turns, so
    /// that a source with many wrong addresses cannot displace the others.
    pub(in crate::driver) fn to_dial(&self, peer: PeerId) -> Vec<Address> {
        let mut chosen = Vec::new();
        for turn in 0..KNOWN_ADDRESSES {
            let lists = self.peers.get(&peer).into_iter().flat_map(BTreeMap::values);
            for address in lists.filter_map(|list| list.get(turn)) {
                if chosen.len() < KNOWN_ADDRESSES && !chosen.contains(address) {
                    chosen.push(address.clone());
                }
            }
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: PeerId = PeerId([1; 32]);

    fn at(ports: impl IntoIterator<Item = u16>) -> Vec<Address> {
        let address = |port| Address::Ip(([192, 0, 2, 1], port).into());
        ports.into_iter().map(address).collect()
    }

    #[test]
    fn a_source_replaces_and_removes_only_its_own_addresses() {
        let mut book = Addresses::default();
        book.set(PEER, Source::Static, at([1]));
        book.set(PEER, Source::Lan, at([2]));
        book.set(PEER, Source::Lan, at([3, 1]));
        assert_eq!(book.to_dial(PEER), at([3, 1]));
        assert!(!book.remove(PEER, &[Source::Lan]));
        assert_eq!(book.to_dial(PEER), at([1]));
        assert!(book.remove(PEER, &[Source::Static]));
        assert_eq!(book.peers().count(), 0);
    }

    #[test]
    fn a_source_with_many_addresses_displaces_no_other() {
        let mut book = Addresses::default();
        book.set(PEER, Source::Stored, at([1]));
        for port in 100..200 {
            book.add(PEER, Source::Exchange, at([port]));
        }
        assert_eq!(book.of(PEER).count(), KNOWN_ADDRESSES + 1);
        let dialed = book.to_dial(PEER);
        assert_eq!(dialed.len(), KNOWN_ADDRESSES);
        assert_eq!(dialed[..2], at([199, 1]));
    }

    #[test]
    fn a_flood_of_announcements_leaves_room_for_authenticated_peers() {
        let mut book = Addresses::default();
        for (source, fill, limit) in [(Source::Lan, 2, PEERS / 2), (Source::Announced, 3, PEERS)] {
            for number in 0..2 * PEERS as u64 {
                let mut id = [fill; 32];
                id[..8].copy_from_slice(&number.to_le_bytes());
                book.set(PeerId(id), source, at([1]));
            }
            assert_eq!(book.peers().count(), limit);
        }
    }
}
