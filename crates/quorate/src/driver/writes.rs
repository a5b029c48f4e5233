//! The way of a write into the core. It can wait for three things, in a [`WriteQueue`]:
//!
//! 1. **A transaction with [precedence](crate::model::precedence)** that it would defeat. It waits
//!    only for the requests that are active at its arrival, so a series of them cannot starve it.
//!    Renewals of leases never wait, nor do the writes of a [`WriteClass`] that waits by itself.
//! 2. **A read barrier.** This peer's state decides whether the machine version has guards, and
//!    whether the write fits the quota. A peer that is restoring, replaying or cut off would drop
//!    the guard and admit any size, so it makes a linearizable read first.
//! 3. **A read before a refusal over the quota.** The write may be a retry whose original this peer
//!    has not applied, or may follow a removal that this peer has acknowledged and not applied.
//!
//! The quota changes no result of applying an entry, and a refusal ends as soon as the state has
//! shrunk. Writes in progress at other peers are not counted, so the state can exceed it by those.
//!
//! Rejected alternative: the leader adds or removes the guard. Released leaders do neither, and an
//! earlier machine version refuses a guarded command only after it has used up the idempotency key.

mod queue;

use std::collections::BTreeMap;

use quorate_core::{ClientOp, Freshness, GroupId, Now, Reply, Time};
use quorate_state::{
    collections::{self, Kind},
    unstable::exceeds_lease_reserve,
};

use self::queue::WriteQueue;
use super::{Driver, Waiter, group::host::Host};
use crate::{
    mailbox::{
        call::CallError,
        request::{SubmitRequest, WriteClass, WriteRequest},
    },
    model::precedence::{Precedence, REQUESTS, footprint::Footprint},
};

#[derive(Debug)]
pub(super) enum Write {
    Awaited(WriteRequest),
    Submitted(SubmitRequest),
}

#[derive(Debug, Default)]
pub(super) struct HeldWrites {
    /// Has only the groups with a waiting write or a request for precedence.
    groups: BTreeMap<GroupId, Held>,
    /// The number of the latest write that has waited for a read.
    number: u64,
}

#[derive(Debug, Default)]
struct Held {
    queue: WriteQueue,
    precedence: Precedence,
    /// False in a request's first turn, so that a tick fits between two requests.
    delays_expiry: bool,
}

/// The read for which a write waits.
#[derive(Debug)]
pub(super) struct HeldRead {
    group: GroupId,
    number: u64,
    is_over_quota: bool,
}

impl HeldWrites {
    pub(super) fn deadline(&self) -> Option<Time> {
        let of_group = |held: &Held| [held.queue.deadline(), held.precedence.deadline()];
        self.groups.values().flat_map(of_group).flatten().min()
    }

    pub(super) fn delays_expiry(&self, group: GroupId) -> bool {
        self.groups
            .get(&group)
            .is_some_and(|held| held.delays_expiry)
    }

    /// Takes the reply to the read of a write, which may have been released already.
    pub(super) fn finish_read(&mut self, read: &HeldRead, reply: Reply) {
        let Some(Held { queue, .. }) = self.groups.get_mut(&read.group) else {
            return;
        };
        let is_fresh = matches!(reply, Reply::Fresh { .. });
        let failed = if read.is_over_quota {
            queue.over_quota.finish_read(read.number, is_fresh)
        } else {
            // A peer that is too old has applied the upgrade, and will never know more.
            let is_fresh = is_fresh || matches!(reply, Reply::TooOld);
            queue.unchecked.finish_read(read.number, is_fresh)
        };
        if let Some(write) = failed {
            write.refuse(Ok(match reply {
                Reply::Busy | Reply::Closed => reply,
                _ => Reply::Unavailable,
            }));
        }
    }
}

