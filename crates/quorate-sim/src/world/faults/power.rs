//! The fault `power-loss-all`, in which all machines lose power at once.
//!
//! Only synced data survives, so every acknowledged write must rest on it. The fault is skipped if
//! the state could not be rebuilt for every peer from the log of a whole voter.

use std::time::Duration;

use quorate_core::{Bootstrap, Genesis};

use super::inject::FaultEnd;
use crate::{env::disk::Loses, scenario::Storage, world::World};

impl World {
    /// Cuts the power of all machines. They restart after `away`, at intervals of `apart`.
    pub(crate) fn fail_power(&mut self, away: Duration, apart: Duration) {
        if !self.survives_power_loss() {
            return self.leave_out("fault left out: not survivable");
        }
        self.mark("power: fails everywhere at once");
        let mut after = away;
        for number in 0..self.peers() {
            if self.nodes[number].process.is_none() {
                continue;
            }
            self.nodes[number].loses = Loses::Any;
            self.end(number, "loses power", None);
            self.end_fault_after(after, FaultEnd::Start(number));
            after += apart;
        }
    }

    /// Returns true if the synced data suffices to recover the group.
    fn survives_power_loss(&self) -> bool {
        let founded = self.checkers.committed() > Genesis::CURSOR.index;
        let Some(living) = self.checkers.living_one().filter(|_| founded) else {
            return false;
        };
        if self.scenario.storage == Storage::Memory || self.live_clone.is_some() {
            return false;
        }
        let orderly = (0..self.peers()).all(|peer| {
            let node = &self.nodes[peer];
            // A peer without a history that restarts first would bootstrap a second one.
            let founds =
                matches!(node.plan.again, Bootstrap::Auto { .. }) && !self.comes_back(peer);
            node.kept.hurt().is_none() && self.at >= node.leaving_until && !founds
        });
        let Some(configuration) = self.checkers.configuration_in(living) else {
            return false;
        };
        orderly && !self.is_shrinking() && self.has_whole_log(living, &configuration.all_voters())
    }
}
