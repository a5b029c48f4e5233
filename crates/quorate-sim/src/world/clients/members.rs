//! Simulated operators who remove, promote and demote members, and set leader priorities.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{
    ChangeRequest, Input, MemberChange, MemberError, MemberProfile, PeerInput, PeerOutput,
    RequestId, Time,
};

use super::operator::LAPSE;
use crate::{
    check::member_changes::MemberChanges,
    scenario::{
        member_op::{MemberOp, verb},
        operation::Operation,
    },
    util::clock::nanos,
    world::World,
};

/// The membership requests of a run.
#[derive(Debug, Default)]
pub(crate) struct MemberOps {
    /// The peer at which each unanswered request waits.
    waiting: BTreeMap<u64, usize>,
    replies: BTreeMap<u64, Result<(), MemberError>>,
    checker: MemberChanges,
    /// Until when a leader may still execute a request that nobody repeats.
    pub(crate) lapses_at: u64,
}

impl MemberOps {
    pub(crate) fn waiting(&self) -> impl Iterator<Item = usize> {
        self.waiting.values().copied()
    }
}

impl World {
    /// Starts an operator's request of the scenario.
    pub(crate) fn start_member_op(&mut self, operation: &Operation, op: MemberOp) {
        let (peer, patience) = (operation.peer, operation.patience);
        match op {
            MemberOp::Change(change, machine) => {
                let runs_it = |peer: &usize| self.scenario.machine(*peer) == machine;
                if let Some(target) = (0..self.peers()).find(runs_it) {
                    self.change_member(peer, change, target, patience);
                }
            }
        }
    }

    /// Asks `peer` to remove, promote or demote the peer `target`. Returns the request's number, or
    /// `None` if `peer` is down or paused.
    pub fn change_member(
        &mut self,
        peer: usize,
        change: MemberChange,
        target: usize,
        patience: Duration,
    ) -> Option<u64> {
        let (group, id) = (self.group, self.nodes.get(target)?.peer);
        let term = self.view(peer)?.ballot.term;
        let ops = &self.member_ops;
        let number = (ops.waiting.len() + ops.replies.len()) as u64;
        let since = self.configurations().len();
        self.call_peer(peer, |now| PeerInput::ChangeMember {
            group,
            request: RequestId(number),
            change: ChangeRequest::new(change, id, now.after(patience)),
        })?;
        let what = || format!("p{peer} is asked to {} p{target}", verb(change));
        self.trace.fault(self.at, what);
        let ops = &mut self.member_ops;
        ops.waiting.insert(number, peer);
        ops.checker.requested(number, (change, id), term, since);
        ops.lapses_at = ops.lapses_at.max(self.at + nanos(patience + LAPSE));
        Some(number)
    }

    /// Returns the reply to a request of [`Self::change_member`], once there is one.
    pub fn member_reply(&self, number: u64) -> Option<Result<(), MemberError>> {
        self.member_ops.replies.get(&number).copied()
    }

    /// Sets the leader priority of `peer` until its next restart. Returns false if the peer is down
    /// or paused.
    pub fn set_leader_priority(&mut self, peer: usize, priority: u32) -> bool {
        let (group, mut profile) = (self.group, MemberProfile::default());
        profile.leader_priority = priority;
        let input = PeerInput::SetMemberProfile { group, profile };
        self.call_peer(peer, |_| input).is_some()
    }

    /// Gives a running peer an input at once, and schedules the turn in which it settles. `input`
    /// gets the time on the peer's clock.
    fn call_peer(&mut self, number: usize, input: impl FnOnce(Time) -> PeerInput) -> Option<()> {
        let node = self.nodes.get(number).filter(|node| node.paused == 0)?;
        let living = node.life.as_ref()?;
        let (life, input) = (living.number, input(living.clock.now(self.at).time));
        self.handle(number, life, input, &mut PeerOutput::default());
        self.give(number, life, Input::Wake);
        Some(())
    }

    /// Takes a peer's replies after its turn, and checks the committed configuration.
    pub(crate) fn take_member_replies(&mut self, number: usize) {
        let living = self.nodes[number].life.as_mut();
        let replies = living.map(|it| std::mem::take(&mut it.member_replies));
        for (request, outcome) in replies.unwrap_or_default() {
            self.finish_member_op(number, request.0, outcome);
        }
        if self.member_ops.checker.has_held()
            && let Some(committed) = self.checkers.configuration()
        {
            let result = self.member_ops.checker.judge(committed);
            self.checkers.note(self.spot(number), result);
        }
    }

    /// Ends the requests of a peer that has died.
    pub(crate) fn member_ops_died(&mut self, number: usize) {
        let waiting = self.member_ops.waiting.clone();
        for (request, _) in waiting.into_iter().filter(|(_, peer)| *peer == number) {
            self.finish_member_op(number, request, Err(MemberError::Closed));
        }
    }

    fn finish_member_op(&mut self, peer: usize, request: u64, outcome: Result<(), MemberError>) {
        self.mark(match outcome {
            Ok(()) => "operator: member changed",
            Err(MemberError::Unavailable | MemberError::Closed) => "operator: change unanswered",
            Err(_) => "operator: change refused",
        });
        let terms = (0..self.peers()).filter_map(|peer| Some(self.view(peer)?.ballot.term));
        let (term, committed) = (terms.max().unwrap_or_default(), self.configurations());
        let ops = &mut self.member_ops;
        ops.waiting.remove(&request);
        ops.replies.insert(request, outcome);
        let result = ops.checker.answered(request, outcome, term, &committed);
        self.checkers.note(self.spot(peer), result);
    }
}
