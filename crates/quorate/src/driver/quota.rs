//! Refuses writes that would grow a state beyond its limit, before they are proposed.
//!
//! The peer that receives a write decides, from its own state. The limit thus changes no result of
//! applying an entry, and the refusal ends as soon as the state has shrunk. Writes in progress at
//! other peers are not counted, so the state can exceed the limit by those. A peer that has no
//! usable state yet first waits at the [read barrier](super::read_barrier).

use quorate_core::{ClientOp, Freshness, GroupId, Index, Input, Now, Reply};
use quorate_state::unstable::exceeds_lease_reserve;

use super::{Driver, Waiter, group::host::Host};
use crate::mailbox::{call::CallError, request::WriteRequest};

/// The record of one group's writes on this peer.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The highest acknowledged index. A follower may learn a write's outcome from the leader
    /// before it applies the write.
    pub(super) acknowledged: Index,
    /// The number of writes that have arrived.
    arrived: u64,
    /// The number of the latest write that was passed to the core.
    admitted: u64,
}

/// A write that waits for a linearizable read before it is refused.
#[derive(Debug)]
pub(super) struct Held {
    limit: u64,
    /// The position in the order of arrival.
    number: u64,
    write: WriteRequest,
}

impl Driver {
    /// Counts a new write, and returns the limit that it would exceed, if any.
    pub(super) fn admit_write(&mut self, now: Now, group: GroupId, command: &[u8]) -> Option<u64> {
        // A held write that has just been admitted must stay ahead of this one.
        let is_write = |it: &Input| matches!(it, Input::Client { .. });
        while let Some(at) = self.done.iter().position(is_write)
            && let Some(write) = self.done.remove(at)
        {
            self.step(now, write);
        }
        let limit = self.exceeded_limit(group, command);
        let writes = &mut self.hosts.get_mut(&group)?.writes;
        writes.arrived += 1;
        if limit.is_none() {
            writes.admitted = writes.arrived;
        }
        limit
    }

    pub(super) fn quota_refusal(&self, group: GroupId, limit: u64) -> CallError {
        let voter = self.hosts.get(&group).map(Host::quota_voter);
        let voter = voter.unwrap_or_default();
        CallError::QuotaExceeded { limit, voter }
    }

    /// Returns the limit that `command` would exceed. O(1) while the state is below the limit.
    fn exceeded_limit(&self, group: GroupId, command: &[u8]) -> Option<u64> {
        let host = self.hosts.get(&group)?;
        let (limit, bytes) = host.enforced_quota()?;
        let pending = self.peer.view(group)?.uncommitted_bytes as u64;
        let (used, replica) = (bytes.saturating_add(pending), host.replica());
        let room = limit.saturating_sub(used);
        let is_exceeded = command.len() as u64 >= room
            && (replica.growth(command) > room
                || exceeds_lease_reserve(replica, command, used.saturating_sub(limit)));
        is_exceeded.then_some(limit)
    }

    /// Refuses `write`, which has just arrived. A linearizable read comes first if the state may be
    /// stale: the write may be a retry whose original this peer has not applied, or may follow a
    /// removal that this peer has acknowledged and not applied.
    pub(super) fn refuse_over_quota(&mut self, now: Now, limit: u64, write: WriteRequest) {
        let is_stale = |host: &&Host| {
            write.name.is_some() || host.replica().applied().index < host.writes.acknowledged
        };
        let Some(host) = self.hosts.get(&write.group).filter(is_stale) else {
            let refusal = Err(self.quota_refusal(write.group, limit));
            return write.reply.send(refusal).unwrap_or_default();
        };
        let op = ClientOp::Read {
            freshness: Freshness::Linearizable,
            deadline: write.deadline,
        };
        let (group, number) = (write.group, host.writes.arrived);
        let held = Held {
            limit,
            number,
            write,
        };
        let request = self.waiters.add(Waiter::OverQuota(Box::new(held)));
        self.step(now, Input::Client { group, request, op });
    }

    /// Ends the wait of [`Self::refuse_over_quota`]. A retry is proposed. So is a write that fits
    /// by now, unless a later write has overtaken it.
    pub(super) fn finish_over_quota(&mut self, held: Held, read: &Reply) {
        let (limit, number, write) = (held.limit, held.number, held.write);
        let fits = self.exceeded_limit(write.group, &write.command).is_none();
        let named = self.command_of(&write);
        let answer = match (read, named, self.hosts.get_mut(&write.group)) {
            (Reply::Fresh { .. }, Ok(command), Some(host)) => {
                let is_admitted = fits && host.writes.admitted < number;
                if is_admitted {
                    host.writes.admitted = number;
                }
                let is_retry = write.name.is_some() && host.replica().would_skip(command.client);
                if is_admitted || is_retry {
                    let (group, deadline) = (write.group, write.deadline);
                    let request = self.waiters.add(Waiter::Write {
                        group,
                        since: self.now.time,
                        reply: write.reply,
                    });
                    let op = ClientOp::Write { command, deadline };
                    return self.done.push_back(Input::Client { group, request, op });
                }
                Err(self.quota_refusal(write.group, limit))
            }
            (_, Err(refused), _) => Ok(refused),
            (Reply::Busy | Reply::Closed, ..) => Ok(read.clone()),
            _ => Ok(Reply::Unavailable),
        };
        write.reply.send(answer).unwrap_or_default();
    }
}
