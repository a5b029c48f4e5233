//! Runs each group's [`ExpiryTimer`] and proposes its ticks.

use std::collections::BTreeMap;

use quorate_core::{ClientOp, Command, GroupId, Input, Role, Time};
use quorate_state::{collections::lease::ExpiryTimer, limits::TICK_RESEND};

use super::{Driver, Waiter};

/// The timers of the groups that this peer leads.
#[derive(Debug, Default)]
pub(super) struct ExpiryTimers(BTreeMap<GroupId, ExpiryTimer>);

impl ExpiryTimers {
    /// Returns when the driver must take a turn for a timer.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.0.values().filter_map(ExpiryTimer::deadline).min()
    }
}

impl Driver {
    /// Proposes the ticks that are due. Returns true if there was one.
    pub(super) fn propose_ticks(&mut self) -> bool {
        // A tick starts the timers of all applied entries, so the reading must be newer than those.
        let now = self.shared.clock.now();
        let mut ticks = Vec::new();
        for (&group, host) in &self.hosts {
            let view = self.peer.view(group);
            let leading = view.filter(|view| view.role == Role::Leader);
            let Some(term) = leading.map(|view| view.ballot.term) else {
                self.expiry.0.remove(&group);
                continue;
            };
            let (timer, replica) = (self.expiry.0.entry(group).or_default(), host.replica());
            let tick = timer.poll(now.time, Some(term), replica.applied(), replica.view());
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
