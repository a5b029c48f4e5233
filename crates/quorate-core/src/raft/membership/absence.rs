//! The times after which a silent or stuck member loses its vote or its membership.

use std::time::Duration;

use super::placement::Absence;
use crate::{
    canary::Bug,
    configuration::Configuration,
    id::Member,
    membership::Hold,
    raft::{Raft, assessment::Duty, replication::progress::Progress},
    time::Time,
};

/// A learner is removed after this multiple of the voters' timeout. It rejoins when it returns.
const FORGET_AFTER: u32 = 4;

/// The longest wait for a voter in memory that has announced its stop, and has failed to leave.
const RESTART: Duration = Duration::from_secs(10);

/// The default wait for a durable voter. A reboot or the repair of a switch takes less.
const SHRINK_AFTER: Duration = Duration::from_secs(3_600);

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
        let waits = [
            self.absence_timeout(member),
            self.voter_timeout(),
            self.shrink_timeout(),
        ];
        let deadlines = waits.into_iter().map(|wait| since.after(wait));
        deadlines.filter(|at| *at > now).min().unwrap_or(since)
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
        let is_gone = |progress: &Progress| {
            let stuck_for = progress.judgement.stuck_for(now).filter(|_| {
                self.has_quorum_for(now, Duty::Commit) && !self.planted.has_bug(Bug::StuckVoterKept)
            });
            let silent_for = now.since(progress.last_contact());
            silent_for.max(stuck_for.unwrap_or_default()) >= self.voter_timeout()
        };
        let mut voters = self.configurations.latest().1.voters.clone();
        voters.retain(|voter| self.role.progress(*voter).is_some_and(is_gone));
        voters
    }

    /// Returns how long `voter` has been silent. A stuck voter is not absent, because an overload
    /// would then shrink the group.
    pub(super) fn absence(&self, now: Time, voter: Member) -> Absence {
        let last_contact = self.last_contact(voter).unwrap_or(now);
        let silence = now.since(last_contact);
        if silence >= self.shrink_timeout() {
            Absence::Long
        } else if silence >= self.absence_timeout(voter) {
            Absence::Short
        } else {
            Absence::None
        }
    }

    fn shrink_timeout(&self) -> Duration {
        let chosen = self.peers.directory().own.shrink_after;
        (chosen.unwrap_or(SHRINK_AFTER)).max(self.profile.election_max)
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
