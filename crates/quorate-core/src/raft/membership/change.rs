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
//!    ([`super::leave`]).
//! 2. Add a joining peer as a learner.
//! 3. Replace a voter's old incarnation with its new one.
//! 4. Replace a voter that has long been absent or stuck with a healthy learner. An absent voter
//!    asks to join when it returns, and a stuck one becomes a learner.
//! 5. Promote two learners at a time, up to the configured number of voters.
//! 6. Remove absent voters that no learner replaces.
//! 7. Swap a voter for a better learner ([`super::promotion`]).
//!
//! [`super::placement`] chooses the learners.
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

use super::join::admit;
use crate::{
    canary::{Bug, Canary},
    configuration::{Configuration, holds::Decoded},
    entry::{Body, Entry},
    id::{Member, PeerId},
    limits,
    membership::Hold,
    outbox::Outbox,
    raft::{Raft, replication::progress::Progress, status::LearnerReason},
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
        let mut holds = self.configurations.holds().clone();
        let next = if !configuration.is_joint() {
            if !self.is_leaving() && !self.cannot_serve() {
                self.cancel_step_down();
            }
            match self.next_operator_change(now, out) {
                Some(next) => {
                    holds = next.holds;
                    Some(next.members)
                }
                None if self.is_transferring() => return,
                None => self.next_change(now, out),
            }
        } else if configuration.voters.contains(&self.me) {
            Some(self.leave_joint(now))
        } else if self.has_transfer_timed_out(now) {
            out.mark("raft.leader_completes_its_removal");
            Some(self.leave_joint(now))
        } else {
            self.transfer_before_leave(now, out);
            return;
        };
        if let Some(leader) = self.role.leader_mut() {
            let admitted = self.configurations.latest().1;
            let joiners = &mut leader.membership.joiners;
            joiners.retain(|member| !admitted.contains(member));
        }
        let next = match next {
            Some(next) if self.planted.has(Canary::RaftSingleServer2015) => {
                Some(self.single_change(&next))
            }
            next => next,
        };
        if let Some(next) = next.map(|members| Decoded { members, holds })
            && let stored = next.to_stored()
            && stored.is_valid()
        {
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
    fn next_change(&mut self, now: Time, out: &mut Outbox) -> Option<Configuration> {
        if let Some(next) = self.next_removal(now, out) {
            return Some(next);
        }
        let configuration = self.configurations.latest().1;
        let forgotten = self.forget_learners(now);
        let joins = self.role.leader()?.membership.joiners.iter();
        let room = limits::LEARNERS.saturating_sub(self.configurations.holds().len());
        admit(forgotten.as_ref().unwrap_or(configuration), joins, room)
            .or(forgotten)
            .or_else(|| self.next_voter_change(now, out))
    }

    /// Returns the configuration that the latest, joint one leads to. A voter that was demoted,
    /// swapped or stuck is a learner in it.
    fn leave_joint(&self, now: Time) -> Configuration {
        let mut next = self.configurations.latest().1.clone();
        let room = limits::LEARNERS.saturating_sub(self.configurations.holds().len());
        let is_swapped = |member: Member| {
            if member == self.me {
                !self.is_leaving() && !self.cannot_serve()
            } else {
                self.reaches(now, member) && !self.has_asked_to_leave(member.peer)
            }
        };
        // A removal would interrupt the catch-up of a stuck member.
        let may_stay = |member| {
            self.uses_placement()
                || !self.candidate(member).is_durable
                || self.stuck(now, member).is_some()
        };
        for member in std::mem::take(&mut next.outgoing) {
            let stays = match self.hold(member.peer) {
                Some(hold) => hold == Hold::Demoted,
                None => next.learners.len() < room && may_stay(member) && is_swapped(member),
            };
            if stays && next.life_of(member.peer).is_none() {
                next.learners.push(member);
            }
        }
        next.learners.sort_unstable();
        next
    }

    /// Returns true if a learner has no symptom. Lag is measured only from the start of this term,
    /// so the learner must also have an entry of this term.
    fn is_caught_up(&self, member: Member, learner: &Progress) -> bool {
        let leader = self.role.leader();
        learner.is_replicating()
            && leader.is_some_and(|leader| learner.matched() >= leader.first())
            && learner.judgement.is_clear()
            && self.disk_fault(member).is_none()
            && !self.is_late(member, learner)
    }

    /// Returns true if a learner has answered recently, and without a pause for a while.
    ///
    /// A learner without a link has just died or has a new incarnation, and its promotion could
    /// cost the quorum. Two heartbeats are allowed because the answer to the last one may be in
    /// flight.
    pub(in crate::raft) fn is_steady(&self, now: Time, member: Member, learner: &Progress) -> bool {
        self.peers.is_linked(member)
            && now.since(learner.last_contact()) <= self.profile.heartbeat * 2
            && now.since(learner.stable_since()) >= self.profile.heartbeat * STEADY_BEATS
    }

    /// Returns the learners that may be promoted, longest stable first.
    pub(in crate::raft) fn ready_learners(&self, now: Time) -> Vec<Member> {
        let Some(leader) = self.role.leader() else {
            return Vec::new();
        };
        let mut ready: Vec<(Time, Member)> = leader
            .followers
            .iter()
            .filter(|(member, progress)| {
                self.configurations.latest().1.is_learner(**member)
                    && !self.has_asked_to_leave(member.peer)
                    && self.peers.is_trusted(member.peer)
                    && !progress.reader()
                    && !self.is_held(member.peer)
                    && !self.would_ignore_holds(member.peer)
                    && !progress.stateless()
                    && self.runs_what_is_in_effect(progress)
                    && self.is_caught_up(**member, progress)
                    && (self.is_steady(now, **member, progress)
                        || self.keeps_planned_swap(now, **member))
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
        if self.has_asked_to_leave(member.peer) {
            Some(LearnerReason::Leaving)
        } else if progress.reader() {
            Some(LearnerReason::Reader)
        } else if !self.peers.is_trusted(member.peer) {
            Some(LearnerReason::Stranger)
        } else if progress.versions().is_some() && !self.runs_what_is_in_effect(progress) {
            Some(LearnerReason::OtherVersion)
        } else if !self.reaches(now, member) {
            Some(LearnerReason::NotSteady)
        } else if !self.is_caught_up(member, progress) || progress.stateless() {
            Some(LearnerReason::NotCaughtUp)
        } else if !self.is_steady(now, member, progress) {
            Some(LearnerReason::NotSteady)
        } else {
            None
        }
    }

    /// Returns the hold on `peer` in the latest configuration.
    pub(crate) fn hold(&self, peer: PeerId) -> Option<Hold> {
        self.configurations.holds().get(peer)
    }
}

/// The heartbeats that a learner must answer without a pause before it is promoted.
const STEADY_BEATS: u32 = 4;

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
