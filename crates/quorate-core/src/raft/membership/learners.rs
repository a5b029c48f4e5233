//! The leader's record of why each learner does not vote, for status reports.

use std::collections::BTreeMap;

use super::placement::growth;
use crate::{
    id::Member,
    membership::{LearnerReason, Unfit},
    outbox::Outbox,
    raft::{Raft, assessment::Contact},
    time::Time,
};

/// The reason why a learner does not vote. The released [`LearnerReason`] cannot get new variants.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Waiting {
    Reason(LearnerReason),
    LacksLinks,
    Unfit(Unfit),
}

impl Waiting {
    pub(super) fn reason(self) -> Option<LearnerReason> {
        match self {
            Self::Reason(reason) => Some(reason),
            Self::LacksLinks | Self::Unfit(_) => None,
        }
    }

    pub(super) fn unfit(self) -> Option<Unfit> {
        match self {
            Self::Unfit(unfit) => Some(unfit),
            Self::LacksLinks | Self::Reason(_) => None,
        }
    }
}

impl Raft {
    /// On the leader: updates the record.
    pub(super) fn judge_learners(&mut self, now: Time, out: &mut Outbox) {
        let learners = self.waiting_learners(now);
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        for (learner, waiting) in &learners {
            let was_next = leader.membership.learner_reason(*learner) == Some(LearnerReason::Next);
            if was_next && waiting.reason() == Some(LearnerReason::NotCaughtUp) {
                out.mark("membership.next_voter_starts_to_lag");
            }
        }
        leader.membership.learners = learners;
    }

    fn waiting_learners(&self, now: Time) -> BTreeMap<Member, Waiting> {
        let configuration = self.configurations.latest().1;
        if configuration.learners.is_empty() {
            return BTreeMap::new();
        }
        let placement = self.placement(now);
        let missing = self.missing_voters(now);
        let successors = self.successors(now);
        let step = growth(configuration.voters.len());
        let fit = placement.ready.iter();
        let fit = fit.filter(|learner| placement.unfit(learner, &[]).is_none());
        let growth_reason = if configuration.voters.len() + step > placement.target {
            Waiting::Reason(LearnerReason::Enough)
        } else if placement.is_growth_refused() {
            Waiting::Unfit(Unfit::Zone)
        } else if fit.count() >= step {
            Waiting::Reason(LearnerReason::Next)
        } else {
            Waiting::Reason(LearnerReason::Odd)
        };
        let waiting = |learner: Member| {
            let mut pairs = placement.unreachable.iter();
            if let Some(obstacle) = self.own_obstacle(now, learner) {
                obstacle
            } else if pairs.any(|pair| pair.0 == learner.peer || pair.1 == learner.peer) {
                Waiting::LacksLinks
            } else if successors.contains(&learner) {
                Waiting::Reason(LearnerReason::Next)
            } else {
                let unfit = placement.unfit(&self.candidate(now, learner), &missing);
                unfit.map_or(growth_reason, Waiting::Unfit)
            }
        };
        let learners = configuration.learners.iter().copied();
        let followed = learners.filter(|learner| self.role.progress(*learner).is_some());
        followed
            .map(|learner| (learner, waiting(learner)))
            .collect()
    }

    /// Returns the reason that does not depend on the other members, if there is one.
    fn own_obstacle(&self, now: Time, learner: Member) -> Option<Waiting> {
        let is_tunneled = self.peers.tunnels().contains_key(&learner)
            && self.assess(now, learner).contact >= Contact::Answering;
        Some(match self.promotion_obstacle(now, learner) {
            _ if self.is_held(learner.peer) => Waiting::Reason(LearnerReason::Reader),
            Some(LearnerReason::NotSteady) if is_tunneled => Waiting::LacksLinks,
            Some(obstacle) => Waiting::Reason(obstacle),
            None if self.would_ignore_holds(learner.peer) => {
                Waiting::Reason(LearnerReason::OtherVersion)
            }
            None => return None,
        })
    }
}
