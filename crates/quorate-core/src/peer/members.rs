//! The routing of membership requests to a group.

use super::Peer;
use crate::{
    client::RequestId,
    effect::Effects,
    id::GroupId,
    membership::{ChangeRequest, MemberError},
    time::{Now, Time},
};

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
