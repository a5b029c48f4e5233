//! The peer table: the known peers and the state of the link to each.
//!
//! The table only feeds the status, and no protocol decision depends on it. Times come from this
//! peer's wall clock.

use std::{collections::BTreeMap, sync::Arc};

use chrono::{DateTime, Utc};
use quorate_core::{CloseCode, PeerId};

use crate::limits::REMEMBERED_PEERS;

/// The state of this peer's connection to another peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PeerStatus {
    /// The other peer's id.
    pub peer: PeerId,
    /// The state of the link.
    pub link: LinkState,
    /// When the link entered that state.
    pub since: DateTime<Utc>,
    /// The close code of the last link, if either side gave one.
    pub ended: Option<CloseCode>,
    /// The reason for the last refusal, if there was one since the last established link.
    pub refused: Option<CloseCode>,
}

/// The state of the link to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum LinkState {
    /// Connected, and the peer has authenticated with a group key.
    Up,
    /// Not connected, but the peer's address is known.
    Down,
    /// Not connected, and the peer's address is unknown.
    OutOfSight,
}

impl PeerStatus {
    /// Returns true if the peer is connected or its address is known.
    pub fn is_in_sight(&self) -> bool {
        self.link != LinkState::OutOfSight
    }

    /// Returns true if the link closed because the peer shut down gracefully.
    pub fn said_goodbye(&self) -> bool {
        self.link != LinkState::Up && self.ended == Some(CloseCode::Shutdown)
    }
}

/// The peers that this peer knows of.
#[derive(Debug, Default)]
pub(crate) struct PeerTable {
    known: BTreeMap<PeerId, Known>,
    /// The cached result of [`Self::show`]. Any change clears it.
    shown: Option<Arc<[PeerStatus]>>,
}

#[derive(Debug)]
struct Known {
    found: bool,
    linked: bool,
    since: DateTime<Utc>,
    ended: Option<CloseCode>,
    refused: Option<CloseCode>,
}

impl PeerTable {
    /// Records that a peer's address is known.
    pub(crate) fn found(&mut self, peer: PeerId, now: DateTime<Utc>) {
        self.change(peer, now, |known| known.found = true);
    }

    /// Records that a peer's address is no longer known.
    pub(crate) fn lost(&mut self, peer: PeerId, now: DateTime<Utc>) {
        self.change(peer, now, |known| known.found = false);
    }

    /// Records that a link to a peer is established.
    pub(crate) fn up(&mut self, peer: PeerId, now: DateTime<Utc>) {
        self.change(peer, now, |known| {
            known.linked = true;
            known.refused = None;
        });
    }

    /// Records that a peer was refused. Returns true unless this repeats the last refusal.
    pub(crate) fn refused(&mut self, peer: PeerId, code: CloseCode, now: DateTime<Utc>) -> bool {
        let mut before = None;
        self.change(peer, now, |known| before = known.refused.replace(code));
        before != Some(code)
    }

    /// Records that the link to a peer has closed.
    pub(crate) fn down(&mut self, peer: PeerId, code: Option<CloseCode>, now: DateTime<Utc>) {
        self.change(peer, now, |known| {
            known.linked = false;
            known.ended = code;
        });
    }

    /// Lists a member of a local group, even if it was never discovered.
    pub(crate) fn expect(&mut self, peer: PeerId, now: DateTime<Utc>) {
        if !self.known.contains_key(&peer) {
            self.change(peer, now, |_| {});
        }
    }

    /// Returns true if the peer is connected and has authenticated.
    pub(crate) fn is_up(&self, peer: PeerId) -> bool {
        self.known.get(&peer).is_some_and(|known| known.linked)
    }

    /// Returns the reason for the last refusal of a peer that is not connected.
    pub(crate) fn refusal(&self, peer: PeerId) -> Option<CloseCode> {
        self.known.get(&peer).filter(|known| !known.linked)?.refused
    }

    /// Returns all known peers, in order.
    pub(crate) fn show(&mut self) -> Arc<[PeerStatus]> {
        let known = &self.known;
        let shown = self.shown.get_or_insert_with(|| {
            let status = |(peer, known): (&PeerId, &Known)| PeerStatus {
                peer: *peer,
                link: known.link(),
                since: known.since,
                ended: known.ended,
                refused: known.refused,
            };
            known.iter().map(status).collect()
        });
        Arc::clone(shown)
    }

