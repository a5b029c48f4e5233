//! Fault tolerance: how many further failures a group survives, and the loss of which zones.
//!
//! Only voters that can take [`Duty::Count`] count. A group survives a loss if its leader
//! remains with links to a majority, or if the remaining voters elect a leader whatever their logs
//! are. The leader computes this at each heartbeat and announces every change, so any member's
//! status has it without a request. [`super::rules`] compares sets of voters in the same way.

use crate::{
    canary::Bug,
    id::{Member, PeerId},
    membership::StuckReason,
    outbox::Outbox,
    raft::{
        Raft,
        assessment::{Contact, Duty},
    },
    time::Time,
    wire::{PlacementMessage, Tolerance},
};

/// One voter. A set of voters is a bitmap of their positions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Voter<'a> {
    pub(super) is_healthy: bool,
    pub(super) is_leader: bool,
    pub(super) zone: Option<&'a str>,
    /// This voter, and the voters that it has links to.
    pub(super) links: u32,
}

impl Raft {
    /// Returns what the group survives, if the current leader has said so.
    pub(crate) fn tolerance(&self) -> Option<&Tolerance> {
        let (term, tolerance) = self.membership.tolerance.as_ref()?;
        (*term == self.hard_state.term() && self.leader().is_some()).then_some(tolerance)
    }

    /// On the leader: updates the tolerance, and sends it to the followers that lack it.
    pub(in crate::raft) fn announce_tolerance(&mut self, now: Time, out: &mut Outbox) {
        let members = &self.configurations.latest().1.voters;
        let voters = Vec::from_iter(members.iter().map(|one| {
            let assessment = self.assess(now, *one);
            Voter {
                is_healthy: assessment.can(Duty::Count)
                    || (self.planted.has_bug(Bug::StuckVoterCounted)
                        && assessment.contact >= Contact::Answering),
                is_leader: *one == self.me,
                zone: self
                    .profile_of(*one)
                    .and_then(|profile| profile.zone.as_deref()),
                links: bitmap(members, |other| {
                    other == one || self.are_linked(*one, *other)
                }),
            }
        }));
        let term = self.hard_state.term();
        let stuck = self.stuck_voters(now);
        let tolerance = Tolerance {
            is_blocked: !stuck.is_empty()
                && !self.has_quorum_for(now, Duty::Commit)
                && !self.planted.has_bug(Bug::BlockedWritesHidden),
            stuck,
            unlinked: missing_link(&voters).map(|ends| ends.map(|at| members[at].peer)),
            ..tolerance(&voters)
        };
        let is_new = self.tolerance() != Some(&tolerance);
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        for (member, progress) in leader.followers.iter_mut() {
            progress.announced.tolerance &= !is_new;
            // A follower that has not answered in this stream may not know its leader yet.
            if !progress.announced.tolerance && progress.versions().is_some() {
                progress.announced.tolerance = true;
                out.place(
                    *member,
                    PlacementMessage::Tolerance(term, tolerance.clone()),
                );
            }
        }
        self.membership.tolerance = Some((term, tolerance));
    }

    /// Returns the voters that this leader reaches and that are stuck.
    fn stuck_voters(&self, now: Time) -> Vec<(PeerId, StuckReason)> {
        let stuck = |voter: Member| Some((voter.peer, self.assess(now, voter).reported_stuck()?));
        let voters = self.configurations.latest().1.all_voters();
        voters.into_iter().filter_map(stuck).collect()
    }
}

pub(super) fn bitmap<T>(items: &[T], holds: impl Fn(&T) -> bool) -> u32 {
    let bits = items
        .iter()
        .zip(0..u32::BITS)
        .filter(|(item, _)| holds(item));
    bits.map(|(_, at)| 1 << at).sum()
}

