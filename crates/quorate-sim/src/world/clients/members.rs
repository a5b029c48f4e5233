//! Simulated operators who change and list members, set leader priorities and hold logs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{
    ChangeRequest, Input, MemberChange, MemberError, MemberProfile, PeerInput, PeerOutput,
    RequestId, Time,
};

use super::operator::LAPSE;
use crate::{
    check::member_changes::MemberChanges,
    scenario::{
        member_op::{OperatorRequest, verb},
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
    /// The unanswered requests that only list the members.
    queries: BTreeSet<u64>,
    replies: BTreeMap<u64, Result<(), MemberError>>,
    checker: MemberChanges,
    /// The time until which a leader may still execute a request that has timed out.
    pub(crate) lapses_at: u64,
}

impl MemberOps {
    fn next_number(&self) -> u64 {
        (self.waiting.len() + self.replies.len()) as u64
    }

    pub(crate) fn waiting(&self) -> impl Iterator<Item = usize> {
        self.waiting.values().copied()
    }
}

impl World {
    /// Starts an operator's request of the scenario.
    pub(crate) fn start_request(&mut self, operation: &Operation, request: OperatorRequest) {
        let (peer, patience) = (operation.peer, operation.patience);
        match request {
            OperatorRequest::Change(change, machine) => {
                if let Some(target) = self.peer_on(machine) {
                    self.change_member(peer, change, target, patience);
                }
            }
            OperatorRequest::ListMembers => _ = self.list_members(peer),
            OperatorRequest::Priority(priority) => _ = self.set_leader_priority(peer, priority),
            OperatorRequest::CompareDigests(millis) => {
                self.compare_digests(Duration::from_millis(millis.max(1)));
            }
            OperatorRequest::HoldLog(max_bytes) => _ = self.hold_log(peer, max_bytes),
            OperatorRequest::Volume(bytes) => self.set_volume(peer, bytes),
            OperatorRequest::Bandwidth(up, down) => {
                let limit = |rate| (rate > 0).then_some(rate);
                self.set_bandwidth(peer, limit(up), limit(down));
            }
            OperatorRequest::Place(zone, priority) => {
                let zone = (zone > 0).then(|| format!("zone-{zone}"));
                self.place(peer, zone.as_deref(), priority);
            }
            OperatorRequest::Uninvited => _ = self.tree.uninvited.insert(peer),
            OperatorRequest::Join(plan) => self.loaded_join = Some((peer, plan)),
            OperatorRequest::Lasting(plan) => self.lasting_fault = Some(plan),
            OperatorRequest::Visit(plan) => self.plan_visit(peer, plan),
            OperatorRequest::Machine(plan) => self.plan_machine(peer, plan),
            OperatorRequest::CrashHints(unreliable) => self.give_crash_hints(unreliable),
            OperatorRequest::FalseHint => {
                if let Some(leader) = self.leader() {
                    self.hint_one(peer, leader);
                }
            }
            OperatorRequest::FalseHints => {
                if let Some(leader) = self.leader() {
                    self.hint_at_crash(leader);
                }
            }
            OperatorRequest::Access(request) => self.start_access(operation, request),
        }
    }

    /// Returns the peer that runs on a machine, unless shrinking has removed it.
    pub(super) fn peer_on(&self, machine: u64) -> Option<usize> {
        (0..self.peers()).find(|peer| self.scenario.machine(*peer) == machine)
    }

    fn list_members(&mut self, peer: usize) -> Option<()> {
        let (group, request) = (self.group, RequestId(self.member_ops.next_number()));
        self.call_peer(peer, |_| PeerInput::QueryMembers { group, request })?;
        self.member_ops.waiting.insert(request.0, peer);
        self.member_ops.queries.insert(request.0);
        Some(())
    }

    fn hold_log(&mut self, peer: usize, max_bytes: u64) -> Option<()> {
        let (group, after) = (self.group, self.view(peer)?.commit);
        self.call_peer(peer, |_| PeerInput::HoldLog {
            group,
            after,
            max_bytes,
        })?;
        self.mark("operator: log held");
        Some(())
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
        let number = self.member_ops.next_number();
        let since = self.configurations().len();
        self.call_peer(peer, |now| PeerInput::ChangeMember {
            group,
            request: RequestId(number),
            change: ChangeRequest::new(change, id, now.after(patience)),
        })?;
        let what = || format!("p{peer} is asked to {} p{target}", verb(change));
        self.trace.fault(self.at, what);
        self.placement.note_change(change, target);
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
        self.change_profile(peer, |it| it.leader_priority = priority)
            .is_some()
    }

    /// Makes the running peers compare their digests at this interval, until they restart.
    pub fn compare_digests(&mut self, interval: Duration) {
        for peer in 0..self.peers() {
            self.change_profile(peer, |it| it.digest_interval = Some(interval));
        }
    }

    pub(in crate::world) fn change_profile(
        &mut self,
        peer: usize,
        change: impl FnOnce(&mut MemberProfile),
    ) -> Option<()> {
        let node = self.nodes.get_mut(peer).filter(|node| node.paused == 0)?;
        let profile = &mut node.process.as_mut()?.profile;
        change(profile);
        let (group, profile) = (self.group, profile.clone());
        self.call_peer(peer, |_| PeerInput::SetMemberProfile { group, profile })
    }

    /// Gives a running peer an input at once, and schedules the turn in which it settles. `input`
    /// gets the time on the peer's clock.
    pub(crate) fn call_peer(
        &mut self,
        number: usize,
        input: impl FnOnce(Time) -> PeerInput,
    ) -> Option<()> {
        let node = self.nodes.get(number).filter(|node| node.paused == 0)?;
        let living = node.process.as_ref()?;
        let (process, input) = (living.number, input(living.clock.now(self.at).time));
        self.handle(number, process, input, &mut PeerOutput::default());
        self.give(number, process, Input::Wake);
        Some(())
    }

    /// Takes a peer's replies after its turn, and checks the committed configuration.
    pub(crate) fn take_member_replies(&mut self, number: usize) {
        let living = self.nodes[number].process.as_mut();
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
        self.member_ops.waiting.remove(&request);
        self.member_ops.replies.insert(request, outcome);
        // A second reply to a query reaches the checker, which reports it.
        if self.member_ops.queries.remove(&request) {
            return self.mark(match outcome {
                Ok(()) => "operator: members listed",
                Err(_) => "operator: members not listed",
            });
        }
        self.mark(match outcome {
            Ok(()) => "operator: member changed",
            Err(MemberError::Unavailable | MemberError::Closed) => "operator: change unanswered",
            Err(_) => "operator: change refused",
        });
        let terms = (0..self.peers()).filter_map(|peer| Some(self.view(peer)?.ballot.term));
        let (term, committed) = (terms.max().unwrap_or_default(), self.configurations());
        let checker = &mut self.member_ops.checker;
        let result = checker.answered(request, outcome, term, &committed);
        self.checkers.note(self.spot(peer), result);
    }
}