impl Driver {
    pub(super) fn take_new_write(&mut self, now: Now, mut write: Write) {
        if let Some(held) = self.held.groups.get_mut(&write.group())
            && !held.precedence.is_empty()
            && write.class() == WriteClass::Plain
            && let footprint = Footprint::of(write.command())
            && !footprint.is_renewal
        {
            let blockers = held.precedence.blockers(&footprint, None);
            let Some(undelayed) = held.queue.delay(now.time, write, blockers) else {
                return;
            };
            write = undelayed;
        }
        self.take_unchecked(now, write);
    }

    /// Follows the applied requests, and passes on the writes whose delay has ended. Returns true
    /// if there was such a write.
    pub(super) fn review_precedence(&mut self) -> bool {
        let (now, groups) = (self.now, &mut self.held.groups);
        groups.retain(|_, held| !held.precedence.is_empty() || !held.queue.is_empty());
        for id in groups.keys() {
            self.hosts.activate(&[*id]);
        }
        let mut released = Vec::new();
        for (id, host) in self.hosts.active() {
            let state = host.replica().view();
            let has_requests = || {
                collections::len(state, Kind::Map, REQUESTS) > 0
                    && host.group_shared().safeguards().is_built_in
            };
            if groups
                .get(&id)
                .is_none_or(|held| held.precedence.is_empty())
                && !has_requests()
            {
                continue;
            }
            let Held {
                queue,
                precedence,
                delays_expiry,
            } = groups.entry(id).or_default();
            let blocker = precedence.expiry_blocker();
            if precedence.update(now.time, state) {
                let published = &host.group_shared().precedence;
                published.send_replace(precedence.clone());
            }
            *delays_expiry = blocker.is_some() && blocker == precedence.expiry_blocker();
            while let Some(write) = queue.undelay(now.time, |ids| precedence.have_ended(ids)) {
                released.push(write);
            }
        }
        let has_released = !released.is_empty();
        for write in released {
            self.take_unchecked(now, write);
        }
        has_released
    }

    fn take_unchecked(&mut self, now: Now, write: Write) {
        let queue = self.held.groups.get(&write.group()).map(|held| &held.queue);
        if !queue.is_some_and(WriteQueue::blocks_check) && !self.may_misjudge(&write) {
            self.check(now, write);
        } else if queue.is_none_or(WriteQueue::has_room) {
            self.hold(now, write, None);
        } else {
            write.refuse(Ok(Reply::Busy));
        }
    }

    /// Makes `write` wait for a linearizable read. `exceeded` is the limit that it has exceeded.
    fn hold(&mut self, now: Now, write: Write, exceeded: Option<u64>) {
        self.held.number += 1;
        let read = HeldRead {
            group: write.group(),
            number: self.held.number,
            is_over_quota: exceeded.is_some(),
        };
        let op = ClientOp::Read {
            freshness: Freshness::Linearizable,
            deadline: write.deadline(),
        };
        let queue = &mut self.held.groups.entry(read.group).or_default().queue;
        queue.hold(read.number, write, exceeded);
        self.admin(now, read.group, op, Waiter::HeldWrite(read));
    }

    /// Proposes or refuses the writes whose wait has ended.
    ///
    /// Call this at the start of a turn. A host learns the quota of a restored state only at the
    /// end of the turn that has answered the read.
    pub(super) fn release_writes(&mut self, now: Now) {
        while let Some(group) = self.group_with_ready_write()
            && let Some(held) = self.held.groups.get_mut(&group)
            && let Some((write, over_quota)) = held.queue.pop_ready()
        {
            let fits = || self.exceeded_limit(&write).is_none();
            match over_quota {
                None => self.check(now, write),
                Some(held) if !held.is_overtaken && fits() => self.propose(now, write),
                Some(_) if self.is_retry(&write) => self.propose(now, write),
                Some(held) => self.refuse_over_quota(write, held.limit),
            }
        }
    }

