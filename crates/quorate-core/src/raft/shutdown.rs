//! Shutdown of a group's Raft instance, which answers every pending request.
//!
//! | Cause | Reply to a write that was sent |
//! |---|---|
//! | the group is closed or poisoned | unknown: the write may still commit |
//! | the genesis was dropped | unknown, although no entry was ever appended |
//! | the history was dissolved | superseded: no entry of that history takes effect any more |

use super::{Raft, role::Cause};
use crate::{
    client::Reply, event::GroupEvent, membership::MemberError, outbox::Outbox, time::Time,
};

impl Raft {
    /// Stops taking part: this peer's own durable state contradicts itself.
    pub(crate) fn poison(&mut self, reason: &'static str, out: &mut Outbox) {
        if self.poisoned.is_none() {
            self.poisoned = Some(reason);
            self.change_role(Cause::Poisoned, out);
            self.leader = None;
            self.close(out);
            out.event(GroupEvent::Poisoned { reason });
        }
    }

    /// Answers everybody who waits: this peer takes no part any more.
    pub(crate) fn close(&mut self, out: &mut Outbox) {
        self.proposals.close(&Reply::Closed, &Reply::Unknown, out);
        self.reads.close(&Reply::Closed, out);
        self.close_transfer_requests(&Reply::Closed, out);
        self.close_leaving(&Reply::Closed, out);
        self.member_requests.close(MemberError::Closed, out);
    }

    /// Answers everybody who waits: the genesis came to nothing, and nothing was ever ordered.
    pub(crate) fn disband(&mut self, out: &mut Outbox) {
        self.proposals
            .close(&Reply::Unavailable, &Reply::Unknown, out);
        self.reads.close(&Reply::Unavailable, out);
        self.close_transfer_requests(&Reply::Unavailable, out);
        self.close_leaving(&Reply::Unavailable, out);
        self.member_requests.close(MemberError::Unavailable, out);
    }

    /// Answers everybody who waits: the history was given up for another one, and nothing that
    /// waits was applied in it or ever will be. Followers are told how far it is committed.
    pub(crate) fn dissolve(&mut self, now: Time, out: &mut Outbox) {
        if self.is_leader() {
            self.broadcast_heartbeat(now, out);
        }
        let (superseded, unavailable) = (Reply::Superseded, Reply::Unavailable);
        self.proposals.close(&superseded, &superseded, out);
        self.reads.close(&unavailable, out);
        self.close_transfer_requests(&unavailable, out);
        self.member_requests.close(MemberError::Unavailable, out);
        // There is no seat any more.
        self.close_leaving(&Reply::Done, out);
    }
}
