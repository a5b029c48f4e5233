//! The read barrier for writes whose checks depend on a state that this peer may lack.
//!
//! The peer that receives a write decides two things from its own state: whether the machine
//! version has guards, and whether the write fits the quota. A peer that is restoring, replaying or
//! cut off would drop the guard and admit any size. Such a write therefore waits for a linearizable
//! read first. `Host::may_misjudge` says which writes do.
//!
//! Invariant: a group's writes reach the core in the order of their arrival. A write that needs no
//! read therefore waits as long as an earlier one does. Each write has a read of its own, which
//! enforces its deadline.
//!
//! Rejected alternative: the leader adds or removes the guard. Released leaders do neither, and an
//! earlier machine version refuses a guarded command only after it has used up the idempotency key.

use std::collections::BTreeMap;

use quorate_core::{
    ClientOp, Freshness, GroupId, Input, Now, Reply, Time, limits::UNCOMMITTED_BYTES,
};

use super::{Driver, Waiter};
use crate::mailbox::request::{SubmitRequest, WriteClass, WriteRequest};

/// A write that has not been checked yet.
#[derive(Debug)]
pub(super) enum Unchecked {
    Write(WriteRequest),
    Submit(SubmitRequest),
}

/// The waiting writes of all groups.
#[derive(Debug, Default)]
pub(super) struct ReadBarriers {
    /// Has only the groups with a waiting write.
    groups: BTreeMap<GroupId, Waiting>,
    /// The number of the latest write that had to wait.
    arrived: u64,
}

/// The waiting writes of one group. The core's limit on pending reads bounds their number.
#[derive(Debug, Default)]
struct Waiting {
    /// The writes by their numbers.
    writes: BTreeMap<u64, Unchecked>,
    bytes: usize,
    /// The number of the latest write whose read has succeeded. That read also covers the earlier
    /// writes.
    confirmed: u64,
}

impl Driver {
    /// Checks and proposes a new write, or makes it wait.
    pub(super) fn take_unchecked(&mut self, now: Now, write: Unchecked) {
        let group = write.group();
        if !self.barriers.groups.contains_key(&group) && !self.may_misjudge(&write) {
            return self.check_and_propose(now, write);
        }
        let waiting = self.barriers.groups.entry(group).or_default();
        if waiting.bytes >= UNCOMMITTED_BYTES {
            return write.refuse(Reply::Busy);
        }
        let op = ClientOp::Read {
            freshness: Freshness::Linearizable,
            deadline: write.deadline(),
        };
        self.barriers.arrived += 1;
        let number = self.barriers.arrived;
        waiting.bytes += write.command().len();
        waiting.writes.insert(number, write);
        let request = self.waiters.add(Waiter::ReadBarrier { group, number });
        self.step(now, Input::Client { group, request, op });
    }

    /// Proposes the writes whose wait has ended.
    ///
    /// Call this at the start of a turn. A host learns the quota of a restored state only at the
    /// end of the turn that has answered the read.
    pub(super) fn release_writes(&mut self, now: Now) {
        while let Some((group, number)) = self.next_released_write()
            && let Some(write) = self.barriers.remove(group, number)
        {
            self.check_and_propose(now, write);
        }
    }

    /// Returns the group and the number of a write that need not wait any longer.
    pub(super) fn next_released_write(&self) -> Option<(GroupId, u64)> {
        self.barriers.groups.iter().find_map(|(group, waiting)| {
            let (number, write) = waiting.writes.first_key_value()?;
            let is_released = *number <= waiting.confirmed || !self.may_misjudge(write);
            is_released.then_some((*group, *number))
        })
    }

    fn may_misjudge(&self, write: &Unchecked) -> bool {
        let group = write.group();
        let host = self.hosts.get(&group);
        host.is_some_and(|host| host.may_misjudge(|| self.peer.view(group), write.has_guard()))
    }

    fn check_and_propose(&mut self, now: Now, write: Unchecked) {
        match write {
            Unchecked::Write(write) => self.take_write(now, write),
            Unchecked::Submit(submit) => self.take_submit(now, submit),
        }
    }
}

impl ReadBarriers {
    /// Takes the reply to the read of the write `number`, which may have been released already.
    pub(super) fn finish_read(&mut self, group: GroupId, number: u64, reply: Reply) {
        let refusal = match reply {
            // A peer that is too old has applied the upgrade, and will never know more.
            Reply::Fresh { .. } | Reply::TooOld => {
                if let Some(waiting) = self.groups.get_mut(&group) {
                    waiting.confirmed = waiting.confirmed.max(number);
                }
                return;
            }
            Reply::Busy | Reply::Closed => reply,
            _ => Reply::Unavailable,
        };
        if let Some(write) = self.remove(group, number) {
            write.refuse(refusal);
        }
    }

    fn remove(&mut self, group: GroupId, number: u64) -> Option<Unchecked> {
        let waiting = self.groups.get_mut(&group)?;
        let write = waiting.writes.remove(&number)?;
        waiting.bytes -= write.command().len();
        if waiting.writes.is_empty() {
            self.groups.remove(&group);
        }
        Some(write)
    }
}

impl Unchecked {
    pub(super) fn group(&self) -> GroupId {
        match self {
            Self::Write(write) => write.group,
            Self::Submit(submit) => submit.group,
        }
    }

    pub(super) fn deadline(&self) -> Time {
        match self {
            Self::Write(write) => write.deadline,
            Self::Submit(submit) => submit.deadline,
        }
    }

    pub(super) fn command(&self) -> &[u8] {
        match self {
            Self::Write(write) => &write.command,
            Self::Submit(submit) => &submit.command,
        }
    }

    pub(super) fn class(&self) -> WriteClass {
        match self {
            Self::Write(write) => write.class,
            Self::Submit(_) => WriteClass::Plain,
        }
    }

    fn has_guard(&self) -> bool {
        matches!(self, Self::Write(write) if write.guard.is_some())
    }

    /// Tells the caller that the write was not proposed. The caller may have stopped waiting.
    fn refuse(self, reply: Reply) {
        match self {
            Self::Write(write) => write.reply.send(Ok(reply)).unwrap_or_default(),
            Self::Submit(submit) => submit.taken.send(Ok(Err(reply))).unwrap_or_default(),
        }
    }
}