    pub(super) fn group_with_ready_write(&self) -> Option<GroupId> {
        let is_ready = |held: &Held| held.queue.has_ready(|write| self.may_misjudge(write));
        let mut groups = self.held.groups.iter();
        groups.find_map(|(group, held)| is_ready(held).then_some(*group))
    }

    fn may_misjudge(&self, write: &Write) -> bool {
        let group = write.group();
        let has_guard = matches!(write, Write::Awaited(write) if write.guard.is_some());
        let host = self.hosts.get(&group);
        host.is_some_and(|host| host.may_misjudge(|| self.peer.view(group), has_guard))
    }

    fn check(&mut self, now: Now, write: Write) {
        if write.class() == WriteClass::Bookkeeping {
            return self.propose(now, write);
        }
        let Some(limit) = self.exceeded_limit(&write) else {
            if let Some(held) = self.held.groups.get_mut(&write.group()) {
                held.queue.overtake();
            }
            return self.propose(now, write);
        };
        let is_behind = |host: &Host| host.replica().applied().index < host.acknowledged;
        if let Write::Awaited(request) = &write
            && (request.name.is_some() || self.hosts.get(&request.group).is_some_and(is_behind))
        {
            return self.hold(now, write, Some(limit));
        }
        self.refuse_over_quota(write, limit);
    }

    fn propose(&mut self, now: Now, write: Write) {
        match write {
            Write::Awaited(write) => self.take_write(now, write),
            Write::Submitted(submit) => self.take_submit(now, submit),
        }
    }

    /// Returns the limit that `write` would exceed. O(1) while the state is below the limit.
    fn exceeded_limit(&self, write: &Write) -> Option<u64> {
        let (host, command) = (self.hosts.get(&write.group())?, write.command());
        let (limit, bytes) = host.enforced_quota()?;
        let pending = self.peer.view(write.group())?.uncommitted_bytes as u64;
        let (used, replica) = (bytes.saturating_add(pending), host.replica());
        let room = limit.saturating_sub(used);
        let is_exceeded = command.len() as u64 >= room
            && (replica.growth(command) > room
                || exceeds_lease_reserve(replica, command, used.saturating_sub(limit)));
        is_exceeded.then_some(limit)
    }

    /// Returns true if the idempotency key decides the reply, because it is used up or invalid.
    fn is_retry(&self, write: &Write) -> bool {
        let (Write::Awaited(write), Some(host)) = (write, self.hosts.get(&write.group())) else {
            return false;
        };
        let command = write.name.as_ref().map(|_| self.command_of(write));
        command
            .is_some_and(|command| command.map_or(true, |it| host.replica().would_skip(it.client)))
    }

    fn refuse_over_quota(&self, write: Write, limit: u64) {
        let voter = self.hosts.get(&write.group()).map(Host::quota_voter);
        let voter = voter.unwrap_or_default();
        write.refuse(Err(CallError::QuotaExceeded { limit, voter }));
    }
}

impl Write {
    fn group(&self) -> GroupId {
        match self {
            Self::Awaited(write) => write.group,
            Self::Submitted(submit) => submit.group,
        }
    }

    fn deadline(&self) -> Time {
        match self {
            Self::Awaited(write) => write.deadline,
            Self::Submitted(submit) => submit.deadline,
        }
    }

    fn command(&self) -> &[u8] {
        match self {
            Self::Awaited(write) => &write.command,
            Self::Submitted(submit) => &submit.command,
        }
    }

    fn class(&self) -> WriteClass {
        match self {
            Self::Awaited(write) => write.class,
            Self::Submitted(_) => WriteClass::Plain,
        }
    }

    /// Tells the caller that the write was not proposed. The caller may have stopped waiting.
    fn refuse(self, why: Result<Reply, CallError>) {
        match self {
            Self::Awaited(write) => write.reply.send(why).unwrap_or_default(),
            Self::Submitted(submit) => submit.taken.send(why.map(Err)).unwrap_or_default(),
        }
    }
}
