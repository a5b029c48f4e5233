//! One coarse timer for the deadlines of all requests, which runs only while a request waits.

use std::time::Duration;

use super::Raft;
use crate::{outbox::Outbox, time::Time};

const INTERVAL: Duration = Duration::from_millis(50);

/// When the requests are next checked for expired deadlines.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Expiry(Option<Time>);

impl Expiry {
    pub(super) fn deadline(&self) -> Time {
        self.0.unwrap_or(Time::NEVER)
    }
}

impl Raft {
    /// Returns true if a client's request waits here.
    pub(super) fn has_requests(&self) -> bool {
        !self.proposals.is_empty() || !self.reads.is_empty() || self.has_membership_requests()
    }

    pub(super) fn schedule_expiry(&mut self, now: Time) {
        if self.expiry.0.is_none() && self.has_requests() {
            self.expiry.0 = Some(now.after(INTERVAL));
        }
    }

    pub(super) fn expire_requests(&mut self, now: Time, out: &mut Outbox) {
        if now >= self.expiry.deadline() {
            self.proposals.expire(now, out);
            self.expire_reads(now, out);
            self.expire_membership_requests(now, out);
            self.expiry.0 = None;
        }
    }
}
