//! Peers that join a steady group and go again, one at a time.
//!
//! - `quorum-has-a-disk`: the peers in memory are never a majority of the voters.
//! - `quota-covers-the-state`: no voter's limit is below what the group stores.
//! - `visit-does-no-harm`: afterwards the group has its old quota, and writes although as many of
//!   its own members have stopped as it survived before.
//!
//! A visitor only announces that it is small or in memory. It stays away until the checks have
//! ended, so its simulated disk is of no use to the group.

use std::time::Duration;

use quorate_core::MemberProfile;

use super::fresh;
use crate::{
    scenario::{
        PATIENCE,
        operation::Action,
        visit::{Exit, Visit, Visitor},
    },
    util::rng::Rng,
    world::World,
};

/// The size of the one value that the group stores.
const STATE_BYTES: u64 = 20_000;

/// The interval between two checks.
const STEP: Duration = Duration::from_millis(100);

/// The time for an election and a few changes of the voters.
const REACTION: Duration = Duration::from_secs(4);

impl World {
    /// Keeps `peer` down until its visit, unless it has started already.
    pub(in crate::world) fn plan_visit(&mut self, peer: usize, visit: Visit) {
        if self.nodes[peer].starts == 0 {
            self.healed.remove(&peer);
            self.visits.insert(peer, visit);
        }
    }

    /// Runs the scenario's visits, if it has any.
    pub(super) fn receive_visits(&mut self) {
        if self.visits.is_empty() {
            return;
        }
        if !self.run_until(PATIENCE * 10, |world| world.divided().is_none()) {
            return self.missing("convergence before the visits", PATIENCE * 10);
        }
        let residents = Vec::from_iter(self.healed.iter().copied());
        // The checks after a departure do not wait for an hour.
        let shrink_after = Some(self.scenario.profile.replace_after);
        for peer in &residents {
            self.change_profile(*peer, |profile| profile.shrink_after = shrink_after);
        }
        let spare = self.voting_peers().len().saturating_sub(1) / 2;
        let size = STATE_BYTES as u32;
        self.ask_through(&residents, &Action::Insert { key: 0, size }, PATIENCE);

        let mut rng = Rng::new(self.scenario.seed, "visits", 0);
        let mut expected = Vec::from_iter(self.visits.clone());
        let mut present = Vec::new();
        while !(expected.is_empty() && present.is_empty()) && self.violation().is_none() {
            let is_arrival = present.is_empty() || rng.below(4) > 0;
            if let Some((peer, visit)) = expected.pop_if(|_| is_arrival) {
                self.arrive(peer, visit.visitor);
                self.watch_visitors(Duration::from_millis(rng.scaled(100, 6_000)));
                present.push((peer, visit.exit));
            } else {
                let (peer, exit) = present.swap_remove(rng.index(present.len()));
                self.depart(peer, exit);
                self.watch_visitors(self.scenario.profile.replace_after + REACTION);
            }
        }
        self.require_no_harm(residents, spare, &mut rng);
        self.visits.clear();
        self.heal();
    }

    fn arrive(&mut self, peer: usize, visitor: Visitor) {
        self.start(peer);
        self.run_until(PATIENCE, |world| world.view(peer).is_some());
        let shrink_after = Some(self.scenario.profile.replace_after);
        self.change_profile(peer, |profile: &mut MemberProfile| {
            profile.shrink_after = shrink_after;
            profile.is_in_memory = visitor == Visitor::InMemory;
            profile.is_default_limit = true;
            profile.max_state_bytes = match visitor {
                Visitor::Small => Some(STATE_BYTES * 2),
                Visitor::TooSmall => Some(STATE_BYTES / 2),
                Visitor::Durable | Visitor::InMemory => None,
            };
        });
    }

    fn depart(&mut self, peer: usize, exit: Exit) {
        if self.voting_peers().contains(&peer) {
            self.mark("liveness: a visitor goes with a vote");
        }
        if exit == Exit::Crashes {
            return self.power_off(peer);
        }
        if exit == Exit::Leaves
            && let Some(request) = self.leave(peer, false, PATIENCE)
        {
            self.run_until(PATIENCE * 2, |world| world.granted(request).is_some());
        }
        self.stop(peer);
    }

    fn watch_visitors(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            self.run_for(STEP);
            let committed = self.configurations().pop().unwrap_or_default();
            let votes = |kind: Visitor| {
                let peers = committed
                    .voters
                    .iter()
                    .filter_map(|voter| self.numbers.get(&voter.peer));
                let visits = peers.filter_map(|peer| self.visits.get(peer));
                visits.filter(|visit| visit.visitor == kind).count()
            };
            if 2 * votes(Visitor::InMemory) > committed.voters.len() {
                let detail = "the peers in memory are a quorum".to_owned();
                return self.found("quorum-has-a-disk", detail);
            }
            if votes(Visitor::TooSmall) > 0 {
                let detail = "a peer votes that cannot hold the state".to_owned();
                return self.found("quota-covers-the-state", detail);
            }
        }
    }

    fn require_no_harm(&mut self, mut residents: Vec<usize>, spare: usize, rng: &mut Rng) {
        let has_quota = |peer: &&usize| {
            self.view(**peer)
                .and_then(|view| view.max_state_bytes())
                .is_some()
        };
        if let Some(peer) = residents.iter().find(has_quota) {
            let detail = format!("a visitor that has gone still sets the quota of peer {peer}");
            return self.found("visit-does-no-harm", detail);
        }
        rng.shuffle(&mut residents);
        for peer in residents.drain(..spare.min(residents.len())) {
            self.power_off(peer);
        }
        self.run_for(REACTION * 2);
        let [write, _] = fresh();
        if let Some((peer, _)) = self.ask_through(&residents, &write, PATIENCE * 2).first() {
            let detail = format!("peer {peer} cannot write after the visits and {spare} failures");
            self.found("visit-does-no-harm", detail);
        }
    }
}
