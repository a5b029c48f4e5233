//! The choice of voters, as a pure function of what the leader knows.
//!
//! This module lists the changes that would improve the group, and [`super::rules`] says which of
//! them are allowed. Beside those rules:
//!
//! - A learner that cannot hold the state is not chosen.
//! - Absent voters lose their votes, down to [`LEAST_VOTERS`], only if that lowers the majority or
//!   frees the group of their low limit.
//! - A group of peers in memory is not moved to a durable visitor, whose departure would end it.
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

use super::rules::{Approved, Refusal, durable};
use crate::{
    canary::{Bug, Planted},
    id::{Member, PeerId},
    membership::Unfit,
    raft::assessment::{Assessment, Duty, Obstacle},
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
#[non_exhaustive]
pub struct Candidate<'a> {
    /// The member.
    pub member: Member,
    /// What the leader knows of the member's health.
    pub assessment: Assessment,
    /// How long a voter has been silent.
    pub absence: Absence,
    /// False for a voter whose profile has not reached this process, or its latest link. The other
    /// fields then have their defaults or recorded values, on which no guarantee may rest.
    pub is_known: bool,
    /// Whether the member has a data directory.
    pub is_durable: bool,
    /// The size of the state that the member has memory for.
    pub capacity: u64,
    /// Whether an operator has promoted the member.
    pub is_pinned: bool,
    /// The member's zone.
    pub zone: Option<&'a str>,
    /// The voter priority.
    pub priority: u32,
    /// The leader priority, and whether the member leads. Of equal voters, the lowest is swapped.
    pub leadership: (u32, bool),
}

/// The length of a voter's silence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Absence {
    /// The voter answers, or has done so recently.
    None,
    /// A voter in memory may lose its vote without a successor.
    Short,
    /// Any voter may lose its vote without a successor.
    Long,
}

/// The inputs of the choice.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Placement<'a> {
    /// The voters.
    pub voters: Vec<Candidate<'a>>,
    /// The learners that are caught up and responsive, longest present first.
    pub ready: Vec<Candidate<'a>>,
    /// The voters that have been silent or stuck for longer than the profile allows.
    pub gone: Vec<Member>,
    /// The size of the state.
    pub state_bytes: u64,
    /// The largest number of voters that a member has asked for.
    pub asked: usize,
    /// The number of peers that the leader was told to expect for the bootstrap.
    pub expected: usize,
    /// The pairs of members that the leader reaches, and that cannot reach each other.
    pub unreachable: BTreeSet<Pair>,
    /// The number of voters at which growth stops.
    pub target: usize,
    /// Whether a healthy voter may lose its vote to a better learner.
    pub may_swap: bool,
    /// The leader's planted bug.
    pub planted: Planted,
}

/// One joint change of the voters.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct VoterChange {
    /// The cause of the change.
    pub reason: Reason,
    /// The voters that lose their votes.
    pub old: Vec<Member>,
    /// The learners that get votes.
    pub new: Vec<Member>,
}

/// The cause of a change, which decides the rules that apply to it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// A voter's new incarnation replaces its old one.
    Restart,
    /// A learner replaces a voter that is gone, or that cannot serve.
    Replace,
    /// Learners are added, up to the next odd number of voters.
    Grow,
    /// A learner replaces a healthy voter.
    Swap,
    /// Voters are removed without a successor.
    Shrink,
    /// Voters give up their votes because they stop.
    Stop,
    /// An operator has named the member, or the member has asked to leave for good.
    Order,
}

/// The leader's answer to a voter that stops.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum AtStop {
    /// The voter leaves in this change.
    Leaves(Approved),
    /// The voter could leave once other voters have caught up.
    Waits,
    /// The voter keeps its vote.
    Stays,
}

/// The quality of a set of voters; see the module header. Higher is better.
type Score = (usize, usize, Reverse<usize>, Reverse<Vec<usize>>, u64);

impl Candidate<'_> {
    /// Returns a present, durable member without settings.
    pub fn new(member: Member, assessment: Assessment) -> Self {
        Self {
            member,
            assessment,
            absence: Absence::None,
            is_known: true,
            is_durable: true,
            capacity: u64::MAX,
            is_pinned: false,
            zone: None,
            priority: 0,
            leadership: (0, false),
        }
    }
}

