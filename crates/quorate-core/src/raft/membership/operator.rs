//! The leader's side of an operator's request to remove, promote or demote a member.
//!
//! A request becomes one configuration change, which also records the peer's hold
//! ([`crate::configuration::holds`]). The leader answers when the final configuration is committed.
//! A request that changes nothing still appends a configuration, so a deposed leader cannot
//! confirm it. The next leader learns of an unanswered request from the requester's next attempt.
//! A change that is already in effect is never refused, so a refusal covers the earlier attempts.
//!
//! | Change | Voters | Target number of voters |
//! |---|---|---|
//! | remove | a ready learner takes the place, unless the group is above its target | unchanged |
//! | promote | one more, also above the target | unchanged; earlier demotions count less |
//! | demote | one fewer | at most the new number, while the peer is a demoted member |
//!
//! A change of the voters passes [`super::rules`] as an order. A voter counts there only if it has
//! also answered since the request arrived, so a voter that has just died cannot justify a change.
//! A refusal that time may lift is therefore sent only after an election timeout.
//!
//! A leader that is removed or demoted transfers leadership first. The next leader may have been
//! asked to go too, and the two would pass leadership back and forth. A leader therefore handles
//! every other request before its own removal. If it was elected by a transfer, it also waits an
//! election timeout for the request that caused that transfer.

use std::collections::VecDeque;

use super::{
    placement::{Placement, Reason, VoterChange},
    rules::{Approved, Refusal},
};
use crate::{
    canary::PartBug,
    configuration::holds::Decoded,
    cursor::Index,
    id::{Member, PeerId},
    invariant::{Checked, ensure},
    limits,
    membership::{Hold, LearnerReason, MemberChange, MemberError},
    outbox::Outbox,
    raft::{Raft, assessment::Contact},
    time::Time,
    wire::MemberMessage,
};

/// The requester and its number for the request.
type RequestKey = (Member, u64);

/// The operator requests of one leader in one term.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct OperatorQueue {
    waiting: Vec<Request>,
    /// The request whose configuration is in the log.
    proposed: Option<RequestKey>,
    /// Recent answers, so that a repeated request is not executed twice.
    answered: VecDeque<(RequestKey, Result<Index, MemberError>)>,
}

impl OperatorQueue {
    /// Returns true if no request is unanswered.
    pub(in crate::raft) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.proposed.is_none()
    }

    pub(super) fn check_invariants(&self) -> Checked {
        for request in &self.waiting {
            let is_answered = self.answered.iter().any(|(key, _)| *key == request.key);
            ensure(
                !is_answered && self.proposed != Some(request.key),
                "a waiting change is neither proposed nor answered",
            )?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Hash, Debug)]
struct Request {
    key: RequestKey,
    change: MemberChange,
    peer: PeerId,
    arrived: Time,
    repeated: Time,
}

impl Raft {
    fn operator_queue(&mut self) -> Option<&mut OperatorQueue> {
        Some(&mut self.role.leader_mut()?.membership.operator)
    }

    /// Returns true if a request to remove `peer` is waiting.
    pub(super) fn is_removal_requested(&self, peer: PeerId) -> bool {
        let Some(leader) = self.role.leader() else {
            return false;
        };
        let mut waiting = leader.membership.operator.waiting.iter();
        waiting.any(|request| (request.change, request.peer) == (MemberChange::Remove, peer))
    }

