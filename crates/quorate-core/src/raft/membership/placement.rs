//! The choice of voters, as a pure function of what the leader knows.
//!
//! The rule: after peers have joined and gone again, one at a time, the group is as available and
//! as durable as if they had never come. It has these consequences:
//!
//! - Voters with a data directory keep their majority, unless a member has asked for more voters.
//! - A learner that cannot hold the state is not chosen.
//! - Absent voters lose their votes, down to [`LEAST_VOTERS`], if that lowers the majority or
//!   frees the group of their low limit.
//!
//! A group of peers in memory is not moved to a durable visitor, whose departure would end it.
//!
//! Sets of voters are compared by these criteria, in this order:
//!
//! 1. more voters with a data directory;
//! 2. more voters that an operator has promoted;
//! 3. fewer pairs of voters that cannot reach each other;
//! 4. a more even spread over zones;
//! 5. a higher sum of voter priorities.
//!
//! Among equal learners the one with the longest presence is chosen. A learner that cannot reach a
//! voter that stays is never chosen. A swap must make the set strictly better, so a group whose
//! members stay the same stops changing.
//!
//! A voter without a zone may be in any zone, so it counts for the largest one. Rejected
//! alternative: a zone of its own. A laptop would then take the vote of a server, to even it out.

use std::{cmp::Reverse, collections::BTreeSet};

use crate::{
    canary::{Bug, Planted},
    id::{Member, PeerId},
    membership::Unfit,
};

/// With fewer voters, a write may rest on one disk, so only a user shrinks a group further.
const LEAST_VOTERS: usize = 3;

/// Two peers, the lower one first.
pub(super) type Pair = (PeerId, PeerId);

pub(super) fn pair(one: PeerId, other: PeerId) -> Pair {
    (one.min(other), one.max(other))
}

/// A voter or a learner, with the properties that decide whether it should vote.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) member: Member,
    /// False for a voter that has been away since all others restarted. The other fields then have
    /// their defaults, on which no guarantee may rest.
    pub(super) is_known: bool,
    pub(super) is_durable: bool,
    /// The size of the state that the member has memory for.
    pub(super) capacity: u64,
    /// Whether an operator has promoted the member.
    pub(super) is_pinned: bool,
    pub(super) zone: Option<&'a str>,
    pub(super) priority: u32,
    /// The leader priority, and whether the member leads. Of equal voters, the lowest is swapped.
    pub(super) leadership: (u32, bool),
}

/// The inputs of the choice.
#[derive(Clone, Debug, Default)]
pub(super) struct Placement<'a> {
    pub(super) voters: Vec<Candidate<'a>>,
    /// The learners that are caught up and responsive, longest present first.
    pub(super) ready: Vec<Candidate<'a>>,
    /// The voters that have been silent or stuck for longer than the profile allows.
    pub(super) gone: Vec<Member>,
    /// The voters that have been silent for long enough to lose their votes without a successor.
    pub(super) absent: Vec<Member>,
    pub(super) state_bytes: u64,
    /// The largest number of voters that a member has asked for.
    pub(super) asked: usize,
    /// The pairs of members that the leader reaches, and that cannot reach each other.
    pub(super) unreachable: BTreeSet<Pair>,
    /// The number of voters at which growth stops.
    pub(super) target: usize,
    /// Whether a healthy voter may lose its vote to a better learner.
    pub(super) may_swap: bool,
    pub(super) planted: Planted,
}

/// One joint change of the voters.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum VoterChange {
    /// A voter's new incarnation replaces its old one.
    Restart { old: Member, new: Member },
    /// A learner replaces a voter that is gone or leaving.
    Replace { old: Member, new: Member },
    /// Learners are added, up to the next odd number of voters.
    Grow(Vec<Member>),
    /// A learner replaces a healthy voter.
    Swap { old: Member, new: Member },
    /// Voters are removed, down to the next odd number.
    Shrink(Vec<Member>),
}

/// The quality of a set of voters; see the module header. Higher is better.
type Score = (usize, usize, Reverse<usize>, Reverse<Vec<usize>>, u64);

