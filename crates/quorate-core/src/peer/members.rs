//! Membership requests: the request type, and their routing to a group.

use super::Peer;
use crate::{
    client::RequestId,
    effect::Effects,
    id::{GroupId, PeerId},
    membership::{MemberChange, MemberError},
    time::{Now, Time},
};

/// An operator's request to change one member.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct ChangeRequest {
    /// The change.
    pub change: MemberChange,
    /// The peer to change.
    pub peer: PeerId,
    /// When the operator stops waiting.
    pub deadline: Time,
}

impl ChangeRequest {
    /// Creates a request.
    pub fn new(change: MemberChange, peer: PeerId, deadline: Time) -> Self {
        Self {
            change,
            peer,
            deadline,
        }
    }
}

impl Peer {
    /// Passes a membership change to its group, or a query if `change` is `None`.
    pub(super) fn request_member(
        &mut self,
        now: Now,
        group: GroupId,
        request: RequestId,
        change: Option<ChangeRequest>,
        effects: &mut Effects,
    ) {
        if self.boots.ended || !self.groups.contains_key(&group) {
            let reply = (request, Err(MemberError::Closed));
            return self.out.member_replies.push(reply);
        }
        let deadline = change.map_or(Time::NEVER, |it| it.deadline);
        let change = change.map(|it| (it.change, it.peer));
        self.with_group(now, group, effects, |group, out| match &mut group.raft {
            Some(raft) => raft.request_member(now.time, request, change, deadline, out),
            None => {
                let reply = (request, Err(MemberError::Unavailable));
                out.member_replies.push(reply);
            }
        });
    }
}
