//! The rules for the voters, as the one check that every change passes when it is proposed.
//!
//! Only [`Placement::approve`] creates an [`Approved`] change, and only such a change becomes a
//! joint configuration. A condition therefore cannot go stale between a request and its change.
//!
//! | Rule | Refusal | Does not apply to |
//! |---|---|---|
//! | Durable voters keep their majority. | `Disks` | an order; votes that were asked for |
//! | A peer in memory gets no vote while every quorum has a disk. | `Disks` | the same |
//! | A write stays on as many disks. | `Weaker` | the same; a stop; a long absence |
//! | As many failures and zones are survived. | `Weaker` | an order; a stop; votes asked for |
//! | A stop leaves no pair, both of which every write would need. | `TwoVoters` | |
//! | The new voters have a quorum that the status would count. | `Quorum` | |
//! | That quorum has the state, and can serve it. | `State`, `Version` | |
//!
//! The old voters need no such quorum. Every write waits for them too, and the change may be the
//! one that repairs the group.

use super::{
    placement::{Absence, Candidate, Placement, Reason, VoterChange},
    tolerance::{Voter, bitmap, tolerance},
};
use crate::{canary::Bug, id::Member, raft::assessment::Duty, wire::Tolerance};

/// A change that keeps the rules.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Approved(VoterChange);

impl Approved {
    /// Returns the change.
    pub fn change(&self) -> &VoterChange {
        &self.0
    }
}

/// The rule that a change would break; see the module header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Refusal {
    /// The group would depend on peers in memory.
    Disks,
    /// A write would be less safe.
    Weaker,
    /// A stop would leave two voters.
    TwoVoters,
    /// The new voters have no quorum that can be relied on.
    Quorum {
        /// The number of new voters that can be relied on.
        able: usize,
        /// The number of new voters.
        voters: usize,
    },
    /// None of the able voters has the state.
    State,
    /// None of the able voters could serve clients in place of a voter that goes.
    Version,
}

