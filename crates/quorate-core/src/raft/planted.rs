//! Planted Raft bugs that need more than a line of code; see [`crate::canary`].
//!
//! No bug takes effect unless a simulation has planted it.

use std::collections::BTreeMap;

use super::{Raft, membership::change::joint};
use crate::{
    canary::{Canary, Planted},
    configuration::Configuration,
    cursor::Index,
    id::Member,
    time::Time,
};

/// Match indexes that stay sorted across updates, for [`Canary::Openraft1802`].
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct PlantedProgress {
    values: Vec<(Member, Index)>,
    reached: Index,
}

impl PlantedProgress {
    /// Records a match index, and returns the index that a quorum seems to have reached.
    ///
    /// The values above `reached` should be in descending order, so that a prefix that is a quorum
    /// has reached its last value. The bug is that a voter is moved only when it passes `reached`.
    fn update(&mut self, voters: &[Member], member: Member, value: Index) -> Index {
        self.values.retain(|(known, _)| voters.contains(known));
        let place = self.values.iter().position(|(known, _)| *known == member);
        let mut place = place.unwrap_or_else(|| {
            self.values.push((member, Index(0)));
            self.values.len() - 1
        });
        let before = std::mem::replace(&mut self.values[place].1, value);
        if before > self.reached || value <= self.reached {
            return self.reached;
        }
        while place > 0 && self.values[place - 1].1 < value {
            self.values.swap(place - 1, place);
            place -= 1;
        }
        for (prefix, (_, value)) in self.values.iter().enumerate().skip(place) {
            if *value <= self.reached {
                break;
            }
            if prefix + 1 > voters.len() / 2 {
                self.reached = *value;
                break;
            }
        }
        self.reached
    }
}

impl Raft {
    /// Returns true if a planted bug changes the commit rule.
    pub(super) fn misjudges(&self) -> bool {
        [
            Canary::QuorumOffByOne,
            Canary::VisibleQuorum,
            Canary::JointAsUnion,
            Canary::LearnersCount,
            Canary::AllMustHaveIt,
            Canary::ConfigurationCountsLate,
            Canary::Openraft1802,
        ]
        .into_iter()
        .any(|bug| self.planted.has(bug))
    }

    /// Returns the commit index by a planted commit rule, if there is one.
    ///
    /// `matched` returns a member's durable match index.
    pub(super) fn misjudged_commit(
        &self,
        now: Time,
        matched: impl Fn(Member) -> Index,
    ) -> Option<Index> {
        let configuration = self.configurations.latest().1;
        let among = |counted: &[Member], needed: usize| {
            let mut values: Vec<Index> = counted.iter().map(|member| matched(*member)).collect();
            values.sort_unstable();
            let place = values.len().checked_sub(needed)?;
            values.get(place).copied()
        };
        if self.planted.has(Canary::ConfigurationCountsLate) {
            return Some(self.counted().quorum_value(matched));
        }
        let voters = &configuration.voters;
        if self.planted.has(Canary::QuorumOffByOne) && voters.len() > 1 {
            return among(voters, voters.len() / 2);
        }
        if self.planted.has(Canary::VisibleQuorum) {
            let seen = self.visible(now);
            return among(&seen, seen.len() / 2 + 1);
        }
        if self.planted.has(Canary::JointAsUnion) && configuration.is_joint() {
            let all = configuration.all_voters();
            return among(&all, all.len() / 2 + 1);
        }
        if self.planted.has(Canary::AllMustHaveIt) {
            let all = configuration.all_voters();
            return among(&all, all.len());
        }
        if self.planted.has(Canary::LearnersCount) {
            return among(&configuration.members(), voters.len() / 2 + 1);
        }
        None
    }

    /// Returns the configuration by which votes are counted: the latest one. With the bug, it is
    /// the last committed one that has voters.
    pub(super) fn counted(&self) -> &Configuration {
        let latest = self.configurations.latest().1;
        if !self.planted.has(Canary::ConfigurationCountsLate) {
            return latest;
        }
        let known = self.configurations.at(self.commit.index());
        if known.voters.is_empty() {
            latest
        } else {
            known
        }
    }