impl VoterChange {
    /// Returns the voters that leave, and the learners that enter.
    pub(super) fn parts(&self) -> (&[Member], &[Member]) {
        match self {
            Self::Restart { old, new } | Self::Replace { old, new } | Self::Swap { old, new } => {
                (std::slice::from_ref(old), std::slice::from_ref(new))
            }
            Self::Grow(new) => (&[], new),
            Self::Shrink(old) => (old, &[]),
        }
    }
}

impl<'a> Placement<'a> {
    /// Returns the next change of the voters, if one is due.
    pub(super) fn next_change(&self) -> Option<VoterChange> {
        let restart = self.ready.iter().find_map(|new| {
            let old = self.voter_of(new.member.peer)?;
            let new = new.member;
            Some(VoterChange::Restart { old, new })
        });
        restart
            .or_else(|| self.gone.iter().find_map(|old| self.replace(*old)))
            .or_else(|| self.grow())
            .or_else(|| self.drop_absent())
            .or_else(|| self.drop_small())
            .or_else(|| self.break_tie())
            .or_else(|| self.swap())
    }

    /// Returns the change that gives the vote of `old` to the best learner.
    pub(super) fn replace(&self, old: Member) -> Option<VoterChange> {
        let new = self.ranked(&self.staying(Some(old))).first()?.1;
        // Only its own request removes the last voter.
        let is_allowed = self.voters.len() == 1 || self.keeps_disks(&[old], &[new]);
        let new = new.member;
        is_allowed.then_some(VoterChange::Replace { old, new })
    }

    /// Returns `old`, which go without a successor, and any voter in memory that must go too.
    /// In a later change, the crash of that voter would end the group.
    pub(super) fn departing_with(mut self, old: &[Member]) -> Vec<Member> {
        self.voters = self.after(old, &[]);
        let tied = self.break_tie();
        [old, tied.as_ref().map_or(&[][..], |tied| tied.parts().0)].concat()
    }

    /// Returns the reason why `learner` takes neither the vote of an unreachable voter nor a new
    /// one.
    pub(super) fn unfit(&self, learner: &Candidate<'a>, missing: &[Member]) -> Option<Unfit> {
        if self.voter_of(learner.member.peer).is_some() {
            return None;
        }
        if !self.holds_state(learner) {
            return Some(Unfit::TooSmall);
        }
        let step = growth(self.voters.len());
        let may_vote = if missing.is_empty() {
            self.voters.len() + step > self.target || self.keeps_disks(&[], &vec![*learner; step])
        } else {
            (missing.iter()).any(|old| self.keeps_disks(&[*old], &[*learner]))
        };
        (!may_vote).then_some(Unfit::InMemory)
    }

    /// Returns the learners that take the votes of all voters that are gone.
    pub(super) fn successors(&self) -> Vec<Member> {
        let mut voters = self.staying(None);
        let staying = voters.len();
        for old in &self.gone {
            let restarted = self.ready.iter().find(|new| new.member.peer == old.peer);
            let best = || {
                let (_, new) = *self.ranked(&voters).first()?;
                self.keeps_disks(&[*old], &[new]).then_some(new)
            };
            let successor = restarted.copied().or_else(best);
            voters.extend(successor);
        }
        voters[staying..].iter().map(|new| new.member).collect()
    }

    fn grow(&self) -> Option<VoterChange> {
        let step = growth(self.voters.len());
        if self.voters.len() + step > self.target {
            return None;
        }
        let staying = self.staying(None);
        self.ranked(&staying).into_iter().find_map(|(_, first)| {
            let mut new = vec![first];
            if step == 2 {
                let others = self.ranked(&[&staying[..], &[first]].concat());
                new.push(others.first()?.1);
            }
            let members = new.iter().map(|learner| learner.member).collect();
            (self.keeps_disks(&[], &new)).then_some(VoterChange::Grow(members))
        })
    }

    /// Returns the removal of as many absent voters as lower the majority by one.
    fn drop_absent(&self) -> Option<VoterChange> {
        let step = growth(self.voters.len());
        let absent = Vec::from_iter(self.removable().map(|voter| voter.member));
        let mut choices = Vec::new();
        for (at, one) in absent.iter().enumerate() {
            if step == 1 {
                choices.push(vec![*one]);
            } else {
                choices.extend(absent[..at].iter().map(|other| vec![*other, *one]));
            }
        }
        let old = choices.into_iter().find(|old| self.can_spare(old))?;
        Some(VoterChange::Shrink(old))
    }

