//! Holds: the replicated record of removed and demoted peers.
//!
//! A hold is stored as a pseudo-learner in [`Configuration::learners`]. It has the key of the held
//! peer and a reserved incarnation:
//!
//! ```text
//! ff ff ff ff ff ff 00 NN   removed; NN is the order of removal, oldest first
//! ff ff ff ff ff ff 01 NN   demoted; automatic promotion stops at NN voters
//! ```
//!
//! [`records`] has three more kinds.
//!
//! A hold therefore commits, rolls back, is compacted and reaches snapshots together with its
//! configuration, and no format changes. Raft turns each stored configuration into a [`Decoded`]
//! as soon as it reads one, and no other type converts between the two forms. A random incarnation
//! is reserved with a probability of 2^-48.
//!
//! A *pin* records an operator's promotion, which no swap may undo. It is stored as the removal of
//! the peer's key with all bits inverted. No peer has that key, so earlier releases ignore a pin.
//!
//! Rejected alternative: a new kind of entry. Release 0.1.0 could not read such a log, and the
//! state's digest would have to cover the new record.
//!
//! A leader of release 0.1.0 would ignore a hold, so a leader writes one only if the members have
//! announced the capability. The removal of a disconnected member checks only the connected
//! members. Views, events and upgrade checks never see a hold.

mod records;

use super::Configuration;
use crate::{
    id::{Incarnation, Member, PeerId},
    limits,
    membership::Hold,
};

const RESERVED: u64 = 0xffff_ffff_ffff_0000;
const REMOVED: u64 = RESERVED;
const DEMOTED: u64 = RESERVED | 0x100;
const VALUE: u64 = 0xff;

const _: () = assert!(limits::HOLDS as u64 <= VALUE && limits::HOLDS < limits::LEARNERS);

/// A configuration with its members and its holds separated.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Decoded {
    /// The voters and the learners, without any pseudo-learner.
    pub(crate) members: Configuration,
    pub(crate) holds: Holds,
}

impl Decoded {
    /// Decodes a configuration from a log entry, a log base or a state.
    pub(crate) fn from_stored(mut members: Configuration) -> Self {
        let records = members.learners.extract_if(.., |it| is_reserved(it));
        let holds = Holds(records.collect());
        Self { members, holds }
    }

    /// Returns the form that the log stores.
    pub(crate) fn to_stored(&self) -> Configuration {
        let mut stored = self.members.clone();
        stored.learners.retain(|learner| !is_reserved(learner));
        stored.learners.extend(&self.holds.0);
        stored.learners.sort_unstable();
        stored
    }
}

/// The holds of one configuration, as their pseudo-learners.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Holds(Vec<Member>);

/// Returns true if the incarnation of `member` is reserved for holds.
pub(crate) fn is_reserved(member: &Member) -> bool {
    member.incarnation.0 >= RESERVED
}

/// Returns the hold that `record` stands for, unless it is one of [`records`].
fn kind(record: &Member) -> Option<Hold> {
    match record.incarnation.0 & !VALUE {
        DEMOTED => Some(Hold::Demoted),
        records::DROPPED | records::STOPPED | records::IN_MEMORY => None,
        _ => Some(Hold::Removed),
    }
}

fn value(record: &Member) -> usize {
    (record.incarnation.0 & VALUE) as usize
}

fn encode(peer: PeerId, kind: u64, value: usize) -> Member {
    let incarnation = Incarnation(kind | (value as u64).min(VALUE));
    Member { peer, incarnation }
}

/// Returns the key under which the pin of `peer` is stored, and the reverse.
fn inverted(peer: PeerId) -> PeerId {
    PeerId(peer.0.map(|byte| !byte))
}

impl Holds {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the hold on `peer`.
    pub(crate) fn get(&self, peer: PeerId) -> Option<Hold> {
        self.0.iter().find(|it| it.peer == peer).and_then(kind)
    }

    /// Returns the number of voters at which automatic promotion stops.
    ///
    /// Only the demotion of a current member counts, so an operator can always see the cause.
    pub(crate) fn voter_limit(&self, members: &Configuration) -> usize {
        let counts =
            |it: &&Member| kind(it) == Some(Hold::Demoted) && members.life_of(it.peer).is_some();
        let limits = self.0.iter().filter(counts).map(value);
        limits.fold(limits::VOTERS, usize::min)
    }

    /// Returns true if an operator has promoted `peer`, and has not demoted or removed it since.
    pub(crate) fn is_pinned(&self, peer: PeerId) -> bool {
        self.get(inverted(peer)).is_some()
    }

