//! The tally of state digests at one anchor, which decides whether the local state has diverged.
//!
//! Invariant: only the voters *at the anchor* count towards a majority, so at most one digest has
//! one. Peers may still reach different verdicts. One may have heard a digest directly that another
//! knows only second-hand, or may have seen a member leave.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    configuration::Configuration,
    event::DivergenceState,
    id::{Digest, Member},
};

/// The digests at one anchor.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Tally {
    me: Member,
    configuration: Configuration,
    /// The digest that each voter has computed of its own state.
    stated: BTreeMap<Member, Digest>,
    /// The voters that reported their digests directly.
    spoke: BTreeSet<Member>,
    /// The digest of the local state, whether computed or restored.
    own: Option<Digest>,
    /// The voters whose states no longer exist.
    gone: BTreeSet<Member>,
    /// The members that were already reported as diverged.
    named: BTreeSet<Member>,
}

impl Tally {
    /// Starts with the configuration at the anchor, and no digest.
    pub(crate) fn new(me: Member, configuration: Configuration) -> Self {
        Self {
            me,
            configuration,
            stated: BTreeMap::new(),
            spoke: BTreeSet::from([me]),
            own: None,
            gone: BTreeSet::new(),
            named: BTreeSet::new(),
        }
    }

    /// Records the digest of the local state. Returns false if it was already known.
    ///
    /// A `restored` state is a copy of another peer's, so its digest does not count as a vote.
    pub(crate) fn note_own(&mut self, digest: Digest, restored: bool) -> bool {
        let new = self.own.replace(digest) != Some(digest);
        if new && !restored && self.weighs(self.me) {
            self.stated.insert(self.me, digest);
        }
        new
    }

    /// Merges the digests that a voter reports. The voter's own digest replaces an earlier one, and
    /// second-hand digests only fill gaps.
    pub(crate) fn hear(&mut self, from: Member, stated: &[(Member, Digest)]) {
        for (member, digest) in stated {
            let counts = *member == from || !self.stated.contains_key(member);
            if counts && self.weighs(from) && self.weighs(*member) {
                self.stated.insert(*member, *digest);
                self.spoke.extend((*member == from).then_some(from));
            }
        }
    }

    /// Records the voters whose states no longer exist, so that they cannot prolong a dispute.
    pub(crate) fn note_gone(&mut self, is_gone: impl Fn(Member) -> bool) {
        let stated = self.stated.keys().copied();
        self.gone.extend(stated.filter(|member| is_gone(*member)));
    }

    /// Tells whether a member's digest counts.
    pub(crate) fn weighs(&self, member: Member) -> bool {
        self.configuration.is_voter(member)
    }

    /// Returns the voters' digests to send to `to`.
    ///
    /// This omits a departed member's digest if its departure ended a dispute. A receiver that has
    /// not seen the member leave would reopen the dispute.
    pub(crate) fn stated_for(&self, to: Member) -> Vec<(Member, Digest)> {
        let ended = |(member, digest): &(Member, Digest)| {
            self.gone.contains(member)
                && *member != to
                && self.living().any(|(_, other)| other != *digest)
                && self.majority().is_none()
        };
        let all = self.stated.clone().into_iter();
        all.filter(|stated| !ended(stated)).collect()
    }

    /// Returns true if sending this tally would stop `member` from applying entries, although it is
    /// not known to differ from this peer.
    pub(crate) fn stops_bystander(&self, member: Member) -> bool {
        let differs = self
            .stated
            .get(&member)
            .is_some_and(|it| Some(*it) != self.mine());
        !differs && self.majority().is_none() && self.is_split()
    }

    /// Returns true if a majority has another digest than this peer, counting second-hand reports.
    pub(crate) fn contradicts(&self) -> bool {
        self.majority().is_some() && self.divergence().is_some()
    }

    /// Returns true if two states that still exist have different digests.
    pub(crate) fn is_split(&self) -> bool {
        let mut all = self.living().map(|(_, digest)| digest).chain(self.own);
        let first = all.next();
        all.any(|digest| Some(digest) != first)
    }

    /// Returns true if a majority of the voters has directly reported the same digest.
    pub(crate) fn is_decided(&self) -> bool {
        self.majority().is_some_and(|most| {
            let says = |it| self.spoke.contains(&it) && self.stated.get(&it) == Some(&most);
            self.configuration.quorum(says)
        })
    }

    /// Returns true if the local digest is known to be the majority's.
    pub(crate) fn bears_out(&self) -> bool {
        self.own.is_some() && self.own == self.majority()
    }

    /// Returns true if the tally is unresolved, so that it must be exchanged with a reconnected
    /// peer.
    pub(crate) fn is_open(&self) -> bool {
        self.is_split() || (self.own.is_some() && !self.bears_out())
    }

