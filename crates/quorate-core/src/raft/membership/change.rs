//! Membership changes by joint consensus (Raft, section 6).
//!
//! One change is in flight at a time, and none starts before the leader has committed an entry of
//! its own term (<https://groups.google.com/g/raft-dev/c/t4xj6dJTP6E/m/d2D9LrWRza8J>). One entry
//! adds or removes learners. Voters change through a joint configuration. Reachability decides only
//! what the leader proposes, never whose vote counts.
//!
//! The leader proposes changes in this order:
//!
//! 1. Execute an operator's request ([`super::operator`]), or remove a member that asked to leave
//!    ([`super::leave`]) or that stops ([`super::stop`]).
//! 2. Add a joining peer as a learner.
//! 3. Replace a voter's old incarnation with its new one.
//! 4. Replace a voter that has long been absent or stuck with a healthy learner. An absent voter
//!    asks to join when it returns, and a stuck one becomes a learner.
//! 5. Promote two learners at a time, up to the configured number of voters.
//! 6. Remove absent voters that no learner replaces.
//! 7. Swap a voter for a better learner ([`super::promotion`]).
//!
//! [`super::placement`] chooses the learners, and every change of the voters passes
//! [`super::rules`].
//!
//! Learners that have been absent for very long are removed with the next change of learners. A
//! learner with a hold is never promoted automatically.
//!
//! A *reader* is a learner that never wants to vote. That is a local setting, so the reader states
//! it in every ack and no configuration records it. A learner is promoted only after acks, so no
//! leader can miss it.
//!
//! A leader that is not in the new half transfers leadership to a voter that is, and completes the
//! change itself if the transfer fails ([`super::leave`]). Nothing is proposed during a transfer.

use super::{join::admit, placement::Reason, rules::Approved};
use crate::{
    canary::{Bug, Canary},
    configuration::{Configuration, holds::Decoded},
    entry::{Body, Entry},
    id::{Member, PeerId},
    limits,
    membership::Hold,
    outbox::Outbox,
    raft::{
        Raft,
        assessment::{Contact, Duty, Obstacle},
        status::LearnerReason,
    },
    time::Time,
};

impl Raft {
    /// Proposes the next change of the configuration, if one is due and none is in flight.
    pub(in crate::raft) fn tick_membership(&mut self, now: Time, out: &mut Outbox) {
        self.judge_learners(now, out);
        if self.is_transferring() {
            out.mark("membership.change_waits_for_handover");
        }
        let (index, configuration) = self.configurations.latest();
        let early = self.planted.has(Canary::RaftSingleServer2015) && self.is_leader();
        let may = self.is_established_leader() || early;
        if !may || self.is_transferring() || index > self.commit.index() {
            return;
        }
        let next = if !configuration.is_joint() {
            if !self.is_leaving() && !self.cannot_serve() {
                self.cancel_step_down();
            }
            match self.next_operator_change(now, out) {
                None if self.is_transferring() => return,
                None => self.next_change(now, out),
                next => next,
            }
        } else if configuration.voters.contains(&self.me) {
            Some(self.with_members(self.leave_joint(now)))
        } else if self.has_transfer_timed_out(now) {
            out.mark("raft.leader_completes_its_removal");
            Some(self.with_members(self.leave_joint(now)))
        } else {
            self.transfer_before_leave(now, out);
            return;
        };
        if let Some(leader) = self.role.leader_mut() {
            let admitted = self.configurations.latest().1;
            let joiners = &mut leader.membership.joiners;
            joiners.retain(|member| !admitted.contains(member));
        }
        let Some(mut next) = next.or_else(|| self.with_current_records(now)) else {
            return;
        };
        if self.planted.has(Canary::RaftSingleServer2015) {
            next.members = self.single_change(&next.members);
        }
        self.update_records(now, &next.members, &mut next.holds);
        let stored = next.to_stored();
        if stored.is_valid() {
            out.mark(self.kind_of_change(&next.members));
            let body = Body::Configuration(Box::new(stored));
            let term = self.hard_state.term();
            self.append_own(vec![Entry { term, body }], out);
            self.refresh_followers(now);
        }
    }