    /// Queues a request for the current term, or repeats its answer.
    pub(super) fn on_change(
        &mut self,
        now: Time,
        key: RequestKey,
        change: MemberChange,
        peer: PeerId,
        out: &mut Outbox,
    ) {
        let from = key.0;
        let configuration = self.configurations.latest().1;
        let untrusted = !self.peers.is_trusted(from.peer) && !configuration.is_voter(from);
        let is_member = configuration.contains(from);
        let Some(queue) = self.operator_queue() else {
            return;
        };
        if let Some(&(_, outcome)) = queue.answered.iter().find(|answer| answer.0 == key) {
            self.send_answer(now, key, outcome, out);
        } else if let Some(request) = queue.waiting.iter_mut().find(|request| request.key == key) {
            request.repeated = now;
        } else if queue.proposed == Some(key) {
            // The commit sends the answer.
        } else if untrusted {
            self.send_answer(now, key, Err(MemberError::Untrusted), out);
        } else if queue.waiting.len() >= limits::ADMIN_REQUESTS {
            self.answer_operator(now, key, Err(MemberError::Busy), out);
        } else if is_member {
            queue.waiting.push(Request {
                key,
                change,
                peer,
                arrived: now,
                repeated: now,
            });
        }
    }

    fn answer_operator(
        &mut self,
        now: Time,
        key: RequestKey,
        outcome: Result<Index, MemberError>,
        out: &mut Outbox,
    ) {
        if let Some(queue) = self.operator_queue() {
            queue.waiting.retain(|request| request.key != key);
            if queue.answered.len() >= limits::MEMBER_ANSWERS {
                queue.answered.pop_front();
            }
            queue.answered.push_back((key, outcome));
        }
        self.send_answer(now, key, outcome, out);
    }

    fn send_answer(
        &mut self,
        now: Time,
        (to, number): RequestKey,
        outcome: Result<Index, MemberError>,
        out: &mut Outbox,
    ) {
        let message = MemberMessage::Changed {
            term: self.hard_state.term(),
            number,
            outcome,
        };
        self.send_member(now, to, message, out);
    }

    /// Answers the proposed request once its final configuration is committed.
    pub(in crate::raft) fn confirm_operator_change(&mut self, now: Time, out: &mut Outbox) {
        let (index, configuration) = self.configurations.latest();
        if index <= self.commit.index()
            && !configuration.is_joint()
            && let Some(key) = self
                .operator_queue()
                .and_then(|queue| queue.proposed.take())
        {
            self.answer_operator(now, key, Ok(index), out);
        }
    }

    /// Returns the configuration for the first request that can be executed, and refuses the
    /// requests that cannot. The latest configuration is committed and not joint.
    pub(super) fn next_operator_change(&mut self, now: Time, out: &mut Outbox) -> Option<Decoded> {
        let grace = self.profile.election_max;
        let queue = self.operator_queue()?;
        // A requester that has given up stops repeating.
        queue
            .waiting
            .retain(|request| now.since(request.repeated) < grace.saturating_mul(4));
        let (mut removes_leader, mut undecided) = (false, false);
        for request in queue.waiting.clone() {
            // Waiting would not give a learner behind a tunnel the link that it needs.
            let is_far = request.change == MemberChange::Promote
                && self
                    .peers
                    .tunnels()
                    .keys()
                    .any(|member| member.peer == request.peer);
            let is_checking = self.awaits_check(now, request);
            match self.plan_change(now, request) {
                Ok(_) if is_checking => undecided = true,
                Ok(next) if !next.members.voters.contains(&self.me) => removes_leader = true,
                Ok(next) => {
                    out.mark("operator.change_proposed");
                    let stays = self.planted.has_part_bug(PartBug::ProposedChangeWaits);
                    let queue = self.operator_queue()?;
                    queue
                        .waiting
                        .retain(|other| other.key != request.key || stays);
                    queue.proposed = Some(request.key);
                    return Some(next);
                }
                Err(error) if may_pass(error) && now.since(request.arrived) < grace && !is_far => {
                    undecided = true;
                }
                Err(error) => {
                    out.mark("operator.change_refused");
                    self.answer_operator(now, request.key, Err(error), out);
                }
            }
        }
        if removes_leader && !undecided && !self.is_recent_transferee(now) {
            out.mark("operator.leader_transfers_first");
            self.start_transfer(now, None, out).unwrap_or_default();
        }
        None
    }

