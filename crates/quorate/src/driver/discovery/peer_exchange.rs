//! Peer exchange: the gossip of addresses between linked peers.
//!
//! Peers in one rendezvous directory discover each other there. A peer that joined by ticket or
//! address knows only one member, and would be cut off if that member stopped. So each peer
//! announces its own addresses, and forwards the announcements that it received directly:
//!
//! | When | To | Content |
//! |---|---|---|
//! | A peer has authenticated | That peer | The addresses of this peer and of its other peers |
//! | A peer has authenticated | That peer | The saved addresses of awaited and expected peers |
//! | This peer's addresses have changed | All peers | The new addresses |
//! | A peer announces its own addresses | All other peers | Those addresses |
//!
//! The address from which an announcement came counts as part of it. Two peers behind NAT can then
//! dial each other.
//!
//! Forwarded addresses cause no further message, so there are no loops. Peers of the same
//! rendezvous directory are not told about each other. A peer's own announcement replaces its known
//! addresses. Forwarded addresses are added unless the peer is connected, so a peer that restarts
//! elsewhere is found through the peers that it dials.
//!
//! A peer that is known only through peer exchange is forgotten once its dials keep failing,
//! because in-memory peers return with new keys. Members are never forgotten: two members that were
//! long separated may form the majority when they reconnect. Neither are the peers that the
//! [`Roster`] expects back.
//!
//! Announcements are saved in the address book, whose peers count as introduced at the next start.
//! That includes forwarded ones, because a learner of a large group hears few directly.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{LinkId, PeerId, limits::PEERS};
use quorate_net::Address;
use tokio::time::Instant;

use crate::{
    data_dir::{AddressBook, Roster},
    limits::{FORGET_DIALS, FORGET_TIME},
};

/// A peer and its addresses.
pub(in crate::driver) type PeerAddrs = (PeerId, Vec<Address>);

/// This peer's state of the peer exchange.
#[derive(Debug, Default)]
pub(in crate::driver) struct PeerExchange {
    /// The open links, each with its peer and whether that peer has proven a group's key.
    links: BTreeMap<LinkId, (PeerId, bool)>,
    /// The addresses that linked peers have announced for themselves.
    said: BTreeMap<PeerId, Vec<Address>>,
    /// The peers in this peer's rendezvous directory.
    discovered: BTreeSet<PeerId>,
    /// Linked peers whose rendezvous record has disappeared.
    missing: BTreeSet<PeerId>,
    /// The peers known through peer exchange, each with its number of consecutive failed dials and
    /// the time of its last link or announcement.
    told: BTreeMap<PeerId, (u32, Instant)>,
    book: AddressBook,
    /// The authenticated links on which the roster is still to be sent.
    without_roster: BTreeSet<LinkId>,
    /// Whether this peer leaves a group at its stop, and returns with the same key.
    leaves: bool,
}

/// The actions that follow from an announcement.
#[derive(PartialEq, Eq, Debug, Default)]
pub(in crate::driver) struct News {
    /// The sender's own addresses, which replace its known ones.
    pub(in crate::driver) found: Option<PeerAddrs>,
    /// Forwarded addresses of other peers, which are added to their known ones.
    pub(in crate::driver) told: Vec<PeerAddrs>,
    /// The announcement to forward, and the links to send it on.
    pub(in crate::driver) pass_on: Option<(PeerAddrs, Vec<LinkId>)>,
}

impl PeerExchange {
    /// Starts with the peers that the data directory has saved.
    pub(in crate::driver) fn new(book: AddressBook) -> Self {
        let told = book.contacts().keys();
        Self {
            told: told.map(|peer| (*peer, (0, Instant::now()))).collect(),
            book,
            ..Self::default()
        }
    }

    /// Starts a write of the address book if it has changed.
    pub(in crate::driver) fn keep(&mut self) {
        self.book.keep();
    }

    /// Waits until the address book is written.
    pub(in crate::driver) async fn close(self) {
        self.book.close().await;
    }

    pub(in crate::driver) fn roster(&self) -> &Roster {
        &self.book.roster
    }

    pub(in crate::driver) fn roster_mut(&mut self) -> &mut Roster {
        &mut self.book.roster
    }

    pub(in crate::driver) fn leaves(&self) -> bool {
        self.leaves
    }

    /// Records that this peer leaves at its stop, which all linked peers must learn.
    pub(in crate::driver) fn announce_leaving(&mut self) {
        if !std::mem::replace(&mut self.leaves, true) {
            self.without_roster.extend(self.links.keys());
        }
    }