impl VoterChange {
    /// Returns the change in which `old` lose their votes, and `new` get votes.
    pub fn new(reason: Reason, old: &[Member], new: &[Member]) -> Self {
        Self {
            reason,
            old: old.to_vec(),
            new: new.to_vec(),
        }
    }
}

impl<'a> Placement<'a> {
    /// Returns the next change that the group makes by itself, if one is due.
    pub fn next_change(&self) -> Option<VoterChange> {
        let replace = |old: &Member| self.replace(*old, Reason::Replace);
        let mut stopped = self.stopping().into_iter();
        self.restart()
            .or_else(|| self.gone.iter().find_map(replace))
            .or_else(|| stopped.find_map(|old| self.replace(old, Reason::Stop)))
            .or_else(|| self.spread())
            .or_else(|| self.grow())
            .or_else(|| self.drop_absent())
            .or_else(|| self.drop_small())
            .or_else(|| self.break_tie())
            .or_else(|| self.swap())
    }

    /// Returns the change that gives the vote of `old` to the best learner.
    pub fn replace(&self, old: Member, reason: Reason) -> Option<VoterChange> {
        let ranked = self.ranked(&self.staying(Some(old)), self.voters.len(), reason);
        let new = ranked.first()?.1.member;
        self.allowed(VoterChange::new(reason, &[old], &[new]))
    }

    /// Returns the change in which `old` lose their votes without a successor. As few stopping
    /// voters as the rules need go with them.
    ///
    /// # Errors
    /// Returns the rule that forbids the removal of `old` alone.
    pub fn remove(&self, old: &[Member], reason: Reason) -> Result<Approved, Refusal> {
        let alone = self.approve(self.removal(old, reason));
        alone.or_else(|refusal| {
            let mut wider = self.wider_removals(old);
            wider
                .find_map(|change| self.approve(change).ok())
                .ok_or(refusal)
        })
    }