    /// Returns true if `request` promotes a learner whose relayed entries are still being checked.
    fn awaits_check(&mut self, now: Time, request: Request) -> bool {
        let learners = &self.configurations.latest().1.learners;
        let learner = learners
            .iter()
            .copied()
            .find(|member| member.peer == request.peer);
        let Some(learner) = learner.filter(|_| request.change == MemberChange::Promote) else {
            return false;
        };
        self.prepare_promotion(now, learner);
        !self.has_checked_log(learner)
    }

    /// Returns the members and holds after `request`, or the reason to refuse it.
    fn plan_change(&self, now: Time, request: Request) -> Result<Decoded, MemberError> {
        let Request { peer, change, .. } = request;
        let (current, holds) = (self.configurations.latest().1, self.configurations.holds());
        let is_recorded =
            holds.get(peer) == Some(Hold::Removed) || holds.dropped().any(|other| other == peer);
        if current.life_of(peer).is_none() && !(change == MemberChange::Remove && is_recorded) {
            return Err(MemberError::NotMember);
        }
        let mut next = match change {
            MemberChange::Remove => self.plan_removal(now, request)?,
            MemberChange::Promote => self.plan_promotion(now, request)?,
            MemberChange::Demote => self.plan_demotion(now, request)?,
        };
        if change == MemberChange::Promote && self.supports_placement() {
            next.holds.pin(peer);
        }
        // A demoted voter becomes a learner only in the final configuration.
        let demoted = usize::from(change == MemberChange::Demote && next.members.is_joint());
        if !(next.holds).make_room(current, next.members.learners.len() + demoted) {
            return Err(MemberError::TooManyLearners);
        }
        Ok(next)
    }

    fn plan_removal(&self, now: Time, request: Request) -> Result<Decoded, MemberError> {
        let Request { peer, arrived, .. } = request;
        // Members that are down must not block each other's removal.
        let mut present = self
            .peers
            .linked()
            .iter()
            .chain(self.peers.tunnels().keys());
        let is_down = present.all(|member| member.peer != peer) && peer != self.me.peer;
        if self.hold(peer) != Some(Hold::Removed) {
            self.check_releases(is_down)?;
        }
        let current = self.configurations.latest().1;
        let mut next = self.with_members(current.clone());
        if let old @ [voter, ..] = &self.voters_of(peer)?[..] {
            let placement = self.placement_since(now, arrived);
            let best = placement.replace(*voter, Reason::Order);
            let best = best.filter(|_| current.voters.len() <= self.voter_limit());
            let is_ready = |change: &VoterChange| {
                let has_answered = |new: &Member| self.has_answered_since(*new, arrived);
                self.has_links(change) && change.new.iter().all(has_answered)
            };
            let approved = match best {
                Some(change) if is_ready(&change) => placement.approve(change),
                Some(_) if self.may_await_replacement(now, arrived) => {
                    let reason = LearnerReason::NotSteady;
                    return Err(MemberError::NotReady { reason });
                }
                _ => placement.remove(old, Reason::Order),
            };
            next = self.ordered(approved, peer)?;
        }
        next.members.learners.retain(|learner| learner.peer != peer);
        next.holds.remove(peer);
        Ok(next)
    }

    fn plan_demotion(&self, now: Time, request: Request) -> Result<Decoded, MemberError> {
        let Request { peer, arrived, .. } = request;
        let current = self.configurations.latest().1;
        let old = self.voters_of(peer)?;
        let mut next = self.with_members(current.clone());
        if old.is_empty() && self.hold(peer) == Some(Hold::Demoted) {
            return Ok(next);
        }
        self.check_releases(false)?;
        if old.is_empty() {
            next.holds.demote(peer, limits::VOTERS);
        } else {
            let placement = self.placement_since(now, arrived);
            next = self.ordered(placement.remove(&old, Reason::Order), peer)?;
            next.holds.demote(peer, current.voters.len() - old.len());
        }
        Ok(next)
    }