    /// Returns whether the local state is disputed or outvoted, or `None` if it is neither.
    pub(crate) fn divergence(&self) -> Option<DivergenceState> {
        match self.majority() {
            Some(most) if self.mine()? == most => None,
            // A state is never discarded because of second-hand reports.
            Some(_) if self.is_decided() => Some(DivergenceState::Outvoted),
            Some(_) => Some(DivergenceState::Disputed),
            None => self.is_split().then_some(DivergenceState::Disputed),
        }
    }

    /// Returns the members that differ from the majority, or from this peer if there is no
    /// majority. Each member is returned only once.
    pub(crate) fn name(&mut self) -> Vec<Member> {
        let Some(measure) = self.majority().or(self.mine()) else {
            return Vec::new();
        };
        let all = self.living().chain(self.own.map(|own| (self.me, own)));
        let others = all.filter(|(_, digest)| *digest != measure);
        let mut others: Vec<Member> = others.map(|(member, _)| member).collect();
        others.retain(|member| self.named.insert(*member));
        others
    }

    /// Returns the local digest. After a restart, it comes from the other peers' reports.
    fn mine(&self) -> Option<Digest> {
        self.own.or(self.stated.get(&self.me).copied())
    }

    fn majority(&self) -> Option<Digest> {
        let has = |digest: &&Digest| {
            let states = |voter| self.stated.get(&voter) == Some(*digest);
            self.configuration.quorum(states)
        };
        self.stated.values().find(has).copied()
    }

    fn living(&self) -> impl Iterator<Item = (Member, Digest)> + '_ {
        let all = self.stated.iter().map(|(member, it)| (*member, *it));
        all.filter(|(member, _)| !self.gone.contains(member))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::sync::testing::{digest, member, members};

    /// Members 0 to 4 vote.
    fn tally(me: u8) -> Tally {
        let configuration = Configuration {
            voters: members(5),
            ..Configuration::default()
        };
        Tally::new(member(me), configuration)
    }

    fn says(tally: &mut Tally, from: u8, hash: u8) {
        tally.hear(member(from), &[(member(from), digest(hash))]);
    }

    proptest! {
        #[test]
        fn the_finding_is_what_counting_the_voters_gives(
            said in prop::collection::vec(prop::option::of(0_u8..3), 8),
            me in 0_u8..8,
        ) {
            let mut tally = tally(me);
            for (from, hash) in (0..).zip(&said) {
                match hash {
                    Some(hash) if from == me => drop(tally.note_own(digest(*hash), false)),
                    Some(hash) => says(&mut tally, from, *hash),
                    None => {}
                }
            }
            let (mine, votes) = (said[usize::from(me)], || said[..5].iter().flatten().copied());
            let most = (0..3).find(|hash| votes().filter(|it| it == hash).count() >= 3);
            let kinds: BTreeSet<u8> = votes().chain(mine).collect();
            let expected = match most {
                Some(_) if mine.is_some() && mine != most => Some(DivergenceState::Outvoted),
                None if kinds.len() > 1 => Some(DivergenceState::Disputed),
                _ => None,
            };
            prop_assert_eq!(tally.divergence(), expected);
        }
    }

    #[test]
    fn no_state_is_given_up_on_the_word_of_one() {
        let mut tally = tally(0);
        tally.note_own(digest(1), false);
        tally.hear(member(1), &[1, 2, 3].map(|it| (member(it), digest(2))));
        says(&mut tally, 2, 2);
        assert_eq!(tally.divergence(), Some(DivergenceState::Disputed));
        says(&mut tally, 3, 2);
        assert_eq!(tally.divergence(), Some(DivergenceState::Outvoted));
    }

    #[test]
    fn a_dispute_that_ended_with_a_member_is_retold_to_that_one_alone() {
        let mut ours = tally(0);
        ours.note_own(digest(1), false);
        says(&mut ours, 1, 2);
        assert!(ours.stops_bystander(member(2)) && !ours.stops_bystander(member(1)));
        ours.note_gone(|it| it == member(1));
        for (restarted, expected) in [(1, Some(DivergenceState::Disputed)), (2, None)] {
            let mut theirs = tally(restarted);
            theirs.hear(member(0), &ours.stated_for(member(restarted)));
            assert_eq!(theirs.divergence(), expected);
        }
    }

    #[test]
    fn neither_a_copy_nor_a_learners_tale_makes_a_majority() {
        let mut tally = tally(0);
        tally.note_own(digest(1), true);
        // A restored state is hashed again when it is served.
        tally.note_own(digest(1), false);
        for (from, hash) in [(1, 1), (2, 1), (3, 2)] {
            says(&mut tally, from, hash);
        }
        tally.hear(member(7), &[(member(4), digest(1))]);
        assert_eq!(tally.divergence(), Some(DivergenceState::Disputed));
        tally.hear(member(1), &[(member(4), digest(1))]);
        assert_eq!(tally.divergence(), None);
        assert_eq!((tally.name(), tally.name()), (vec![member(3)], vec![]));
    }
}
