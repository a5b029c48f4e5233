//! The times after which a silent or stuck member loses its vote or its membership.

use std::time::Duration;

use crate::{
    canary::Bug,
    configuration::Configuration,
    id::Member,
    membership::Hold,
    raft::{Raft, replication::progress::Progress},
    time::Time,
};

/// A learner is removed after this multiple of the voters' timeout. It rejoins when it returns.
const FORGET_AFTER: u32 = 4;

/// The longest wait for a voter that has announced its stop: enough for a restart of its process.
const RESTART: Duration = Duration::from_secs(10);

impl Raft {
    /// Returns when the absence of `member` next makes the leader replace or remove it.
    pub(in crate::raft) fn absence_deadline(
        &self,
        now: Time,
        member: Member,
        progress: &Progress,
    ) -> Time {
        let since = progress.last_contact();
        if !self.configurations.latest().1.is_voter(member) {
            return since.after(self.voter_timeout().saturating_mul(FORGET_AFTER));
        }
        let first = since.after(self.absence_timeout(member));
        if first > now {
            first
        } else {
            since.after(self.voter_timeout())
        }
    }

    /// Returns the configuration without the learners that have long been silent, if there are any.
    /// Crashed peers would otherwise fill the learner limit.
    pub(super) fn forget_learners(&self, now: Time) -> Option<Configuration> {
        let leader = self.role.leader()?;
        let timeout = self.voter_timeout().saturating_mul(FORGET_AFTER);
        let mut next = self.configurations.latest().1.clone();
        next.learners.retain(|learner| {
            let progress = leader.followers.get(learner);
            // A demoted member lowers the target number of voters, also while it is down.
            self.hold(learner.peer) == Some(Hold::Demoted)
                || progress.is_none_or(|learner| now.since(learner.last_contact()) < timeout)
        });
        (next != *self.configurations.latest().1).then_some(next)
    }

    /// Returns the voters that are due to be replaced. A stuck voter is due only while the change
    /// could commit without it.
    pub(super) fn gone_voters(&self, now: Time) -> Vec<Member> {
        self.voters_with(|_, progress| {
            let stuck_for = progress.judgement.stuck_for(now).filter(|_| {
                self.has_healthy_quorum(now) && !self.planted.has_bug(Bug::StuckVoterKept)
            });
            let silent_for = now.since(progress.last_contact());
            silent_for.max(stuck_for.unwrap_or_default()) >= self.voter_timeout()
        })
    }

    /// Returns the voters that may lose their votes without a successor. Stuck voters may not,
    /// because an overload would then change the voters.
    pub(super) fn absent_voters(&self, now: Time) -> Vec<Member> {
        self.voters_with(|voter, progress| {
            now.since(progress.last_contact()) >= self.absence_timeout(voter)
        })
    }

    fn voters_with(&self, holds: impl Fn(Member, &Progress) -> bool) -> Vec<Member> {
        let voters = self.configurations.latest().1.voters.iter().copied();
        let matches = |voter: &Member| {
            let progress = self.role.progress(*voter);
            progress.is_some_and(|progress| holds(*voter, progress))
        };
        voters.filter(matches).collect()
    }

    /// Returns the silence after which a voter is replaced. It is at least an election timeout,
    /// because every voter is silent between two heartbeats.
    fn voter_timeout(&self) -> Duration {
        self.profile.replace_after.max(self.profile.election_max)
    }

    fn absence_timeout(&self, voter: Member) -> Duration {
        if self.peers.has_stopped(voter) {
            self.voter_timeout().min(RESTART)
        } else {
            self.voter_timeout()
        }
    }
}
