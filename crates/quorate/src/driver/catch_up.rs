//! The driver's reports that let the core choose the cheapest catch-up.

use quorate_core::{
    GroupId, Now, PeerInput,
    unstable::{CatchUpInput, wanted_difference},
};
use quorate_state::unstable::difference;

use super::Driver;

impl Driver {
    /// Tells a group that has just been opened how far an earlier process has applied its log.
    pub(super) fn report_applied(&mut self, now: Now, group: GroupId) {
        let record = self.applied.latest.borrow().get(&group).copied();
        if let Some(record) = record {
            let input = CatchUpInput::WasApplied(record.genesis, [record.applied, record.durable]);
            self.step(now, PeerInput::CatchUp(group, Box::new(input)));
        }
    }

    /// Estimates the differences that leaders have asked for in this turn.
    pub(super) fn estimate_differences(&mut self, now: Now) {
        let estimate = |group: &GroupId| {
            let after = wanted_difference(&self.peer.view(*group)?)?;
            Some((*group, difference(self.hosts.get(group)?.replica(), after)))
        };
        let estimates = Vec::from_iter(self.peer.unsettled_groups().iter().filter_map(estimate));
        for (group, estimate) in estimates {
            let input = CatchUpInput::Difference(estimate);
            self.step(now, PeerInput::CatchUp(group, Box::new(input)));
        }
    }
}
