//! The driver's entry points for member profiles and operator membership requests.
//!
//! Each entry point is called like [`Peer::step`], before a [`Peer::settle`]. Every request gets
//! exactly one reply from [`Peer::take_member_replies`].

use super::Peer;
use crate::{
    client::RequestId,
    effect::Effects,
    id::{GroupId, PeerId},
    membership::{MemberChange, MemberError, MemberProfile},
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
    /// Sets this peer's name and leader priority in an open group, and announces them.
    pub fn set_member_profile(
        &mut self,
        now: Now,
        group: GroupId,
        profile: MemberProfile,
        effects: &mut Effects,
    ) {
        if !self.boots.ended {
            self.with_group(now, group, effects, |group, out| {
                group.set_member_profile(profile, out);
            });
        }
    }

    /// Asks the leader to remove, promote or demote a member. The reply is `Ok` once the change is
    /// committed.
    pub fn change_member(
        &mut self,
        now: Now,
        group: GroupId,
        request: RequestId,
        change: ChangeRequest,
        effects: &mut Effects,
    ) {
        self.request_member(now, group, request, Some(change), effects);
    }

    /// Asks the leader for the progress of all members. The reply comes within an election timeout,
    /// and [`super::GroupView::membership`] then has the result.
    pub fn query_members(
        &mut self,
        now: Now,
        group: GroupId,
        request: RequestId,
        effects: &mut Effects,
    ) {
        self.request_member(now, group, request, None, effects);
    }

    /// Returns the replies to membership requests since the last call.
    pub fn take_member_replies(&mut self) -> Vec<(RequestId, Result<(), MemberError>)> {
        std::mem::take(&mut self.out.member_replies)
    }

    fn request_member(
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
