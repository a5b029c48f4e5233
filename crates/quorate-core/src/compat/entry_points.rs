//! The deprecated methods that [`Peer::handle`] replaces.
//!
//! They have no [`crate::PeerOutput`], so replies to membership requests stay in the peer until
//! `take_member_replies` or the next `handle` takes them.

use std::time::Duration;

use crate::{
    ChangeRequest, Effects, GroupId, Index, Input, LinkId, MemberError, MemberProfile, Now, Peer,
    PeerInput, RequestId, Time,
};

impl Peer {
    #[deprecated(note = "use `handle` with `PeerInput::Io`")]
    #[doc(hidden)]
    pub fn step(&mut self, now: Now, input: Input, effects: &mut Effects) {
        self.dispatch(now, PeerInput::Io(input), effects);
    }

    #[deprecated(note = "use `handle` with `PeerInput::Settle`")]
    #[doc(hidden)]
    pub fn settle(&mut self, now: Now, effects: &mut Effects) {
        self.dispatch(now, PeerInput::Settle, effects);
    }

    #[deprecated(note = "use `handle` with `PeerInput::RoundTrip`")]
    #[doc(hidden)]
    pub fn report_round_trip(
        &mut self,
        now: Now,
        link: LinkId,
        sample: Duration,
        effects: &mut Effects,
    ) {
        self.dispatch(now, PeerInput::RoundTrip { link, sample }, effects);
    }

    #[deprecated(note = "use `handle` with `PeerInput::BulkTraffic`")]
    #[doc(hidden)]
    pub fn report_bulk_traffic(&mut self, now: Now, link: LinkId, at: Time, effects: &mut Effects) {
        self.dispatch(now, PeerInput::BulkTraffic { link, at }, effects);
    }

    #[deprecated(note = "use `handle` with `PeerInput::FreeSpace`")]
    #[doc(hidden)]
    pub fn set_free_space(&mut self, now: Now, bytes: u64, effects: &mut Effects) {
        self.dispatch(now, PeerInput::FreeSpace { bytes }, effects);
    }

    #[deprecated(note = "use `handle` with `PeerInput::SetMemberProfile`")]
    #[doc(hidden)]
    pub fn set_member_profile(
        &mut self,
        now: Now,
        group: GroupId,
        profile: MemberProfile,
        effects: &mut Effects,
    ) {
        self.dispatch(now, PeerInput::SetMemberProfile { group, profile }, effects);
    }

    #[deprecated(note = "use `handle` with `PeerInput::ChangeMember`")]
    #[doc(hidden)]
    pub fn change_member(
        &mut self,
        now: Now,
        group: GroupId,
        request: RequestId,
        change: ChangeRequest,
        effects: &mut Effects,
    ) {
        let input = PeerInput::ChangeMember {
            group,
            request,
            change,
        };
        self.dispatch(now, input, effects);
    }

    #[deprecated(note = "use `handle` with `PeerInput::QueryMembers`")]
    #[doc(hidden)]
    pub fn query_members(
        &mut self,
        now: Now,
        group: GroupId,
        request: RequestId,
        effects: &mut Effects,
    ) {
        self.dispatch(now, PeerInput::QueryMembers { group, request }, effects);
    }

    #[deprecated(note = "use `handle` with `PeerInput::HoldLog`")]
    #[doc(hidden)]
    pub fn hold_log(
        &mut self,
        now: Now,
        group: GroupId,
        after: Index,
        max_bytes: u64,
        effects: &mut Effects,
    ) {
        let input = PeerInput::HoldLog {
            group,
            after,
            max_bytes,
        };
        self.dispatch(now, input, effects);
    }

    #[deprecated(note = "use `handle`, which puts the replies into `PeerOutput::member_replies`")]
    #[doc(hidden)]
    pub fn take_member_replies(&mut self) -> Vec<(RequestId, Result<(), MemberError>)> {
        self.drain_member_replies()
    }
}