    /// Decides whether the stopping voter `old`, which no learner replaces, gives up its vote.
    pub fn at_stop(&self, old: Member) -> AtStop {
        if let Ok(change) = self.remove(&[old], Reason::Stop) {
            return AtStop::Leaves(change);
        }
        let may_recover = |voter: &&Candidate<'_>| {
            !voter.assessment.is_stopping
                && voter.assessment.obstacle(Duty::Stay) != Some(Obstacle::Unreachable)
        };
        let may_pass = |change: VoterChange| {
            let after = self.after(&change);
            self.check_safety(&change).is_ok()
                && 2 * after.iter().filter(may_recover).count() > after.len()
        };
        if may_pass(self.removal(&[old], Reason::Stop)) || self.wider_removals(&[old]).any(may_pass)
        {
            AtStop::Waits
        } else {
            AtStop::Stays
        }
    }

    /// Returns the reason why `learner` takes neither the vote of an unreachable voter nor a new
    /// one.
    pub(super) fn unfit(&self, learner: &Candidate<'a>, missing: &[Member]) -> Option<Unfit> {
        if self.voter_of(learner.member.peer).is_some() && learner.is_durable {
            return None;
        }
        if !self.holds_state(learner) {
            return Some(Unfit::TooSmall);
        }
        let step = growth(self.voters.len());
        let voters = self.voters.len() + if missing.is_empty() { step } else { 0 };
        let is_needed = !missing.is_empty() || voters <= self.target;
        (is_needed && !self.may_vote(learner, voters, Reason::Grow)).then_some(Unfit::InMemory)
    }

    /// Returns true if enough learners are ready, and their votes would make the group weaker.
    pub(super) fn is_growth_refused(&self) -> bool {
        (self.growth()).is_some_and(|change| self.check_safety(&change).is_err())
    }

    /// Returns the learners that take the votes of all voters that are gone.
    pub(super) fn successors(&self) -> Vec<Member> {
        let mut voters = self.staying(None);
        let (staying, count) = (voters.len(), self.voters.len());
        for old in &self.gone {
            let restarted = self.ready.iter().find(|new| {
                new.member.peer == old.peer && self.may_vote(new, count, Reason::Restart)
            });
            let best = || Some(self.ranked(&voters, count, Reason::Replace).first()?.1);
            let successor = restarted.copied().or_else(best);
            voters.extend(successor);
        }
        voters[staying..].iter().map(|new| new.member).collect()
    }

    /// Returns the voters after `change`.
    pub(super) fn after(&self, change: &VoterChange) -> Vec<Candidate<'a>> {
        let staying = (self.voters.iter()).filter(|voter| !change.old.contains(&voter.member));
        let entering = (self.ready.iter()).filter(|new| change.new.contains(&new.member));
        staying.chain(entering).copied().collect()
    }

    /// Returns the voters that lose their votes in `change`.
    pub(super) fn leavers(&self, change: &VoterChange) -> impl Iterator<Item = &Candidate<'a>> {
        (self.voters.iter()).filter(|voter| change.old.contains(&voter.member))
    }

    fn allowed(&self, change: VoterChange) -> Option<VoterChange> {
        self.check_safety(&change).is_ok().then_some(change)
    }

    fn restart(&self) -> Option<VoterChange> {
        self.ready.iter().find_map(|new| {
            let old = self.voter_of(new.member.peer)?;
            self.allowed(VoterChange::new(Reason::Restart, &[old], &[new.member]))
        })
    }

    /// Returns the voters that stop or have stopped, and want to give up their votes. Those that
    /// have stopped come first.
    fn stopping(&self) -> Vec<Member> {
        let mut voters = Vec::from_iter(self.voters.iter().filter(|it| it.assessment.is_stopping));
        voters.sort_by_key(|voter| voter.assessment.contact);
        voters.iter().map(|voter| voter.member).collect()
    }

    /// Returns the removal of `old`, and of any voter in memory that must go too. In a later
    /// change, the crash of that voter would end the group.
    fn removal(&self, old: &[Member], reason: Reason) -> VoterChange {
        let mut change = VoterChange::new(reason, old, &[]);
        let after = self.after(&change);
        // A stop must not shrink three voters at all, unless it ends their quorum.
        if reason != Reason::Stop || after.len() > 2 {
            change.old.extend(self.tied_voter(&after));
        }
        change
    }

    /// Returns the removals of `old` with one stopping voter, with two, and so on.
    fn wider_removals(&self, old: &[Member]) -> impl Iterator<Item = VoterChange> {
        let mut others = self.stopping();
        others.retain(|voter| !old.contains(voter));
        (1..=others.len())
            .map(move |count| self.removal(&[old, &others[..count]].concat(), Reason::Stop))
    }

    fn grow(&self) -> Option<VoterChange> {
        self.allowed(self.growth()?)
    }

    /// Returns the promotion of the best learners, whatever the rules say of it.
    fn growth(&self) -> Option<VoterChange> {
        let step = growth(self.voters.len());
        let count = self.voters.len() + step;
        if count > self.target {
            return None;
        }
        let staying = self.staying(None);
        let ranked = self.ranked(&staying, count, Reason::Grow);
        ranked.into_iter().find_map(|(_, first)| {
            let mut new = vec![first.member];
            if step == 2 {
                let others = self.ranked(&[&staying[..], &[first]].concat(), count, Reason::Grow);
                new.push(others.first()?.1.member);
            }
            Some(VoterChange::new(Reason::Grow, &[], &new))
        })
    }

    /// Returns a swap after which the group survives the loss of any zone, if growth would not do
    /// that. A larger group may have too few members in the other zones to get there.
    fn spread(&self) -> Option<VoterChange> {
        let spreads = |change: &VoterChange| self.survive_any_zone(&self.after(change));
        let growth = self.grow()?;
        self.swap()
            .filter(|swap| spreads(swap) && !spreads(&growth))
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
        choices.iter().find_map(|old| self.shrink(old))
    }

    /// Returns the removal of an absent voter whose limit is far below the others', or below the
    /// state. That limit would stop the writes, at the latest when the voter returns.
    fn drop_small(&self) -> Option<VoterChange> {
        let old = self.removable().min_by_key(|voter| voter.capacity)?;
        let change = self.shrink(&[old.member])?;
        let staying = self.after(&change);
        let quota = staying.iter().map(|voter| voter.capacity).min()?;
        let is_small =
            old.capacity < quota / 2 || (old.capacity..quota).contains(&self.state_bytes);
        is_small.then_some(change)
    }

    /// Returns the absent voters that no learner can replace, and no operator has promoted.
    fn removable(&self) -> impl Iterator<Item = &Candidate<'a>> {
        self.voters.iter().filter(|voter| {
            voter.absence != Absence::None
                && !voter.is_pinned
                && self.replace(voter.member, Reason::Replace).is_none()
                && !self.planted.has_bug(Bug::AbsentVotersKept)
        })
    }

    fn shrink(&self, old: &[Member]) -> Option<VoterChange> {
        let least = LEAST_VOTERS.max(self.wanted_voters());
        let change = VoterChange::new(Reason::Shrink, old, &[]);
        self.allowed(change)
            .filter(|_| self.voters.len() - old.len() >= least)
    }

    fn break_tie(&self) -> Option<VoterChange> {
        let old = self.tied_voter(&self.voters)?;
        self.allowed(VoterChange::new(Reason::Shrink, &[old], &[]))
    }

    /// Returns the voter in memory that must go, if such peers have half the votes of `voters`.
    fn tied_voter(&self, voters: &[Candidate<'_>]) -> Option<Member> {
        let is_tied = 2 * durable(voters) == voters.len() && voters.len() > self.wanted_voters();
        if !is_tied || self.planted.has_bug(Bug::MemoryMajority) {
            return None;
        }
        let in_memory = (voters.iter()).filter(|voter| !voter.is_durable && !voter.is_pinned);
        let old = in_memory.min_by_key(|it| (it.assessment.can(Duty::Count), it.leadership))?;
        Some(old.member)
    }

    /// Returns false if `learner` would lower the quota to what the group stores, or below.
    pub(super) fn holds_state(&self, learner: &Candidate<'a>) -> bool {
        learner.capacity > self.state_bytes
            || (self.voters.iter()).any(|voter| voter.capacity <= learner.capacity)
            || learner.is_pinned
            || self.planted.has_bug(Bug::SmallPeerPromoted)
    }

    fn swap(&self) -> Option<VoterChange> {
        let present = self.may_swap.then(|| self.score(&self.voters))?;
        let swaps = self.voters.iter().filter_map(|old| {
            let staying = self.staying(Some(old.member));
            let ranked = self.ranked(&staying, self.voters.len(), Reason::Swap);
            let (score, new) = ranked.into_iter().next()?;
            let is_equal = score == present && self.planted.has_bug(Bug::SwapWithoutGain);
            if old.is_pinned || !(score > present || is_equal) {
                return None;
            }
            self.allowed(VoterChange::new(Reason::Swap, &[old.member], &[new.member]))?;
            Some((score, Reverse(old.leadership), old.member, new.member))
        });
        let (.., old, new) = swaps.max()?;
        Some(VoterChange::new(Reason::Swap, &[old], &[new]))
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

    /// Returns the learners that may join `staying` in a change to `voters` voters, best first,
    /// each with the resulting score.
    fn ranked(
        &self,
        staying: &[Candidate<'a>],
        voters: usize,
        reason: Reason,
    ) -> Vec<(Score, Candidate<'a>)> {
        let may_join = |new: &&Candidate<'a>| {
            let fits = |voter: &Candidate<'a>| voter.member != new.member && self.reach(voter, new);
            self.voter_of(new.member.peer).is_none()
                && self.holds_state(new)
                && self.may_vote(new, voters, reason)
                && staying.iter().all(fits)
        };
        let scored = |new: &Candidate<'a>| (self.score(&[staying, &[*new]].concat()), *new);
        let mut ranked = Vec::from_iter(self.ready.iter().filter(may_join).map(scored));
        // The sort is stable, so presence decides among equal learners.
        ranked.sort_by(|one, other| other.0.cmp(&one.0));
        ranked
    }

    pub(super) fn reach(&self, one: &Candidate<'_>, other: &Candidate<'_>) -> bool {
        let pair = pair(one.member.peer, other.member.peer);
        !self.unreachable.contains(&pair)
    }

    /// Returns the number of voters in each zone, largest first. The list is never empty.
    pub(super) fn zone_sizes(&self, voters: &[Candidate<'_>]) -> Vec<usize> {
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

/// Returns the distance from `voters` to the next odd number.
pub(super) fn growth(voters: usize) -> usize {
    if voters.is_multiple_of(2) { 1 } else { 2 }
}

#[cfg(test)]
mod tests;