    /// Returns the coverage mark for the change from the latest configuration to `next`.
    fn kind_of_change(&self, next: &Configuration) -> &'static str {
        let (index, now) = self.configurations.latest();
        let older = |one: &Member| {
            let same = |other: &Member| other.peer == one.peer && other != one;
            now.voters.iter().any(same)
        };
        let (before, after) = (now.voters.len(), next.voters.len());
        if now.is_joint() && self.log.term_at(index) != Some(self.hard_state.term()) {
            "membership.successor_completes_joint"
        } else if now.is_joint() {
            "membership.joint_completed"
        } else if next == now {
            "membership.only_holds_change"
        } else if !next.is_joint() && next.learners.len() < now.learners.len() {
            "membership.learners_let_go"
        } else if !next.is_joint() {
            "membership.learners_admitted"
        } else if after == before + 2 {
            "membership.grows_by_two"
        } else if after > before {
            "membership.grows_by_one"
        } else if after < before {
            "membership.shrinks"
        } else if next.voters.iter().any(older) {
            "membership.new_life_takes_its_seat"
        } else {
            "membership.voter_replaced"
        }
    }

    /// Returns the next automatic change. The latest configuration is not joint.
    fn next_change(&mut self, now: Time, out: &mut Outbox) -> Option<Decoded> {
        if let Some(next) = self.next_removal(now, out) {
            return Some(next);
        }
        let configuration = self.configurations.latest().1;
        let forgotten = self.forget_learners(now);
        let joins = self.role.leader()?.membership.joiners.iter();
        let room = limits::LEARNERS.saturating_sub(self.configurations.holds().len());
        admit(forgotten.as_ref().unwrap_or(configuration), joins, room)
            .or(forgotten)
            .map(|members| self.with_members(members))
            .or_else(|| Some(self.joint_of(&self.next_voter_change(now, out)?, None)))
    }

    /// Returns `members` with the holds of the latest configuration.
    pub(super) fn with_members(&self, members: Configuration) -> Decoded {
        let holds = self.configurations.holds().clone();
        Decoded { members, holds }
    }

    /// Returns the joint configuration of a change. It records the voters that go without a
    /// successor, apart from the one whose removal was ordered.
    pub(super) fn joint_of(&self, approved: &Approved, ordered: Option<PeerId>) -> Decoded {
        let (change, current) = (approved.change(), self.configurations.latest().1);
        let mut next = self.with_members(joint(current, &change.old, &change.new));
        if change.new.is_empty() && change.reason != Reason::Order && self.may_write_records() {
            for voter in change.old.iter().filter(|it| Some(it.peer) != ordered) {
                next.holds.record_drop(voter.peer, current.voters.len());
            }
            next.holds.make_room(current, current.learners.len());
        }
        next
    }

    /// Returns the configuration that the latest, joint one leads to. A voter that was demoted,
    /// swapped or stuck is a learner in it.
    fn leave_joint(&self, now: Time) -> Configuration {
        let mut next = self.configurations.latest().1.clone();
        let room = limits::LEARNERS.saturating_sub(self.configurations.holds().len());
        let is_swapped = |member: Member| {
            let candidate = self.candidate(now, member);
            let assessment = candidate.assessment;
            let goes = if member == self.me {
                self.is_leaving() || self.cannot_serve()
            } else {
                assessment.contact < Contact::Answering || self.has_asked_to_leave(member.peer)
            };
            // A removal would interrupt the catch-up of a stuck member.
            let may_stay =
                self.uses_placement() || !candidate.is_durable || assessment.stuck.is_some();
            may_stay && !goes && !assessment.is_stopping
        };
        for member in std::mem::take(&mut next.outgoing) {
            let stays = match self.hold(member.peer) {
                Some(hold) => hold == Hold::Demoted,
                None => next.learners.len() < room && is_swapped(member),
            };
            if stays && next.life_of(member.peer).is_none() {
                next.learners.push(member);
            }
        }
        next.learners.sort_unstable();
        next
    }

    /// Returns the learners that may be promoted, longest stable first.
    pub(in crate::raft) fn ready_learners(&self, now: Time) -> Vec<Member> {
        let Some(leader) = self.role.leader() else {
            return Vec::new();
        };
        let mut ready: Vec<(Time, Member)> = leader
            .followers
            .iter()
            .filter(|(member, _)| {
                let is_fit = || match self.promotion_obstacle(now, **member) {
                    Some(LearnerReason::NotSteady) => {
                        self.keeps_planned_swap(**member)
                            && self.assess(now, **member).contact >= Contact::Answering
                    }
                    obstacle => obstacle.is_none(),
                };
                self.configurations.latest().1.is_learner(**member)
                    && !self.is_held(member.peer)
                    && !self.would_ignore_holds(member.peer)
                    && is_fit()
            })
            .map(|(member, progress)| (progress.stable_since(), *member))
            .collect();
        ready.sort_unstable();
        ready.into_iter().map(|(_, member)| member).collect()
    }

    /// Returns the number of voters at which automatic promotion stops.
    pub(super) fn voter_limit(&self) -> usize {
        let holds = self.configurations.holds();
        let limit = holds.voter_limit(self.configurations.latest().1);
        limit.min(self.profile.voters)
    }

    /// Returns true if only an operator may promote `peer`.
    pub(super) fn is_held(&self, peer: PeerId) -> bool {
        match self.hold(peer) {
            Some(Hold::Removed) => !self.planted.has_bug(Bug::RemovedPromoted),
            hold => hold.is_some(),
        }
    }

    /// Returns true if `peer`, as a leader, would promote the peers that have a hold.
    pub(super) fn would_ignore_holds(&self, peer: PeerId) -> bool {
        !self.configurations.holds().is_empty() && self.peers.directory().is_too_old(peer)
    }

    /// Returns the reason why `member` is unfit to vote or to lead, apart from a hold.
    pub(super) fn promotion_obstacle(&self, now: Time, member: Member) -> Option<LearnerReason> {
        let Some(progress) = self.role.progress(member) else {
            return Some(LearnerReason::NotSteady);
        };
        let assessment = self.assess(now, member);
        if self.has_asked_to_leave(member.peer) {
            Some(LearnerReason::Leaving)
        } else if progress.reader() {
            Some(LearnerReason::Reader)
        } else if !self.peers.is_trusted(member.peer) {
            Some(LearnerReason::Stranger)
        } else if assessment.runs_version == Some(false) {
            Some(LearnerReason::OtherVersion)
        } else {
            match assessment.obstacle(Duty::Vote) {
                Some(Obstacle::Unreachable) => Some(LearnerReason::NotSteady),
                Some(Obstacle::Stuck(_) | Obstacle::Behind) => Some(LearnerReason::NotCaughtUp),
                Some(Obstacle::Stopping) => Some(LearnerReason::Leaving),
                _ if !progress.is_replicating() => Some(LearnerReason::NotCaughtUp),
                Some(Obstacle::Unsteady) => Some(LearnerReason::NotSteady),
                None => None,
            }
        }
    }

    /// Returns the hold on `peer` in the latest configuration.
    pub(crate) fn hold(&self, peer: PeerId) -> Option<Hold> {
        self.configurations.holds().get(peer)
    }
}

/// Returns the joint configuration that removes the voters `leave` and promotes `enter`.
///
/// A removed voter does not become a learner. It asks to join when it returns.
pub(in crate::raft) fn joint(
    configuration: &Configuration,
    leave: &[Member],
    enter: &[Member],
) -> Configuration {
    let mut voters: Vec<Member> = configuration
        .voters
        .iter()
        .filter(|voter| !leave.contains(voter))
        .chain(enter)
        .copied()
        .collect();
    voters.sort_unstable();
    let mut learners: Vec<Member> = configuration
        .learners
        .iter()
        .filter(|learner| !enter.contains(learner))
        .copied()
        .collect();
    learners.sort_unstable();
    Configuration {
        voters,
        outgoing: configuration.voters.clone(),
        learners,
    }
}