    fn change(&mut self, peer: PeerId, now: DateTime<Utc>, change: impl FnOnce(&mut Known)) {
        let known = self.known.entry(peer).or_insert(Known {
            found: false,
            linked: false,
            since: now,
            ended: None,
            refused: None,
        });
        let before = known.link();
        change(known);
        if known.link() != before {
            known.since = now;
        }
        self.shown = None;
        self.forget();
    }

    /// Evicts one unconnected peer if the table is full: the one that has been unreachable longest,
    /// or else the one that has been disconnected longest.
    fn forget(&mut self) {
        if self.known.len() <= REMEMBERED_PEERS {
            return;
        }
        let unlinked = self.known.iter().filter(|(_, known)| !known.linked);
        let oldest = unlinked.min_by_key(|(_, known)| (known.found, known.since));
        if let Some(oldest) = oldest.map(|(peer, _)| *peer) {
            self.known.remove(&oldest);
        }
    }
}

impl Known {
    fn link(&self) -> LinkState {
        match (self.linked, self.found) {
            (true, _) => LinkState::Up,
            (false, true) => LinkState::Down,
            (false, false) => LinkState::OutOfSight,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(seconds, 0).unwrap()
    }

    fn peer(number: u16) -> PeerId {
        let mut id = [0; 32];
        id[..2].copy_from_slice(&number.to_be_bytes());
        PeerId(id)
    }

    #[test]
    fn a_peer_is_shown_as_it_stands_and_since_when() {
        let mut peer_table = PeerTable::default();
        let one = peer(1);
        let is = |peer_table: &mut PeerTable, link, since, goodbye| {
            let status = peer_table.show()[0];
            let shown = (status.link, status.since, status.said_goodbye());
            assert_eq!(shown, (link, at(since), goodbye));
        };
        peer_table.expect(one, at(1));
        is(&mut peer_table, LinkState::OutOfSight, 1, false);
        peer_table.found(one, at(2));
        is(&mut peer_table, LinkState::Down, 2, false);
        peer_table.found(one, at(3));
        is(&mut peer_table, LinkState::Down, 2, false);
        peer_table.up(one, at(4));
        is(&mut peer_table, LinkState::Up, 4, false);
        peer_table.lost(one, at(5));
        is(&mut peer_table, LinkState::Up, 4, false);
        peer_table.down(one, Some(CloseCode::Shutdown), at(6));
        is(&mut peer_table, LinkState::OutOfSight, 6, true);
        peer_table.up(one, at(7));
        is(&mut peer_table, LinkState::Up, 7, false);
        peer_table.down(one, None, at(8));
        is(&mut peer_table, LinkState::OutOfSight, 8, false);
    }

    #[test]
    fn a_refusal_is_news_once_until_a_link_stands() {
        let mut peer_table = PeerTable::default();
        let (one, wrong) = (peer(1), CloseCode::WrongKey);
        let refused = |peer_table: &mut PeerTable| peer_table.refused(one, wrong, at(1));
        assert!(refused(&mut peer_table));
        assert!(!refused(&mut peer_table));
        assert!(peer_table.refused(one, CloseCode::WrongNetwork, at(2)));
        assert!(refused(&mut peer_table));
        assert_eq!(peer_table.show()[0].refused, Some(wrong));
        peer_table.up(one, at(3));
        assert_eq!(peer_table.show()[0].refused, None);
        assert!(refused(&mut peer_table));
    }

    #[test]
    fn those_gone_for_longest_are_forgotten_first() {
        let mut peer_table = PeerTable::default();
        peer_table.up(peer(0), at(0));
        for number in 1..=REMEMBERED_PEERS as u16 + 5 {
            peer_table.expect(peer(number), at(i64::from(number)));
        }
        let shown = peer_table.show();
        assert_eq!(shown.len(), REMEMBERED_PEERS);
        assert_eq!(shown[0].peer, peer(0), "a link stands to it");
        assert_eq!(shown[1].peer, peer(7));
        for number in 5_000..5_000 + REMEMBERED_PEERS as u16 {
            peer_table.found(peer(number), at(9_000));
        }
        let shown = peer_table.show();
        assert_eq!(shown.len(), REMEMBERED_PEERS);
        assert!(shown[1..].iter().all(|it| it.link == LinkState::Down));
    }
}