    /// Returns the voters that were heard within an election timeout, this peer among them.
    pub(super) fn visible(&self, now: Time) -> Vec<Member> {
        let is_recent = |voter: Member| {
            voter == self.me
                || self
                    .last_contact(voter)
                    .is_some_and(|at| now.since(at) < self.profile.election_max)
        };
        let voters = self.configurations.latest().1.all_voters();
        voters
            .into_iter()
            .filter(|voter| is_recent(*voter))
            .collect()
    }

    /// Returns the commit index by [`PlantedProgress`], if that bug is planted.
    pub(super) fn commit_in_order(&mut self) -> Option<Index> {
        if !self.planted.has(Canary::Openraft1802) {
            return None;
        }
        let configuration = self.configurations.latest().1;
        let own = self.log.durable().index();
        let leader = self.role.leader_mut()?;
        if configuration.is_joint() {
            return None;
        }
        let voters = &configuration.voters;
        let mut reached = self.commit.index();
        leader.planted_progress.reached = leader.planted_progress.reached.max(self.commit.index());
        for voter in voters {
            let value = match leader.followers.get(voter) {
                Some(progress) => progress.matched(),
                None if *voter == self.me => own,
                None => continue,
            };
            let known = leader
                .planted_progress
                .values
                .iter()
                .find(|(one, _)| one == voter);
            if known.is_none_or(|(_, known)| *known != value) {
                reached = leader.planted_progress.update(voters, *voter, value);
            }
        }
        Some(reached)
    }

    /// Returns the member to which a response is credited. With a bug, that may be another
    /// incarnation of the sender.
    pub(super) fn answer_of(&self, from: Member) -> Member {
        let by_key = self.planted.has(Canary::RaftRs571) || self.planted.has(Canary::KeyIsIdentity);
        let configuration = self.configurations.latest().1;
        if !by_key || configuration.contains(from) {
            return from;
        }
        configuration.life_of(from.peer).unwrap_or(from)
    }

    /// With the bug, resets the followers' read confirmations at the start of a round.
    pub(super) fn forget_confirmations(&mut self) {
        if let Some(leader) = self.role.leader_mut()
            && self.planted.has(Canary::Etcd20418)
        {
            for (_, progress) in leader.followers.iter_mut() {
                progress.forget_confirmation();
            }
        }
    }

    /// Returns the last index that matches the leader's log. With the bug, the whole log counts.
    pub(super) fn known_to_match(&self) -> Index {
        if self.planted.has(Canary::CommitPastMatch) {
            self.log.last().index
        } else {
            self.stream.matched()
        }
    }

    /// Returns a change of one voter at a time, without a joint configuration.
    pub(super) fn single_change(&self, next: &Configuration) -> Configuration {
        let current = self.configurations.latest().1;
        let leaves = |member: &&Member| !next.voters.contains(member);
        let enters = |member: &&Member| !current.voters.contains(member);
        let change = match current.voters.iter().find(leaves) {
            Some(old) => joint(current, &[*old], &[]),
            None => match next.voters.iter().find(enters) {
                Some(new) => joint(current, &[], &[*new]),
                None => next.clone(),
            },
        };
        Configuration {
            outgoing: Vec::new(),
            ..change
        }
    }
}

/// The read round of each ReadIndex request, for [`Canary::Etcd20418`].
///
/// A repeated request reuses the number of its first round. A late response to that round then
/// confirms it, and every read that is batched with it.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Contexts {
    rounds: BTreeMap<(Member, u64), u64>,
    pub(super) planted: Planted,
}

impl Contexts {
    /// Returns the number of a new round for the requests `asked`.
    pub(super) fn number(&mut self, asked: impl Iterator<Item = (Member, u64)>, next: u64) -> u64 {
        let mut number = next;
        for question in asked.filter(|_| self.planted.has(Canary::Etcd20418)) {
            number = number.min(*self.rounds.entry(question).or_insert(next));
        }
        number
    }
}
