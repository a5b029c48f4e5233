//! The routing of membership requests to a group.

use super::Peer;
use crate::{
    client::RequestId,
    effect::Effects,
    id::GroupId,
    limits,
    membership::{ChangeRequest, MemberError, MemberProfile, StuckReason},
    time::{Now, Time},
};

impl Peer {
    /// Handles [`crate::PeerInput::SetMemberProfile`].
    pub(super) fn on_member_profile(
        &mut self,
        now: Now,
        id: GroupId,
        profile: MemberProfile,
        effects: &mut Effects,
    ) {
        self.with_group(now, id, effects, |group, out| {
            group.set_member_profile(profile, out);
        });
    }

    /// Handles [`crate::PeerInput::AskForVoters`]. A lower number takes nothing back.
    pub(super) fn ask_for_voters(
        &mut self,
        now: Now,
        id: GroupId,
        voters: usize,
        effects: &mut Effects,
    ) {
        self.with_group(now, id, effects, |group, out| {
            group.update_reports(out, |reports| {
                reports.asked_voters = voters.clamp(reports.asked_voters, limits::VOTERS);
            });
        });
    }

    /// Handles [`crate::PeerInput::Stopping`].
    pub(super) fn on_stopping(&mut self, now: Now, id: GroupId, effects: &mut Effects) {
        self.with_group(now, id, effects, |group, out| {
            group.update_reports(out, |reports| reports.is_stopping = true);
        });
    }

    /// Handles [`crate::PeerInput::DiskTested`].
    pub(super) fn on_disk_tested(
        &mut self,
        now: Now,
        id: GroupId,
        fault: Option<StuckReason>,
        effects: &mut Effects,
    ) {
        self.with_group(now, id, effects, |group, out| {
            group.update_reports(out, |reports| reports.disk_fault = fault);
        });
    }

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