impl Placement<'_> {
    /// Checks `change` against all rules.
    ///
    /// # Errors
    /// Returns the first rule that the change would break.
    pub fn approve(&self, change: VoterChange) -> Result<Approved, Refusal> {
        self.check_safety(&change)?;
        let after = self.after(&change);
        let assessments = after.iter().map(|voter| voter.assessment);
        let able = Vec::from_iter(assessments.filter(|voter| voter.can(Duty::Stay)));
        if 2 * able.len() <= after.len() {
            return Err(Refusal::Quorum {
                able: able.len(),
                voters: after.len(),
            });
        }
        for leaver in self.leavers(&change) {
            if !able.iter().any(|voter| voter.has_state) {
                return Err(Refusal::State);
            }
            if leaver.assessment.may_serve() && !able.iter().any(|voter| voter.serves()) {
                return Err(Refusal::Version);
            }
        }
        Ok(Approved(change))
    }

    /// Checks the rules that a late answer does not affect, so that a plan can outlast one.
    pub(super) fn check_safety(&self, change: &VoterChange) -> Result<(), Refusal> {
        let is_handed_over = self.voters.len() == 1 && self.planted.has_bug(Bug::LastVoteToMemory);
        if change.reason == Reason::Order || (change.reason == Reason::Stop && is_handed_over) {
            return Ok(());
        }
        let after = self.after(change);
        self.check_disks(change, &after)?;
        if change.reason != Reason::Stop {
            return (!self.weakens(change, &after))
                .then_some(())
                .ok_or(Refusal::Weaker);
        }
        let leaves_pair = after.len() == 2 && change.new.is_empty();
        if leaves_pair && !self.planted.has_bug(Bug::StopLeavesTwoVoters) {
            return Err(Refusal::TwoVoters);
        }
        Ok(())
    }

    /// Returns true if `learner` may be one of `voters` voters, as far as its disk goes.
    pub(super) fn may_vote(&self, learner: &Candidate<'_>, voters: usize, reason: Reason) -> bool {
        let is_allowed = match reason {
            // The last voter cannot leave without a successor.
            Reason::Order => self.voters.len() == 1 || self.is_asked_for(learner, voters),
            Reason::Stop => self.voters.len() == 1 && self.planted.has_bug(Bug::LastVoteToMemory),
            _ => self.is_asked_for(learner, voters),
        };
        learner.is_durable || !self.rests_on_disks() || is_allowed
    }

    /// Returns the number of voters that the group keeps even if they are in memory or absent.
    ///
    /// The bootstrap's number counts only until the group has a durable majority.
    pub(super) fn wanted_voters(&self) -> usize {
        let is_durable = 2 * durable(&self.voters) > self.voters.len();
        if is_durable && !self.planted.has_bug(Bug::ExpectIsConsent) {
            self.asked
        } else {
            self.asked.max(self.expected)
        }
    }

    /// Returns true if every quorum has a voter with a data directory.
    pub(super) fn rests_on_disks(&self) -> bool {
        disks(&self.voters) > 0 && !self.planted.has_bug(Bug::MemoryMajority)
    }

    /// Returns true if `voters` survive the loss of any zone while all of them run.
    pub(super) fn survive_any_zone(&self, voters: &[Candidate<'_>]) -> bool {
        2 * self.zone_sizes(voters)[0] < voters.len()
    }

    fn is_asked_for(&self, learner: &Candidate<'_>, voters: usize) -> bool {
        // The number of voters grows only to odd numbers.
        let wanted = self.wanted_voters();
        learner.is_pinned || (wanted > 0 && voters <= wanted | 1)
    }

    fn check_disks(&self, change: &VoterChange, after: &[Candidate<'_>]) -> Result<(), Refusal> {
        let mut entering = after.iter().filter(|it| change.new.contains(&it.member));
        if !entering.all(|learner| self.may_vote(learner, after.len(), change.reason)) {
            return Err(Refusal::Disks);
        }
        if durable(after) >= durable(&self.voters) {
            return Ok(());
        }
        // No guarantee rests on a voter whose profile is unknown.
        let certain = after.iter().filter(|it| it.is_durable && it.is_known);
        let certain = certain.count();
        let is_lost = match change.reason {
            Reason::Stop if certain == 0 => true,
            Reason::Stop | Reason::Shrink => self.rests_on_disks() && 2 * certain <= after.len(),
            // The successor is in memory, and was allowed above.
            _ => false,
        };
        let is_excused = self.planted.has_bug(Bug::ExpectIsConsent) && after.len() < self.expected;
        (!is_lost || (is_excused && certain > 0))
            .then_some(())
            .ok_or(Refusal::Disks)
    }

    /// Returns true if the voters `after` a change make a write less safe.
    fn weakens(&self, change: &VoterChange, after: &[Candidate<'_>]) -> bool {
        let takes_disk = self.leavers(change).any(|voter| voter.is_durable);
        let known = Vec::from_iter(self.voters.iter().copied().filter(|voter| voter.is_known));
        let had_zones = 2 * self.zone_sizes(&known)[0] < self.voters.len();
        let loses_zones = had_zones && !self.survive_any_zone(after);
        match change.reason {
            Reason::Shrink => {
                let has_waited = |voter: &Candidate<'_>| {
                    !voter.is_durable
                        || voter.absence == Absence::Long
                        || self.planted.has_bug(Bug::ShrinkWithoutWait)
                };
                // The leader cannot tell departed visitors from a zone's outage. The zone of a
                // peer in memory protects no write that the durable voters have stored.
                let needs_zones = takes_disk || !self.rests_on_disks();
                !self.leavers(change).all(has_waited) || (loses_zones && needs_zones)
            }
            Reason::Grow if after.len() <= self.asked | 1 => false,
            Reason::Grow if self.planted.has_bug(Bug::GrowthIgnoresZones) => false,
            // A voter whose zone is unknown may be the one that completes the spread.
            Reason::Grow if loses_zones && known.iter().any(|it| it.zone.is_some()) => true,
            _ => self.survives_less(change, after),
        }
    }

    /// Compares what the group survives before and after a change. Voters count as running, unless
    /// the change removes them because they do not.
    fn survives_less(&self, change: &VoterChange, after: &[Candidate<'_>]) -> bool {
        let failed = match change.reason {
            Reason::Swap => &[][..],
            _ => &change.old,
        };
        let before = self.survived(&self.voters, failed);
        let after = self.survived(after, failed);
        let count = |zones: &[(String, bool)]| zones.iter().filter(|zone| zone.1).count();
        let has_all = |zones: &[(String, bool)]| !zones.is_empty() && count(zones) == zones.len();
        // A zone that has lost its last voter can fail without harm.
        let is_emptied = |zone: &&(String, bool)| after.zones.iter().all(|kept| kept.0 != zone.0);
        let emptied = before.zones.iter().filter(is_emptied).count();
        after.failures < before.failures
            || count(&after.zones) + emptied < count(&before.zones)
            || (has_all(&before.zones) && !has_all(&after.zones))
    }

    /// Returns what the status would claim if all `voters` but the `failed` ones were healthy.
    fn survived(&self, voters: &[Candidate<'_>], failed: &[Member]) -> Tolerance {
        let voters = voters.iter().map(|one| Voter {
            is_healthy: !failed.contains(&one.member),
            is_leader: false,
            zone: one.zone,
            links: bitmap(voters, |other| self.reach(one, other)),
        });
        tolerance(&Vec::from_iter(voters))
    }
}

pub(super) fn durable(voters: &[Candidate<'_>]) -> usize {
    voters.iter().filter(|voter| voter.is_durable).count()
}

/// Returns the fewest disks that hold a write when it is acknowledged.
fn disks(voters: &[Candidate<'_>]) -> usize {
    (voters.len() / 2 + 1).saturating_sub(voters.len() - durable(voters))
}
