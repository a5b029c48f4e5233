//! Checker state for a history that starts from a recovered state instead of an empty log.

use quorate_core::Member;
use quorate_state::new_history::FirstState;

use super::{
    Checkers, HistoryChecks, config_overlap::ConfigOverlap, election::Elections,
    matching::Matching, state_machine_safety::StateModel,
};

impl Checkers {
    /// Registers a history that `voter` is about to write to its disk.
    pub(crate) fn recovered_history(&mut self, voter: Member, first: &FirstState) {
        let mut history = HistoryChecks {
            matching: Matching::new(first.genesis),
            elections: Elections::default(),
            config_overlap: ConfigOverlap::default(),
            fold: StateModel::new(
                first.genesis,
                self.limits,
                self.tested.as_ref(),
                self.built_in,
            ),
        };
        history.matching.start_at(first.state.anchor);
        history.fold.start_from(first);
        if let Some(tasks) = &mut self.tasks {
            tasks.recovered(first.genesis, history.fold.replica().view());
        }
        self.histories.insert(first.genesis, history);
        self.apart = true;
        // The voter's promises to the old history end here. Its next start records the new log.
        self.synced.remove(&voter);
    }
}