    /// Returns the removal of an absent voter whose limit is far below the others', or below the
    /// state. That limit would stop the writes, at the latest when the voter returns.
    fn drop_small(&self) -> Option<VoterChange> {
        let old = self.removable().min_by_key(|voter| voter.capacity)?;
        let staying = self.after(&[old.member], &[]);
        let quota = staying.iter().map(|voter| voter.capacity).min()?;
        let is_small =
            old.capacity < quota / 2 || (old.capacity..quota).contains(&self.state_bytes);
        (is_small && self.can_spare(&[old.member])).then(|| VoterChange::Shrink(vec![old.member]))
    }

    /// Returns the absent voters that no learner can replace, and no operator has promoted.
    fn removable(&self) -> impl Iterator<Item = &Candidate<'a>> {
        self.voters.iter().filter(|voter| {
            self.absent.contains(&voter.member)
                && !voter.is_pinned
                && self.replace(voter.member).is_none()
                && !self.planted.has_bug(Bug::AbsentVotersKept)
        })
    }

    /// Returns true if the group keeps its guarantees without the voters `old`.
    fn can_spare(&self, old: &[Member]) -> bool {
        let next = self.after(old, &[]);
        // The zone of a peer in memory protects no write that the durable voters have stored.
        let are_all_in_memory = self.rests_on_disks() && durable(&next) == durable(&self.voters);
        let known = Vec::from_iter(self.voters.iter().copied().filter(|voter| voter.is_known));
        let had_zones = 2 * self.zone_sizes(&known)[0] < self.voters.len() && !are_all_in_memory;
        next.len() >= LEAST_VOTERS.max(self.asked)
            && (has_durable_majority(&next) || !self.rests_on_disks())
            && (self.survives_any_zone(&next) || !had_zones)
    }

    /// Returns the removal of a voter in memory, if a departure has left such peers half the votes.
    fn break_tie(&self) -> Option<VoterChange> {
        let is_tied = self.rests_on_disks() && 2 * durable(&self.voters) == self.voters.len();
        if !is_tied || self.voters.len() <= self.asked {
            return None;
        }
        let in_memory = (self.voters.iter()).filter(|voter| !voter.is_durable && !voter.is_pinned);
        let old =
            in_memory.min_by_key(|voter| (!self.gone.contains(&voter.member), voter.leadership))?;
        Some(VoterChange::Shrink(vec![old.member]))
    }

    /// Returns false if the change takes the majority from the durable voters, and nobody has asked
    /// for that.
    fn keeps_disks(&self, old: &[Member], new: &[Candidate<'a>]) -> bool {
        let next = self.after(old, new);
        // A lone voter would go on depending on the second disk after the peer in memory has gone.
        (has_durable_majority(&next) && self.voters.len() > 1)
            || !self.rests_on_disks()
            // The number of voters grows only to odd numbers.
            || next.len() <= (self.asked | 1)
            || new.iter().all(|learner| learner.is_durable || learner.is_pinned)
    }

    /// Returns true if every quorum has a voter with a data directory.
    fn rests_on_disks(&self) -> bool {
        2 * durable(&self.voters) >= self.voters.len() && !self.planted.has_bug(Bug::MemoryMajority)
    }

    /// Returns false if `learner` would lower the quota to what the group stores, or below.
    fn holds_state(&self, learner: &Candidate<'a>) -> bool {
        learner.capacity > self.state_bytes
            || (self.voters.iter()).any(|voter| voter.capacity <= learner.capacity)
            || learner.is_pinned
            || self.planted.has_bug(Bug::SmallPeerPromoted)
    }

    fn survives_any_zone(&self, voters: &[Candidate<'_>]) -> bool {
        2 * self.zone_sizes(voters)[0] < voters.len()
    }

    /// Returns the voters after a change.
    fn after(&self, old: &[Member], new: &[Candidate<'a>]) -> Vec<Candidate<'a>> {
        let staying = (self.voters.iter()).filter(|voter| !old.contains(&voter.member));
        staying.chain(new).copied().collect()
    }

    fn swap(&self) -> Option<VoterChange> {
        let present = self.may_swap.then(|| self.score(&self.voters))?;
        let swaps = self.voters.iter().filter_map(|old| {
            let ranked = self.ranked(&self.staying(Some(old.member)));
            let (score, new) = ranked.into_iter().next()?;
            let is_equal = score == present && self.planted.has_bug(Bug::SwapWithoutGain);
            let is_better = !old.is_pinned && (score > present || is_equal);
            is_better.then_some((score, Reverse(old.leadership), old.member, new.member))
        });
        let (.., old, new) = swaps.max()?;
        Some(VoterChange::Swap { old, new })
    }

    fn voter_of(&self, peer: PeerId) -> Option<Member> {
        let mut voters = self.voters.iter().map(|voter| voter.member);
        voters.find(|voter| voter.peer == peer)
    }

    /// Returns the voters that are neither `old` nor gone.
    fn staying(&self, old: Option<Member>) -> Vec<Candidate<'a>> {
        let stays = |voter: &&Candidate<'a>| {
            Some(voter.member) != old && !self.gone.contains(&voter.member)
        };
        self.voters.iter().filter(stays).copied().collect()
    }

    /// Returns the learners that may join `staying`, best first, each with the resulting score.
    fn ranked(&self, staying: &[Candidate<'a>]) -> Vec<(Score, Candidate<'a>)> {
        let may_join = |new: &&Candidate<'a>| {
            let fits = |voter: &Candidate<'a>| voter.member != new.member && self.reach(voter, new);
            self.voter_of(new.member.peer).is_none()
                && self.holds_state(new)
                && staying.iter().all(fits)
        };
        let scored = |new: &Candidate<'a>| (self.score(&[staying, &[*new]].concat()), *new);
        let mut ranked = Vec::from_iter(self.ready.iter().filter(may_join).map(scored));
        // The sort is stable, so presence decides among equal learners.
        ranked.sort_by(|one, other| other.0.cmp(&one.0));
        ranked
    }

    fn reach(&self, one: &Candidate<'_>, other: &Candidate<'_>) -> bool {
        let pair = pair(one.member.peer, other.member.peer);
        !self.unreachable.contains(&pair)
    }

    /// Returns the number of voters in each zone, largest first. The list is never empty.
    fn zone_sizes(&self, voters: &[Candidate<'_>]) -> Vec<usize> {
        let mut zones = Vec::from_iter(voters.iter().filter_map(|voter| voter.zone));
        if self.planted.has_bug(Bug::ZonesIgnored) {
            zones.clear();
        }
        zones.sort_unstable();
        let mut sizes = Vec::from_iter(zones.chunk_by(|a, b| a == b).map(<[_]>::len));
        sizes.sort_unstable_by_key(|size| Reverse(*size));
        sizes.resize(sizes.len().max(1), 0);
        sizes[0] += voters.len() - zones.len();
        sizes
    }

    fn score(&self, voters: &[Candidate<'_>]) -> Score {
        let count =
            |holds: fn(&Candidate<'_>) -> bool| voters.iter().filter(|voter| holds(voter)).count();
        let unreached = |(at, one): (usize, &Candidate<'_>)| {
            let earlier = voters[..at].iter();
            earlier.filter(|other| !self.reach(one, other)).count()
        };
        (
            count(|voter| voter.is_durable),
            count(|voter| voter.is_pinned),
            Reverse(voters.iter().enumerate().map(unreached).sum()),
            Reverse(self.zone_sizes(voters)),
            voters.iter().map(|voter| u64::from(voter.priority)).sum(),
        )
    }
}

fn durable(voters: &[Candidate<'_>]) -> usize {
    voters.iter().filter(|voter| voter.is_durable).count()
}

fn has_durable_majority(voters: &[Candidate<'_>]) -> bool {
    let certain = voters
        .iter()
        .filter(|voter| voter.is_durable && voter.is_known);
    2 * certain.count() > voters.len()
}

/// Returns the distance from `voters` to the next odd number.
pub(super) fn growth(voters: usize) -> usize {
    if voters.is_multiple_of(2) { 1 } else { 2 }
}

#[cfg(test)]
mod tests;
