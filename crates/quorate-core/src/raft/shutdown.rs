//! Shutdown of a group's Raft instance, which answers every pending request.
//!
//! | Cause | Reply to a write that was sent |
//! |---|---|
//! | the group is closed or poisoned | unknown: the write may still commit |
//! | the genesis was dropped | unknown, although no entry was ever appended |
//! | the history was dissolved | superseded: no entry of that history takes effect any more |

use super::Raft;
use crate::{client::Reply, membership::MemberError, outbox::Outbox, time::Time};

impl Raft {
    /// Answers all pending requests, because this peer stops taking part.
    pub(crate) fn close(&mut self, out: &mut Outbox) {
        self.proposals.close(&Reply::Closed, &Reply::Unknown, out);
        self.close_reads(&Reply::Closed, out);
        self.close_transfer_requests(&Reply::Closed, out);
        self.close_leaving(&Reply::Closed, out);
        self.close_member_requests(MemberError::Closed, out);
    }

    /// Answers all pending requests, because the genesis was dropped before any entry followed it.
    pub(crate) fn disband(&mut self, out: &mut Outbox) {
        self.proposals
            .close(&Reply::Unavailable, &Reply::Unknown, out);
        self.close_reads(&Reply::Unavailable, out);
        self.close_transfer_requests(&Reply::Unavailable, out);
        self.close_leaving(&Reply::Unavailable, out);
        self.close_member_requests(MemberError::Unavailable, out);
    }

    /// Answers all pending requests, because the history was dissolved and no pending write can
    /// take effect. A leader first sends its followers the commit index.
    pub(crate) fn dissolve(&mut self, now: Time, out: &mut Outbox) {
        if self.is_leader() {
            self.broadcast_heartbeat(now, out);
        }
        let (superseded, unavailable) = (Reply::Superseded, Reply::Unavailable);
        self.proposals.close(&superseded, &superseded, out);
        self.close_reads(&unavailable, out);
        self.close_transfer_requests(&unavailable, out);
        self.close_member_requests(MemberError::Unavailable, out);
        // A dissolved history has no members, so a pending leave is complete.
        self.close_leaving(&Reply::Done, out);
    }
}