/// Returns the positions of two healthy voters that have no link to each other.
fn missing_link(voters: &[Voter<'_>]) -> Option<[usize; 2]> {
    let healthy = bitmap(voters, |voter| voter.is_healthy);
    voters.iter().enumerate().find_map(|(at, voter)| {
        let unlinked = healthy & !voter.links;
        (voter.is_healthy && unlinked != 0).then_some([at, unlinked.trailing_zeros() as usize])
    })
}

/// Returns the voters among `alive` that have links to `majority` of them, including themselves.
fn with_majority(voters: &[Voter<'_>], alive: u32, majority: usize) -> u32 {
    let has_majority = |voter: &Voter<'_>| (voter.links & alive).count_ones() as usize >= majority;
    bitmap(voters, has_majority) & alive
}

/// Returns true if the voters in `alive` elect a leader, whichever of them have the newest logs.
///
/// A voter without a majority cannot win. Its log may also be newer than all others, and then it
/// votes for nobody, so it is left out. Of the voters that remain in the end, the one with the
/// newest log wins.
fn elects_leader(voters: &[Voter<'_>], mut alive: u32, majority: usize) -> bool {
    loop {
        let remaining = with_majority(voters, alive, majority);
        if remaining == alive {
            return alive != 0;
        }
        alive = remaining;
    }
}

pub(super) fn tolerance(voters: &[Voter<'_>]) -> Tolerance {
    let healthy = bitmap(voters, |voter| voter.is_healthy);
    let leader = bitmap(voters, |voter| voter.is_leader);
    let majority = voters.len() / 2 + 1;
    let survives = |lost: u32| {
        let alive = healthy & !lost;
        with_majority(voters, alive, majority) & leader != 0
            || elects_leader(voters, alive, majority)
    };
    let is_full_mesh =
        bitmap(voters, |voter| voter.links & healthy == healthy) & healthy == healthy;
    let fatal = if is_full_mesh {
        (healthy.count_ones() as usize + 1).saturating_sub(majority)
    } else {
        let fatal = (0..=healthy).filter(|lost| !survives(*lost));
        fatal.map(u32::count_ones).min().unwrap_or(0) as usize
    };
    let mut zones = Vec::from_iter(voters.iter().filter_map(|voter| voter.zone));
    zones.sort_unstable();
    zones.dedup();
    let judge = |zone: &str| {
        // A voter without a zone may be in this one.
        let lost = bitmap(voters, |voter| voter.zone.is_none_or(|own| own == zone));
        (zone.to_owned(), survives(lost))
    };
    Tolerance {
        failures: fatal.saturating_sub(1),
        zones: zones.into_iter().map(judge).collect(),
        ..Tolerance::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a healthy, fully connected voter for each letter, which names its zone.
    fn voters(zones: &str) -> Vec<Voter<'_>> {
        let voter = |at: usize| Voter {
            is_healthy: true,
            is_leader: at == 0,
            zone: Some(&zones[at..=at]),
            links: u32::MAX,
        };
        (0..zones.len()).map(voter).collect()
    }

    fn survived(voters: &[Voter<'_>]) -> (usize, String) {
        let Tolerance {
            failures, zones, ..
        } = tolerance(voters);
        let zones = zones.into_iter().filter(|zone| zone.1);
        (failures, zones.map(|zone| zone.0).collect())
    }

    #[test]
    fn a_zone_with_half_of_the_voters_is_not_survived() {
        assert_eq!(survived(&voters("aabbc")), (2, "abc".to_owned()));
        assert_eq!(survived(&voters("aaabc")), (2, "bc".to_owned()));
        assert_eq!(survived(&voters("aabb")), (1, String::new()));
        assert_eq!(survived(&voters("a")), (0, String::new()));
    }

    #[test]
    fn a_voter_without_a_zone_may_fail_with_any_zone() {
        let mut voters = voters("aabcd");
        voters[4].zone = None;
        assert_eq!(survived(&voters), (2, "bc".to_owned()));
    }

    #[test]
    fn a_voter_that_is_down_has_used_up_one_failure() {
        let mut voters = voters("aabbc");
        voters[0].is_healthy = false;
        assert_eq!(survived(&voters), (1, "ac".to_owned()));
    }

    #[test]
    fn a_second_hub_is_no_spare_because_its_log_may_be_the_oldest() {
        let mut voters = voters("abcde");
        for (at, voter) in voters.iter_mut().enumerate().skip(2) {
            voter.links = 0b11 | 1 << at;
        }
        assert_eq!(survived(&voters), (0, "bcde".to_owned()));
    }

    #[test]
    fn voters_that_reach_only_the_leader_survive_no_failure() {
        let mut voters = voters("abbcc");
        for (at, voter) in voters.iter_mut().enumerate().skip(1) {
            voter.links = 1 | 1 << at;
        }
        assert_eq!(survived(&voters), (0, "bc".to_owned()));
    }
}
