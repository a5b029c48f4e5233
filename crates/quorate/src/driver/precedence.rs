//! Delays the writes that would defeat a transaction with [precedence](crate::model::precedence).
//!
//! A write waits only for the requests that are active at its arrival, so a series of requests
//! cannot starve it. It goes ahead after three quarters of its timeout, so it does not fail.
//!
//! A group's writes keep their order, so later writes wait behind a delayed one. The exceptions
//! are renewals of leases, and the writes of a [`WriteClass`] that waits by itself.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::{
    GroupId, Now, Time,
    limits::{UNCOMMITTED_BYTES, WAITING},
};
use quorate_state::collections::{self, Kind};

use super::{Driver, read_barrier::Unchecked};
use crate::{
    mailbox::request::WriteClass,
    model::precedence::{Precedence, REQUESTS, footprint::Footprint},
};

/// The groups that have a request for precedence.
#[derive(Debug, Default)]
pub(super) struct ContendedGroups(BTreeMap<GroupId, Contended>);

#[derive(Debug, Default)]
struct Contended {
    precedence: Precedence,
    /// The deadlines never decrease from the front to the back.
    delayed: VecDeque<Delayed>,
    bytes: usize,
    /// False in a request's first turn, so that a tick fits between two requests.
    delays_expiry: bool,
}

#[derive(Debug)]
struct Delayed {
    write: Unchecked,
    blockers: Vec<u64>,
    deadline: Time,
}

impl ContendedGroups {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.0.values().filter_map(Contended::deadline).min()
    }

    pub(super) fn delays_expiry(&self, group: GroupId) -> bool {
        self.0.get(&group).is_some_and(|group| group.delays_expiry)
    }

    /// Keeps `write`, or returns it if it need not wait.
    fn delay(&mut self, now: Time, write: Unchecked) -> Option<Unchecked> {
        let group = self.0.get_mut(&write.group());
        let Some(group) = group.filter(|_| write.class() == WriteClass::Plain) else {
            return Some(write);
        };
        let footprint = Footprint::of(write.command());
        let blockers = group.precedence.blockers(&footprint, None);
        if footprint.is_renewal || (blockers.is_empty() && group.delayed.is_empty()) {
            return Some(write);
        }
        let deadline = now.after(write.deadline().since(now) / 4 * 3);
        let earlier = group.delayed.iter_mut().rev();
        for earlier in earlier.take_while(|earlier| earlier.deadline > deadline) {
            earlier.deadline = deadline;
        }
        group.bytes += write.command().len();
        group.delayed.push_back(Delayed {
            write,
            blockers,
            deadline,
        });
        None
    }
}

impl Contended {
    fn deadline(&self) -> Option<Time> {
        let first = self.delayed.front().map(|first| first.deadline);
        first.into_iter().chain(self.precedence.deadline()).min()
    }

    fn next_released(&mut self, now: Time) -> Option<Unchecked> {
        let first = self.delayed.front()?;
        // The core must have room for all delayed writes at once.
        let is_full = self.bytes > UNCOMMITTED_BYTES / 2 || self.delayed.len() > WAITING / 2;
        if !is_full && now < first.deadline && !self.precedence.have_ended(&first.blockers) {
            return None;
        }
        let write = self.delayed.pop_front()?.write;
        self.bytes -= write.command().len();
        Some(write)
    }
}

impl Driver {
    /// Delays a new write, or passes it on to the read barrier.
    pub(super) fn take_new_write(&mut self, now: Now, write: Unchecked) {
        if let Some(write) = self.contended.delay(now.time, write) {
            self.take_unchecked(now, write);
        }
    }

    /// Follows the applied requests, and passes on the writes whose wait has ended. Returns true if
    /// there was such a write.
    pub(super) fn review_precedence(&mut self) -> bool {
        let (now, groups) = (self.now, &mut self.contended.0);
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
            if !groups.contains_key(&id) && !has_requests() {
                continue;
            }
            let group = groups.entry(id).or_default();
            let blocker = group.precedence.expiry_blocker();
            if group.precedence.update(now.time, state) {
                let published = &host.group_shared().precedence;
                published.send_replace(group.precedence.clone());
            }
            group.delays_expiry = blocker.is_some() && blocker == group.precedence.expiry_blocker();
            released.extend(std::iter::from_fn(|| group.next_released(now.time)));
            if group.precedence.is_empty() {
                groups.remove(&id);
            }
        }
        let has_released = !released.is_empty();
        for write in released {
            self.take_unchecked(now, write);
        }
        has_released
    }
}
