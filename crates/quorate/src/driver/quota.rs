//! Refuses writes that would grow a state beyond its limit, before they are proposed.
//!
//! The peer that receives a write decides, from its own state. The limit thus changes no result of
//! applying an entry, and the refusal ends as soon as the state has shrunk. Writes in progress at
//! other peers are not counted, so the state can exceed the limit by those.

use quorate_core::{ClientOp, Freshness, GroupId, Input, Now, Reply};

use super::{Driver, Waiter};
use crate::mailbox::{call::CallError, request::WriteRequest};

impl Driver {
    /// Returns the limit that `command` would exceed. O(1) while the state is below the limit.
    pub(super) fn exceeded_limit(&self, group: GroupId, command: &[u8]) -> Option<u64> {
        let host = self.hosts.get(&group)?;
        let (limit, bytes) = host.enforced_quota()?;
        let pending = self.peer.view(group)?.uncommitted_bytes as u64;
        let room = limit.saturating_sub(bytes.saturating_add(pending));
        let is_exceeded = command.len() as u64 >= room && host.replica().growth(command) > room;
        is_exceeded.then_some(limit)
    }

    /// Refuses `write`. A write with an idempotency key may be a retry whose original this peer has
    /// not applied yet, so a linearizable read comes first.
    pub(super) fn refuse_over_quota(&mut self, now: Now, limit: u64, write: WriteRequest) {
        if write.name.is_none() {
            let refusal = Err(CallError::QuotaExceeded(limit));
            return write.reply.send(refusal).unwrap_or_default();
        }
        let op = ClientOp::Read {
            freshness: Freshness::Linearizable,
            deadline: write.deadline,
        };
        let group = write.group;
        let request = self.waiters.add(Waiter::OverQuota(limit, Box::new(write)));
        self.step(now, Input::Client { group, request, op });
    }

    /// Ends the wait of [`Self::refuse_over_quota`]. Only a retry is proposed, even if there is
    /// room by now, because later writes may have overtaken this one.
    pub(super) fn finish_over_quota(&mut self, limit: u64, write: WriteRequest, read: &Reply) {
        let named = self.named(write.group, write.command, write.name.as_deref());
        let answer = match (read, named, self.hosts.get(&write.group)) {
            (Reply::Fresh { .. }, Ok(command), Some(host)) => {
                if host.replica().would_skip(command.client) {
                    let (group, deadline) = (write.group, write.deadline);
                    let request = self.waiters.add(Waiter::Write {
                        group,
                        since: self.now.time,
                        reply: write.reply,
                    });
                    let op = ClientOp::Write { command, deadline };
                    return self.done.push_back(Input::Client { group, request, op });
                }
                Err(CallError::QuotaExceeded(limit))
            }
            (_, Err(refused), _) => Ok(refused),
            (Reply::Busy | Reply::Closed, ..) => Ok(read.clone()),
            _ => Ok(Reply::Unavailable),
        };
        write.reply.send(answer).unwrap_or_default();
    }
}
