//! Runs each group's [`ExpiryTimer`] and proposes its ticks.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{ClientOp, Command, GroupId, Input, Role, Term, Time};
use quorate_state::{Replica, collections::lease::ExpiryTimer, limits::TICK_RESEND};

use super::{Driver, Waiter};

/// The timers of the groups that this peer leads.
#[derive(Debug, Default)]
pub(super) struct ExpiryTimers {
    timers: BTreeMap<GroupId, ExpiryTimer>,
    /// The deadlines of the timers that have one.
    deadlines: BTreeSet<(Time, GroupId)>,
}

impl ExpiryTimers {
    /// Returns when the driver must take a turn for a timer.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Returns the groups whose timers are due.
    fn due(&self, now: Time) -> Vec<GroupId> {
        let due = self.deadlines.iter().take_while(|(at, _)| *at <= now);
        due.map(|(_, group)| *group).collect()
    }

    /// Keeps a group's timer from waking the driver, until the next poll.
    fn pause(&mut self, group: GroupId) {
        if let Some(at) = self.timers.get(&group).and_then(ExpiryTimer::deadline) {
            self.deadlines.remove(&(at, group));
        }
    }

    /// Polls a group's timer. `term` is the current term if this peer leads the group.
    fn poll(
        &mut self,
        now: Time,
        group: GroupId,
        term: Option<Term>,
        replica: &Replica,
    ) -> Option<Bytes> {
        let (before, tick, after) = if term.is_some() {
            let timer = self.timers.entry(group).or_default();
            let before = timer.deadline();
            let tick = timer.poll(now, term, replica.applied(), replica.view());
            (before, tick, timer.deadline())
        } else {
            (self.timers.remove(&group)?.deadline(), None, None)
        };
        if let Some(at) = before.filter(|_| before != after) {
            self.deadlines.remove(&(at, group));
        }
        self.deadlines.extend(after.map(|at| (at, group)));
        tick
    }
}

impl Driver {
    /// Proposes the ticks that are due. Returns true if there was one.
    pub(super) fn propose_ticks(&mut self) -> bool {
        // A tick starts the timers of all applied entries, so the reading must be newer than those.
        let now = self.shared.clock.now();
        self.hosts.activate(&self.expiry.due(now.time));
        let mut ticks = Vec::new();
        for (group, host) in self.hosts.active() {
            if self.held.delays_expiry(group) {
                self.expiry.pause(group);
                continue;
            }
            let view = self.peer.view(group);
            let leading = view.filter(|view| view.role == Role::Leader);
            let term = leading.map(|view| view.ballot.term);
            let tick = self.expiry.poll(now.time, group, term, host.replica());
            ticks.extend(tick.map(|tick| (group, tick)));
        }
        let any = !ticks.is_empty();
        for (group, tick) in ticks {
            let op = ClientOp::Write {
                command: Command::anonymous(tick),
                deadline: now.time.after(TICK_RESEND),
            };
            let request = self.waiters.add(Waiter::Tick);
            self.now = now;
            self.step(now, Input::Client { group, request, op });
        }
        any
    }
}