    pub(in crate::driver) fn take_links_without_roster(&mut self) -> Vec<(LinkId, PeerId)> {
        let links = std::mem::take(&mut self.without_roster).into_iter();
        links
            .filter_map(|link| Some((link, self.proven_peer(link)?)))
            .collect()
    }

    /// Returns the peer of `link`, if it has proven a group's key.
    pub(in crate::driver) fn proven_peer(&self, link: LinkId) -> Option<PeerId> {
        let (peer, is_proven) = self.links.get(&link)?;
        is_proven.then_some(*peer)
    }

    /// Returns the saved addresses of those of `peers` that have no link.
    pub(in crate::driver) fn absent_addresses(&self, peers: BTreeSet<PeerId>) -> Vec<PeerAddrs> {
        let absent = peers.into_iter().filter(|peer| !self.is_linked(*peer));
        let saved = |peer| Some((peer, self.book.contacts().get(&peer)?.clone()));
        absent.filter_map(saved).collect()
    }

    /// Records a new link.
    pub(in crate::driver) fn up(&mut self, link: LinkId, peer: PeerId) {
        self.links.insert(link, (peer, false));
        self.note_seen(peer);
    }

    fn note_seen(&mut self, peer: PeerId) {
        if let Some(told) = self.told.get_mut(&peer) {
            *told = (0, Instant::now());
        }
    }

    /// Records the loss of a link. Returns its peer if that peer must now be forgotten.
    pub(in crate::driver) fn down(&mut self, link: LinkId) -> Option<PeerId> {
        let (peer, is_proven) = self.links.remove(&link)?;
        if is_proven {
            self.note_seen(peer);
        }
        if self.is_linked(peer) {
            return None;
        }
        self.said.remove(&peer);
        self.missing.take(&peer)
    }

    /// Records that a peer is in the same rendezvous directory.
    pub(in crate::driver) fn discovered(&mut self, peer: PeerId) {
        self.discovered.insert(peer);
        self.missing.remove(&peer);
        self.told.remove(&peer);
        self.book.forget(peer);
    }

    /// Records that a peer has left the rendezvous directory. Returns true if it must be forgotten.
    ///
    /// A linked peer is not forgotten. It is alive, or was a moment ago, so the directory has
    /// probably lost its record.
    pub(in crate::driver) fn lost(&mut self, peer: PeerId) -> bool {
        self.discovered.remove(&peer);
        let linked = self.is_linked(peer);
        if linked {
            self.missing.insert(peer);
        }
        !linked
    }

    /// Records that a link's peer has proven a group's key. Returns the addresses to send to it.
    pub(in crate::driver) fn proven(&mut self, link: LinkId, me: PeerAddrs) -> Vec<PeerAddrs> {
        let Some((peer, proven)) = self.links.get_mut(&link) else {
            return Vec::new();
        };
        *proven = true;
        let peer = *peer;
        self.without_roster.insert(link);
        let discovered = self.discovered.contains(&peer);
        let others = self
            .said
            .iter()
            .filter(|(other, _)| {
                **other != peer && !(discovered && self.discovered.contains(other))
            })
            .map(|(other, addresses)| (*other, addresses.clone()));
        let me = (!discovered).then_some(me);
        me.into_iter().chain(others).collect()
    }

    /// Handles an announcement from a link's peer. Ignores it unless that peer has authenticated.
    pub(in crate::driver) fn hear(
        &mut self,
        link: LinkId,
        me: PeerId,
        peers: Vec<PeerAddrs>,
    ) -> News {
        let mut news = News::default();
        let Some((by, true)) = self.links.get(&link).copied() else {
            return news;
        };
        for (peer, addresses) in peers {
            let first_hand = peer == by;
            let discovered = self.discovered.contains(&peer);
            if first_hand {
                self.said.insert(peer, addresses.clone());
                let to = self.to_be_told_of(peer);
                news.pass_on = Some(((peer, addresses.clone()), to));
            }
            let needless = discovered || (self.is_linked(peer) && !first_hand);
            let room = self.told.len() < PEERS || self.told.contains_key(&peer);
            if peer == me || needless || addresses.is_empty() || !room {
                continue;
            }
            self.told.insert(peer, (0, Instant::now()));
            self.book.note(peer, &addresses);
            if first_hand {
                news.found = Some((peer, addresses));
            } else {
                news.told.push((peer, addresses));
            }
        }
        news
    }

