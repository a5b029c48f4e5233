//! The replicated records of what a later leader must know about voters that it cannot ask.
//!
//! A record is stored like a hold, under the peer's key with each byte XORed with 0x55. No peer has
//! that key, so earlier releases ignore the record.
//!
//! ```text
//! ff ff ff ff ff ff 02 NN   dropped: removed without a successor from a group of NN voters
//! ff ff ff ff ff ff 03 00   stopped: the voter has kept a vote that it wanted to give up
//! ff ff ff ff ff ff 04 00   in memory: the voter has no data directory, unlike another voter
//! ```

use super::{Holds, RESERVED, VALUE, encode, value};
use crate::{
    configuration::Configuration,
    id::{Member, PeerId},
    limits,
};

pub(super) const DROPPED: u64 = RESERVED | 0x200;
pub(super) const STOPPED: u64 = RESERVED | 0x300;
pub(super) const IN_MEMORY: u64 = RESERVED | 0x400;

/// Returns the key under which the record of `peer` is stored, and the reverse.
fn masked(peer: PeerId) -> PeerId {
    PeerId(peer.0.map(|byte| byte ^ 0x55))
}

fn is(record: &Member, kind: u64) -> bool {
    record.incarnation.0 & !VALUE == kind
}

impl Holds {
    /// Returns the peers that were removed as voters without a successor.
    pub(crate) fn dropped(&self) -> impl Iterator<Item = PeerId> {
        let records = self.0.iter().filter(|record| is(record, DROPPED));
        records.map(|record| masked(record.peer))
    }

    /// Returns true if `peer` has kept its vote at a stop, and has not been back since.
    pub(crate) fn has_stopped(&self, peer: PeerId) -> bool {
        self.has_record(peer, STOPPED)
    }

    /// Returns true if the voter `peer` is recorded as having no data directory.
    pub(crate) fn is_in_memory(&self, peer: PeerId) -> bool {
        self.has_record(peer, IN_MEMORY)
    }

    fn has_record(&self, peer: PeerId, kind: u64) -> bool {
        (self.0.iter()).any(|record| is(record, kind) && record.peer == masked(peer))
    }

    /// Records that the voter `peer` has no data directory, if that displaces nothing.
    pub(crate) fn record_in_memory(&mut self, peer: PeerId, learners: usize) {
        if self.len() < limits::HOLDS && self.len() + learners < limits::LEARNERS {
            self.forget_record(peer);
            self.0.push(encode(masked(peer), IN_MEMORY, 0));
        }
    }

    /// Records that `peer`, one of `voters` voters, is removed without a successor.
    pub(crate) fn record_drop(&mut self, peer: PeerId, voters: usize) {
        self.forget_record(peer);
        self.0.push(encode(masked(peer), DROPPED, voters));
    }

    /// Records that `peer` keeps its vote at a stop.
    pub(crate) fn record_stop(&mut self, peer: PeerId) {
        self.forget_record(peer);
        self.0.push(encode(masked(peer), STOPPED, 0));
    }

    pub(crate) fn forget_record(&mut self, peer: PeerId) {
        self.0.retain(|record| record.peer != masked(peer));
    }

    /// Drops the records that say nothing about `members` any more.
    pub(crate) fn forget_outdated_records(&mut self, members: &Configuration) {
        self.0.retain(|record| {
            let is_listed = |list: &[Member]| list.iter().any(|it| it.peer == masked(record.peer));
            if is(record, DROPPED) {
                // A learner may be gone again before it has made the group any stronger.
                !is_listed(&members.voters) && members.voters.len() < value(record)
            } else {
                !(is(record, STOPPED) || is(record, IN_MEMORY)) || is_listed(&members.voters)
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{configuration::holds::Decoded, id::Incarnation};

    fn member(number: u8) -> Member {
        let mut key = [0; 32];
        key[0] = number;
        Member {
            peer: PeerId(key),
            incarnation: Incarnation(7),
        }
    }

    fn voters(count: u8) -> Configuration {
        Configuration::of_voters((0..count).map(member).collect())
    }

    #[test]
    fn records_have_the_documented_bytes_are_no_holds_and_outlast_a_removal() {
        let mut holds = Holds::default();
        holds.record_drop(member(8).peer, 5);
        holds.record_stop(member(1).peer);
        holds.remove(member(9).peer);
        let members = voters(3);
        let stored = Decoded { members, holds }.to_stored();
        let fields = |it: &Member| (it.peer.0[0], it.peer.0[1], it.incarnation.0 as u16);
        assert_eq!(
            Vec::from_iter(stored.learners.iter().map(fields)),
            [(9, 0, 0), (0x54, 0x55, 0x300), (0x5d, 0x55, 0x205)]
        );
        let holds = Decoded::from_stored(stored).holds;
        assert!(holds.has_stopped(member(1).peer) && holds.get(member(1).peer).is_none());
        assert!(holds.dropped().eq([member(8).peer]));
    }

    #[test]
    fn a_dropped_voter_is_recorded_until_it_votes_or_is_removed_or_has_a_successor() {
        let mut dropped = Holds::default();
        dropped.record_drop(member(8).peer, 5);
        let remains = |members: &Configuration| {
            let mut holds = dropped.clone();
            holds.forget_outdated_records(members);
            !holds.is_empty()
        };
        let mut with_learner = voters(3);
        with_learner.learners.push(member(8));
        assert!(remains(&voters(4)) && !remains(&voters(5)) && remains(&with_learner));
        let mut with_voter = voters(3);
        with_voter.voters.push(member(8));
        assert!(!remains(&with_voter));
        dropped.remove(member(8).peer);
        assert_eq!(dropped.dropped().count(), 0);
    }
}