    /// Records that an operator has promoted `peer`.
    pub(crate) fn pin(&mut self, peer: PeerId) {
        self.remove(inverted(peer));
    }

    /// Records the removal of `peer`.
    pub(crate) fn remove(&mut self, peer: PeerId) {
        self.forget(peer);
        self.0.push(encode(peer, REMOVED, usize::MAX));
        self.0.sort_by_key(|it| it.incarnation);
        let removed = self
            .0
            .iter_mut()
            .filter(|it| kind(it) == Some(Hold::Removed));
        for (order, record) in removed.enumerate() {
            *record = encode(record.peer, REMOVED, order);
        }
    }

    /// Records the demotion of `peer`, after which automatic promotion stops at `voters`.
    pub(crate) fn demote(&mut self, peer: PeerId, voters: usize) {
        self.forget(peer);
        self.0.push(encode(peer, DEMOTED, voters));
    }

    /// Lifts the hold on `peer`, whose promotion gives the group `voters` voters.
    pub(crate) fn promote(&mut self, peer: PeerId, voters: usize) {
        self.0.retain(|it| it.peer != peer);
        for record in self
            .0
            .iter_mut()
            .filter(|it| kind(it) == Some(Hold::Demoted))
        {
            *record = encode(record.peer, DEMOTED, value(record).max(voters));
        }
    }

    /// Drops the hold, the pin and the record of `peer`.
    fn forget(&mut self, peer: PeerId) {
        self.forget_record(peer);
        (self.0).retain(|it| it.peer != peer && it.peer != inverted(peer));
    }

    /// Drops the oldest holds on peers outside `members` until the holds fit. Returns false if
    /// they do not.
    pub(crate) fn make_room(&mut self, members: &Configuration, learners: usize) -> bool {
        while self.len() > limits::HOLDS || self.len() + learners > limits::LEARNERS {
            let is_absent = |peer| members.life_of(peer).is_none();
            let absent = self.0.iter();
            let absent = absent.filter(|it| is_absent(it.peer) && is_absent(inverted(it.peer)));
            let Some(oldest) = absent.min_by_key(|it| it.incarnation).copied() else {
                return false;
            };
            self.0.retain(|it| *it != oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(peer: u8) -> Member {
        // The last byte keeps a key from being another one inverted.
        let mut key = [peer; 32];
        key[31] = 0;
        Member {
            peer: PeerId(key),
            incarnation: Incarnation(7),
        }
    }

    #[test]
    fn holds_have_the_documented_incarnations_and_split_off_again() {
        let mut members = Configuration::of_voters(vec![member(1)]);
        members.learners.push(member(2));
        let mut holds = Holds::default();
        holds.demote(member(2).peer, 3);
        holds.remove(member(3).peer);
        let decoded = Decoded { members, holds };
        let stored = decoded.to_stored();
        let incarnations: Vec<u64> = stored.learners.iter().map(|it| it.incarnation.0).collect();
        assert_eq!(
            incarnations,
            [7, 0xffff_ffff_ffff_0103, 0xffff_ffff_ffff_0000]
        );
        assert!(stored.is_valid());
        let again = Decoded::from_stored(stored.clone());
        assert_eq!(again.members, decoded.members);
        assert_eq!(again.holds.voter_limit(&again.members), 3);
        assert_eq!(again.to_stored(), stored);
    }

    #[test]
    fn a_pin_is_no_hold_and_ends_with_a_demotion_or_a_removal() {
        let (mut holds, peer) = (Holds::default(), member(1).peer);
        holds.pin(peer);
        assert_eq!((holds.is_pinned(peer), holds.get(peer)), (true, None));
        holds.demote(peer, 3);
        assert_eq!((holds.is_pinned(peer), holds.len()), (false, 1));
        holds.promote(peer, 3);
        holds.pin(peer);
        holds.remove(peer);
        assert_eq!((holds.is_pinned(peer), holds.len()), (false, 1));
    }

    #[test]
    fn the_oldest_removal_of_an_absent_peer_is_dropped_at_the_limit() {
        let mut members = Configuration::of_voters(vec![member(0)]);
        members.learners.push(member(255));
        let mut holds = Holds::default();
        for peer in (1..=255).rev().take(limits::HOLDS + 1) {
            holds.remove(member(peer).peer);
            assert!(holds.make_room(&members, 1));
        }
        let held = [255, 254, 253].map(|peer| holds.get(member(peer).peer).is_some());
        assert_eq!((held, holds.len()), ([true, false, true], limits::HOLDS));
    }
}