    fn plan_promotion(&self, now: Time, request: Request) -> Result<Decoded, MemberError> {
        let Request { peer, arrived, .. } = request;
        let current = self.configurations.latest().1;
        let Some(&learner) = current.learners.iter().find(|member| member.peer == peer) else {
            return Ok(self.with_members(current.clone()));
        };
        let mut old_incarnations = current.voters.clone();
        old_incarnations.retain(|voter| voter.peer == peer);
        let voters = current.voters.len() - old_incarnations.len() + 1;
        if voters > limits::VOTERS {
            return Err(MemberError::TooManyVoters);
        }
        let mut holds = self.configurations.holds().clone();
        holds.promote(peer, voters);
        if self.peers.directory().is_too_old(peer) && !holds.is_empty() {
            return Err(MemberError::TooOld { peer });
        }
        let is_unheard = !self.has_answered_since(learner, arrived);
        let obstacle = is_unheard.then_some(LearnerReason::NotSteady);
        if let Some(reason) = obstacle.or_else(|| self.promotion_obstacle(now, learner)) {
            return Err(MemberError::NotReady { reason });
        }
        let mut placement = self.placement_since(now, arrived);
        placement.ready = vec![self.candidate(now, learner)];
        let change = VoterChange::new(Reason::Order, &old_incarnations, &[learner]);
        let members = self.ordered(placement.approve(change), peer)?.members;
        Ok(Decoded { members, holds })
    }

    /// Returns the placement in which only the voters that have answered after `since` count.
    fn placement_since(&self, now: Time, since: Time) -> Placement<'_> {
        let mut placement = self.placement(now);
        for voter in &mut placement.voters {
            if !self.has_answered_since(voter.member, since) {
                voter.assessment.contact = voter.assessment.contact.min(Contact::Answering);
            }
        }
        placement
    }

    /// Returns the joint configuration of an order about `peer`, or the answer to its refusal.
    fn ordered(
        &self,
        verdict: Result<Approved, Refusal>,
        peer: PeerId,
    ) -> Result<Decoded, MemberError> {
        match verdict {
            Ok(approved) => Ok(self.joint_of(&approved, Some(peer))),
            Err(Refusal::Quorum { able, voters }) => Err(MemberError::WouldLoseQuorum {
                reachable: able,
                voters,
            }),
            // The other rules do not apply to an order.
            Err(_) => Err(MemberError::LastWithState),
        }
    }

    /// Returns the voters with the key `peer`, unless there are no others.
    fn voters_of(&self, peer: PeerId) -> Result<Vec<Member>, MemberError> {
        let voters = self.configurations.latest().1.voters.iter();
        let (own, others): (Vec<Member>, Vec<Member>) =
            voters.partition(|member| member.peer == peer);
        if others.is_empty() {
            return Err(MemberError::LastVoter);
        }
        Ok(own)
    }

    /// Refuses a new hold if a member would show it as a learner, or would ignore it as a leader.
    fn check_releases(&self, only_linked: bool) -> Result<(), MemberError> {
        if self.peers.directory().uses_access {
            return Ok(());
        }
        let configuration = self.configurations.latest().1;
        let mut others = configuration.members();
        others.retain(|member| {
            member.peer != self.me.peer && (!only_linked || self.peers.is_linked(*member))
        });
        for member in others {
            let peer = member.peer;
            if self.peers.directory().is_too_old(peer) {
                return Err(MemberError::TooOld { peer });
            }
            if configuration.is_voter(member) && !self.peers.directory().others.contains_key(&peer)
            {
                return Err(MemberError::UnknownRelease { peer });
            }
        }
        Ok(())
    }

    /// Returns true if `member` is this leader, or has answered after `since`.
    fn has_answered_since(&self, member: Member, since: Time) -> bool {
        member == self.me || self.last_contact(member).is_some_and(|at| at > since)
    }
}

/// Returns true if the cause of `error` may be that a member has not answered yet.
fn may_pass(error: MemberError) -> bool {
    matches!(
        error,
        MemberError::WouldLoseQuorum { .. }
            | MemberError::LastWithState
            | MemberError::UnknownRelease { .. }
            | MemberError::NotReady {
                reason: LearnerReason::NotCaughtUp | LearnerReason::NotSteady
            }
    )
}
