//! The list of a group's problems, from what the driver and the other sources have published.

use std::sync::{Arc, Mutex, Weak};

use chrono::TimeDelta;
use quorate_env::unstable::Locked as _;

use super::{group_shared::GroupShared, shared::Shared};
use crate::model::{
    application::mixed_versions,
    problem::{Problem, ProblemSource, diagnosis},
};

/// The sources outside the driver. A source counts until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct ProblemSources(Mutex<Vec<Weak<dyn ProblemSource>>>);

impl ProblemSources {
    pub(crate) fn add(&self, source: Arc<dyn ProblemSource>) {
        let mut sources = self.0.locked();
        sources.retain(|source| source.strong_count() > 0);
        sources.push(Arc::downgrade(&source));
    }

    fn live(&self) -> Vec<Arc<dyn ProblemSource>> {
        let sources = self.0.locked();
        sources.iter().filter_map(Weak::upgrade).collect()
    }
}

impl GroupShared {
    /// Only tokens and invitations depend on the wall clock, so other groups report no skew.
    pub(crate) fn clock_skew(&self) -> Option<TimeDelta> {
        let skew = self.leader_clock.skew();
        skew.filter(|_| self.access.borrow().records.revision() > 0)
    }
}

impl Shared {
    /// Returns the current problems of `group`, in the order of their kinds.
    pub(crate) fn problems(&self, group: &GroupShared) -> Vec<Problem> {
        let discovery = self.last_discovery();
        let mut problems = diagnosis::of_group(&group.status.borrow(), discovery.as_deref());
        if let Some(checkpoints) = &group.checkpoints {
            problems.extend(diagnosis::of_checkpoints(&checkpoints.shown.borrow()));
        }
        problems.extend(diagnosis::of_memory(&self.memory));
        problems.extend(group.clock_skew().map(diagnosis::of_clock));
        problems.extend(mixed_versions(&group.status.borrow()));
        problems.extend(group.application().problems());
        for source in group.problem_sources.live() {
            source.report(&mut problems);
        }
        problems.sort_by_key(|problem| problem.kind);
        problems
    }
}
