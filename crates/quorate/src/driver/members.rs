//! Passes membership requests to the core, and the core's replies to the waiting futures.

use quorate_core::{GroupId, MemberError, Membership, Now};
use tokio::sync::oneshot;

use super::{Driver, Waiter};
use crate::mailbox::members::MemberOp;

/// A future that waits for a reply to a membership request.
#[derive(Debug)]
pub(super) enum MemberWaiter {
    Change(oneshot::Sender<Result<(), MemberError>>),
    List(GroupId, oneshot::Sender<Membership>),
}

impl Driver {
    /// Passes a request to the core. The turn's `settle` executes the effects.
    pub(super) fn take_member_op(&mut self, now: Now, group: GroupId, op: MemberOp) {
        let (peer, effects) = (&mut self.peer, &mut self.effects);
        match op {
            MemberOp::SetProfile(profile) => peer.set_member_profile(now, group, profile, effects),
            MemberOp::Change(change, reply) => {
                let waiter = Waiter::Member(MemberWaiter::Change(reply));
                peer.change_member(now, group, self.waiters.add(waiter), change, effects);
            }
            MemberOp::List(reply) => {
                let waiter = Waiter::Member(MemberWaiter::List(group, reply));
                peer.query_members(now, group, self.waiters.add(waiter), effects);
            }
        }
    }

    /// Delivers the core's replies. Called after the status is published, so that a caller sees
    /// its change there.
    pub(super) fn answer_member_requests(&mut self) {
        for (request, outcome) in self.peer.take_member_replies() {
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
