//! The simulated side of the collections' expiry timer, which the driver runs too.

use std::time::Duration;

use quorate_core::{GenesisId, Planted, Role};
use quorate_state::collections::lease::ExpiryTimer;

use super::{SimEvent, World};
use crate::{
    check::tasks::Leadership,
    scenario::{PATIENCE, operation::Action},
    workload::requests,
};

/// The expiry timer of one start of a peer.
#[derive(Debug)]
pub(crate) struct Expiry {
    timer: ExpiryTimer,
    /// When the next [`SimEvent::Expiry`] is scheduled; `u64::MAX` if none is.
    wake: u64,
}

impl Expiry {
    pub(crate) fn new(planted: Planted) -> Self {
        Self {
            timer: ExpiryTimer::default().with_planted(planted),
            wake: u64::MAX,
        }
    }
}

impl World {
    /// Polls a peer's timer, proposes its command and schedules its deadline.
    pub(super) fn poll_expiry(&mut self, peer: usize, process: u64) {
        let (at, node) = (self.at, &mut self.nodes[peer]);
        if self.checkers.tasks.is_none() || node.paused > 0 {
            return;
        }
        let Some(living) = node.living(process) else {
            return;
        };
        let view = living.peer.view(self.group);
        let leading = view.and_then(|it| (it.role == Role::Leader).then_some(it.ballot.term));
        let (now, replica) = (living.clock.now(at).time, living.hosted[0].replica());
        let expiry = &mut living.expiry;
        let command = (expiry.timer).poll(now, leading, replica.applied(), replica.view());
        let due = expiry.timer.deadline().and_then(|it| living.clock.when(it));
        if let Some(due) = due
            .map(|due| due.max(at + 1))
            .filter(|due| *due < expiry.wake)
        {
            expiry.wake = due;
            self.schedule(due, SimEvent::Expiry { peer, process });
        }
        if let Some(hex) = command {
            let text = String::new();
            self.begin(peer, Action::Command { hex, text }, PATIENCE);
        }
    }

    pub(super) fn wake_expiry(&mut self, peer: usize, process: u64) {
        let at = self.at;
        if let Some(living) = self.nodes[peer]
            .living(process)
            .filter(|it| it.expiry.wake == at)
        {
            living.expiry.wake = u64::MAX;
            self.poll_expiry(peer, process);
        }
    }

    /// Returns whether a history has a stable leader, an uncertain one or none.
    pub(super) fn leadership(&self, genesis: GenesisId) -> Leadership {
        let running = (0..self.peers()).filter(|peer| self.nodes[*peer].paused == 0);
        let mut views = running.filter_map(|peer| self.view(peer));
        let leader = views.find(|it| it.role == Role::Leader && it.genesis == Some(genesis));
        let Some(leader) = leader else {
            return Leadership::Outage;
        };
        let follows = |peer| {
            self.view(peer)
                .is_some_and(|it| it.leader == Some(leader.me))
        };
        // A leader accepts no writes during a transfer.
        let is_steady = self.fault_ends.is_empty() && leader.leader_transfer().is_none();
        match is_steady && (0..self.peers()).all(follows) {
            true => Leadership::Healthy(leader.ballot.term),
            false => Leadership::Uncertain,
        }
    }

    /// Returns a healed leader whose state still has a lease, or a key that belongs to one.
    fn leader_with_leases(&self) -> Option<usize> {
        self.healed.iter().copied().find(|peer| {
            let leads = self.view(*peer).is_some_and(|it| it.role == Role::Leader);
            let state = self
                .items(*peer)
                .filter(|_| leads && !self.stays_too_old(*peer));
            state.is_some_and(requests::awaits_expiry)
        })
    }

    /// Runs until the leases have expired, for at most `limit` beyond their TTLs.
    pub(super) fn await_expiry(&mut self, limit: Duration) -> bool {
        let limit = limit + self.tasks.longest_ttl * 2;
        self.checkers.tasks.is_none()
            || self.run_until(limit, |it| it.leader_with_leases().is_none())
    }

    /// Requires every lease to expire with its keys, now that no client renews any.
    pub(super) fn demand_expiry(&mut self, limit: Duration) {
        if !self.await_expiry(limit)
            && let Some(peer) = self.leader_with_leases()
        {
            let detail = "a lease or one of its keys remains long after its last renewal";
            self.found_at(peer, "leases-expire", detail.to_owned());
        }
    }
}
