//! The checks of the rule that a majority commits if it could under another leader.
//!
//! - `slow-leader-replaced`: writes complete again soon after the leader has become slow, and go on
//!   completing.
//! - `leadership-does-not-circle`: if all members are equally slow, the leader changes at most once
//!   on purpose. A congested link may still cause an ordinary election.

use std::time::Duration;

use super::{CURRENT, Trial};
use crate::{scenario::lasting_fault::LastingKind, world::World};

/// The time until writes complete again, beside three election timeouts.
const TAKEOVER: Duration = Duration::from_millis(8_500);

/// How long the result must hold: longer than a leader priority waits after a transfer.
const OBSERVED: Duration = Duration::from_secs(70);

impl World {
    pub(super) fn require_takeover(&mut self, trial: &mut Trial) {
        if trial.rng.coin() {
            self.set_leader_priority(trial.victim, 1);
        }
        let everyone = trial.healthy.clone();
        match trial.rng.below(3) {
            // A thin downlink does not delay the leader's own clients.
            0 if trial.plan.kind == LastingKind::ThinUplink => trial.healthy = vec![trial.victim],
            1 => trial.healthy = vec![everyone[trial.rng.index(everyone.len())]],
            _ => {}
        }
        self.write_for(
            trial,
            TAKEOVER + self.scenario.profile.election_max * 3 - CURRENT * 2,
        );
        trial.healthy = everyone;
        for _ in 0..OBSERVED.as_secs() / 2 {
            self.write_for(trial, CURRENT * 2);
            if !self.has_written(trial, CURRENT * 2) {
                return self.fail_trial(trial, "slow-leader-replaced", "no write completes");
            }
        }
    }

    pub(super) fn require_steady_leader(&mut self, trial: &mut Trial) {
        let changes = |world: &Self| -> u64 {
            let marks = ["takeover.begun", "raft.told_to_campaign"].iter();
            marks.filter_map(|mark| world.marks().get(mark)).sum()
        };
        let before = changes(self);
        self.write_for(trial, OBSERVED);
        let count = changes(self) - before;
        if count > 1 {
            let detail = format!("the leadership has moved {count} times");
            self.fail_trial(trial, "leadership-does-not-circle", &detail);
        }
    }
}