    /// Records a failed dial. Returns true if the peer must be forgotten. `is_kept` says whether
    /// the peer is a member of a local group or is expected back, and so is never forgotten.
    pub(in crate::driver) fn failed(&mut self, peer: PeerId, is_kept: bool) -> bool {
        let Some((failed, seen)) = self.told.get_mut(&peer).filter(|_| !is_kept) else {
            return false;
        };
        *failed += 1;
        let forget = *failed >= FORGET_DIALS || seen.elapsed() >= FORGET_TIME;
        if forget {
            self.told.remove(&peer);
            self.book.forget(peer);
        }
        forget
    }

    /// Returns the authenticated links to peers that cannot read this peer's rendezvous record.
    pub(in crate::driver) fn remote_links(&self) -> Vec<LinkId> {
        let links = self.links.iter();
        let remote = links.filter(|(_, (peer, proven))| *proven && !self.discovered.contains(peer));
        remote.map(|(link, _)| *link).collect()
    }

    fn is_linked(&self, peer: PeerId) -> bool {
        self.links.values().any(|(other, _)| *other == peer)
    }

    /// Returns the links on which to forward the addresses of `peer`.
    fn to_be_told_of(&self, peer: PeerId) -> Vec<LinkId> {
        let discovered = self.discovered.contains(&peer);
        let wants =
            |other: &PeerId| *other != peer && !(discovered && self.discovered.contains(other));
        let proven = self.links.iter().filter(|(_, (_, proven))| *proven);
        proven
            .filter(|(_, (other, _))| wants(other))
            .map(|(link, _)| *link)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: PeerId = PeerId([0; 32]);

    fn peer(n: u8) -> PeerId {
        PeerId([n; 32])
    }

    fn at(n: u8) -> PeerAddrs {
        (peer(n), vec![Address::Ip(([127, 0, 0, n], 9).into())])
    }

    /// Peers 1 to `n` on links of their numbers, all of them proven.
    fn met(n: u8) -> PeerExchange {
        let mut met = PeerExchange::default();
        for i in 1..=n {
            met.up(LinkId(i.into()), peer(i));
            met.proven(LinkId(i.into()), at(0));
        }
        met
    }

    fn hear(met: &mut PeerExchange, link: u64, said: Vec<PeerAddrs>) -> News {
        met.hear(LinkId(link), ME, said)
    }

    #[test]
    fn a_new_peer_and_the_known_peers_are_introduced_to_each_other() {
        let mut met = met(2);
        let news = hear(&mut met, 1, vec![at(1)]);
        assert_eq!(news.found, Some(at(1)));
        assert_eq!(news.pass_on, Some((at(1), vec![LinkId(2)])));
        met.up(LinkId(3), peer(3));
        assert_eq!(met.proven(LinkId(3), at(0)), [at(0), at(1)]);
        let news = hear(&mut met, 3, vec![at(3)]);
        assert_eq!(news.pass_on, Some((at(3), vec![LinkId(1), LinkId(2)])));
        // What is said of others goes no further.
        let news = hear(&mut met, 2, vec![at(7), at(0)]);
        assert_eq!(
            news,
            News {
                told: vec![at(7)],
                ..News::default()
            }
        );
    }

    #[test]
    fn peers_of_one_directory_are_not_introduced_to_each_other() {
        let mut met = met(0);
        for n in [1, 2] {
            met.discovered(peer(n));
            met.up(LinkId(n.into()), peer(n));
            assert_eq!(met.proven(LinkId(n.into()), at(0)), []);
        }
        let news = hear(&mut met, 1, vec![at(1), at(2)]);
        assert_eq!(
            news,
            News {
                pass_on: Some((at(1), vec![])),
                ..News::default()
            }
        );
        // A unauthenticated peer to the directory is told of all, and all of it.
        met.up(LinkId(3), peer(3));
        assert_eq!(met.proven(LinkId(3), at(0)), [at(0), at(1)]);
        let news = hear(&mut met, 3, vec![at(3)]);
        assert_eq!(news.pass_on, Some((at(3), vec![LinkId(1), LinkId(2)])));
    }

    #[test]
    fn second_hand_addresses_are_used_only_for_peers_without_a_link() {
        let mut met = met(1);
        // Both are known; to one there is no link, so it may have moved.
        let news = met.hear(LinkId(1), ME, vec![at(1), at(2)]);
        assert_eq!((news.found, news.told), (Some(at(1)), vec![at(2)]));
        met.up(LinkId(2), peer(2));
        let news = met.hear(LinkId(1), ME, vec![at(1), at(2)]);
        assert_eq!((news.found, news.told), (Some(at(1)), vec![]));
        // From whom nothing was proven, nothing is heard.
        met.up(LinkId(5), peer(5));
        assert_eq!(hear(&mut met, 5, vec![at(5)]), News::default());
        assert_eq!(hear(&mut met, 9, vec![at(9)]), News::default());
    }

    #[test]
    fn an_unreachable_peer_is_forgotten_unless_it_is_otherwise_known() {
        let mut met = met(1);
        hear(&mut met, 1, vec![at(2)]);
        for _ in 1..FORGET_DIALS {
            assert!(!met.failed(peer(2), false));
        }
        met.up(LinkId(2), peer(2));
        met.down(LinkId(2));
        for _ in 1..FORGET_DIALS {
            assert!(!met.failed(peer(2), false));
        }
        for _ in 0..2 * FORGET_DIALS {
            assert!(!met.failed(peer(2), true), "it is a member");
        }
        assert!(met.failed(peer(2), false));
        assert!(!met.failed(peer(2), false), "once");
        assert!(!met.failed(peer(8), false), "known by other means");
    }

    #[test]
    fn a_peer_missing_from_the_directory_is_forgotten_with_its_last_link() {
        let mut met = met(0);
        for n in [1, 2, 3, 4] {
            met.discovered(peer(n));
        }
        assert!(met.lost(peer(1)), "there is no link to it");
        for (link, n) in [(2, 2), (3, 3), (4, 4), (5, 4)] {
            met.up(LinkId(link), peer(n));
            met.proven(LinkId(link), at(0));
        }
        for n in [2, 3, 4] {
            assert!(!met.lost(peer(n)));
        }
        // One puts its record back, one says itself where it is.
        met.discovered(peer(2));
        let news = met.hear(LinkId(3), ME, vec![at(3)]);
        assert_eq!(news.found, Some(at(3)));
        let gone: Vec<_> = [2, 3, 4, 5].map(|link| met.down(LinkId(link))).into();
        assert_eq!(gone, [None, Some(peer(3)), None, Some(peer(4))]);
        for _ in 1..FORGET_DIALS {
            assert!(!met.failed(peer(3), false));
        }
        assert!(met.failed(peer(3), false), "it is known by being told of");
    }

    #[test]
    fn the_address_book_has_the_peers_elsewhere_until_they_are_forgotten() {
        let mut book = AddressBook::default();
        for n in [1, 2] {
            book.note(peer(n), &at(n).1);
        }
        let mut met = PeerExchange::new(book);
        for n in [3, 4, 5] {
            met.up(LinkId(n.into()), peer(n));
            met.proven(LinkId(n.into()), at(0));
        }
        met.discovered(peer(4));
        hear(&mut met, 3, vec![at(3), at(8)]);
        hear(&mut met, 4, vec![at(4)]);
        hear(&mut met, 5, vec![at(5)]);
        met.discovered(peer(5));
        let known = |met: &PeerExchange| -> Vec<_> {
            met.book.contacts().keys().map(|peer| peer.0[0]).collect()
        };
        assert_eq!(known(&met), [1, 2, 3, 8], "the others are in the directory");
        for n in [1, 2, 3, 8] {
            for _ in 0..FORGET_DIALS {
                met.failed(peer(n), n == 1);
            }
        }
        assert_eq!(known(&met), [1], "a member is never forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_has_long_been_gone_is_forgotten_at_its_first_failed_dial() {
        let mut met = met(2);
        hear(&mut met, 2, vec![at(2), at(3)]);
        tokio::time::advance(FORGET_TIME).await;
        met.down(LinkId(2));
        assert!(!met.failed(peer(2), false), "it had a link until now");
        assert!(!met.failed(peer(3), true), "it is a member");
        assert!(met.failed(peer(3), false));
    }

    #[test]
    fn the_number_of_introduced_peers_is_bounded() {
        let mut met = met(1);
        for n in 0..PEERS as u64 + 10 {
            let mut id = [7; 32];
            id[..8].copy_from_slice(&n.to_le_bytes());
            hear(&mut met, 1, vec![(PeerId(id), at(1).1)]);
        }
        assert_eq!(met.told.len(), PEERS);
    }
}
