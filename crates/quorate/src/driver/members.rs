//! Passes membership requests to the core, and the core's replies to the waiting futures.

use std::collections::BTreeMap;

use quorate_core::{
    GroupId, MemberError, Membership, Now, PeerInput,
    unstable::{ClockReading, own_profile, with_program},
};
use tokio::sync::{mpsc, oneshot};

use super::{Driver, Waiter};
use crate::mailbox::members::MemberOp;

/// The recipients of the voters' clocks, by the numbers of their rounds.
pub(super) type ClockRounds = BTreeMap<u64, mpsc::Sender<ClockReading>>;

/// A future that waits for a reply to a membership request.
#[derive(Debug)]
pub(super) enum MemberWaiter {
    Change(oneshot::Sender<Result<(), MemberError>>),
    List(GroupId, oneshot::Sender<Membership>),
}

impl Driver {
    /// Passes a request to the core. The turn's `settle` executes the effects.
    pub(super) fn take_member_op(&mut self, now: Now, group: GroupId, op: MemberOp) {
        let input = match op {
            MemberOp::SetProfile(profile) => PeerInput::SetMemberProfile { group, profile },
            MemberOp::SetProgram(program) => {
                let Some(view) = self.peer.view(group) else {
                    return;
                };
                let profile = with_program(own_profile(&view).clone(), program);
                PeerInput::SetMemberProfile { group, profile }
            }
            MemberOp::AskForVoters(voters) => PeerInput::AskForVoters(group, voters),
            MemberOp::LeavesOnClose => {
                // A peer in memory returns with a new key.
                if self.shared.disk.is_some() {
                    self.discovery.peer_exchange.announce_leaving();
                }
                PeerInput::LeavesOnClose(group)
            }
            MemberOp::DiskTested(fault) => PeerInput::DiskTested(group, fault),
            MemberOp::ReadClocks(round, recipient) => {
                self.clock_rounds.retain(|_, other| !other.is_closed());
                self.clock_rounds.insert(round, recipient);
                PeerInput::ReadClocks(group, round)
            }
            MemberOp::Change(change, reply) => {
                let request = self
                    .waiters
                    .add(Waiter::Member(MemberWaiter::Change(reply)));
                PeerInput::ChangeMember {
                    group,
                    request,
                    change,
                }
            }
            MemberOp::List(reply) => {
                let request = self
                    .waiters
                    .add(Waiter::Member(MemberWaiter::List(group, reply)));
                PeerInput::QueryMembers { group, request }
            }
        };
        self.peer.handle(now, input, &mut self.output);
    }

    /// Delivers the core's replies. Called after the status is published, so that a caller sees
    /// its change there.
    pub(super) fn answer_member_requests(&mut self) {
        for reading in self.output.clock_readings.drain(..) {
            if let Some(recipient) = self.clock_rounds.get(&reading.round) {
                recipient.try_send(reading).unwrap_or_default();
            }
        }
        for (request, outcome) in self.output.member_replies.drain(..) {
            match self.waiters.take(request) {
                Some(Waiter::Member(MemberWaiter::Change(reply))) => {
                    reply.send(outcome).unwrap_or_default();
                }
                // Without the leader's report, the view still has the local knowledge.
                Some(Waiter::Member(MemberWaiter::List(group, reply))) => {
                    if let Some(view) = self.peer.view(group) {
                        reply.send(view.membership()).unwrap_or_default();
                    }
                }
                _ => {}
            }
        }
    }
}
